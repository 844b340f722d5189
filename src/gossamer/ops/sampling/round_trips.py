"""Times a series of small requests, to learn how long any client waits for a server.

A wait is the sum of the short timeouts that have expired before the reply. The clock would also count the time in which
this process did not run. After a slow reply the next request follows at once: a server that runs only now and then
answers that one quickly, and a distant one does not.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from statistics import median
from typing import Final, NamedTuple

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import Connection
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.sampling.samples import PATIENCE_S, NodeSample

FIELD: Final = "round_trips"  # only the sample that follows a series has it
REQUEST: Final = ("INFO", "cluster")  # the shortest reply that the monitor's user may ask for
SERIES_S: Final = 0.5
QUICK_TRIPS: Final = 8  # with their gaps, they span the 100 ms period of a container's CPU limit
GAP_S: Final = 0.015
SLICE_S: Final = 0.004
NOTICEABLE_MS: Final = 20
STALL_MS: Final = 1000  # further requests to so slow a server would hold up its next sample
JITTER: Final = 3  # times the fastest round trip


class RoundTrips(NamedTuple):
    waits_ms: Sequence[int]
    fastest_ms: float  # by the clock
    own_delay_ms: int  # by how much this process has overslept in all
    requests: int

    @property
    def typical_ms(self) -> float:
        return median(self.waits_ms)

    @property
    def delays_ms(self) -> list[int]:
        """The waits that the distance does not explain."""
        return [each for each in self.waits_ms if each >= NOTICEABLE_MS + JITTER * self.fastest_ms]

    @property
    def delayed_share(self) -> float:
        """Of the time of the series."""
        return sum(self.delays_ms) / (sum(self.waits_ms) + len(self.waits_ms) * GAP_S * 1000)


def time_one(connection: Connection) -> tuple[float, float]:
    """The wait, and the time by the clock, in milliseconds. Raises Unreachable."""
    began, waited_s = runtime.monotonic(), 0.0
    connection.send(REQUEST)
    while not connection.has_bytes(slice_s := max(SLICE_S, waited_s / 16)):
        waited_s += slice_s
        if waited_s >= PATIENCE_S:
            raise connection.lost(TIMED_OUT, ErrorCause.TIMED_OUT)
    connection.receive()
    return waited_s * 1000, (runtime.monotonic() - began) * 1000


def time_series(connection: Connection, limit_s: float) -> RoundTrips:
    """Ends early if all replies are quick. Raises Unreachable."""
    deadline, own_delay_s = runtime.monotonic() + limit_s, 0.0
    waits_ms: list[int] = []
    times_ms: list[float] = []
    while True:
        wait_ms, time_ms = time_one(connection)
        waits_ms.append(round(wait_ms))
        times_ms.append(time_ms)
        if NOTICEABLE_MS <= wait_ms < STALL_MS:
            times_ms.append(time_one(connection)[1])
        due = runtime.monotonic() + GAP_S
        if due >= deadline or (len(waits_ms) >= QUICK_TRIPS and max(waits_ms) < NOTICEABLE_MS):
            return RoundTrips(waits_ms, round(min(times_ms), 1), round(own_delay_s * 1000), len(times_ms))
        runtime.sleep(GAP_S)
        own_delay_s += max(0.0, runtime.monotonic() - due)


def latest_series(answers: Sequence[NodeSample]) -> list[RoundTrips]:
    """The last two series in a server's answers, or none: one alone may have met a single stall."""
    texts = [each.fields[FIELD] for each in answers if FIELD in each.fields][-2:]
    return [RoundTrips(*json.loads(text)) for text in texts] if len(texts) == 2 else []
