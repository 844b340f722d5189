"""The rules of `gossamer doctor` for servers that share a machine.

A pod announces its Kubernetes node. For any other server, the host in its address stands for the machine.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.cluster.host_loss import ELECTION_REMEDY, NODE_NAME, Place, election_risks, place_in, risks
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis.finding import WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample

SAME_HOST: Final = Kind("same-host", "A primary and all its replicas are on one machine.")
QUORUM_SAME_HOST: Final = Kind(
    "quorum-same-host", "One machine has so many members that the others are not a majority."
)
PRIMARIES_SAME_HOST: Final = Kind(
    "primaries-same-host", "One machine has so many primaries that the others could not elect replacements."
)


def place_of(node: NodeSample, settings: Mapping[str, Report]) -> Place:
    announced = place_in(settings.get(node.address, NO_SETTINGS).get(NODE_NAME) or "")
    return announced if announced.machine else Place(node.address, parse_address(node.address).host)


def shared_hosts(
    primary: NodeSample, replicas: Sequence[NodeSample], settings: Mapping[str, Report]
) -> Iterator[Risk]:
    """Find a machine that has all copies of a shard, or so many members of its quorum that the rest is no majority."""
    nodes = [primary, *replicas]
    places = [place_of(node, settings) for node in nodes]
    for risk in risks(places, needs_majority=False):
        yield Risk(
            WARNING, "same-host", primary.address, "All replicas are on their primary's host",
            f"{risk.describe('servers')} If it fails, all copies of these keys are lost.", risk.remedy(),
        )  # fmt: skip
    pods = {
        node.status.quorum.member_id: place for node, place in zip(nodes, places, strict=True) if place.is_pod
    }
    status = primary.status.quorum
    members = [
        pods.get(member.member_id) or Place(member.address, member.address.rpartition(":")[0])
        for member in sorted(status.members, key=lambda member: member.member_id != status.member_id)
    ]
    for risk in risks(members, needs_majority=True):
        if not risk.is_total() or len({place.machine for place in places}) > 1:  # else it is `same-host`
            yield Risk(
                WARNING, "quorum-same-host", primary.address, "The failure of one host stops writes",
                risk.describe("members"), risk.remedy(),
            )  # fmt: skip


def crowded_primaries(nodes: Sequence[NodeSample], settings: Mapping[str, Report]) -> Iterator[Risk]:
    """Find a machine that has so many of a cluster's primaries that the others cannot elect replacements."""
    for system in dict.fromkeys(node.system for node in nodes):
        own = [node for node in nodes if node.system == system]
        shards = [
            [primary, *(node for node in own if node.shard == primary.shard and node.role == REPLICA)]
            for primary in own
            if primary.role == PRIMARY and primary.slots
        ]
        for risk in election_risks([[place_of(node, settings) for node in shard] for shard in shards]):
            yield Risk(
                WARNING, "primaries-same-host", system, "No failover follows the failure of one host",
                risk.describe("primaries"), ELECTION_REMEDY,
            )  # fmt: skip
