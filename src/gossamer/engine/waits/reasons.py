"""The reasons for which a request waits, and what holds for each. docs/design/waits.md shows the same table.

A new reason is one row here, and a module that starts its waits and resumes or ends them (lifecycle.py).
"""

from typing import Final, final

from mypy_extensions import i64

# The kinds of wait.
HELD: Final = 0  # the request has had no effect, and its client looks paused
BLOCKED: Final = 1  # the command has run, but could not be served
STARTED: Final = 2  # the command is under way, so only its user's permissions are checked when it resumes

CAN_UNBLOCK: Final = 1  # CLIENT UNBLOCK and the request's timeout end the wait
MOVES: Final = 2  # in a group, the request can continue on another member
SURVIVES_END: Final = 4  # the request still runs after the client's input has ended
STOPS_READING: Final = 8  # the client's further input stays in its socket meanwhile

REASONS: Final[list[Reason]] = []


@final
class Reason:
    """One row of the table. Creating it adds it to REASONS, so do that only in this module."""

    def __init__(self, name: bytes, kind: i64, properties: i64) -> None:
        self.name: bytes = name
        self.kind: i64 = kind
        self.can_unblock: bool = properties & CAN_UNBLOCK != 0
        self.moves: bool = properties & MOVES != 0
        self.survives_end: bool = properties & SURVIVES_END != 0
        self.stops_reading: bool = properties & STOPS_READING != 0
        self.index: i64 = len(REASONS)
        REASONS.append(self)


KEYS: Final = Reason(b"keys", BLOCKED, CAN_UNBLOCK | MOVES)
POLL: Final = Reason(b"poll", BLOCKED, CAN_UNBLOCK | MOVES)
ACKNOWLEDGEMENTS: Final = Reason(b"acknowledgements", STARTED, CAN_UNBLOCK | MOVES)
SLOT_CHANGE: Final = Reason(b"slot-change", STARTED, CAN_UNBLOCK)
SHARDS: Final = Reason(b"shards", STARTED, CAN_UNBLOCK)
SHUTDOWN: Final = Reason(b"shutdown", STARTED, 0)
PAUSE: Final = Reason(b"pause", HELD, MOVES)
QUORUM: Final = Reason(b"quorum", HELD, MOVES)
CONGESTION: Final = Reason(b"congestion", HELD, MOVES | SURVIVES_END | STOPS_READING)
SNAPSHOT: Final = Reason(b"snapshot", HELD, MOVES | SURVIVES_END | STOPS_READING)
HOST_NAME: Final = Reason(b"host-name", HELD, MOVES | SURVIVES_END | STOPS_READING)
LIBRARY: Final = Reason(b"library", HELD, MOVES | SURVIVES_END | STOPS_READING)
QUERIES: Final = Reason(b"queries", HELD, SURVIVES_END | STOPS_READING)
SCRIPT: Final = Reason(b"script", HELD, SURVIVES_END | STOPS_READING)
PRIMARY: Final = Reason(b"primary", HELD, MOVES)
SHARED_CHANGE: Final = Reason(b"shared-change", HELD, MOVES)
RELAYED: Final = Reason(b"relayed", HELD, SURVIVES_END)
BUDGET: Final = Reason(b"budget", HELD, SURVIVES_END | STOPS_READING)
ORDER: Final = Reason(b"order", HELD, MOVES | SURVIVES_END | STOPS_READING)
BACKLOG: Final = Reason(b"backlog", HELD, MOVES | SURVIVES_END | STOPS_READING)

REASON_BY_NAME: Final = {reason.name: reason for reason in REASONS}
