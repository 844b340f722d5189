"""The numbers behind the charts, for each server and for the totals, over a day and in bounded memory.

Each of SPANS_S is divided into BUCKETS. A bucket keeps the least and the greatest value, so a spike or a drop of one
sample survives. A server takes SERVER_BYTES, however long the monitor runs. Not thread-safe.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Sequence
from typing import Final, NamedTuple

from gossamer.ops.sampling.rows import Number, Row, total
from gossamer.ops.sampling.samples import SENTINEL
from gossamer.ops.screens.readings import Reading

SPANS_S: Final = (600, 3600, 86400)
BUCKETS: Final = 300
SUMMED: Final = ("commands", "errors", "evicted", "memory_bytes", "clients", "network_bytes", "cpu_percent")
GREATEST: Final = ("slowest_us", "answer_ms", "lag_bytes")
SERIES: Final = (*SUMMED, *GREATEST, "latency_us", "hit_percent", "keys")  # attributes of a Row
WIDTH: Final = 2 * len(SERIES)  # of a bucket: the least and the greatest value of each series
SERVER_BYTES: Final = len(SPANS_S) * BUCKETS * WIDTH * array("f").itemsize
DEPARTED_KEPT: Final = 10  # servers that have left
TOTALS: Final = ""  # in place of an address
FLOAT_MAX: Final = 3e38
UNKNOWN: Final = array("f", [math.nan] * WIDTH)


class Charts(NamedTuple):
    """One entry for each bucket in which a sample was taken. None is unknown."""

    times: list[float]
    least: dict[str, list[Number]]
    greatest: dict[str, list[Number]]
    latest: dict[str, Number]


def values_of(row: Row) -> list[Number]:
    return [None if row.state == "down" else getattr(row, name) for name in SERIES]


def totals_of(reading: Reading) -> list[Number]:
    """The values of SERIES over the servers that hold data and answer."""
    rows = [row for row in reading.rows if row.state != "down" and row.role != SENTINEL]
    values = {name: sum_of(rows, name) for name in SUMMED} | {
        name: greatest_of(rows, name) for name in GREATEST
    }
    values["latency_us"] = mean_latency_us(rows)
    values["hit_percent"] = reading.columns["hit%/s"]
    # Without all shards, the sum would look like a loss of keys.
    values["keys"] = reading.columns["keys"] if rows and has_all_shards(rows, reading) else None
    return [values[name] for name in SERIES]


def sum_of(rows: Sequence[Row], name: str) -> Number:
    """Add up one series. A server that has just started has no rates yet, and is left out of those."""
    is_rate = name not in ("memory_bytes", "clients")
    return total(getattr(row, name) for row in rows if not is_rate or row.commands is not None)


def greatest_of(rows: Sequence[Row], name: str) -> Number:
    return max((value for row in rows if (value := getattr(row, name)) is not None), default=None)


def mean_latency_us(rows: Sequence[Row]) -> Number:
    calls = sum(row.timed_calls for row in rows)
    time_us = sum(row.timed_calls * (row.latency_us or 0.0) for row in rows)
    return time_us / calls if calls else None


def has_all_shards(rows: Sequence[Row], reading: Reading) -> bool:
    """Whether every shard that has slots is among these rows."""
    answering = {(row.system, row.shard) for row in rows}
    return all((row.system, row.shard) in answering for row in reading.rows if row.slots)


class History:
    def __init__(self) -> None:
        self.at = 0.0
        # For each span, a ring: the number of the bucket at each place, counted from the epoch.
        self.numbers = [[-1] * BUCKETS for _ in SPANS_S]
        # By address, the server that was seen last at the end: the rings of all spans, one after the other.
        self.servers: dict[str, array[float]] = {}
        self.latest: dict[str, list[Number]] = {}

    def add(self, reading: Reading) -> None:
        self.at = reading.sample.at
        self.latest = {TOTALS: totals_of(reading)} | {row.address: values_of(row) for row in reading.rows}
        starts = [self.open_bucket(index) for index in range(len(SPANS_S))]
        for address, values in self.latest.items():
            buckets = self.servers.pop(address, None) or UNKNOWN * (len(SPANS_S) * BUCKETS)
            self.servers[address] = buckets
            merge(buckets, starts, values)
        while len(self.servers) > len(self.latest) + DEPARTED_KEPT:
            del self.servers[next(iter(self.servers))]

    def open_bucket(self, index: int) -> int:
        """Where the current bucket of a span starts. It replaces the one that was at its place."""
        number = int(self.at * BUCKETS / SPANS_S[index])
        start = (index * BUCKETS + number % BUCKETS) * WIDTH
        if self.numbers[index][number % BUCKETS] != number:
            self.numbers[index][number % BUCKETS] = number
            for buckets in self.servers.values():
                buckets[start : start + WIDTH] = UNKNOWN
        return start

    def charts(self, address: str, span_s: int) -> Charts:
        """Raises KeyError for an unknown server, and ValueError for a span that is not in SPANS_S."""
        index, buckets = SPANS_S.index(span_s), self.servers[address]
        last = int(self.at * BUCKETS / span_s)
        numbers = sorted(each for each in self.numbers[index] if max(last - BUCKETS, -1) < each <= last)
        starts = [(index * BUCKETS + number % BUCKETS) * WIDTH for number in numbers]

        def column(offset: int) -> list[Number]:
            values = (buckets[start + offset] for start in starts)
            return [None if math.isnan(value) else float(f"{value:.4g}") for value in values]

        return Charts(
            [number * span_s / BUCKETS for number in numbers],
            {name: column(2 * i) for i, name in enumerate(SERIES)},
            {name: column(2 * i + 1) for i, name in enumerate(SERIES)},
            dict(zip(SERIES, self.latest.get(address) or [None] * len(SERIES), strict=True)),
        )


def merge(buckets: array[float], starts: Sequence[int], values: Sequence[Number]) -> None:
    for i, value in enumerate(values):
        if value is None or not abs(value) < FLOAT_MAX:
            continue
        for start in starts:
            at = start + 2 * i
            # Every comparison with NaN is false, so the first value replaces it.
            if not buckets[at] <= value:
                buckets[at] = value
            if not buckets[at + 1] >= value:
                buckets[at + 1] = value
