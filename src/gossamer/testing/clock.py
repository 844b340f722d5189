"""The clock of servers in a test: real time, until the test moves it.

Owns: how far the clock was moved, and whether it stands. It follows freezegun and time-machine: keys expire
by the wall clock as these libraries change it. Timeouts and timers (a BLPOP, a heartbeat) use a time that
these libraries do not touch.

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

FOLLOWED_FROM_US = 10_000  # a smaller difference comes from reading two clocks one after the other


def wall_us() -> int | None:
    """What time.time() says; None if a test has replaced it with a mock that is no clock."""
    read = time.time
    if type(read) is BuiltinFunctionType:
        return round(time.time() * 1_000_000)
    if isinstance(getattr(read, "side_effect", None), Iterator):  # its values are counted out for the test
        return None
    try:
        seconds = read()
    except Exception:
        return None
    return round(seconds * 1_000_000) if isinstance(seconds, int | float) else None


class TestClock(Clock):
    """Shows the system's time at first."""

    __test__ = False  # no test case, whatever pytest thinks of the name

    def __init__(self, start_us: i64 | None = None) -> None:
        """`start_us`: the clock stands at this time from the beginning, so that every run is the same."""
        self.system = SystemClock()
        self.start_us = start_us
        self.shifted_us: i64 = 0
        self.skipped_us: i64 = 0  # by the wall clock alone
        self.lagged = False  # before stop()
        self.travelled_us: i64 = 0  # by freezegun or time-machine
        self.stands_at_us: i64 | None = start_us
        self.leaps = start_us is not None  # a caller that waits moves the clock at once
        self.lags = (
            False  # it stands; its owner moves it after the system's clock, from one due timer to the next
        )
        self.on_shift: Callable[[int], None] = self.leap

    # -- what servers ask ---------------------------------------------------------------------------------

    def now_us(self) -> i64:
        stands_at_us = self.stands_at_us
        return self.system.now_us() + self.shifted_us if stands_at_us is None else stands_at_us

    def wake_us(self) -> i64:
        if self.stands_at_us is not None and not self.lags:
            return self.stands_at_us
        now_us = self.system.wake_us()
        seen_us = wall_us()
        travelled_us = 0 if seen_us is None else seen_us - int(now_us + self.system.steps_us)
        self.travelled_us = travelled_us if abs(travelled_us) > FOLLOWED_FROM_US else 0
        self.steps_us = self.system.steps_us + self.travelled_us + self.skipped_us
        return now_us + self.shifted_us if self.stands_at_us is None else self.stands_at_us

    def unix_us(self) -> i64:
        if self.travelled_us and self.stands_at_us is None and (seen_us := wall_us()) is not None:
            return seen_us + self.shifted_us + self.skipped_us  # exactly freezegun's time
        return self.now_us() + self.steps_us

    def goal_us(self) -> i64:
        """The time that a lagging clock has to catch up with."""
        return self.system.now_us() + self.shifted_us

    # -- what tests ask -----------------------------------------------------------------------------------

    def time(self) -> float:
        """The Unix time as the servers see it, in seconds."""
        return int(self.wake_us() + self.steps_us) / 1_000_000

    def shift(self, seconds: float | timedelta) -> None:
        """Let this much time pass: keys expire, timeouts end, and the servers run every timer that is due."""
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if seconds < 0:
            raise ValueError("time goes forward only")
        self.on_shift(round(seconds * 1_000_000))

    def stop(self) -> None:
        """Stop the clock. shift() still moves it."""
        self.lagged, self.lags = self.lagged or self.lags, False
        if self.stands_at_us is None:
            self.stands_at_us = self.now_us()

    def resume(self) -> None:
        """Let the clock run again from where it stands."""
        if self.stands_at_us is not None and not self.lags:
            self.shifted_us = self.stands_at_us - self.system.now_us()
            self.stands_at_us = None
            self.leaps = False
            if self.lagged:
                self.lag()

    def reset(self) -> None:
        """Show the right time again. Only for servers that start anew: the clock may go back."""
        self.system = SystemClock()
        self.shifted_us = self.skipped_us = self.travelled_us = self.steps_us = 0
        self.lags = self.lagged = False
        self.stands_at_us = self.start_us

    def skip(self, by_us: int) -> None:
        """Set the wall clock forward: keys expire, but no timer notices."""
        self.skipped_us += by_us
        self.steps_us += by_us

    def lag(self) -> None:
        """Stand, and let the owner of several servers move the clock, so that their timers run in order."""
        self.lags = True
        self.stands_at_us = self.goal_us()

    def leap(self, by_us: int) -> None:
        """Move the clock forward in one step."""
        if self.stands_at_us is None:
            self.shifted_us += by_us
        else:
            self.stands_at_us += by_us
