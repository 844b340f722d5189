"""What the parts of the planner know about one system, and what they return."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.finding import Finding, Kind, Place
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.samples import NodeSample, Sample
from gossamer.ops.sampling.sentinel_views import sentinel_view

# The kinds of findings for a replica without a link.
UNLINKED: Final = (kinds.CUT_OFF, kinds.MASTERAUTH, kinds.SYNC_LOOP, kinds.SYNC_REFUSED, kinds.GUARDED)


@dataclass(frozen=True)
class Moved:
    """The fact that a dead primary runs, or may run, at another address. Its own finding says what to do."""


@dataclass(frozen=True)
class Recovery:
    """Steps for the findings that have one of these kinds and one of these places."""

    steps: Sequence[Step]
    kinds: Collection[Kind]
    places: Collection[Place]
    is_urgent: bool = False  # even a notice becomes a warning

    def concerns(self, finding: Finding) -> bool:
        return finding.kind in self.kinds and finding.place in self.places


class Situation:
    """The servers and the findings of one system."""

    def __init__(self, name: str, sample: Sample, findings: Sequence[Finding]) -> None:
        self.name, self.sample, self.place = name, sample, Place(name)
        system = next((each for each in sample.systems if each.name == name), None)
        self.topology = system.kind if system else ""  # empty if no server of the target has answered
        self.seeds = system.seeds if system else []
        self.nodes = {node.address: node for node in sample.nodes if node.system == name}
        self.findings = {(finding.kind, finding.place): finding for finding in findings}
        self.views = [view for node in self.nodes.values() if (view := sentinel_view(node))]
        # The servers that the plan promotes, by the address of each server that is to follow one.
        self.successors: dict[str, NodeSample] = {}

    def shard_of(self, node: NodeSample) -> list[NodeSample]:
        return self.sample.shards[node.system, node.shard]

    def places_of(self, *nodes: NodeSample) -> list[Place]:
        return [Place(self.name, (node.address,)) for node in nodes]

    def finding(self, kind: Kind, node: NodeSample) -> Finding | None:
        return self.findings.get((kind, Place(self.name, (node.address,))))

    def findings_at(self, node: NodeSample) -> list[Finding]:
        return [finding for finding in self.findings.values() if finding.place.server == node.address]

    def has_system_finding(self, *wanted: Kind) -> bool:
        return any((kind, self.place) in self.findings for kind in wanted)

    def servers_of_other_targets(self) -> list[NodeSample]:
        """The servers that may be parts of this system, although their own has forgotten a server that is down."""
        plain = {each.name for each in self.sample.systems if each.kind in ("single", "replication")}
        return [
            node
            for node in self.sample.nodes
            if node.system in plain and node.system != self.name
            if node.fields and not node.status.quorum.is_self_electing
        ]
