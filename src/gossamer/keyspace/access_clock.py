"""The clock of the weighted policies, and the conversion of its ticks to seconds.

Seconds are too coarse for a cache that turns over within one, and mean nothing while a cache is unused. So this clock
ticks after each second in which a key was used, and whenever weighted.py asks it to. It starts at the Unix time, so
that an access field that LRU has written keeps its meaning.
"""

from typing import Final, final

from mypy_extensions import i64

POINTS_MAX: Final = 64


@final
class AccessClock:
    """Counts ticks, and remembers the Unix second of enough of them to interpolate the others."""

    def __init__(self, second: i64) -> None:
        self.now: i64 = second
        self.second: i64 = second
        # Points in ascending order. The last is the present.
        self.ticks: list[int] = [second - 1, second]
        self.seconds: list[int] = [second - 1, second]

    def tick(self, second: i64) -> None:
        """Begin the next tick, in this second or another."""
        if len(self.ticks) > 2 and self.seconds[-3] == self.seconds[-1]:
            self.ticks.pop(-2)  # a second needs only its first and last ticks
            self.seconds.pop(-2)
        self.now += 1
        self.ticks.append(self.now)
        self.seconds.append(self.second)
        self.set_second(second)
        if len(self.ticks) > POINTS_MAX:
            self.drop_point()

    def set_second(self, second: i64) -> None:
        """Move the current tick, which no key has yet, to another second."""
        if second < self.second:  # the wall clock was set back
            self.seconds = [each - int(self.second - second) for each in self.seconds]
        self.second = second
        self.seconds[-1] = second

    def drop_point(self) -> None:
        """Forget the point that its neighbors predict best, relative to its age."""
        ticks, seconds = self.ticks, self.seconds
        best: i64 = 1
        least: float = 1e30
        for at in range(i64(1), i64(len(ticks)) - 2):
            predicted = between(ticks, seconds, at - 1, at + 1, ticks[at])
            error = abs(predicted - float(seconds[at])) / float(seconds[-1] - seconds[at] + 1)
            if error < least:
                best, least = at, error
        ticks.pop(best)
        seconds.pop(best)

    def seconds_of(self, age: i64) -> i64:
        """How many seconds ago the tick of this age was."""
        return self.second - interpolated(self.ticks, self.seconds, self.now - age)

    def age_of(self, idle_seconds: i64) -> i64:
        """The age of the tick that is nearest to this many seconds ago."""
        return self.now - interpolated(self.seconds, self.ticks, self.second - idle_seconds)


def interpolated(xs: list[int], ys: list[int], x: i64) -> i64:
    """The value at `x` of the line through the points. Before the first point, its slope is 1."""
    low: i64 = 0
    high: i64 = len(xs) - 1
    if x >= xs[high]:
        return ys[high]
    if x < xs[0]:
        return i64(ys[0]) - (i64(xs[0]) - x)
    while high - low > 1:
        middle: i64 = (low + high) >> 1
        if xs[middle] <= x:
            low = middle
        else:
            high = middle
    return int(between(xs, ys, low, high, x) + 0.5)


def between(xs: list[int], ys: list[int], low: i64, high: i64, x: int) -> float:
    return float(ys[low]) + float(ys[high] - ys[low]) * float(x - xs[low]) / float(xs[high] - xs[low])
