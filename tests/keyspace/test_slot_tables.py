"""Keys by hash slot: every key is found, counted, scanned and forgotten as in one table."""

from __future__ import annotations

import random

from gossamer.base.crc16 import key_slot
from gossamer.keyspace import slot_tables
from gossamer.keyspace.database import Database
from support.in_process.engines import new_engine


def filled(keys: int, hot: int = 0) -> tuple[Database, set[bytes]]:
    """A database with so many keys in all slots, and `hot` more in one of them."""
    keyspace = new_engine().keyspace
    keyspace.keep_by_slot()
    database = keyspace.databases[0]
    names = {b"key:%d" % i for i in range(keys)} | {b"{hot}%d" % i for i in range(hot)}
    for name in names:
        database.set_string(name, name, 0, False)
    return database, names


def test_every_key_is_found_and_counted_once() -> None:
    database, names = filled(3000)
    assert database.size() == len(names) == sum(table.count for table in database.tables())
    assert all(database.get_string(name) == name for name in names)
    assert sorted(database.keys()) == sorted(names)
    counts = [database.count_in_slot(slot) for slot in range(16384)]
    assert sum(counts) == len(names)
    for name in random.Random(1).sample(sorted(names), 50):
        slot = key_slot(name)
        assert sorted(database.keys_in_slot(slot, -1)) == sorted(n for n in names if key_slot(n) == slot)
        assert len(database.keys_in_slot(slot, 1)) == 1


def test_a_crowded_group_of_slots_is_divided_and_nothing_is_lost() -> None:
    database, names = filled(200, hot=slot_tables.GROUP_KEYS_MAX + 50)
    slot = key_slot(b"{hot}1")
    assert database.by_slot is not None
    assert database.by_slot.tables[slot] is not database.by_slot.tables[slot ^ 1]
    assert database.size() == len(names) and sorted(database.keys()) == sorted(names)
    used = database.by_slot.bytes
    assert used == sum(table.bytes_used for table in database.tables())


def test_a_scan_sees_every_key_that_stays_while_groups_are_divided() -> None:
    database, names = filled(500, hot=2000)
    seen: list[bytes] = []
    cursor, step = 0, 0
    while True:
        cursor = database.scan(cursor, seen)
        step += 1
        if step % 20 == 0:
            for i in range(300):
                database.set_string(b"{hot}more%d:%d" % (step, i), b"", 0, False)
        if cursor == 0:
            break
    assert names <= set(seen)


def test_removing_and_expiring_keep_the_sums_right() -> None:
    database, names = filled(1000)
    for name in sorted(names)[:400]:
        assert database.delete(name)
    for name in sorted(names)[400:500]:
        database.set_expire(name, database.state.now_ms + 1000)
    assert (database.size(), database.expiring()) == (600, 100)
    database.state.set_time(database.state.now_ms + 5000)
    assert all(not database.exists(name) for name in sorted(names)[400:500])
    assert (database.size(), database.expiring()) == (500, 0)
    database.clear()
    assert database.size() == 0 and database.keys() == []


def test_the_keys_of_all_slots_are_counted_in_one_walk() -> None:
    database, names = filled(3000, hot=slot_tables.GROUP_KEYS_MAX + 50)
    counts = database.counts_by_slot()
    assert sum(counts) == len(names)
    assert [slot for slot in range(16384) if counts[slot] != database.count_in_slot(slot)] == []


def test_many_slots_are_hidden_and_deleted_in_shared_divided_and_absent_tables() -> None:
    keyspace = new_engine().keyspace
    keyspace.keep_by_slot()
    database, hot = keyspace.databases[0], key_slot(b"{hot}")
    names = [b"key:%d" % i for i in range(2000)]
    names += [b"{hot}%d" % i for i in range(slot_tables.GROUP_KEYS_MAX + 50)]
    for name in names:
        database.set_string(name, name, 0, False)
    slots = [hot, *range(5, 4000), *range(3000, 12000, 3), *[12001] * 16]
    keyspace.state.hidden_slots = frozenset(slots)
    kept = {name for name in names if key_slot(name) not in keyspace.state.hidden_slots}
    assert database.shown_size() == len(kept)
    keyspace.delete_slots(slots)
    assert set(database.keys()) == kept
    assert set(filter(database.has_keys_in_slot, range(16384))) == set(map(key_slot, kept))
