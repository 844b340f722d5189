"""Why the engine looks at requests before it runs them: what in the state of the server may stand in their way."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import ALLOW_BUSY, LOADING, NO_ASYNC_LOADING, STALE, WRITE

GATE_LOADING: Final = 1 << 0
GATE_MEMORY: Final = 1 << 1  # maxmemory is set
GATE_DISK_ERROR: Final = 1 << 2  # stop-writes-on-bgsave-error applies
GATE_PAUSED: Final = 1 << 3
GATE_MONITORS: Final = 1 << 4
GATE_REPLICAS: Final = 1 << 12  # fewer hear us than min-replicas-to-write
GATE_IMPORTING: Final = 1 << 6  # import-mode: whether expired keys are visible depends on the client
GATE_HOT_KEYS: Final = 1 << 7  # HOTKEYS START: requests are counted by key
GATE_BUSY: Final = 1 << 5  # a slow script runs
GATE_READ_ONLY: Final = 1 << 13  # a replica that takes writes from its primary alone
GATE_STALE: Final = 1 << 14  # a replica whose link is down and that serves nothing then
GATE_ASYNC_LOADING: Final = 1 << 15  # another data set is being loaded beside the one that is served
GATE_GUARDED: Final = 1 << 16  # safe-start-guard: replicas may have more than this primary
GATE_UNTOUCHED: Final = 1 << 17  # the last command was one of a client in NO-TOUCH: the next may be another's
GATE_METERED: Final = 1 << 18  # cluster-slot-stats-enabled: requests are counted by slot
GATE_OUTDATED: Final = 1 << 24  # with GATE_GUARDED: a replica does have more, so PING fails too

AGAINST_WRITES: Final = GATE_DISK_ERROR | GATE_GUARDED | GATE_REPLICAS | GATE_READ_ONLY
AGAINST_REQUESTS: Final = AGAINST_WRITES | GATE_STALE | GATE_ASYNC_LOADING | GATE_LOADING | GATE_BUSY


@final
class Gates:
    """The gates of one server, bits of `closed`. With all of them open no request is looked at."""

    def __init__(self) -> None:
        self.closed: i64 = 0

    def set(self, gate: i64, closed: bool) -> None:
        """Close or open one gate, or several at once."""
        if closed:
            self.closed |= gate
        else:
            self.closed &= ~gate

    def against(self, flags: i64) -> i64:
        """The closed gates that stop what has these flags of commands, be it a request or a command of a script.

        Memory is not among them: only an attempt to evict tells whether it suffices.
        """
        against: i64 = self.closed & AGAINST_REQUESTS
        if against == 0:
            return 0
        if flags & WRITE == 0:
            against &= ~AGAINST_WRITES
        if flags & STALE:
            against &= ~GATE_STALE
        if flags & NO_ASYNC_LOADING == 0:
            against &= ~GATE_ASYNC_LOADING
        if flags & LOADING:
            against &= ~GATE_LOADING
        if flags & ALLOW_BUSY:
            against &= ~GATE_BUSY
        return against
