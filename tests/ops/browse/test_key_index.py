"""The index of a scan lists every key once, and its folders add up."""

import random

from gossamer.ops.browse import key_index
from gossamer.ops.browse.key_index import KeyIndex, KeyRow


def test_the_tree_has_every_key_once_while_keys_come_and_go(monkeypatch):
    monkeypatch.setattr(key_index, "LARGE_FOLDER_KEYS", 5)
    monkeypatch.setattr(key_index, "LARGE_FOLDERS_MAX", 6)
    chance = random.Random(1)
    index, model = KeyIndex(b":"), {}

    def below(prefix):
        found, start = [], b""
        while folders := index.subfolders(prefix, start, 2):
            for folder in folders:
                sizes = [size for (key, _), size in model.items() if key.startswith(folder.prefix)]
                assert folder[1:] == (len(sizes), sum(sizes))
                found += below(folder.prefix)
            start = key_index.end_of(folders[-1].prefix)
        position = (b"", 0)
        while rows := index.rows(prefix, position, 2, False):
            found += [(row.key, row.db) for row in rows]
            position = (rows[-1].key, rows[-1].db + 1)
        return found

    for db_index in (0, 1, 0, 7, 1):
        keys = [bytes(chance.choices(b"::a;\xff\0", k=chance.randrange(6))) for _ in range(80)] + [b":" * 20]
        rows = [
            KeyRow(key, db_index, "string", -1, chance.randrange(99)) for key in index.unseen(db_index, keys)
        ]
        index.add(rows)
        model.update({(row.key, row.db): row.memory_bytes for row in rows})
        for key, each in chance.sample(sorted(model), 10):
            index.remove(each, key)
            del model[key, each]
        assert sorted(below(b"")) == [row[:2] for rows in index.batches(7) for row in rows] == sorted(model)
    assert len(index.totals) == 6


def test_an_order_covers_all_keys_of_a_prefix_and_follows_changes():
    index = KeyIndex(b":")
    sizes = {b"a:1": (30, -1), b"a:b:2": (0, 9), b"a:3": (70, 5), b"b": (99, 1)}
    index.add([KeyRow(key, 0, "string", at_ms, size) for key, (size, at_ms) in sizes.items()])

    def names(order, skipped=0):
        return b" ".join(row.key for row in index.sorted_rows(b"a:", order, skipped, 9))

    assert names("largest") == b"a:3 a:1 a:b:2" and names("smallest") == b"a:1 a:3 a:b:2"
    assert names("soonest") == b"a:3 a:b:2 a:1" and names("latest") == b"a:b:2 a:3 a:1"
    index.remove(0, b"a:3")
    index.add([KeyRow(b"a:0", 0, "string", -1, 30)])
    assert names("largest", 1) == b"a:1 a:b:2"
