"""The system clocks, which only the server layer reads, and sleeping."""

import sys
import time as clock
from typing import Final, final

from librt.time import time
from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.intrinsics import truncated
from gossamer.base.rng import Random64

# A longer gap between two readings may mean that the wall clock was adjusted.
SUSPECT_US: Final = 20_000
BOOT_CLOCK: Final[int] = getattr(clock, "CLOCK_BOOTTIME", -1)  # monotonic, including time spent suspended
TOLERATED_US: Final = 10_000  # the process may be descheduled between reading the two clocks


def monotonic_s() -> float:
    """Monotonic seconds, even if a test has frozen time.monotonic()."""
    if sys.platform == "win32":
        return clock.perf_counter()  # before Python 3.13, monotonic() advances in steps of 16 ms
    return clock.clock_gettime(clock.CLOCK_MONOTONIC)


@final
class SystemClock(Clock):
    """A monotonic clock: the wall clock, which is cheapest to read, minus the steps by which it was adjusted.

    The system's monotonic clock is consulted only if the wall clock went back or jumped far ahead since the last
    reading.
    """

    def __init__(self) -> None:
        self.start_us: i64 = truncated(time() * 1000000.0)
        self.start_s: float = monotonic_s()
        self.last_us: i64 = self.start_us  # wall clock at the last wake_us()

    def now_us(self) -> i64:
        return truncated(time() * 1000000.0) - self.steps_us

    def wake_us(self) -> i64:
        unix_us: i64 = truncated(time() * 1000000.0)
        elapsed_us: i64 = unix_us - self.last_us
        self.last_us = unix_us
        if elapsed_us < 0 or elapsed_us > SUSPECT_US:
            self.compare(unix_us)
        return unix_us - self.steps_us

    def monotonic_us(self) -> i64:
        if BOOT_CLOCK >= 0:
            return truncated(clock.clock_gettime(BOOT_CLOCK) * 1000000.0)  # type: ignore[attr-defined,unused-ignore]
        return truncated(monotonic_s() * 1000000.0)

    def compare(self, unix_us: i64) -> None:
        """Measure how far the wall clock has been adjusted since startup."""
        steps_us: i64 = unix_us - self.start_us - i64((monotonic_s() - self.start_s) * 1000000.0)
        if not -TOLERATED_US <= steps_us - self.steps_us <= TOLERATED_US:
            self.steps_us = steps_us


@final
class SystemDelay:
    """Sleeps, for the directives that deliberately slow a server down. A delay of -N sleeps 1 us once in N calls."""

    def __init__(self, rng: Random64) -> None:
        self.rng: Random64 = rng

    def wait(self, delay_us: i64) -> None:
        if delay_us < 0:
            delay_us = 1 if self.rng.below(-delay_us) == 0 else 0
        if delay_us > 0:
            clock.sleep(float(delay_us) / 1_000_000)
