"""Range queries: their options and their evaluation over one series."""

from bisect import bisect_left, bisect_right
from typing import Final, final

from gossamer.base.numbers import INT64_MAX, parse_int64
from gossamer.modules.api import Session
from gossamer.modules.arguments import at_least, number, refuse_option, word_at
from gossamer.modules.timeseries.aggregation import NAMES, TWA, Buckets
from gossamer.modules.timeseries.compaction import open_bucket
from gossamer.modules.timeseries.keys import failure
from gossamer.modules.timeseries.samples import between, limited, size_of, time_at, with_values, without_nan
from gossamer.modules.timeseries.series import Series

MAX_EMPTY_BUCKETS: Final = 1_000_000  # in one reply
MAX_AGGREGATORS: Final = 16
_BAD_AGGREGATION: Final = b"ERR TSDB: Couldn't parse AGGREGATION"
# BUCKETTIMESTAMP: the offset of the reported time within a bucket, in half buckets.
_HALVES: Final = {b"-": 0, b"start": 0, b"low": 0, b"~": 1, b"mid": 1, b"+": 2, b"end": 2, b"high": 2}
KEYWORDS: Final = (
    b"LATEST", b"COUNT", b"AGGREGATION", b"ALIGN", b"BUCKETTIMESTAMP", b"EMPTY", b"FILTER_BY_TS", b"FILTER_BY_VALUE",
)  # fmt: skip


def parse_span(argv: list[bytes], at: int) -> tuple[int, int]:
    start: int = 0 if argv[at] == b"-" else at_least(argv[at], 0, b"ERR TSDB: wrong fromTimestamp")
    if argv[at + 1] == b"+":
        return start, INT64_MAX
    return start, at_least(argv[at + 1], 0, b"ERR TSDB: wrong toTimestamp")


def parse_aggregator(word: bytes) -> int:
    if not word or word.lower() not in NAMES:
        raise failure(b"Unknown aggregation type")
    return NAMES.index(word.lower())


def parse_duration(word: bytes) -> int:
    return at_least(word, 1, _BAD_AGGREGATION, b"ERR TSDB: bucketDuration must be greater than zero")


