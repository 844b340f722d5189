"""One database's hashes with expiring fields and sets with expiring members, and when each must next be checked.

Invariant: every such value is in `hashes`, with a lower bound of its elements' expire times.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import hash_of, prefetch_item
from gossamer.datatypes.buckets import META_KIND
from gossamer.datatypes.packed_table import PackedTable
from gossamer.datatypes.sets import Set
from gossamer.datatypes.timed_values import TimedValue

# The kinds of the entries in `hashes`.
_HASH: Final = 0
_SET: Final = 1

_BUCKET_BYTES: Final = 384  # typical


@final
class TimedHashes:
    """The schedule of field expiry checks for one Database."""

    def __init__(self) -> None:
        self.hashes: PackedTable | None = None  # key -> time of its next check; None if empty
        self.sets: i64 = 0  # how many of them are sets, which affect the snapshot's RDB version

    def count(self) -> i64:
        """Number of hashes and sets with expiring elements."""
        return i64(0) if self.hashes is None else self.hashes.count

    def used_bytes(self) -> i64:
        return i64(0) if self.hashes is None else self.hashes.bytes_used

    def clear(self) -> None:
        self.hashes = None
        self.sets = 0

    def exchange(self, other: TimedHashes) -> None:
        """Swap schedules with another database (SWAPDB)."""
        self.hashes, other.hashes = other.hashes, self.hashes
        self.sets, other.sets = other.sets, self.sets

    def prefetch(self, key: bytes) -> None:
        hashes = self.hashes
        if hashes is not None:
            prefetch_item(hashes.buckets, hashes.bucket_of(hash_of(key)), _BUCKET_BYTES)

    def schedule(self, key: bytes, value: TimedValue) -> None:
        """Schedule the next expiry check of a new or changed value."""
        check_ms: i64 = value.next_check_ms()
        if check_ms == value.scheduled_ms or 0 < value.scheduled_ms < check_ms:
            return
        if check_ms == 0:
            self.unschedule(key, value)
            return
        if self.hashes is None:
            self.hashes = PackedTable(0)
        kind: i64 = _SET if isinstance(value, Set) else _HASH
        self.sets += kind
        if self.hashes.find(key):
            old_kind: i64 = self.hashes.at_meta & META_KIND  # differs if the value has replaced another
            self.sets -= old_kind
            if old_kind != kind:
                self.hashes.set_found_meta(self.hashes.at_meta ^ _SET)
            self.hashes.set_found_expire(check_ms)
            # The expire cycle (expiry.py) reports a due entry only once, so register the time with its bucket again.
            self.hashes.record_expire(self.hashes.at_bucket, check_ms)
        else:
            self.hashes.insert(key, kind, b"", check_ms)
        value.scheduled_ms = check_ms

    def postpone(self, key: bytes, check_ms: i64) -> None:
        """Repeat a check that is due at a later time. Until then only look-ups find the expired fields."""
        if self.hashes is not None and self.hashes.find(key):
            self.hashes.set_found_expire(check_ms)

    def unschedule(self, key: bytes, value: TimedValue) -> None:
        value.scheduled_ms = 0
        self.forget(key)

    def forget(self, key: bytes) -> None:
        if self.hashes is not None and self.hashes.find(key):
            self.sets -= self.hashes.at_meta & META_KIND
            self.hashes.remove_found()
            if self.hashes.count == 0:
                self.hashes = None
