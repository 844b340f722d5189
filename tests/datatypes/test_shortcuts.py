"""Operations that reuse earlier work or skip steps give the results of the plain ones."""

import random

import pytest

from gossamer.base.limits import Limits
from gossamer.datatypes.field_expiry import count_due, remove_due
from gossamer.datatypes.packed_table import GROUP_BUCKETS, PackedTable, all_items
from gossamer.datatypes.pending_rows import PendingRows, RowFinder, Tally
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.stream_ids import make_id
from gossamer.datatypes.stream_radix import radix_nodes
from gossamer.datatypes.streams import EntryFinder, Stream


def stream_limits(node_entries):
    limits = Limits()
    limits.stream_node_max_entries = node_entries
    return limits


@pytest.mark.parametrize("seed", range(5))
def test_the_radix_tree_is_kept_up_to_date(seed):
    rng, stream, limits, ids = random.Random(seed), Stream(), stream_limits(1), []
    milliseconds = sequence = 0
    assert stream.radix_tree_nodes() == 1
    for _ in range(300):
        choice = rng.random()
        if choice < 0.65 or not ids:
            step = rng.choice((1, 100, 300, 70_000, 1 << 33))
            milliseconds, sequence = rng.choice(((milliseconds + step, 0), (milliseconds, sequence + step)))
            ids.append(make_id(milliseconds, sequence))
            stream.append(ids[-1], [b"f", b"v"], 0, 2, limits)
        elif choice < 0.95:
            assert stream.delete(ids.pop(rng.randrange(len(ids))))
        else:
            del ids[: stream.trim_to_length(max(0, len(ids) - rng.randrange(12)), False, 0)]
        assert stream.radix_tree_nodes() == radix_nodes(ids)


def test_entries_are_found_in_any_order():
    rng, stream, limits = random.Random(1), Stream(), stream_limits(7)
    for number in range(2, 200, 2):
        stream.append(make_id(number, 0), [b"n", b"%d" % number], 0, 4, limits)
    deleted = {number for number in range(2, 200, 2) if rng.random() < 0.3 or 50 < number < 90}
    for number in deleted:
        assert stream.delete(make_id(number, 0))
    finder = EntryFinder(stream)
    for number in [*range(210), *range(0, 210, 33), 100, 100, *rng.choices(range(210), k=300)]:
        cursor = finder.find(make_id(number, 0))
        exists = number in range(2, 200, 2) and number not in deleted
        assert (cursor and cursor.flat()) == ([b"n", b"%d" % number] if exists else None)


@pytest.mark.parametrize("share", [0.02, 0.5, 1])
def test_ascending_ids_are_found_in_pending_rows(share):
    rng, rows = random.Random(2), PendingRows(16, Tally())
    pending = {number for number in range(10, 900) if rng.random() < 0.7}
    for number in rng.sample(sorted(pending), len(pending)):
        rows.put(make_id(number, 0))
    finder = RowFinder(rows)
    asked = [number for number in range(1000) if rng.random() < share]
    assert [n for n in asked if finder.contains(make_id(n, 0))] == [n for n in asked if n in pending]


def test_due_fields_are_counted_while_a_table_grows_and_shrinks():
    rng, table, times = random.Random(3), PackedTable(0), {}
    for now_ms in range(1, 60):
        for _ in range(80 if now_ms < 25 else 2):
            field = b"%d" % rng.randrange(2500)
            times[field] = now_ms + rng.choice((1, 2, 30, 30, 30, 30))
            table.put(field, b"v")
            table.find(field)
            table.set_found_expire(times[field])
        removed = []
        remove_due(table, now_ms, rng.choice((1, 500)), removed)
        for field in removed:
            del times[field]
        assert count_due(table, now_ms) == sum(time < now_ms for time in times.values())
        assert now_ms != 24 or table.bucket_count() > 2 * GROUP_BUCKETS


def test_a_copied_table_is_independent():
    table = PackedTable(0)
    for number in range(100):
        table.put(b"%d" % number * (200 if number % 9 == 0 else 1), b"v" * (600 if number % 7 == 0 else 5))
    table.remove(b"7")
    table.find(b"1")
    table.set_found_expire(50)
    before, twin = all_items(table), table.copy()
    assert (all_items(twin), twin.bytes_used) == (before, table.bytes_used)
    removed = []
    remove_due(twin, 51, 100, removed)
    assert removed == [b"1"]
    for key in before[::2]:
        twin.put(key, b"w" * 5)
    assert (all_items(table), count_due(table, 51)) == (before, 1)


@pytest.mark.parametrize(("size", "threshold"), [(-1, 0), (5, 0), (0, 0), (-2, 100)])
def test_filling_a_list_gives_the_nodes_of_pushing(size, threshold):
    limits, rng = Limits(), random.Random(4)
    limits.list_max_listpack_size, limits.list_packed_threshold_bytes = size, threshold
    lengths = rng.choices(
        (0, 1, 9, 99, 100, 700, 4085, 4096, 4097, 9000), (9, 9, 9, 9, 3, 9, 1, 1, 1, 1), k=400
    )
    elements = [b"1" * length for length in lengths]
    filled, pushed = Quicklist(limits), Quicklist(limits)
    filled.fill(elements)
    for element in elements:
        pushed.push_back(element, True)
    pushed.settle()
    assert [(n.data, n.count, n.size, n.raw) for n in filled.nodes] == [
        (n.data, n.count, n.size, n.raw) for n in pushed.nodes
    ]
    assert (filled.length, filled.nodes_bytes) == (pushed.length, pushed.nodes_bytes)
