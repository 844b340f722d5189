"""Time as a parameter: the one clock type below the server layer, and the clock of tests and simulations.

A wait is a parameter too, for the few directives that slow a server down on purpose.
"""

from typing import final

from mypy_extensions import i64, mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class Clock:
    """Time in microseconds, for whatever lasts or is due: it starts as Unix time and never steps.

    Where somebody sets the wall clock, `steps_us` tells by how much that has moved since: unix_us() is for what expires
    and for what people read. The server layer extends it with the real one.
    """

    steps_us: i64 = 0

    def now_us(self) -> i64:
        raise NotImplementedError

    def wake_us(self) -> i64:
        """now_us(), after a look whether the wall clock was set: once a turn, and before a time that is to be kept."""
        return self.now_us()

    def monotonic_us(self) -> i64:
        """For leases: no setting of the wall clock affects it, however small. Its origin is arbitrary."""
        return self.now_us()

    def unix_us(self) -> i64:
        """What the wall clock says."""
        return self.now_us() + self.steps_us


def no_delay(delay_us: i64) -> None:
    """Where a directive slows the server down: wait so long; a negative number: a moment, once in that many times.

    Here no time passes.
    """


@final
class ManualClock(Clock):
    """A clock that moves only when told."""

    def __init__(self, start_us: i64 = 1_700_000_000_000_000) -> None:
        self.current_us: i64 = start_us

    def now_us(self) -> i64:
        return self.current_us

    def advance_ms(self, ms: i64) -> None:
        self.current_us += ms * 1000

    def set_wall_clock(self, ms: i64) -> None:
        """Somebody moves the wall clock by so much, back where it is negative."""
        self.steps_us += ms * 1000
