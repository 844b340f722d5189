"""Relates causes to their consequences, by the kinds that each finding says it leads to."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from gossamer.ops.diagnosis.finding import NOTICE, SEVERITIES, Finding, Kind
from gossamer.ops.diagnosis.groups import likeness
from gossamer.ops.sampling.samples import Sample


@dataclass(frozen=True)
class Cause:
    finding: Finding
    consequences: list[Finding] = field(default_factory=list)


def alike(causes: Iterable[Cause]) -> list[tuple[list[Finding], list[Finding]]]:
    """Group the causes that differ only in their servers and numbers. Each group comes with all its consequences."""
    groups: dict[object, tuple[list[Finding], list[Finding]]] = {}
    for cause in causes:
        findings, consequences = groups.setdefault(likeness(cause.finding), ([], []))
        findings.append(cause.finding)
        consequences += cause.consequences
    return list(groups.values())


def causes_first(findings: Sequence[Finding]) -> list[Finding]:
    """Sort findings by their severity, but put a cause before its consequences."""
    ranked = sorted(findings, key=lambda finding: SEVERITIES.index(finding.severity))
    causes: dict[tuple[str, Kind], list[int]] = {}  # their positions, by the system and kind of a consequence
    for index, finding in enumerate(ranked):
        if finding.severity != NOTICE:
            for kind in finding.leads_to:
                causes.setdefault((finding.place.system, kind), []).append(index)
    ordered: list[Finding] = []
    seen: set[int] = set()

    def add_after_its_causes(index: int) -> None:
        if index not in seen:
            seen.add(index)
            for cause in causes.pop((ranked[index].place.system, ranked[index].kind), ()):
                add_after_its_causes(cause)
            ordered.append(ranked[index])

    for index in range(len(ranked)):
        add_after_its_causes(index)
    return ordered


class Explanation(NamedTuple):
    """A finding that can explain others."""

    finding: Finding
    shard: int  # 0 if it concerns the whole system
    cause: Cause  # the first cause of its chain


def by_cause(findings: Sequence[Finding], sample: Sample) -> list[Cause]:
    """Group the findings of one system, which are in the order of `causes_first`, under their first causes."""
    shards = {node.address: node.shard for node in sample.nodes}
    causes: list[Cause] = []
    explanations: dict[Kind, list[Explanation]] = {}  # by the kind of a consequence
    for finding in findings:
        shard = shards.get(finding.place.server, 0)
        cause = explaining_cause(finding, shard, explanations.get(finding.kind, []))
        if cause is None:
            cause = Cause(finding)
            causes.append(cause)
        else:
            cause.consequences.append(finding)
        for kind in finding.leads_to:
            explanations.setdefault(kind, []).append(Explanation(finding, shard, cause))
    return causes


def explaining_cause(finding: Finding, shard: int, candidates: Sequence[Explanation]) -> Cause | None:
    """Choose a finding's cause, if possible at its own place. A server's fault explains nothing in other shards."""
    nearest_first = sorted(candidates, key=lambda each: each.finding.place != finding.place)
    return next((each.cause for each in nearest_first if not shard or each.shard in (0, shard)), None)
