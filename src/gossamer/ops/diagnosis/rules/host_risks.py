"""The risks of servers that share a machine.

A pod announces its Kubernetes node. For any other server, the host in its address stands for the machine.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.cluster import host_loss
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis.actions import Condition, MoveServer
from gossamer.ops.diagnosis.finding import WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import entry_server, reported_settings, system_risk
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample

SAME_HOST: Final = Kind("same-host", "A primary and all its replicas are on one machine.")
QUORUM_SAME_HOST: Final = Kind(
    "quorum-same-host", "One machine has so many members that the others are not a majority."
)
PRIMARIES_SAME_HOST: Final = Kind(
    "primaries-same-host", "One machine has so many primaries that the others could not elect replacements."
)


def location_of(window: Window, node: NodeSample) -> host_loss.Place:
    announced = host_loss.place_in(reported_settings(window, node).get(host_loss.NODE_NAME) or "")
    return announced if announced.machine else host_loss.Place(node.address, parse_address(node.address).host)


def shared_hosts(window: Window, primary: NodeSample, replicas: Sequence[NodeSample]) -> Iterator[Finding]:
    """Find a machine that has all copies of a shard, or so many members of its quorum that the rest is no majority."""
    nodes = [primary, *replicas]
    locations = [location_of(window, node) for node in nodes]
    for risk in host_loss.risks(locations, needs_majority=False):
        yield Finding(
            WARNING,
            SAME_HOST,
            Place.of(primary),
            "All replicas are on their primary's host",
            f"{risk.describe('servers')} If it fails, all copies of these keys are lost.",
            steps=[move_step(risk)],
        )
    pods = {
        node.status.quorum.member_id: location
        for node, location in zip(nodes, locations, strict=True)
        if location.is_pod
    }
    status = primary.status.quorum
    members = [
        pods.get(member.member_id) or host_loss.Place(member.address, member.address.rpartition(":")[0])
        for member in sorted(status.members, key=lambda member: member.member_id != status.member_id)
    ]
    for risk in host_loss.risks(members, needs_majority=True):
        if not risk.is_total() or len({each.machine for each in locations}) > 1:  # else it is `same-host`
            yield Finding(
                WARNING,
                QUORUM_SAME_HOST,
                Place.of(primary),
                "The failure of one host stops writes",
                risk.describe("members"),
                steps=[move_step(risk)],
            )


def move_step(risk: host_loss.Risk) -> Step:
    moved = risk.server_to_move()
    if moved.is_pod:
        condition = Condition("node-has-room", "Once another node has room for it")
        return Step(f"Delete the pod {moved.name}", MoveServer(moved.name), condition=condition)
    return Step(f"Move {moved.name} to another host", MoveServer(moved.name))


@system_risk(rank=81)
def crowded_primaries(system: SystemWindow) -> Iterator[Finding]:
    """Find a machine that has so many of a cluster's primaries that the others cannot elect replacements."""
    shards = [
        [primary, *(node for node in system.servers if node.shard == primary.shard and node.role == REPLICA)]
        for primary in system.servers
        if primary.role == PRIMARY and primary.slots
    ]
    locations = [[location_of(system.window, node) for node in shard] for shard in shards]
    for risk in host_loss.election_risks(locations):
        why = risk.describe("primaries")
        if risk.lost[0].is_pod:
            why += " The chart's agent spreads them by itself."
        command = tool_command(
            "failover", entry_server(system.window, system.name).address, "--to", "REPLICA"
        )
        yield Finding(
            WARNING,
            PRIMARIES_SAME_HOST,
            system.place(),
            "No failover follows the failure of one host",
            why,
            steps=[Step("Fail one of them over to a replica elsewhere", command)],
        )
