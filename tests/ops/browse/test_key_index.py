"""The index of a scan lists every key once, and its folders add up."""

import random

import pytest

from gossamer.ops.browse.scans import key_index
from gossamer.ops.browse.scans.key_index import KeyIndex, KeyRow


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


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_with_stems_each_key_is_in_the_tree_once_and_counted(seed, monkeypatch):
    def listed(prefix):
        direct, keys, start = index.direct_stems(prefix, stems), [], b""
        while folders := index.subfolders(prefix, start, 3, direct):
            for folder in folders[:2]:
                assert folder.keys == len(inside := listed(folder.prefix))
                keys += inside
            start = folders[2].prefix if len(folders) > 2 else b"\xff"
        first = (b"", 0)
        while rows := index.direct_rows(prefix, first, 4, direct):
            assert not any(row.key.startswith(tuple(direct)) for row in rows)
            keys += [row[:2] for row in rows]
            first = (rows[-1].key, rows[-1].db + 1)
        return keys

    monkeypatch.setattr(key_index, "LARGE_FOLDER_KEYS", 5)
    rng, index = random.Random(seed), KeyIndex(b":")
    names = list({(bytes(rng.choices(b"ab-:1", k=rng.randrange(6))), rng.randrange(2)) for _ in range(400)})
    stems = [b"", b"a:", *(bytes(rng.choices(b"ab-:", k=rng.randrange(3))) + b"-" for _ in range(8))]
    for first, end in ((0, 150), (150, len(names))):
        index.add([KeyRow(*name, "string", -1, 1) for name in names[first:end]])
        assert sorted(listed(b"")) == sorted(names[:end])
