"""One database's hashes with expiring fields, and when each must next be checked.

Invariant: every hash with expiring fields is in `hashes`, with a lower bound of its fields' expire times.
"""

from typing import final

from mypy_extensions import i64

from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.packed_table import PackedTable
from gossamer.datatypes.value import KIND_STRING


@final
class TimedHashes:
    """The schedule of field expiry checks for one Database."""

    def __init__(self) -> None:
        self.hashes: PackedTable | None = None  # hash key -> time of its next check; None if empty

    def count(self) -> i64:
        """Number of hashes with expiring fields."""
        return 0 if self.hashes is None else self.hashes.count

    def used_bytes(self) -> i64:
        return i64(0) if self.hashes is None else self.hashes.bytes_used

    def clear(self) -> None:
        self.hashes = None

    def exchange(self, other: "TimedHashes") -> None:
        """Swap schedules with another database (SWAPDB)."""
        self.hashes, other.hashes = other.hashes, self.hashes

    def schedule(self, key: bytes, value: Hash) -> None:
        """Schedule the next expiry check of a new or changed hash."""
        check_ms: i64 = value.next_check_ms()
        if check_ms == value.scheduled_ms or 0 < value.scheduled_ms < check_ms:
            return
        if check_ms == 0:
            self.unschedule(key, value)
            return
        if self.hashes is None:
            self.hashes = PackedTable(0)
        if self.hashes.find(key):
            self.hashes.set_found_expire(check_ms)
            # The expire cycle (expiry.py) reports a due entry only once, so register the time with its bucket again.
            self.hashes.record_expire(self.hashes.at_bucket, check_ms)
        else:
            self.hashes.insert(key, KIND_STRING, b"", check_ms)
        value.scheduled_ms = check_ms

    def unschedule(self, key: bytes, value: Hash) -> None:
        value.scheduled_ms = 0
        self.forget(key)

    def forget(self, key: bytes) -> None:
        if self.hashes is not None:
            self.hashes.remove(key)
            if self.hashes.count == 0:
                self.hashes = None
