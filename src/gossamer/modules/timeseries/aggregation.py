"""Aggregation of samples into buckets of time, for queries and compaction rules alike."""

import math
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.numbers import INT64_MAX
from gossamer.modules.timeseries.samples import count_before, size_of, time_at, value_at, write_sample

# The aggregators. These are their numbers in RDB files; Redis Stack has those up to TWA (time-weighted average).
MIN: Final = 1
MAX: Final = 2
SUM: Final = 3
AVG: Final = 4
COUNT: Final = 5
FIRST: Final = 6
LAST: Final = 7
RANGE: Final = 8
STD_P: Final = 9
STD_S: Final = 10
VAR_P: Final = 11
VAR_S: Final = 12
TWA: Final = 13
COUNT_NAN: Final = 14
COUNT_ALL: Final = 15
NAMES: Final = b" min max sum avg count first last range std.p std.s var.p var.s twa countnan countall".split(
    b" "
)

NO_TIME: Final = -1
_LARGEST: Final = 1.7976931348623157e308


@final
class Accumulator:
    """The state of one bucket."""

    def __init__(self, kind: i64) -> None:
        self.kind: i64 = kind
        self.count = 0
        self.total = 0.0  # FIRST and LAST: the value; TWA: the area
        self.squares = 0.0
        self.low = _LARGEST
        self.high = -_LARGEST
        self.overflowed = False  # AVG: the sum overflowed, so `total` holds the mean instead
        # TWA: the span that the area covers, and the value at its end.
        self.since = NO_TIME
        self.until = NO_TIME
        self.value = 0.0

    def takes(self, value: float) -> bool:
        return self.kind == COUNT_ALL or (value != value) == (self.kind == COUNT_NAN)

    def add(self, time: int, value: float) -> None:
        kind = self.kind
        if not self.takes(value):
            return
        self.count += 1
        if kind == AVG:
            self._add_to_mean(value)
        elif kind == TWA:
            self._extend(time, value)
        elif kind in (MIN, MAX, RANGE):
            self.low = min(self.low, value)
            self.high = max(self.high, value)
        elif kind == LAST or (kind == FIRST and self.count == 1):
            self.total = value
        elif kind != FIRST:
            self.total += value
            self.squares += value * value

    def _add_to_mean(self, value: float) -> None:
        if self.overflowed:
            self.total += value / self.count - self.total / self.count
        elif math.isinf(self.total + value):
            self.overflowed = True
            self.total = self.total / self.count + value / self.count
        else:
            self.total += value

    def _extend(self, time: int, value: float) -> None:
        if self.since == NO_TIME:
            self.since = time
        else:
            self.total += (self.value + value) * (time - self.until) / 2.0
        self.until = time
        self.value = value

    def add_edge(self, time: int, samples: bytes, after: i64) -> None:
        """For TWA, add the value at a bucket's edge, interpolated between the samples `after - 1` and `after`."""
        if self.kind != TWA or not 0 < after < size_of(samples):
            return
        start: int = time_at(samples, after - 1)
        end: int = time_at(samples, after)
        base = value_at(samples, after - 1)
        value = base + (time - start) * (value_at(samples, after) - base) / (end - start)
        if value == value:
            self._extend(time, value)

    def add_bucket(self, samples: bytes, first: i64, stop: i64, start: int, end: int) -> None:
        """Add `samples[first:stop]` as the bucket from time `start` to `end`."""
        self.add_edge(start, samples, first)
        for index in range(first, stop):
            self.add(time_at(samples, index), value_at(samples, index))
        self.add_edge(end, samples, stop)

    def result(self) -> float:
        kind = self.kind
        if kind == COUNT or kind > TWA:
            return float(self.count)
        if kind == TWA and self.since != NO_TIME:
            return self.value if self.since == self.until else self.total / (self.until - self.since)
        if self.count == 0:
            return 0.0 if kind == SUM else math.nan
        if kind == AVG and not self.overflowed:
            return self.total / self.count
        if kind == MIN:
            return self.low
        if kind == MAX:
            return self.high
        if kind == RANGE:
            return self.high - self.low
        return self._dispersion() if kind >= STD_P else self.total

    def _dispersion(self) -> float:
        count = float(self.count)
        mean = self.total / count
        variance = (self.squares - 2.0 * self.total * self.total / count + mean * mean * count) / count
        if variance < 0.0 or self.count == 1:
            return 0.0
        if self.kind in (STD_S, VAR_S):
            variance = variance * count / (count - 1.0)
        return math.sqrt(variance) if self.kind <= STD_S else variance


@final
class Buckets:
    """The division of time into buckets of one duration and alignment."""

    def __init__(self, duration: int, alignment: int) -> None:
        self.duration = duration
        self.alignment = alignment
        self.offset = 0  # offset of the reported timestamp within a bucket
        self.with_empty = False

    def start_of(self, time: int) -> int:
        """The start of the bucket that contains `time`. A start before 0 is possible; replies report it as 0."""
        return time - (time - self.alignment) % self.duration

    def occupied(self, samples: bytes) -> list[int]:
        """The starts of the buckets that have samples."""
        starts: list[int] = []
        index: i64 = 0
        while index < size_of(samples):
            start = self.start_of(time_at(samples, index))
            starts.append(start)
            index = count_before(samples, start + self.duration)
        return starts

    def aggregate(self, kind: i64, samples: bytes, starts: list[int], since: int, until: int) -> bytes:
        """One sample for each bucket in `starts`. Only TWA and LAST look at samples outside `since` to `until`."""
        out = BytesWriter()
        for start in starts:
            low = max(start, since)
            end = start + self.duration
            first = count_before(samples, low)
            stop = count_before(samples, min(end, until + 1))
            if kind == LAST and first == stop and first > 0:
                first -= 1
            accumulator = Accumulator(kind)
            accumulator.add_bucket(samples, first, stop, low, min(end, until))
            write_sample(out, min(max(start, 0) + self.offset, INT64_MAX), accumulator.result())
        return out.getvalue()


def reduce_runs(kind: i64, runs: list[bytes]) -> bytes:
    """Aggregate the values with equal timestamps across several runs (byte strings of samples; see samples.py)."""
    by_time: dict[int, Accumulator] = {}
    for run in runs:
        for index in range(size_of(run)):
            time: int = time_at(run, index)
            if time not in by_time:
                by_time[time] = Accumulator(kind)
            by_time[time].add(time, value_at(run, index))
    out = BytesWriter()
    for time in sorted(by_time):
        accumulator = by_time[time]
        write_sample(out, time, accumulator.result() if accumulator.count or kind != SUM else math.nan)
    return out.getvalue()
