"""The active expire cycle: it removes expired keys that no command touches.

Redis samples keys; here every bucket of a table knows its earliest expire time, so the cycle sweeps exactly:
it reads the buckets with something due and no others, and a database whose earliest expire time lies ahead
costs nothing. A sweep is cut into slices of at most a millisecond, with pauses between them, so that a burst
of due keys never holds other clients up for longer than a slice.

Hashes with expiring fields stand in a table of their own with the time of their first field, so the same sweep
finds those that have something due.

Invariant: a due key is removed through Database.find(), a due field through FieldExpiry.expire_fields(), which count
it, tell the listener and so feed AOF and replicas. On a replica and while loading (`expires_now` off) nothing is
removed.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.datatypes.packed_table import PackedTable, sweep
from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

SLICE_US: Final = 1000
FAST_SLICE_US: Final = 500
SHARE_PERCENT: Final = 25  # of a core, at effort 1; each further step of effort adds two
BUCKETS_PER_STEP: Final = 1024
HASH_BUCKETS_PER_STEP: Final = 256


@final
class ExpireCycle:
    """Sweeps all databases in turn, a slice at a time."""

    def __init__(self, keyspace: Keyspace, clock: Clock) -> None:
        self.keyspace: Keyspace = keyspace
        self.clock: Clock = clock
        self.hz: i64 = 10
        self.share_percent: i64 = SHARE_PERCENT
        self.db_index: i64 = 0
        self.more: bool = False  # the last slice ended before its sweep did
        self.last_fast_us: i64 = 0
        self.due: list[bytes] = []
        self.spared: set[tuple[int, bytes]] = set()  # database and key: due, but another node's still
        self.skipped_slots: frozenset[int] = frozenset()  # the hidden slots at the last sweep

    def configure(self, effort: i64, hz: i64) -> None:
        """Take `active-expire-effort` (1 to 10) and `hz`."""
        self.share_percent = SHARE_PERCENT + 2 * (effort - 1)
        self.hz = hz if hz > 0 else 1

    def slow(self) -> i64:
        """One slice; answers the ms until the next is wanted."""
        self.sweep(SLICE_US)
        if not self.more:
            return 1000 // self.hz
        self.keyspace.state.expired_time_cap_reached += 1
        return SLICE_US * (100 - self.share_percent) // self.share_percent // 1000 + 1

    def fast(self) -> None:
        """A shorter slice, at the end of a loop iteration, when the slow one could not finish."""
        if not self.more:
            return
        now_us: i64 = self.clock.now_us()
        if now_us - self.last_fast_us < 2 * FAST_SLICE_US:
            return
        self.sweep(FAST_SLICE_US)
        self.last_fast_us = self.clock.now_us()

    def sweep(self, budget_us: i64) -> None:
        """Go on with the databases where the last slice stopped, for about budget_us."""
        state = self.keyspace.state
        self.more = False
        if not state.removes_expired():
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
        """Slots may have arrived: let the sweep find again what it passed by. A table tells of a key once."""
        self.skipped_slots = self.keyspace.state.hidden_slots
        for index, key in self.spared:
            database = self.keyspace.databases[index]
            if database.locate(key) and database.table.at_expire != 0:
                database.table.record_expire(database.table.at_bucket, database.table.at_expire)
            hashes = database.timed_hashes.hashes
            if hashes is not None and hashes.find(key):
                hashes.record_expire(hashes.at_bucket, hashes.at_expire)
        self.spared.clear()

    def is_importing(self, database: Database, key: bytes) -> bool:
        """Whether a key is still arriving, so that its source says what expires. It is remembered then."""
        if not database.is_hidden(key):
            return False
        self.spared.add((int(database.index), key))
        return True

    def sweep_database(self, database: Database, until_us: i64) -> bool:
        """Sweep one database; False when the time is up before its end."""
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
        """Remove the expired keys of one table; False when the time is up before its end."""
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
            in_time = self.clock.now_us() < until_us
        self.record_stale(removed, expiring)
        return not unfinished

    def sweep_fields(self, database: Database, until_us: i64) -> bool:
        """Remove due fields of hashes; False when the time is up before all are gone."""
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
                unfinished = True  # a large hash may have to be looked at again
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
        """Remove the keys that a step of the sweep found due."""
        if self.due:
            for key in self.due:
                if not self.is_importing(database, key):
                    database.find(key)
                    database.state.expired_keys_active += 1
            self.due.clear()

    def record_stale(self, removed: i64, expiring: i64) -> None:
        """Keep the running estimate of how many keys with an expire time are due but still there."""
        if expiring > 0:
            state = self.keyspace.state
            percent: float = 100.0 * float(removed) / float(expiring)
            state.expired_stale_percent = percent * 0.05 + state.expired_stale_percent * 0.95
