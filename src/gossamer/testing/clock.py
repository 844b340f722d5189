"""The clock of servers in a test: real time, until the test moves it.

Owns: how far the clock was moved, and whether it is stopped. It follows freezegun and time-machine: keys expire by
the wall clock as these libraries change it. Timeouts and timers (BLPOP, heartbeats) use a monotonic time that they
do not affect.

Invariant: now_us() never goes back.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from types import BuiltinFunctionType

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.server.clock import SystemClock

FOLLOWED_FROM_US = 10_000  # time-machine patches time.time() in place; a smaller difference is noise


def wall_us() -> int | None:
    """The result of time.time(); None if a test has replaced it with a mock that is not a clock."""
    read = time.time
    if type(read) is BuiltinFunctionType:
        return round(time.time() * 1_000_000)
    if isinstance(getattr(read, "side_effect", None), Iterator):  # a call would use up the mock's values
        return None
    try:
        seconds = read()
    except Exception:
        return None
    return round(seconds * 1_000_000) if isinstance(seconds, int | float) else None


class TestClock(Clock):
    """A clock that a test can stop or advance. It starts at the system time."""

    __test__ = False  # keeps pytest from collecting this class

    def __init__(self, start_us: i64 | None = None) -> None:
        """`start_us`: start stopped at this time, so that runs are reproducible."""
        self.system = SystemClock()
        self.start_us = start_us
        self.shifted_us: i64 = 0
        self.skipped_us: i64 = 0  # applied to the wall clock only
        self.was_stepped = False  # the value of `is_stepped` before stop()
        self.travelled_us: i64 = 0  # the offset that freezegun or time-machine has applied
        self.stopped_at_us: i64 | None = start_us
        self.is_simulated = start_us is not None  # simulated time: waiting advances the clock instantly
        # The clock is stopped, and the Runtime (runtime/runtime.py) advances it towards system time, timer by timer.
        self.is_stepped = False
        self.on_shift: Callable[[int], None] = self.jump

    # -- the Clock interface ------------------------------------------------------------------------------

    def now_us(self) -> i64:
        stopped_at_us = self.stopped_at_us
        if stopped_at_us is not None:
            return stopped_at_us
        now_us = self.system.now_us()
        if self.travelled_us and (seen_us := wall_us()) is not None:
            self.steps_us = seen_us - now_us + self.skipped_us  # the wall clock is exactly freezegun's
        return now_us + self.shifted_us

    def wake_us(self) -> i64:
        if self.stopped_at_us is not None and not self.is_stepped:
            return self.stopped_at_us
        now_us = self.system.wake_us()
        seen_us = wall_us()
        travelled_us = 0 if seen_us is None else seen_us - int(now_us + self.system.steps_us)
        is_followed = abs(travelled_us) > FOLLOWED_FROM_US or type(time.time) is not BuiltinFunctionType
        self.travelled_us = travelled_us if is_followed else 0
        self.steps_us = self.system.steps_us + self.travelled_us + self.skipped_us
        return now_us + self.shifted_us if self.stopped_at_us is None else self.stopped_at_us

    def goal_us(self) -> i64:
        """The time that a stepped clock has to catch up with."""
        return self.system.now_us() + self.shifted_us

    # -- test controls ------------------------------------------------------------------------------------

    def time(self) -> float:
        """The Unix time as the servers see it, in seconds."""
        return int(self.wake_us() + self.steps_us) / 1_000_000

    def shift(self, seconds: float | timedelta) -> None:
        """Advance the time: keys expire, timeouts fire, and the servers run every timer that is due."""
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if seconds < 0:
            raise ValueError("time goes forward only")
        self.on_shift(round(seconds * 1_000_000))

    def stop(self) -> None:
        """Stop the clock. shift() still moves it."""
        self.was_stepped, self.is_stepped = self.was_stepped or self.is_stepped, False
        if self.stopped_at_us is None:
            self.stopped_at_us = self.now_us()

    def resume(self) -> None:
        """Restart the clock from its current value."""
        if self.stopped_at_us is not None and not self.is_stepped:
            self.shifted_us = self.stopped_at_us - self.system.now_us()
            self.stopped_at_us = None
            self.is_simulated = False
            if self.was_stepped:
                self.start_stepping()

    def reset(self) -> None:
        """Undo all changes to the clock. Only for servers that are restarting, because the clock may go back."""
        self.system = SystemClock()
        self.shifted_us = self.skipped_us = self.travelled_us = self.steps_us = 0
        self.is_stepped = self.was_stepped = False
        self.stopped_at_us = self.start_us

    def skip(self, by_us: int) -> None:
        """Advance only the wall clock: keys expire, but timers are unaffected."""
        self.skipped_us += by_us
        self.steps_us += by_us

    def start_stepping(self) -> None:
        """Let the Runtime advance the clock timer by timer, so that the timers of several servers run in order."""
        self.is_stepped = True
        self.stopped_at_us = self.goal_us()

    def jump(self, by_us: int) -> None:
        """Move the clock forward in one step."""
        if self.stopped_at_us is None:
            self.shifted_us += by_us
        else:
            self.stopped_at_us += by_us


def is_untouched(clock: TestClock) -> bool:
    """Whether the clock runs, and has never been moved."""
    return clock.stopped_at_us is None and not (clock.shifted_us or clock.skipped_us)
