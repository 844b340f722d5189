"""Server flags: the server states that make the engine check a request before running it."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import ALLOW_BUSY, LOADING, NO_ASYNC_LOADING, STALE, WRITE

SERVER_LOADING: Final = 1 << 0
SERVER_MAXMEMORY: Final = 1 << 1  # maxmemory is set
SERVER_DISK_ERROR: Final = 1 << 2  # stop-writes-on-bgsave-error applies
SERVER_PAUSED: Final = 1 << 3
SERVER_MONITORED: Final = 1 << 4
SERVER_TOO_FEW_REPLICAS: Final = 1 << 12  # fewer good replicas than min-replicas-to-write
SERVER_IMPORTING: Final = 1 << 6  # import-mode: whether expired keys are visible depends on the client
SERVER_HOT_KEYS: Final = 1 << 7  # HOTKEYS START: requests are counted by key
SERVER_BUSY: Final = 1 << 5  # a slow script runs
SERVER_READ_ONLY: Final = 1 << 13  # a read-only replica
SERVER_STALE: Final = 1 << 14  # the link to the primary is down, with replica-serve-stale-data no
SERVER_ASYNC_LOADING: Final = 1 << 15  # loading a new data set while serving the old one
SERVER_GUARDED: Final = 1 << 16  # safe-start-guard: writes are refused, as replicas may have newer data
# The last command came from a NO-TOUCH client, so the mode must be reset for the next one.
SERVER_NO_TOUCH: Final = 1 << 17
SERVER_SLOT_STATS: Final = 1 << 18  # cluster-slot-stats-enabled: requests are counted by slot
SERVER_OUTDATED: Final = 1 << 24  # with SERVER_GUARDED: a replica has newer data, so PING fails too
SERVER_NO_QUORUM: Final = 1 << 28  # durability quorum: data commands wait or are refused
SERVER_FORWARDING: Final = 1 << 27  # group-members: data commands are forwarded to the primary
SERVER_WRITE_PROTECTED: Final = 1 << 29  # a standby site: only some clients may write
SERVER_BEHIND: Final = 1 << 19  # the backlog of messages is full, so their producers wait
SERVER_RESUMING: Final = 1 << 20  # held requests are resuming, so new ones wait behind them

REJECTING_WRITES: Final = SERVER_DISK_ERROR | SERVER_GUARDED | SERVER_TOO_FEW_REPLICAS | SERVER_READ_ONLY
REJECTING_REQUESTS: Final = (
    REJECTING_WRITES | SERVER_STALE | SERVER_ASYNC_LOADING | SERVER_LOADING | SERVER_BUSY
)


@final
class ServerFlags:
    """One server's SERVER_* flags, in `bits`. If none is set, requests skip these checks."""

    def __init__(self) -> None:
        self.bits: i64 = 0

    def set(self, flag: i64, on: bool) -> None:
        """Set or clear one or more flags."""
        if on:
            self.bits |= flag
        else:
            self.bits &= ~flag

    def refusing(self, flags: i64) -> i64:
        """Those of the active server flags that reject a request or script command with the given command flags.

        Memory is not included: only an eviction attempt shows whether there is enough.
        """
        against: i64 = self.bits & REJECTING_REQUESTS
        if against == 0:
            return 0
        if flags & WRITE == 0:
            against &= ~REJECTING_WRITES
        if flags & STALE:
            against &= ~SERVER_STALE
        if flags & NO_ASYNC_LOADING == 0:
            against &= ~SERVER_ASYNC_LOADING
        if flags & LOADING:
            against &= ~SERVER_LOADING
        if flags & ALLOW_BUSY:
            against &= ~SERVER_BUSY
        return against
