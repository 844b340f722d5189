"""The rule for nodes that a cluster still lists although they have left it, and the steps that remove a node."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import (
    cli_command,
    tool_command,
)
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.recovery.role_steps import save_steps
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.steps import REJOIN, SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed, on_each
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import NodeSample

UNCOVERED_SLOTS: Final = Kind("slots", "Some slots have no owner, or their owner has lost its `nodes.conf`.")
CLUSTER_VIEWS: Final = Kind(
    "cluster-views",
    "A node does not know another, a listed node was reset or has joined another cluster, or the nodes "
    "disagree about the owner of a slot.",
)


def has_left(node: NodeSample) -> bool:
    view = cluster_view(node)
    if view is None or not view.is_apart:
        return False
    if node.number("cluster_known_nodes") == 1:
        return not node.slots  # otherwise the cluster needs it back
    return view.knows_other_cluster


@system_rule(rank=610, topology="cluster")
def departed(system: SystemWindow) -> Iterator[Finding]:
    for node in system.servers:
        if not system.lasts(node, has_left):
            continue
        seeds = [
            address
            for address, view in system.cluster_views.items()
            if not view.is_apart and node.address not in view.unknown
        ]
        if seeds:
            yield departure(system, node, min(seeds))


def departure(system: SystemWindow, node: NodeSample, seed: str) -> Finding:
    address, view = node.address, system.cluster_views[node.address]
    forgetting = Step(f"Have the others forget {address}", tool_command("cluster forget", seed, address))
    severity = CRITICAL
    if view.knows_other_cluster:
        why = "It belongs to another cluster. CLUSTER MEET would merge the two, and one would lose its keys."
        steps = [forgetting]
        if node.slots:
            steps.insert(
                0, Step(f"Replace {address} as the owner of its slots", tool_command("cluster fix", seed))
            )
    elif may_have_keys(node) or node.number("cluster_slots_assigned"):
        why = "It knows no other node, but has keys or slots of its own, which can replace those of the cluster."
        steps = [*save_steps(node), Step(f"Stop {address}, and keep it from restarting"), forgetting]
    else:
        severity, why = WARNING, "It is empty and knows no other node, as after CLUSTER RESET."
        meeting = cli_command(
            address, "CLUSTER", "MEET", *host_and_port(seed), system.cluster_views[seed].bus_port
        )
        steps = [
            Step(f"Finish the removal of {address}", tool_command("cluster del-node", seed, view.node_id)),
            Step(
                "If it is meant to stay, let it join again as an empty primary", meeting, is_alternative=True
            ),
        ]
    return Finding(
        severity, "cluster-views", Place.of(node), "The cluster lists a node that has left it", why, steps=tuple(steps),
        explains=("CLUSTERDOWN", "MOVED"), leads_to=("redirects", "quorum-lost"),
    )  # fmt: skip


def lost_owners(system: SystemWindow) -> dict[str, bool]:
    """As in `ClusterView`, while slots are uncovered."""
    views = system.cluster_views.values() if system.sample.uncovered_slots else ()
    return {node_id: has_replica for view in views for node_id, has_replica in view.lost_owners.items()}


def lost_identity(system: SystemWindow) -> Finding:
    """A node that starts without its nodes.conf claims the slots of its keys, and keeps them if nobody else does."""
    owners = lost_owners(system)
    seed = min(address for address, view in system.cluster_views.items() if view.lost_owners)
    fix = tool_command("cluster fix", seed)
    steps = [
        Step(
            "Find each server that is missing from the cluster (HOST and PORT below). If it has keys, save them",
            cli_command("HOST:PORT", "SAVE"), phase=SAVE,
        ),
        Step("Copy the data directory of that server, which may have the only copy", phase=SAVE),
    ]  # fmt: skip
    if any(owners.values()):
        steps.append(Step("Promote its replica", fix, "the writes that the replica has not received"))
    else:
        members = [node.address for node in system.servers]
        for node_id in sorted(owners):  # `cluster forget` refuses an owner of slots
            steps += on_each(members, "Forget its old ID", "CLUSTER", "FORGET", node_id)
        meeting = ("CLUSTER", "MEET", *host_and_port(seed), system.cluster_views[seed].bus_port)
        steps += [
            Step("Let it join with its keys", cli_command("HOST:PORT", *map(str, meeting))),
            Step("Wait until CLUSTER NODES lists that server on every node, with slots if it has keys"),
            Step("Assign the remaining slots", fix, "the keys of a server that has not joined yet"),
        ]
    return Finding(
        CRITICAL, "slots", Place(system.name),
        f"{number_of(system.sample.uncovered_slots, 'slot is', 'slots are')} not covered",
        f"Their owner {listed(sorted(owners))} has no address (noaddr), because its server has answered with a new "
        "ID: it has lost its nodes.conf, or was reset or replaced. That server may still have the keys.",
        steps=tuple(steps), explains=("CLUSTERDOWN", "MOVED"), leads_to=("cluster-down", "cluster-views"),
    )  # fmt: skip


def alone_with_keys(system: SystemWindow, node: NodeSample) -> Finding:
    return Finding(
        CRITICAL, "slots", Place(system.name),
        f"{number_of(system.sample.uncovered_slots, 'slot is', 'slots are')} not covered",
        "This node has keys, but knows no other node, as after the loss of its nodes.conf.",
        steps=(
            *save_steps(node),
            Step("Run the doctor on another node of its cluster, for the steps that let this one join again"),
            Step(
                "If it is meant to be the only node, give it all slots", tool_command("cluster fix", node.address),
                "its keys or those of the other nodes if it ever meets a cluster", is_alternative=True,
            ),
        ),
        explains=("CLUSTERDOWN",), leads_to=("cluster-down", "cluster-views"),
    )  # fmt: skip


def giving_up(dead: NodeSample, replicas: Sequence[NodeSample], nodes: Collection[NodeSample]) -> list[Step]:
    """The alternative to starting a node without slots. `forget` refuses a move's target, and a replica's primary."""
    seed = next((each.address for each in nodes if each.fields and not has_left(each)), None)
    if seed is None:
        return []
    text, words, loses = "have the others forget it", ["forget", seed, dead.address], ""
    if any(dead.address in view.move_targets for view in map(cluster_view, nodes) if view):
        text, words = "end the move of slots to it", ["fix", seed]
        loses = "the moved keys that reached no replica"
        if not any(map(may_have_keys, replicas)):
            words.append("--fix-with-unreachable-primaries")
            loses += ", and all keys of any other absent primary"
    elif ids := [view.primary_id for view in map(cluster_view, replicas) if view and view.primary_id]:
        text, words = "remove it, and give its replicas another primary", ["del-node", seed, ids[0]]
        loses = "the keys of those replicas" if any(map(may_have_keys, replicas)) else ""
    return [
        Step(
            f"If it is gone for good, {text}",
            tool_command(f"cluster {words[0]}", *words[1:]),
            loses,
            REJOIN,
            is_alternative=True,
        )
    ]