@final
class RangeQuery:
    def __init__(self, session: Session, words: list[bytes], reverse: bool, key_count: int = 0) -> None:
        """`words` begins with the two timestamps. With `key_count`, each key has its own aggregators."""
        self.session = session
        self.reverse = reverse
        self.start, self.end = parse_span(words, 0)
        self.latest = False
        self.count = INT64_MAX
        self.times: list[int] | None = None
        self.values: tuple[float, float] | None = None
        self.aggregators: list[list[int]] = [[]] * max(key_count, 1)
        self.buckets = Buckets(0, 0)
        self._alignment: bytes | None = None
        self._halves = 0
        self._empty_left = MAX_EMPTY_BUCKETS
        at = 2
        while at < len(words):
            if words[at].upper() == b"AGGREGATION":
                at = self._parse_aggregation(words, at + 1, key_count)
            else:
                at = self._parse_option(session, words, at + 1)
        self._parse_bucket_options(words)

    def _parse_bucket_options(self, words: list[bytes]) -> None:
        self.buckets.offset = self.buckets.duration * self._halves // 2
        if self._alignment is not None:
            self.buckets.alignment = self._parse_alignment(self._alignment, words)

    def _parse_aggregation(self, words: list[bytes], at: int, key_count: int) -> int:
        end = at if key_count else at + 1
        while key_count and end < len(words) and not parse_int64(words[end])[0]:
            end += 1
        if end < len(words) and end - at != len(self.aggregators):
            raise failure(b"the number of AGGREGATION arguments must be equal to numkeys")
        self.buckets.duration = parse_duration(word_at(words, end))
        if any(word.count(b",") >= MAX_AGGREGATORS for word in words[at:end]):
            raise failure(b"at most %d aggregators are allowed" % MAX_AGGREGATORS)
        self.aggregators = [[parse_aggregator(name) for name in word.split(b",")] for word in words[at:end]]
        return end + 1

    def _parse_option(self, session: Session, words: list[bytes], at: int) -> int:
        option, argument = words[at - 1].upper(), word_at(words, at).lower()
        if option == b"COUNT":
            if at == len(words):
                raise failure(b"COUNT argument is missing")
            self.count = at_least(
                argument, 1, b"ERR TSDB: Couldn't parse COUNT", b"ERR TSDB: Invalid COUNT value"
            )
            return at + 1
        if option == b"ALIGN":
            self._alignment = argument
            return at + 1
        if option == b"BUCKETTIMESTAMP":
            if argument not in _HALVES:
                raise failure(b"unknown BUCKETTIMESTAMP parameter")
            self._halves = _HALVES[argument]
            return at + 1
        if option == b"FILTER_BY_VALUE":
            if at + 2 > len(words):
                raise failure(b"FILTER_BY_VALUE one or more arguments are missing")
            low = number(argument, b"ERR TSDB: Couldn't parse MIN")
            self.values = low, number(words[at + 1], b"ERR TSDB: Couldn't parse MAX")
            return at + 2
        if option == b"FILTER_BY_TS":
            times: set[int] = set()
            while (parsed := parse_int64(word_at(words, at)))[0]:
                times.add(parsed[1])
                at += 1
            if not times:
                raise failure(b"FILTER_BY_TS one or more arguments are missing")
            self.times = sorted(times)
        elif option == b"LATEST":
            self.latest = True
        elif option == b"EMPTY":
            self.buckets.with_empty = True
        else:
            refuse_option(session, words[at - 1])
        return at

    def _parse_alignment(self, word: bytes, words: list[bytes]) -> int:
        if not self.buckets.duration:
            raise failure(b"ALIGN parameter can only be used with AGGREGATION")
        if word in (b"-", b"start"):
            if words[0] == b"-":
                raise failure(b"start alignment can only be used with explicit start timestamp")
            return self.start
        if word in (b"+", b"end"):
            if words[1] == b"+":
                raise failure(b"end alignment can only be used with explicit end timestamp")
            return self.end
        return at_least(word, 0, b"ERR TSDB: unknown ALIGN parameter")

    def _filtered(self, samples: bytes, start: int, end: int) -> bytes:
        samples = between(samples, start, end)
        if self.times is not None and samples:
            first = bisect_left(self.times, time_at(samples, 0))
            stop = bisect_right(self.times, time_at(samples, size_of(samples) - 1))
            samples = b"".join([between(samples, time, time) for time in self.times[first:stop]])
        return samples if self.values is None else with_values(samples, *self.values)

    def _gather(self, key: bytes, series: Series, skips_nan: bool) -> bytes:
        """The samples that pass the filters, from as many chunks as COUNT needs."""
        start, end = max(self.start, series.horizon()), self.end
        latest = open_bucket(self.session, key, series) if self.latest else b""
        if latest:
            end = min(end, time_at(latest, 0) - 1)
            latest = self._filtered(latest, start, self.end)
        chunks = series.overlapping(start, end)
        runs = []
        rows = 0
        for chunk in reversed(chunks) if self.reverse else chunks:
            run = self._filtered(chunk.samples_until(end), start, end)
            if skips_nan:
                run = without_nan(run)
            runs.append(run)
            if run and self.count < INT64_MAX:  # one bucket may continue in the next chunk
                rows += len(self.buckets.occupied(run)) - 1 if self.buckets.duration else size_of(run)
                if rows >= self.count:
                    break
        return b"".join(reversed(runs) if self.reverse else runs) + latest

    def _bucket_starts(self, inside: bytes, around: bytes) -> list[int]:
        buckets = self.buckets
        wanted = slice(-self.count, None) if self.reverse else slice(self.count)
        occupied = buckets.occupied(inside)
        if not buckets.with_empty or not around:
            return occupied[wanted]
        first = max(self.start, time_at(around, 0))
        last = min(self.end, time_at(around, size_of(around) - 1))
        if first > last:
            return []
        starts = range(buckets.start_of(first), last + 1, buckets.duration)[wanted]
        self._empty_left -= max(0, len(starts) - len(occupied))
        if self._empty_left < 0:
            raise failure(b"EMPTY would report more than %d empty buckets" % MAX_EMPTY_BUCKETS)
        return list(starts)

    def run(self, key: bytes, series: Series, position: int = 0) -> list[bytes]:
        """Query one series. Returns a byte string of samples for each aggregator; without any, one of the raw samples.

        `position` is the number of the key in the command, and selects its aggregators.
        """
        kinds = self.aggregators[position]
        inside = around = self._gather(key, series, bool(kinds) and max(kinds) <= TWA)
        if not kinds:
            return [limited(inside, self.count, self.reverse)]
        if TWA in kinds:
            around = series.sample_before(self.start) + inside + series.sample_after(self.end)
        starts = self._bucket_starts(inside, around)
        return [self.buckets.aggregate(kind, around, starts, self.start, self.end) for kind in kinds]
