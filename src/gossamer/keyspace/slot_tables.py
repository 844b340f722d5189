"""Per-slot tables for cluster mode: a database's keys are split over many small tables by hash slot.

Owns which table holds a key, and the totals over all tables. A group of sixteen adjacent slots shares a table until
it exceeds 4,096 keys; then each slot gets its own. So an empty database costs a list of 16,384 references, a
million keys cost about half a byte each, and iterating over a slot visits at most 4,096 keys of other slots.

Invariants: a key is in `tables[slot]` and no other table; only `current_table` (set by enter()) may
change, and `count`, `expires` and `bytes` exclude its changes until add_changes() is called. `nothing` is the shared
empty table and is never written to.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.intrinsics import hash_of
from gossamer.base.rng import Random64
from gossamer.datatypes.arena import charged_bytes
from gossamer.datatypes.buckets import META_ARENA, META_KIND, META_OBJECT
from gossamer.datatypes.packed_table import ACCESS_BYTES, PackedTable, keys_in
from gossamer.datatypes.value import Value

GROUP_BITS: Final = 4
GROUP_SLOTS: Final = 1 << GROUP_BITS
GROUP_COUNT: Final = SLOT_COUNT >> GROUP_BITS
GROUP_KEYS_MAX: Final = 4096
KEYS_PER_DRAW: Final = 32
CURSOR_BITS: Final = 10  # low bits of a SCAN cursor: the group


@final
class SlotTables:
    """The tables of one database."""

    def __init__(self) -> None:
        self.nothing: PackedTable = PackedTable(ACCESS_BYTES)
        self.tables: list[PackedTable] = [self.nothing] * SLOT_COUNT
        # Each group's shared table, or `nothing`. This short list stays in the CPU cache.
        self.shared: list[PackedTable] = [self.nothing] * GROUP_COUNT
        self.all: list[PackedTable] = []  # without duplicates
        self.current_table: PackedTable = self.nothing
        self.count: i64 = 0
        self.expires: i64 = 0
        self.bytes: i64 = 0
        self.current_count: i64 = 0
        self.current_expires: i64 = 0
        self.current_bytes: i64 = 0
        self.next_table: i64 = 0  # index in `all` where the expire sweep resumes
        self.draws: list[int] = []  # indexes in `all` that draw_by_size() has yet to return
        self.record_sums()

    def enter(self, table: PackedTable) -> PackedTable:
        """Make `table` the current table, the only one that may change."""
        left = self.current_table
        if left is not table:
            self.add_changes()
            self.current_table = table
            self.record_sums()
        return table

    def record_sums(self) -> None:
        """Remember the current table's counters, so that add_changes() can compute the difference."""
        table = self.current_table
        self.current_count = table.count
        self.current_expires = table.expires_count
        self.current_bytes = table.bytes_used

    def add_changes(self) -> None:
        """Add the current table's changes to the totals."""
        table = self.current_table
        self.count += table.count - self.current_count
        self.expires += table.expires_count - self.current_expires
        self.bytes += table.bytes_used - self.current_bytes
        self.record_sums()

    def table_of(self, slot: i64) -> PackedTable:
        """Return a slot's table, creating it if needed, and make it the current table."""
        table = self.shared[slot >> GROUP_BITS]
        if table is not self.nothing:
            if table.count <= GROUP_KEYS_MAX:
                return self.enter(table)
            self.divide(slot)
        table = self.tables[slot]
        if table is self.nothing:
            table = self.new_table()
            self.shared[slot >> GROUP_BITS] = table
            first: i64 = slot & ~(GROUP_SLOTS - 1)
            for index in range(first, first + GROUP_SLOTS):
                self.tables[index] = table
        return self.enter(table)

    def peek(self, slot: i64) -> PackedTable:
        """A slot's table, for reading only."""
        table = self.shared[slot >> GROUP_BITS]
        return self.tables[slot] if table is self.nothing else table

    def new_table(self) -> PackedTable:
        table = PackedTable(ACCESS_BYTES)
        # The tables share one arena (datatypes/arena.py), since each arena has a partly filled page per size class.
        table.arena = self.nothing.own_arena()
        self.all.append(table)
        self.bytes += table.bytes_used
        return table

    def divide(self, slot: i64) -> None:
        """Give each slot of a group its own table."""
        old = self.tables[slot]
        self.enter(self.nothing)
        self.shared[slot >> GROUP_BITS] = self.nothing
        first: i64 = slot & ~(GROUP_SLOTS - 1)
        for index in range(first, first + GROUP_SLOTS):
            self.tables[index] = self.new_table()
        buckets: i64 = old.bucket_count()
        bucket: i64 = 0
        while bucket < buckets:
            has_entry: bool = old.cursor_to_first(bucket)
            while has_entry:
                key = old.found_key()
                move_found(old, key, self.enter(self.tables[key_slot(key)]))
                has_entry = old.cursor_to_next()
            bucket += 1
        self.add_changes()
        self.all.remove(old)
        self.count -= old.count
        self.expires -= old.expires_count
        self.bytes -= old.bytes_used

    def draw_by_size(self, with_expire: bool, rng: Random64) -> i64:
        """The index in `all` of a table, drawn by its recent number of keys (or expiring keys). There must be one."""
        draws = self.draws
        if not draws:  # one pass over the tables prepares many draws
            self.add_changes()
            keys: i64 = self.expires if with_expire else self.count
            step: i64 = min(keys, max(keys // i64(len(self.all)), i64(KEYS_PER_DRAW)))
            left: i64 = rng.below(step)
            for index in range(i64(len(self.all))):
                left -= self.all[index].expires_count if with_expire else self.all[index].count
                while left < 0:
                    draws.append(index)
                    left += step
        at: i64 = rng.below(len(draws))
        drawn: i64 = draws[at]
        draws[at] = draws[-1]
        draws.pop()
        return drawn % i64(len(self.all))

    # -- single slots -------------------------------------------------------------------------------------

    def keys_in_slot(self, slot: i64, most: i64) -> list[bytes]:
        """Up to `most` keys of a slot; all if `most` is negative."""
        table = self.tables[slot]
        shares: bool = self.tables[slot ^ 1] is table
        found: list[bytes] = []
        buckets: i64 = table.bucket_count()
        bucket: i64 = 0
        while bucket < buckets and (most < 0 or i64(len(found)) < most):
            keys: list[bytes] = []
            keys_in(table, bucket, keys)
            found += [key for key in keys if key_slot(key) == slot] if shares else keys
            bucket += 1
        return found[: int(most)] if most >= 0 else found

    def count_in_slot(self, slot: i64) -> i64:
        table = self.tables[slot]
        if table.count == 0 or self.tables[slot ^ 1] is not table:
            return table.count
        return len(self.keys_in_slot(slot, -1))

    def keys_in_slots(self, slots: list[int]) -> list[bytes]:
        """The keys of some slots of one group (see by_group), with one walk of a table that they share."""
        table = self.shared[slots[0] >> GROUP_BITS]
        if table is self.nothing:
            return [key for slot in slots for key in self.keys_in_slot(slot, -1)]
        keys: list[bytes] = []
        for bucket in range(table.bucket_count()):
            keys_in(table, bucket, keys)
        return keys if len(slots) == GROUP_SLOTS else [key for key in keys if int(key_slot(key)) in slots]

    def count_in_slots(self, slots: Iterable[int]) -> i64:
        """Walks only the tables that these slots share with others."""
        count: i64 = 0
        for group in by_group(slots):
            table = self.shared[group[0] >> GROUP_BITS]
            if table is self.nothing:
                for slot in group:
                    count += self.tables[slot].count
            elif len(group) == GROUP_SLOTS:
                count += table.count
            else:
                count += len(self.keys_in_slots(group))
        return count

    def counts(self) -> list[int]:
        """The number of keys of every slot; each table is walked once at most."""
        found = [0] * SLOT_COUNT
        for first in range(0, SLOT_COUNT, GROUP_SLOTS):
            table = self.tables[first]
            if self.tables[first + 1] is not table:
                for slot in range(first, first + GROUP_SLOTS):
                    found[slot] = int(self.tables[slot].count)
            elif table.count:
                keys: list[bytes] = []
                for bucket in range(table.bucket_count()):
                    keys_in(table, bucket, keys)
                for key in keys:
                    found[key_slot(key)] += 1
        return found

    # -- iteration ----------------------------------------------------------------------------------------

    def scan(self, cursor: i64, keys: list[bytes]) -> i64:
        """SCAN group by group: a cursor's low bits select the group, and the rest are the position in it.

        A position stands for a hash value, not a bucket, so it stays valid after a group is split: all the group's
        tables then resume from it, and the table with the fewest buckets determines how far one call advances.
        """
        group: i64 = cursor & (GROUP_COUNT - 1)
        slot_cursor: i64 = cursor >> CURSOR_BITS
        first: i64 = group << GROUP_BITS
        coarsest = self.tables[first]
        is_divided: bool = self.tables[first + 1] is not coarsest
        if is_divided:
            for table in self.tables[first : first + GROUP_SLOTS]:
                if table.bucket_count() < coarsest.bucket_count():
                    coarsest = table
        following: i64 = coarsest.scan_next(slot_cursor)
        keys_in(coarsest, coarsest.scan_bucket(slot_cursor), keys)
        if is_divided:
            for table in self.tables[first : first + GROUP_SLOTS]:
                if table is not coarsest:
                    scan_until(table, slot_cursor, following, keys)
        if following:
            return following << CURSOR_BITS | group
        return self.next_group(group)

    def scan_slot(self, slot: i64, slot_cursor: i64, keys: list[bytes]) -> i64:
        """Append a slot's next keys and return the next cursor, or 0 at the end.

        If the slot shares its table, all its keys are appended at once.
        """
        table = self.tables[slot]
        if self.tables[slot ^ 1] is table:
            if table.count:
                keys += self.keys_in_slot(slot, -1)
            return 0
        keys_in(table, table.scan_bucket(slot_cursor), keys)
        return table.scan_next(slot_cursor)

    def next_group(self, group: i64) -> i64:
        """The next group with a table, as a cursor; 0 if there is none."""
        group += 1
        while group < GROUP_COUNT:
            if self.tables[group << GROUP_BITS] is not self.nothing:
                return group
            group += 1
        return 0


def by_group(slots: Iterable[int]) -> list[list[int]]:
    """The distinct slots, with one list for each group."""
    groups: dict[int, list[int]] = {}
    for slot in sorted(set(slots)):
        groups.setdefault(slot >> GROUP_BITS, []).append(slot)
    return list(groups.values())


def scan_until(table: PackedTable, slot_cursor: i64, end: i64, keys: list[bytes]) -> None:
    """Append the keys from hash-space position `slot_cursor` up to but excluding `end` (0: to the very end)."""
    end_mark: i64 = reversed_bits(end) if end else 1 << 62
    while True:
        keys_in(table, table.scan_bucket(slot_cursor), keys)
        slot_cursor = table.scan_next(slot_cursor)
        if slot_cursor == 0 or reversed_bits(slot_cursor) >= end_mark:
            return


def is_before(key: bytes, slot_cursor: i64) -> bool:
    """Whether a scan of a table that has reached this cursor has passed the key's position."""
    return reversed_bits(hash_of(key)) < reversed_bits(slot_cursor)


def reversed_bits(value: i64) -> i64:
    """A cursor's position in hash space: its bits in reverse order."""
    result: i64 = 0
    count: i64 = 0
    while count < 60:
        result = result << 1 | value & 1
        value >>= 1
        count += 1
    return result


def move_found(old: PackedTable, key: bytes, table: PackedTable) -> None:
    """Copy the entry at the cursor into another table, which must not contain its key."""
    has_entry: bool = table.find(key)
    assert not has_entry
    table.new_extra = old.at_extra
    kind: i64 = old.at_meta & META_KIND
    if old.at_meta & META_OBJECT:
        held = old.found_object()
        slot: i64 = table.insert_object(key, kind, held, old.at_expire)
        if isinstance(held, Value):
            held.ref = slot
    elif old.at_meta & META_ARENA:
        table.bytes_used += charged_bytes(old.found_length())
        table.insert_entry(key, kind | META_ARENA, b"", old.found_reference(), old.at_expire)
    else:
        table.insert(key, kind, old.found_payload(), old.at_expire)
