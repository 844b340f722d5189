"""Expiry of keys that clients wrote on a writable replica.

The primary sends DEL for its own keys but does not know these, so the replica tracks and removes them itself (like
Redis since 4.0; INFO: `slave_expires_tracked_keys`). A key is no longer tracked once the primary writes it.

Owns the set of these keys. Must not know the server's role: the engine reports whether a client or the primary
wrote a key.

Invariant: only keys in `tracked` are removed; written keys are examined outside commands (`track_written`), because
a look-up moves the hash table's current position, which a running command relies on.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.keyspace.keyspace import Keyspace

SLICE_US: Final = 1000
STEP_KEYS: Final = 64


@final
class ReplicaWrittenExpiries:
    """The expiring keys that clients wrote on this replica, as (database, key) pairs across all databases."""

    def __init__(self, keyspace: Keyspace, clock: Clock) -> None:
        self.keyspace: Keyspace = keyspace
        self.clock: Clock = clock
        self.is_on: bool = False  # on a writable replica
        self.written: dict[tuple[int, bytes], bool] = {}  # written by clients, not examined yet
        self.tracked: dict[tuple[int, bytes], bool] = {}
        self.round: list[tuple[int, bytes]] = []  # tracked keys left to check in this round

    def record_written(self, key: bytes, db_index: i64, by_client: bool) -> None:
        """Record a write to a key by a client or by the primary."""
        db_key = (int(db_index), key)
        if by_client:
            self.written[db_key] = True
        else:
            self.written.pop(db_key, None)
            self.tracked.pop(db_key, None)

    def forget(self) -> None:
        """Stop tracking all keys: the data set was replaced, or this server became a primary."""
        self.written = {}
        self.tracked = {}
        self.round = []

    def track_written(self) -> None:
        """Track those written keys that have an expire time."""
        if not self.written:
            return
        for db_key in self.written:
            if self.expire_ms(db_key) > 0:
                self.tracked[db_key] = True
            else:
                self.tracked.pop(db_key, None)
        self.written = {}

    def count(self) -> i64:
        """How many keys are tracked."""
        self.track_written()
        return i64(len(self.tracked))

    def expire_ms(self, db_key: tuple[int, bytes]) -> i64:
        """A key's expire time (Unix ms), even if past; 0 if it has none or does not exist."""
        databases = self.keyspace.databases
        if db_key[0] >= len(databases):
            return 0
        database = databases[db_key[0]]
        return database.table.at_expire if database.locate(db_key[1]) else i64(0)

    def sweep(self) -> None:
        """Remove expired keys for about a millisecond; an unfinished round continues in the next call."""
        self.track_written()
        if not self.tracked or self.keyspace.state.expiry_paused:
            return
        if not self.round:
            self.round = list(self.tracked)
        now_ms: i64 = self.keyspace.state.now_ms
        until_us: i64 = self.clock.now_us() + SLICE_US
        while self.round:
            step: i64 = STEP_KEYS
            while self.round and step > 0:
                step -= 1
                db_key = self.round.pop()
                if db_key not in self.tracked:
                    continue
                expire_ms: i64 = self.expire_ms(db_key)
                if expire_ms > 0 and expire_ms >= now_ms:
                    continue
                del self.tracked[db_key]
                if expire_ms > 0:
                    self.keyspace.databases[db_key[0]].expire_found(db_key[1])
            if self.clock.now_us() >= until_us:
                return
