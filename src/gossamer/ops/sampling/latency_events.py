"""The events of a server's latency monitor, as a sample holds them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from gossamer.ops.common.client import Reply, text_of
from gossamer.ops.sampling.probes import Probe, Question, Request, UnknownForm, entries_of
from gossamer.ops.sampling.samples import NodeSample


class LatencyEvent(NamedTuple):
    """The latest event of one name."""

    name: str
    at: int  # by the server's clock, in seconds since the epoch
    duration_ms: int


def requests(question: Question) -> list[Request]:
    return [] if question.is_sentinel else [("LATENCY", "LATEST")]


def digest(replies: Sequence[Reply]) -> list[LatencyEvent]:
    events = []
    for entry in entries_of(replies[0]):
        match entry:
            case [bytes(name), int(at), int(duration_ms), *_]:
                events.append(LatencyEvent(text_of(name), at, duration_ms))
            case _:
                raise UnknownForm
    return events


LATENCY_EVENTS: Final = Probe(
    "latency", "stalls outside commands", requests, digest, lambda question: 0 if question.is_thorough else 5
)


def latency_events(node: NodeSample) -> list[LatencyEvent]:
    return [LatencyEvent(*entry) for entry in LATENCY_EVENTS.result(node) or []]
