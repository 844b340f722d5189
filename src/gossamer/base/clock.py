"""The injectable clock used below the server layer, and the manual clock for tests and simulations.

Sleeping is injected too, for the few directives that deliberately slow a server down.
"""

from typing import final

from mypy_extensions import i64, mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class Clock:
    """Monotonic time in microseconds, for durations and deadlines. It starts at Unix time and never jumps.

    `steps_us` is the total adjustment of the wall clock since then; use unix_us() for expiry and display. The
    server layer subclasses this with the real clock.
    """

    steps_us: i64 = 0

    def now_us(self) -> i64:
        raise NotImplementedError

    def wake_us(self) -> i64:
        """now_us(), after checking for wall clock adjustments.

        Call once per iteration of the event loop, and before storing a time.
        """
        return self.now_us()

    def monotonic_us(self) -> i64:
        """The time for a quorum leader's lease: no wall clock adjustment, however small, affects it.

        Its origin is arbitrary.
        """
        return self.now_us()

    def unix_us(self) -> i64:
        """The wall-clock time."""
        return self.now_us() + self.steps_us


def no_delay(delay_us: i64) -> None:
    """Sleep for a directive that slows the server down. A delay of -n means a brief sleep in one of n calls.

    This default does not sleep.
    """


@final
class ManualClock(Clock):
    """A clock that moves only when advanced explicitly."""

    def __init__(self, start_us: i64 = 1_700_000_000_000_000) -> None:
        self.current_us: i64 = start_us

    def now_us(self) -> i64:
        return self.current_us

    def advance_ms(self, ms: i64) -> None:
        self.current_us += ms * 1000

    def set_wall_clock(self, ms: i64) -> None:
        """Simulate a wall clock adjustment of `ms`, which may be negative."""
        self.steps_us += ms * 1000
