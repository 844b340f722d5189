"""Wait: the request of a client that cannot be answered yet, with all that must survive until it is.

One object lasts from the request's first wait to its reply, even if the reason changes in between.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import Command
from gossamer.engine.waits.reasons import Reason

# The phases of a wait.
ASKED: Final = 0  # the running command has asked to wait
WAITING: Final = 1
WOKEN: Final = 2  # the request resumes at the end of the iteration
RUNNING: Final = 3  # the request has resumed, and has not asked to wait again
ENDED: Final = 4

NO_WORDS: Final[list[bytes]] = []


@final
class Wait:
    def __init__(self, reason: Reason) -> None:
        self.reason: Reason = reason
        self.queued_for: Reason | None = None  # the reason in whose queue the client is
        self.phase: i64 = ASKED
        self.since_us: i64 = 0  # when it entered that queue
        self.woken_in: i64 = 0  # the iteration in which it would resume if there were no budget
        self.deadline_ms: i64 = 0  # on the monotonic clock; 0: none
        self.is_timed: bool = False  # it is counted in `Waits.timed`
        self.command: Command | None = None
        self.request: list[bytes] = NO_WORDS  # as the client sent it, for the slow log
        self.argv: list[bytes] = NO_WORDS  # what runs when it resumes
        self.last_argv: list[bytes] | None = None  # runs instead at the timeout, or when the key is deleted
        self.has_run: bool = False  # so statistics have counted it, and MONITOR has shown it
        self.asking: bool = False  # it followed ASKING
        self.carried: bytes | None = None  # data that goes with it to another member: the file of ACL LOAD
        self.detail: object = None  # belongs to the reason's module
        # For a wait on keys.
        self.keys: list[bytes] = NO_WORDS
        self.db_index: i64 = 0
        self.value_type: bytes = b""
        self.ready_key: bytes | None = None  # see Session.ready_key()

    def stops_reading(self) -> bool:
        """Whether the client's input stays in its socket. A woken request has run, as far as its client can tell."""
        return self.reason.stops_reading or self.phase == WOKEN
