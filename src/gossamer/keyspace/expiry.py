"""The active expire cycle: it removes expired keys that no command touches.

Redis samples keys. Here each hash table bucket records its earliest expire time, so the sweep is exact: it reads only
the buckets with expired keys, and a database whose earliest expire time is in the future costs nothing. A sweep runs in
slices of at most a millisecond with pauses between them, so a burst of expirations never delays clients by more
than one slice.

Hashes with expiring fields are listed in a separate table with their earliest field expire time, so the same sweep
finds them.

Invariant: an expired key is removed through Database.find(), and an expired field through
FieldExpiry.expire_fields(); these count it and notify the listener, which propagates the deletion. Nothing is
removed on a replica or while loading (`expires_now` is off).
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.datatypes.packed_table import PackedTable, sweep
from gossamer.keyspace.database import Database
from gossamer.keyspace.free_blocks import sort_free_blocks
from gossamer.keyspace.keyspace import Keyspace

SLICE_US: Final = 1000
FAST_SLICE_US: Final = 500
SHARE_PERCENT: Final = 25  # of one core, at active-expire-effort 1; each further level adds 2
BUCKETS_PER_STEP: Final = 1024
HASH_BUCKETS_PER_STEP: Final = 256


@final
class ExpireCycle:
    """Sweeps the databases in order, one time slice per call."""

    def __init__(self, keyspace: Keyspace, clock: Clock) -> None:
        self.keyspace: Keyspace = keyspace
        self.clock: Clock = clock
        self.hz: i64 = 10
        self.share_percent: i64 = SHARE_PERCENT
        self.db_index: i64 = 0
        self.more: bool = False  # the last slice ended before its sweep did
        self.last_fast_us: i64 = 0
        self.due: list[bytes] = []
        # The (database, key) pairs that have expired, but whose cluster slot is still being imported.
        self.skipped_keys: set[tuple[int, bytes]] = set()
        self.skipped_slots: frozenset[int] = frozenset()  # the slots being imported at the last sweep

    def configure(self, effort: i64, hz: i64) -> None:
        """Apply `active-expire-effort` (1 to 10) and `hz`."""
        self.share_percent = SHARE_PERCENT + 2 * (effort - 1)
        self.hz = hz if hz > 0 else i64(1)

    def slow(self) -> i64:
        """Run one slice of the slow (timer-driven) cycle; returns the ms until the next."""
        self.sweep(SLICE_US)
        if not self.more:
            return 1000 // self.hz
        self.keyspace.state.expired_time_cap_reached += 1
        return SLICE_US * (100 - self.share_percent) // self.share_percent // 1000 + 1

    def fast(self) -> None:
        """Run a shorter slice at the end of an event loop iteration, if the last slice left work undone."""
        if not self.more:
            return
        now_us: i64 = self.clock.now_us()
        if now_us - self.last_fast_us < 2 * FAST_SLICE_US:
            return
        self.sweep(FAST_SLICE_US)
        self.last_fast_us = self.clock.now_us()

    def sweep(self, budget_us: i64) -> None:
        """Resume the sweep where the last slice stopped, for about `budget_us`."""
        state = self.keyspace.state
        self.more = False
        if not state.removes_expired() or state.guard.is_backlogged:
            return
        if state.hidden_slots is not self.skipped_slots:
            self.rescan_skipped()
        databases = self.keyspace.databases
        until_us: i64 = self.clock.now_us() + budget_us
        remaining: i64 = len(databases)
        while remaining > 0:
            if self.db_index >= i64(len(databases)):
                self.db_index = 0
            if not self.sweep_database(databases[self.db_index], until_us):
                self.more = True
                return
            self.db_index += 1
            remaining -= 1

    def rescan_skipped(self) -> None:
        """Reschedule the keys skipped during a slot import, because a sweep reports each key only once."""
        self.skipped_slots = self.keyspace.state.hidden_slots
        for index, key in self.skipped_keys:
            database = self.keyspace.databases[index]
            if database.locate(key) and database.table.at_expire != 0:
                database.table.record_expire(database.table.at_bucket, database.table.at_expire)
            hashes = database.timed_hashes.hashes
            if hashes is not None and hashes.find(key):
                hashes.record_expire(hashes.at_bucket, hashes.at_expire)
        self.skipped_keys.clear()

    def is_importing(self, database: Database, key: bytes) -> bool:
        """Whether a key is still being imported, so that its source node controls expiry.

        If so, it is recorded for rescan_skipped().
        """
        if not database.is_hidden(key):
            return False
        self.skipped_keys.add((int(database.index), key))
        return True

    def sweep_database(self, database: Database, until_us: i64) -> bool:
        """Sweep one database; False if time ran out first."""
        by_slot = database.by_slot
        if by_slot is None:
            if not self.sweep_table(database, database.table, until_us):
                return False
        else:
            tables = by_slot.all
            while by_slot.next_table < len(tables):
                table = tables[by_slot.next_table]
                if table.earliest_of_all < database.state.now_ms or table.sweep_at:
                    if not self.sweep_table(database, table, until_us):
                        return False
                by_slot.next_table += 1
            by_slot.next_table = 0
        return database.timed_hashes.hashes is None or self.sweep_fields(database, until_us)

    def sweep_table(self, database: Database, table: PackedTable, until_us: i64) -> bool:
        """Remove one table's expired keys; False if time ran out first."""
        now_ms: i64 = database.state.now_ms
        due = self.due
        expiring: i64 = table.expires_count
        removed: i64 = 0
        unfinished: bool = True
        in_time: bool = True
        while unfinished and in_time:
            unfinished = sweep(table, now_ms, BUCKETS_PER_STEP, due)
            removed += i64(len(due))
            self.remove(database)
            in_time = self.clock.now_us() < until_us and not database.state.guard.is_backlogged
        self.record_stale(removed, expiring)
        return not unfinished

    def sweep_fields(self, database: Database, until_us: i64) -> bool:
        """Remove expired hash fields; False if time ran out first."""
        due = self.due
        unfinished: bool = True
        while unfinished:
            hashes = database.timed_hashes.hashes
            if hashes is None:
                return True
            unfinished = sweep(hashes, database.state.now_ms, BUCKETS_PER_STEP, due)
            if hashes.count > 0:
                percent: float = 100.0 * float(len(due)) / float(hashes.count)
                database.state.stale_hashes_percent = (
                    percent * 0.05 + database.state.stale_hashes_percent * 0.95
                )
            if due:
                unfinished = True  # a large hash may need another visit
            state = database.state
            before: i64 = state.expired_fields
            for key in due:
                if not self.is_importing(database, key):
                    database.field_expiry.expire_at(key, HASH_BUCKETS_PER_STEP)
            state.expired_fields_active += state.expired_fields - before
            due.clear()
            if self.clock.now_us() >= until_us:
                return not unfinished
        return True

    def remove(self, database: Database) -> None:
        """Remove the expired keys found by a sweep step."""
        if self.due:
            for key in self.due:
                if not self.is_importing(database, key):
                    if database.locate(key):
                        database.expire_found(key)
                    database.state.expired_keys_active += 1
            self.due.clear()
            sort_free_blocks()

    def record_stale(self, removed: i64, expiring: i64) -> None:
        """Update the running estimate of the share of expiring keys that have expired but are not yet removed."""
        if expiring > 0:
            state = self.keyspace.state
            percent: float = 100.0 * float(removed) / float(expiring)
            state.expired_stale_percent = percent * 0.05 + state.expired_stale_percent * 0.95
