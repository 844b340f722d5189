"""The system clocks, which only the server layer reads, and sleeping."""

import sys
import time as clock
from typing import Final, final

from librt.time import time
from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.intrinsics import truncated
from gossamer.base.rng import Random64
from gossamer.system.signals import run_signal_handlers

# A longer gap between two readings may mean that the wall clock was adjusted.
SUSPECT_US: Final = 20_000
BOOT_CLOCK: Final[int] = getattr(clock, "CLOCK_BOOTTIME", -1)  # monotonic, including time spent suspended
TOLERATED_US: Final = 1000  # a smaller change of the offset may be an error of reading
READING_S: Final = 0.0002  # if reading both clocks takes longer, the process was descheduled meanwhile


def monotonic_s() -> float:
    """Monotonic seconds, even if a test has frozen time.monotonic()."""
    if sys.platform == "win32":
        return clock.perf_counter()
    return clock.clock_gettime(clock.CLOCK_MONOTONIC)


def wall_offset_us() -> i64:
    """How far the wall clock is ahead of the monotonic one."""
    allowed_s = READING_S
    while True:
        before_s, unix_s, after_s = monotonic_s(), time(), monotonic_s()
        if after_s - before_s <= allowed_s:
            return truncated((unix_s - before_s) * 1000000.0)
        allowed_s *= 1.5  # under a debugger, every reading is slow


@final
class SystemClock(Clock):
    """A monotonic clock: the wall clock, which is cheapest to read, minus the steps by which it was adjusted.

    The system's monotonic clock is consulted only if the wall clock went back or jumped far ahead since the last
    reading.
    """

    def __init__(self) -> None:
        self.start_offset_us: i64 = wall_offset_us()
        self.last_us: i64 = self.now_us()  # the result of the last wake_us()

    def now_us(self) -> i64:
        return truncated(time() * 1000000.0) - self.steps_us

    def wake_us(self) -> i64:
        now_us: i64 = self.now_us()
        if now_us < self.last_us or now_us > self.last_us + SUSPECT_US:
            now_us = self.corrected_us()
        self.last_us = now_us
        return now_us

    def monotonic_us(self) -> i64:
        if BOOT_CLOCK >= 0:
            return truncated(clock.clock_gettime(BOOT_CLOCK) * 1000000.0)  # type: ignore[attr-defined,unused-ignore]
        return truncated(monotonic_s() * 1000000.0)

    def corrected_us(self) -> i64:
        """now_us(), after measuring how far the wall clock has been adjusted since startup."""
        steps_us: i64 = wall_offset_us() - self.start_offset_us
        if not -TOLERATED_US <= steps_us - self.steps_us <= TOLERATED_US:
            self.steps_us = steps_us
        now_us: i64 = self.now_us()
        if now_us < self.last_us:
            self.steps_us -= self.last_us - now_us
            return self.last_us
        return now_us


@final
class FrozenWallClock(Clock):
    """A clock whose monotonic time advances as usual, while its wall time stays fixed."""

    def __init__(self, unix_ms: i64) -> None:
        self.system: SystemClock = SystemClock()
        self.frozen_us: i64 = unix_ms * 1000
        self.now_us()

    def now_us(self) -> i64:
        now_us: i64 = self.system.wake_us()
        self.steps_us = self.frozen_us - now_us
        return now_us


@final
class SystemDelay:
    """Sleeps, for the directives that deliberately slow a server down. A delay of -N sleeps 1 us once in N calls."""

    def __init__(self, rng: Random64) -> None:
        self.rng: Random64 = rng

    def wait(self, delay_us: i64) -> None:
        if delay_us < 0:
            delay_us = 1 if self.rng.below(-delay_us) == 0 else 0
        if delay_us > 0:
            run_signal_handlers()  # sleep() runs them only for a signal that interrupts it
            clock.sleep(float(delay_us) / 1_000_000)
