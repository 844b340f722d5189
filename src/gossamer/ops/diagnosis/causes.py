"""Relates alerts to their systems, and causes to their consequences."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from gossamer.ops.diagnosis.finding import NOTICE, SEVERITIES, Finding
from gossamer.ops.diagnosis.groups import likeness
from gossamer.ops.sampling.samples import Sample


@dataclass(frozen=True)
class Cause:
    alert: Finding
    consequences: list[Finding] = field(default_factory=list)


def alike(causes: Iterable[Cause]) -> list[tuple[list[Finding], list[Finding]]]:
    """The causes that differ only in their servers and numbers, with all their consequences."""
    groups: dict[object, tuple[list[Finding], list[Finding]]] = {}
    for cause in causes:
        alerts, consequences = groups.setdefault(likeness(cause.alert), ([], []))
        alerts.append(cause.alert)
        consequences += cause.consequences
    return list(groups.values())


def causes_first(alerts: Sequence[Finding]) -> list[Finding]:
    """The most severe first, but a cause before its consequences."""
    ranked = sorted(alerts, key=lambda alert: SEVERITIES.index(alert.severity))
    systems = [alert.place.system for alert in ranked]
    causes: dict[tuple[str, str], list[int]] = {}
    for index, alert in enumerate(ranked):
        for kind in alert.leads_to if alert.severity != NOTICE else ():
            causes.setdefault((systems[index], kind), []).append(index)
    ordered, seen = [], set()

    def place(index: int) -> None:
        if index not in seen:
            seen.add(index)
            for cause in causes.pop((systems[index], ranked[index].kind), ()):
                place(cause)
            ordered.append(ranked[index])

    for index in range(len(ranked)):
        place(index)
    return ordered


def by_cause(alerts: Sequence[Finding], sample: Sample) -> list[Cause]:
    """Group the alerts of one system, which are in the order of `causes_first`.

    The fault of one server explains no alert of a server in another shard.
    """
    shards = {node.address: node.shard for node in sample.nodes}
    causes: list[Cause] = []
    # By the kind of a consequence: a place, its shard, and its first cause.
    explaining: dict[str, list[tuple[str, int, Cause]]] = {}
    for alert in alerts:
        shard = shards.get(alert.place.server, 0)
        known = sorted(explaining.get(alert.kind, ()), key=lambda each: each[0] != alert.where)
        cause = next((each for _, other, each in known if not shard or other in (0, shard)), None)
        if cause is None:
            cause = Cause(alert)
            causes.append(cause)
        else:
            cause.consequences.append(alert)
        for kind in alert.leads_to:
            explaining.setdefault(kind, []).append((alert.where, shard, cause))
    return causes
