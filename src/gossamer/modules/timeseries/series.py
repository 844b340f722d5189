"""A time series: its settings, its compaction rules and its chunks. No chunk is empty.

Retention drops whole chunks, so the first chunk can hold expired samples. Reads skip them.
"""

import math
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.modules.timeseries.aggregation import NO_TIME, Accumulator, Buckets
from gossamer.modules.timeseries.chunks import Chunk, pack
from gossamer.modules.timeseries.samples import (
    between,
    count_before,
    limited,
    one_sample,
    part,
    size_of,
    time_at,
    value_at,
)

DEFAULT_CHUNK_BYTES: Final = 4096

# Duplicate policies by their numbers in RDB files. Without one, a duplicate is refused as with `block`.
POLICIES: Final = [b"", b"block", b"last", b"first", b"min", b"max", b"sum"]
KEEP_LAST: Final = 2
_KEEP_FIRST: Final = 3
_KEEP_MIN: Final = 4
_KEEP_MAX: Final = 5
_KEEP_SUM: Final = 6

_SERIES_BYTES: Final = 400
_CHUNK_BYTES: Final = 208
_RULE_BYTES: Final = 320


def with_one_nan(value: float) -> float:
    """The value to store. A computed NaN is negative on x86 and positive on Arm, and files would show that."""
    return value if value == value else math.nan


def _resolve(policy: int, old: float, new: float) -> float:
    if policy == KEEP_LAST:
        return new
    if policy == _KEEP_FIRST:
        return old
    if policy >= _KEEP_MIN and (old != old) != (new != new):
        raise CommandError(
            b"ERR TSDB: the duplicate policies MIN, MAX and SUM cannot combine NaN with a number"
        )
    if policy == _KEEP_MIN:
        return min(old, new)
    if policy == _KEEP_MAX:
        return max(old, new)
    if policy == _KEEP_SUM:
        return old + new
    raise CommandError(
        b"ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode"
    )


@final
class Rule:
    """A compaction rule, with the state of the time bucket that it is currently filling."""

    def __init__(self, destination: bytes, kind: i64, buckets: Buckets) -> None:
        self.destination = destination
        self.kind: i64 = kind
        self.buckets = buckets
        self.start = NO_TIME
        self.accumulator = Accumulator(kind)


@final
@mypyc_attr(acyclic=True)
class Series:
    def __init__(self, name: bytes) -> None:
        self.name = name
        self.retention = 0
        self.chunk_size = DEFAULT_CHUNK_BYTES
        self.compressed = True
        self.policy = 0
        self.ignore_time = 0
        self.ignore_value = 0.0
        self.labels = b""  # see labels.py
        self.source: bytes | None = None
        self.rules: list[Rule] = []
        self.chunks: list[Chunk] = []
        self.count: i64 = 0
        self._chunk_bytes: i64 = 0

    def memory_bytes(self) -> int:
        fixed = (
            _SERIES_BYTES + len(self.name) + _RULE_BYTES * len(self.rules) + _CHUNK_BYTES * len(self.chunks)
        )
        return fixed + len(self.labels) + self._chunk_bytes

    def rule_for(self, destination: bytes) -> Rule | None:
        for rule in self.rules:
            if rule.destination == destination:
                return rule
        return None

    def reported_chunks(self) -> list[Chunk]:
        """The chunks as TS.INFO and the stored format show them: an empty series has one empty chunk."""
        return self.chunks or [Chunk(self.compressed, self.chunk_size)]

    def last_time(self) -> int:
        return self.chunks[-1].last_time if self.chunks else NO_TIME

    def last_sample(self) -> bytes:
        return self.chunks[-1].last_sample() if self.chunks else b""

    def last_value(self) -> float:
        return value_at(self.last_sample(), 0) if self.chunks else 0.0

    def horizon(self) -> int:
        """The earliest time within the retention period."""
        return max(0, self.last_time() - self.retention) if self.retention else 0

    def chunks_before(self, time: int) -> int:
        """How many chunks end before a time."""
        low = 0
        high = len(self.chunks)
        while low < high:
            middle = (low + high) >> 1
            if int(self.chunks[middle].last_time) < time:
                low = middle + 1
            else:
                high = middle
        return low

    def overlapping(self, start: int, end: int) -> list[Chunk]:
        first = self.chunks_before(start)
        stop = self.chunks_before(end) + 1
        return self.chunks[first:stop]

    def read(self, start: int, end: int) -> bytes:
        start = max(start, self.horizon())
        return b"".join([between(chunk.samples(), start, end) for chunk in self.overlapping(start, end)])

    def sample_before(self, time: int) -> bytes:
        index = self.chunks_before(time)
        return limited(self.read(self.chunks[index - 1].last_time if index else 0, time - 1), 1, True)

    def sample_after(self, time: int) -> bytes:
        index = self.chunks_before(max(time + 1, self.horizon()))
        if index == len(self.chunks):
            return b""
        return limited(self.read(time + 1, self.chunks[index].last_time), 1, False)

    def retained(self) -> int:
        """The number of samples within the retention period."""
        horizon = self.horizon()
        count = self.count
        for chunk in self.overlapping(0, horizon):
            count -= count_before(chunk.samples_until(horizon), horizon)
        return count

    def add_chunk(self, chunk: Chunk) -> None:
        self.count += chunk.count
        self._chunk_bytes += chunk.allocated
        self.chunks.append(chunk)

    def replace_chunks(self, start: int, stop: int, chunks: list[Chunk]) -> None:
        for chunk in self.chunks[start:stop]:
            self.count -= chunk.count
            self._chunk_bytes -= chunk.allocated
        for chunk in chunks:
            self.count += chunk.count
            self._chunk_bytes += chunk.allocated
        self.chunks[start:stop] = chunks

    def _rewrite(self, start: int, stop: int, samples: bytes) -> None:
        self.replace_chunks(start, stop, pack(samples, 0, size_of(samples), self.compressed, self.chunk_size))

    def append(self, time: int, value: float) -> None:
        sample = one_sample(time, with_one_nan(value))
        if self.chunks:
            last = self.chunks[-1]
            allocated = last.allocated
            if last.append(sample, 0):
                self.count += 1
                self._chunk_bytes += last.allocated - allocated
                return
            self.replace_chunks(0, self.chunks_before(self.horizon()), [])
        self._rewrite(len(self.chunks), len(self.chunks), sample)

    def put(self, time: int, value: float, policy: int) -> None:
        if time > self.last_time():
            self.append(time, value)
            return
        index = self.chunks_before(time)
        samples = self.chunks[index].samples()
        at = count_before(samples, time)
        rest = at
        if time_at(samples, at) == time:
            value = _resolve(policy, value_at(samples, at), value)
            rest += 1
        later = part(samples, rest, size_of(samples))
        self._rewrite(index, index + 1, part(samples, 0, at) + one_sample(time, with_one_nan(value)) + later)

    def delete(self, start: int, end: int) -> int:
        chunks = self.overlapping(start, end)
        if start > end or not chunks:
            return 0
        count = self.count
        kept = between(chunks[0].samples(), 0, start - 1) + between(
            chunks[-1].samples(), end + 1, self.last_time()
        )
        if size_of(kept) < sum([int(chunk.count) for chunk in chunks]):
            first = self.chunks_before(start)
            self._rewrite(first, first + len(chunks), kept)
        return count - self.count

    def ignores(self, time: int, value: float) -> bool:
        """Whether a sample is too close to the last one, by the IGNORE setting."""
        if not self.chunks or not 0 <= time - self.last_time() <= self.ignore_time:
            return False
        return abs(value - self.last_value()) <= self.ignore_value
