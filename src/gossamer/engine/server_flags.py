"""Why the engine looks at requests before it runs them: what in the state of the server may stand in their way."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import ALLOW_BUSY, LOADING, NO_ASYNC_LOADING, STALE, WRITE

SERVER_LOADING: Final = 1 << 0
SERVER_MAXMEMORY: Final = 1 << 1  # maxmemory is set
SERVER_DISK_ERROR: Final = 1 << 2  # stop-writes-on-bgsave-error applies
SERVER_PAUSED: Final = 1 << 3
SERVER_MONITORED: Final = 1 << 4
SERVER_TOO_FEW_REPLICAS: Final = 1 << 12  # fewer hear us than min-replicas-to-write
SERVER_IMPORTING: Final = 1 << 6  # import-mode: whether expired keys are visible depends on the client
SERVER_HOT_KEYS: Final = 1 << 7  # HOTKEYS START: requests are counted by key
SERVER_BUSY: Final = 1 << 5  # a slow script runs
SERVER_READ_ONLY: Final = 1 << 13  # a replica that takes writes from its primary alone
SERVER_STALE: Final = 1 << 14  # a replica whose link is down and that serves nothing then
SERVER_ASYNC_LOADING: Final = 1 << 15  # another data set is being loaded beside the one that is served
SERVER_GUARDED: Final = 1 << 16  # safe-start-guard: replicas may have more than this primary
# the last command was one of a client in NO-TOUCH: the next may be another's
SERVER_NO_TOUCH: Final = 1 << 17
SERVER_SLOT_STATS: Final = 1 << 18  # cluster-slot-stats-enabled: requests are counted by slot
GATE_OUTDATED: Final = 1 << 24  # with SERVER_GUARDED: a replica does have more, so PING fails too
GATE_NO_QUORUM: Final = 1 << 28  # durability quorum: data commands wait or are refused

AGAINST_WRITES: Final = SERVER_DISK_ERROR | SERVER_GUARDED | SERVER_TOO_FEW_REPLICAS | SERVER_READ_ONLY
AGAINST_REQUESTS: Final = AGAINST_WRITES | SERVER_STALE | SERVER_ASYNC_LOADING | SERVER_LOADING | SERVER_BUSY


@final
class ServerFlags:
    """The flags of one server, bits of `on`. With all of them open no request is looked at."""

    def __init__(self) -> None:
        self.bits: i64 = 0

    def set(self, flag: i64, on: bool) -> None:
        """Close or open one flag, or several at once."""
        if on:
            self.bits |= flag
        else:
            self.bits &= ~flag

    def refusing(self, flags: i64) -> i64:
        """The closed flags that stop what has these flags of commands, be it a request or a command of a script.

        Memory is not among them: only an attempt to evict tells whether it suffices.
        """
        against: i64 = self.bits & AGAINST_REQUESTS
        if against == 0:
            return 0
        if flags & WRITE == 0:
            against &= ~AGAINST_WRITES
        if flags & STALE:
            against &= ~SERVER_STALE
        if flags & NO_ASYNC_LOADING == 0:
            against &= ~SERVER_ASYNC_LOADING
        if flags & LOADING:
            against &= ~SERVER_LOADING
        if flags & ALLOW_BUSY:
            against &= ~SERVER_BUSY
        return against
