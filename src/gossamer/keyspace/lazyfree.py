"""Lazy free: releases large values and flushed databases incrementally.

A removed value is queued here until no command can still be using it. Its internal lists are then detached
(Value.detach_lists) and truncated in short time slices, and what remains is taken apart (garbage.py). So neither DEL of
a key with a million elements nor FLUSHALL blocks other clients.
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.datatypes.packed_table import PackedTable
from gossamer.datatypes.value import Value
from gossamer.keyspace.free_blocks import sort_free_blocks
from gossamer.keyspace.garbage import Garbage

COUNTED_EFFORT: Final = 64  # as in Redis, a value with a higher free_effort() counts as lazily freed
FEW_VALUES: Final = 2  # values that may stay queued while new ones are created
LONG_STRING_BYTES: Final = 16 << 20  # a shorter string is freed immediately
FEW_STRINGS: Final = 8  # long strings that may be queued
MUCH_BYTES: Final = 4 << 20  # also assumed of anything whose size is unknown
SLICE_US: Final = 500
SLICE_MAX_US: Final = 8000
PAUSE_MS: Final = 1
IDLE_MS: Final = 100


@final
class LazyFree:
    """The queue of removed values, and the lists being truncated."""

    def __init__(self) -> None:
        self.values: list[Value] = []
        self.lists: list[list[Any]] = []
        self.garbage: Garbage = Garbage()
        self.strings: i64 = 0  # queued since `garbage` was last empty
        # The collected blocks are freed when nothing else is left, or when more is queued, which may never end.
        self.are_blocks_due: bool = False
        self.queued_bytes: i64 = 0  # since the last step
        self.freed_objects: i64 = 0
        self.last_us: i64 = 0  # when the last slice ended, if it left work; otherwise 0
        self.pinned: dict[Value, int] = {}  # values that are being copied, and by how many (change_guard.py)
        self.postponed: set[Value] = set()  # pinned values whose turn has come

    def pin(self, value: Value) -> None:
        """Leave a value whole until unpin(), even if it is removed."""
        self.pinned[value] = self.pinned.get(value, 0) + 1

    def unpin(self, value: Value) -> None:
        self.pinned[value] -= 1
        if self.pinned[value] == 0:
            del self.pinned[value]
            if value in self.postponed:
                self.postponed.remove(value)
                self.free_value_later(value)

    def record_queued(self, size: i64) -> None:
        self.are_blocks_due = True
        self.queued_bytes += size

    def is_urgent(self) -> bool:
        """Whether so much was queued that the next slice should not wait for its timer."""
        return self.queued_bytes >= MUCH_BYTES

    def free_later(self, structure: object) -> None:
        """Queue anything that may take long to free. If it is still in use by then, it stays intact."""
        self.record_queued(MUCH_BYTES)
        self.garbage.add(structure)

    def free_string_later(self, string: object) -> None:
        """Queue a long string, unless many are waiting: a script could replace them faster than they are freed."""
        if not self.garbage.objects:
            self.strings = 0
        if self.strings < FEW_STRINGS:
            self.strings += 1
            self.free_later(string)

    def free_value_later(self, value: Value) -> None:
        """Queue a value that is no longer in the keyspace."""
        self.record_queued(value.memory_bytes())
        self.values.append(value)

    def make_room(self, new_bytes: i64) -> None:
        """When a large value is created or grows much, immediately free queued values of up to twice that size.

        Otherwise clients that keep replacing large values would outpace lazy free, and memory would grow without bound.
        """
        left: i64 = 2 * new_bytes
        while len(self.values) > FEW_VALUES:
            size: i64 = self.values[-1].memory_bytes()
            left -= size
            if left < 0:
                return
            self.queued_bytes -= size
            self.values.pop()  # drop only the reference: a command may still be using the value
            self.freed_objects += 1

    def free_table_later(self, table: PackedTable) -> None:
        """Queue the contents of a flushed database's table."""
        self.record_queued(MUCH_BYTES)
        self.freed_objects += table.count
        table.detach_lists(self.lists)

    def pending(self) -> i64:
        """How many values, lists and other objects are still to be freed. The collected blocks count as one."""
        count: i64 = i64(len(self.values)) + i64(len(self.lists)) + i64(len(self.garbage.objects))
        return count if self.garbage.blocks.is_empty() else count + 1

    def free_step(self) -> bool:
        """Free some entries; False when nothing is left."""
        self.queued_bytes = 0
        blocks = self.garbage.blocks
        if blocks.is_empty():
            self.are_blocks_due = False
        elif self.are_blocks_due or self.pending() == 1:
            blocks.free_step()
            return self.pending() > 0
        if self.garbage.objects:
            self.garbage.step()
        elif self.lists:
            self.garbage.shorten(self.lists[-1], self.values)
            if not self.lists[-1]:
                self.lists.pop()
        elif self.values:
            value = self.values.pop()
            if value in self.pinned:
                self.postponed.add(value)
                return True
            value.detach_lists(self.lists)
            self.garbage.objects.append(value)
            self.freed_objects += 1
        sort_free_blocks()
        return self.pending() > 0

    def slow(self, clock: Clock) -> i64:
        """Run one slice; returns the ms until the next.

        It takes half as long as the time since the last, or many clients would write new data faster than it frees.
        If they have also queued much, it has no other limit, or slow commands could make the queue grow without bound.
        """
        if self.pending() == 0:
            self.last_us = self.queued_bytes = 0
            return IDLE_MS
        now_us: i64 = clock.now_us()
        share_us: i64 = (now_us - self.last_us) // 2 if self.last_us else i64(0)
        if not self.is_urgent():
            share_us = min(share_us, i64(SLICE_MAX_US))
        until_us: i64 = now_us + max(share_us, i64(SLICE_US))
        more: bool = True
        while more and now_us < until_us:
            more = self.free_step()
            now_us = clock.now_us()
        self.last_us = now_us if more else i64(0)
        return PAUSE_MS if more else IDLE_MS
