"""The rule for nodes that a cluster still lists although they have left it, and the steps that remove a node."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import Command, cli_command, tool_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Stop, Task
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Place
from gossamer.ops.diagnosis.recovery.role_steps import conditional_steps, save_steps
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.steps import REJOIN, REPAIR, SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed, request_steps
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import NodeSample


def has_left(node: NodeSample) -> bool:
    """Whether a node that the cluster lists was reset, or has joined another cluster."""
    view = cluster_view(node)
    if view is None or not view.is_apart:
        return False
    if node.knows_no_other_node:
        return not node.slots  # otherwise the cluster needs it back
    return view.knows_other_cluster


@system_rule(rank=610, topology="cluster")
def departed_nodes(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that have left the cluster, and that another node still lists."""
    for node in system.servers:
        if not system.lasts(node, has_left):
            continue
        seeds = [
            address
            for address, view in system.cluster_views.items()
            if not view.is_apart and node.address not in view.unknown
        ]
        if seeds:
            yield departure_finding(system, node, min(seeds))


def meet_command(system: SystemWindow, newcomer: str, seed: str) -> Command:
    """The command with which a server joins the cluster of `seed`."""
    return cli_command(newcomer, "CLUSTER", "MEET", *host_and_port(seed), system.cluster_views[seed].bus_port)


def departure_finding(system: SystemWindow, node: NodeSample, seed: str) -> Finding:
    address, view = node.address, system.cluster_views[node.address]
    forget = Step(f"Have the others forget {address}", tool_command("cluster forget", seed, address))
    severity = CRITICAL
    if view.knows_other_cluster:
        why = "It belongs to another cluster. CLUSTER MEET would merge the two, and one would lose its keys."
        reassign = Step(f"Replace {address} as the owner of its slots", tool_command("cluster fix", seed))
        steps = [reassign, forget] if node.slots else [forget]
    elif may_have_keys(node) or node.number("cluster_slots_assigned"):
        why = "It knows no other node, but has keys or slots of its own, which can replace those of the cluster."
        steps = [
            *save_steps(node),
            Step(f"Stop {address}, and keep it from restarting", Stop((address,))),
            forget,
        ]
    else:
        severity, why = WARNING, "It is empty and knows no other node, as after CLUSTER RESET."
        steps = [
            Step(f"Finish the removal of {address}", tool_command("cluster del-node", seed, view.node_id)),
            Step(
                "Let it join again as an empty primary",
                meet_command(system, address, seed),
                is_alternative=True,
                condition=Condition("still-member", "If it is meant to stay", (address,)),
            ),
        ]
    return Finding(
        severity,
        kinds.CLUSTER_VIEWS,
        Place.of(node),
        "The cluster lists a node that has left it",
        why,
        steps=steps,
        explains=("CLUSTERDOWN", "MOVED"),
        leads_to=(kinds.REDIRECTS, kinds.QUORUM_LOST),
        variant="departed",
    )


def uncovered_finding(
    system: SystemWindow, why: str, steps: Sequence[Step], explains: tuple[str, ...] = ("CLUSTERDOWN",)
) -> Finding:
    """The finding for slots without an owner, whatever the cause."""
    return Finding(
        CRITICAL,
        kinds.SLOTS,
        system.place(),
        f"{number_of(system.sample.uncovered_slots, 'slot is', 'slots are')} not covered",
        why,
        steps=steps,
        explains=explains,
        leads_to=(kinds.CLUSTER_DOWN, kinds.CLUSTER_VIEWS),
    )


def lost_owners(system: SystemWindow) -> dict[str, bool]:
    """The IDs of the owners of uncovered slots that have no address, and whether each has a replica."""
    views = system.cluster_views.values() if system.sample.uncovered_slots else ()
    return {node_id: has_replica for view in views for node_id, has_replica in view.lost_owners.items()}


def lost_identity_finding(system: SystemWindow) -> Finding:
    """The finding for an owner of slots whose server has answered with a new ID.

    A node that starts without its nodes.conf claims the slots of its keys, and keeps them if nobody else does.
    """
    owners = lost_owners(system)
    seed = min(address for address, view in system.cluster_views.items() if view.lost_owners)
    fix = tool_command("cluster fix", seed)
    strays = [
        node for other in system.other_systems("cluster") if len(other.nodes) == 1 for node in other.servers
    ]
    saving = [step for node in filter(may_have_keys, strays) for step in save_steps(node)]
    if any(owners.values()):
        text = "Find the server that the cluster has lost, and copy its data directory"
        steps = saving if strays else [Step(text, Task("find-server"), phase=SAVE)]
        steps.append(Step("Promote its replica", fix, "the writes that the replica has not received"))
    elif len(strays) == len(owners):
        names = tuple(node.address for node in strays)
        belongs = Condition("still-member", f"If {listed(names)} belongs to this cluster", names)
        steps = [*saving, *conditional_steps(belongs, readmission_steps(system, seed, names), REPAIR)]
    else:
        steps = [
            Step(
                "Run the doctor again with the address of each server that the cluster has lost too",
                RunDoctor(),
            ),
            Step(
                "Give its slots to the other nodes",
                fix.with_arguments("--fix-with-unreachable-primaries"),
                "all keys of that server, and of any other absent primary",
                is_alternative=True,
                condition=Condition("data-gone", "If it is gone for good"),
            ),
        ]
    why = (
        f"Their owner {listed(sorted(owners))} has no address (noaddr), because its server has answered with a new "
        "ID: it has lost its nodes.conf, or was reset or replaced. That server may still have the keys."
    )
    return uncovered_finding(system, why, steps, explains=("CLUSTERDOWN", "MOVED"))


def readmission_steps(system: SystemWindow, seed: str, strays: Sequence[str]) -> list[Step]:
    members, steps = [node.address for node in system.servers], list[Step]()
    for node_id in sorted(lost_owners(system)):  # `cluster forget` refuses an owner of slots
        steps += request_steps(members, "Forget its old ID", "CLUSTER", "FORGET", node_id)
    return [
        *steps,
        *(Step(f"Let {each} join with its keys", meet_command(system, each, seed)) for each in strays),
        Step(
            "Wait until CLUSTER NODES lists it on every node, with the slots of its keys",
            Task("await-gossip"),
        ),
        Step(
            "Assign the remaining slots",
            tool_command("cluster fix", seed),
            "the keys of a server that has not joined yet",
        ),
    ]


def lone_node_finding(system: SystemWindow, node: NodeSample) -> Finding:
    """The finding for a node that knows no other.

    It cannot tell whether it belongs to a cluster. With all slots it would be a second one, so no step assigns any.
    """
    clusters = [each for each in system.other_systems("cluster") if len(each.nodes) > 1 and each.servers]
    if may_have_keys(node):
        why = "This node has keys, but knows no other node, as after the loss of its nodes.conf."
    elif node.slots:
        why = "This node has some slots, but has met no other node, as happens if the bus ports are closed."
        text = "Check that CLUSTER MEET was sent, and that the bus ports are open"
        return uncovered_finding(system, why, [Step(text, Task("check-network", node.address))])
    else:
        why = (
            "This node is empty and knows no other: it has lost its nodes.conf or was reset, or the cluster was "
            "never created (`gossamer cluster create`)."
        )
    steps = list(save_steps(node)) if may_have_keys(node) else []
    if len(clusters) != 1:
        text = "Run the doctor again with this address and one of its cluster, for the commands that add it"
        return uncovered_finding(system, why, [*steps, Step(text, RunDoctor())])
    [cluster] = clusters
    if ghost_count(cluster, seed := cluster.servers[0]):
        why += f" The cluster of {seed.address} lists a node without an address, as such a restart leaves it."
    return uncovered_finding(system, why, [*steps, *joining_steps(node, cluster)])


def joining_steps(node: NodeSample, cluster: SystemWindow) -> list[Step]:
    """`cluster add-node` needs an empty node, and a cluster that is whole."""
    seed = cluster.servers[0].address
    if cluster.sample.uncovered_slots or not is_complete(cluster):
        return [Step(f"Follow the plan for the cluster of {seed}, and run the doctor again", RunDoctor())]
    if may_have_keys(node):
        text = f"Check whether the cluster of {seed} has these keys, because only an empty node can be added"
        return [Step(text, Task("check-keys", node.address))]
    belongs = Condition("still-member", f"If it belongs to the cluster of {seed}", (node.address,))
    command = tool_command("cluster add-node", node.address, seed, "--replica")
    return [Step("Add it as a replica", command, condition=belongs), *forget_ghosts_steps(cluster)]


def is_complete(system: SystemWindow) -> bool:
    return all(node.fields for node in system.nodes.values())


def ghost_count(system: SystemWindow, node: NodeSample) -> float:
    """How many of the nodes that this one knows have no address."""
    return max(0, (node.number("cluster_known_nodes") or 0) - len(system.nodes))


def forget_ghosts_steps(system: SystemWindow) -> list[Step]:
    """None while a node is down, because the command would forget that one too."""
    seed = next((node.address for node in system.servers if ghost_count(system, node)), None)
    if seed is None or not is_complete(system):
        return []
    return [
        Step(
            "Have the cluster forget its nodes without an address",
            tool_command("cluster forget", seed, "--dead"),
        )
    ]


def remove_node_steps(
    dead: NodeSample,
    replicas: Sequence[NodeSample],
    nodes: Collection[NodeSample],
    dead_replicas: Sequence[NodeSample] = (),
) -> list[Step]:
    """The alternative to starting a node without slots: removing it. There is none unless a member answers.

    Its dead replicas are forgotten with it: `cluster forget` watches for a minute while another node is absent.
    """
    seed = next((each.address for each in nodes if each.fields and not has_left(each)), None)
    if seed is None:
        return []
    is_move_target = any(dead.address in view.move_targets for view in map(cluster_view, nodes) if view)
    text, command, loses = removal_of(dead, replicas, seed, is_move_target)
    is_gone = Condition("gone", "If it is gone for good", (dead.address,))
    if dead_replicas and not is_move_target:
        addresses = tuple(each.address for each in (dead, *dead_replicas))
        text, command = "Have the others forget them", tool_command("cluster forget", seed, *addresses)
        is_gone = Condition("gone", "If it and its absent replicas are gone for good", addresses)
    return [Step(text, command, loses, REJOIN, is_alternative=True, condition=is_gone)]


def removal_of(
    dead: NodeSample, replicas: Sequence[NodeSample], seed: str, is_move_target: bool
) -> tuple[str, Command, str]:
    """How a dead node is removed: the instruction, its command, and what it loses.

    `cluster forget` refuses the target of a move, and the primary of a replica.
    """
    replicas_have_keys = any(map(may_have_keys, replicas))
    if is_move_target:
        command, loses = tool_command("cluster fix", seed), "the moved keys that reached no replica"
        if not replicas_have_keys:
            command = command.with_arguments("--fix-with-unreachable-primaries")
            loses += ", and all keys of any other absent primary"
        return "End the move of slots to it", command, loses
    if ids := [view.primary_id for view in map(cluster_view, replicas) if view and view.primary_id]:
        loses = "the keys of those replicas" if replicas_have_keys else ""
        return (
            "Remove it, which gives its replicas another primary",
            tool_command("cluster del-node", seed, ids[0]),
            loses,
        )
    return "Have the others forget it", tool_command("cluster forget", seed, dead.address), ""
