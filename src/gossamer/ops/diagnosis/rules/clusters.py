"""The rules for a cluster's own state: its bus, its nodes' views, and primaries that are not replaced."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AssignSlots, Condition, RunDoctor, Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import giving_up_slots, save_steps, start_step
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.departed_nodes import (
    forget_ghosts_steps,
    ghost_count,
    has_left,
    lone_node_finding,
    lost_identity_finding,
    lost_owners,
    uncovered_finding,
)
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed
from gossamer.ops.sampling.cluster_views import ClusterView, Peer, cluster_view
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import MISADDRESSED, PRIMARY, SLOW, NodeSample
from gossamer.ops.topology.successor import NO_FAILOVER

GHOST_NODES: Final = Kind(
    "ghost-nodes",
    "The cluster still lists nodes that have no address, for example because empty nodes have replaced them.",
)


SILENT_BUS_S: Final = 4.0
STALLED_MS: Final = 2000  # a node that answers us this late is late on the bus too
ELECTION_S: Final = 10.0  # after the node timeout
MIGRATION: Final = ("migrate", "restore-asking", "cluster|setslot")
CLUSTERDOWN: Final = "CLUSTERDOWN"

# For how long a node has waited for another's reply on the bus, by the addresses of those two.
BusWaits = Mapping[tuple[str, str], float]


def is_moving_slots(system: SystemWindow) -> bool:
    """Whether slots or keys have moved within the window."""
    return any(
        system.calls(node, *MIGRATION)
        or node.number("cluster_slot_migration_active_tasks")
        or any(each.slots != node.slots for each in system.window.answers_of(node))
        for node in system.servers
    )


def is_changing(system: SystemWindow) -> bool:
    """Whether slots have moved or roles have changed within the window, which nodes and clients learn with a delay."""
    return is_moving_slots(system) or any(map(system.has_new_role, system.shards))


def earlier_views(system: SystemWindow, address: str) -> list[ClusterView]:
    """A node's views of the last few seconds, without the latest."""
    return [view for each in system.recent(system.nodes[address])[:-1] if (view := cluster_view(each))]


def peer_entries(system: SystemWindow, node: NodeSample) -> list[Peer]:
    """What the other nodes report about this one."""
    return [view.peers[node.address] for view in system.cluster_views.values() if node.address in view.peers]


def is_missed(system: SystemWindow, node: NodeSample) -> bool:
    """Whether another node flags this one as failing, or has no connection to it."""
    return any(peer.is_failing or not peer.is_connected for peer in peer_entries(system, node))


@system_rule(rank=650, topology="cluster")
def uncovered_slots(system: SystemWindow) -> Iterator[Finding]:
    """Slots that have no owner."""
    if not system.sample.uncovered_slots:
        return
    is_alone = len(system.nodes) == 1
    meeting = [address for address in system.cluster_views if keeps_meeting(system, address)]
    if is_alone and meeting:
        steps = (
            Step("Open the bus ports, by default 10000 above the client ports", Task("open-firewall")),
            Step("Repeat CLUSTER MEET", Task("repeat-meet", meeting[0])),
        )
        why = f"{meeting[0]} gets no reply to its CLUSTER MEET on the other node's bus port."
        yield uncovered_finding(system, why, steps)
    elif lost_owners(system):
        yield lost_identity_finding(system)
    elif is_alone and system.servers:
        yield lone_node_finding(system, system.servers[0])
    else:
        yield unassigned_slots_finding(system)


def keeps_meeting(system: SystemWindow, address: str) -> bool:
    """Whether a node has had an unanswered CLUSTER MEET for the last few seconds."""
    earlier = earlier_views(system, address)
    return bool(earlier) and all(view.is_meeting for view in (*earlier, system.cluster_views[address]))


def absent_owners(system: SystemWindow) -> list[NodeSample]:
    """The silent nodes that own slots in some views, while the reference view has no owner for them."""
    disputed = [each for view in system.cluster_views.values() for each in view.disputed]
    owners = {owner for _, _, owner, reference in disputed if not reference}
    return [node for node in system.nodes.values() if node.address in owners and not node.fields]


def unassigned_slots_finding(system: SystemWindow) -> Finding:
    """`cluster fix` gives the slots to these nodes, so they must be a whole cluster, and no part of another."""
    why = "Commands for their keys fail with CLUSTERDOWN; with cluster-require-full-coverage all others do as well."
    seed = next((node.address for node in system.servers), system.name)
    rivals = [
        other.servers[0].address
        for other in system.other_systems("cluster")
        if other.sample.uncovered_slots and any(node.slots for node in other.servers)
    ]
    step = Step("Check which nodes it lacks", tool_command("cluster check", seed))
    if system.sample.uncovered_slots == SLOTS:
        why += (
            " No node has a slot: the cluster was never created, or these nodes have lost their nodes.conf."
        )
    elif rivals:
        why += f" {listed(rivals)} has some slots too, and is no member of this cluster."
    elif any(view.is_meeting for view in system.cluster_views.values()):
        why += " A CLUSTER MEET is under way, and the new node may have them."
        step = Step("Run the doctor again once that has ended", RunDoctor())
    elif owners := absent_owners(system):  # `cluster fix` alone would refuse
        addresses = tuple(each.address for each in owners)
        why += f" Some nodes still have {listed(addresses)} as their owner."
        give_up = Step(
            *giving_up_slots(seed),
            f"all keys of {listed(addresses)}, and of any other absent primary",
            is_alternative=True,
            condition=Condition("data-gone", "If it is gone for good", addresses),
        )
        return uncovered_finding(system, why, [*map(start_step, owners), give_up])
    else:
        step = Step(
            "Assign the slots",
            tool_command("cluster fix", seed),
            "their keys that no node of the cluster has",
            condition=Condition(
                "all-nodes-met", "Unless they are for nodes that CLUSTER MEET has yet to introduce"
            ),
        )
    return uncovered_finding(system, why + system.errors_sentence(system.servers, CLUSTERDOWN), [step])


@system_rule(rank=660, topology="cluster")
def cluster_down(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that report the cluster as down. The other rules name the cause."""
    failing = [
        node
        for node in system.servers
        if system.lasts(node, lambda each: each.info.get("cluster_state") == "fail")
        and not node.knows_no_other_node
    ]
    if not failing or (system.sample.uncovered_slots and len(failing) == len(system.servers)):
        return
    node = failing[0]
    counts = unserved_slot_counts(node)
    if not counts:
        return  # it waits a few seconds after its start, or after a partition
    reasons = " and ".join(f"{number_of(count, 'slot')} {state}" for state, count in counts.items())
    is_unexplained = Condition("no-other-cause", "If no other finding names the cause")
    yield Finding(
        CRITICAL if any(each.slots for each in failing) else WARNING,
        kinds.CLUSTER_DOWN,
        system.place(),
        f"{len(failing)} of {number_of(len(system.servers), 'node refuses', 'nodes refuse')} commands with CLUSTERDOWN",
        f"For {node.address}, {reasons}.{system.errors_sentence(failing, CLUSTERDOWN)}",
        steps=(
            Step(
                "Compare the nodes' views",
                tool_command("cluster check", node.address),
                condition=is_unexplained,
            ),
        ),
        explains=(CLUSTERDOWN,),
    )


def unserved_slot_counts(node: NodeSample) -> dict[str, float]:
    """How many slots a node considers unserved, by a description of their state."""
    counts = {
        "have no owner": SLOTS - (node.number("cluster_slots_assigned") or 0),
        "are on failed primaries": node.number("cluster_slots_fail"),
        "are on primaries that it does not reach": node.number("cluster_slots_pfail"),
    }
    return {state: count for state, count in counts.items() if count}


@system_rule(rank=630, topology="cluster")
def blocked_buses(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that answer us, but not the pings of other nodes."""
    waits = {
        (viewer, other): peer.pending_s
        for viewer, view in system.cluster_views.items()
        for other, peer in view.peers.items()
        if waits_in_vain(system, viewer, other)
    }
    for address in sorted(blamed_nodes(system, waits)):
        yield blocked_bus_finding(system, address, waits)


def waits_in_vain(system: SystemWindow, viewer: str, other: str) -> bool:
    """Whether a node keeps waiting on the bus for another, which answers us in time."""
    node, peer = system.answering(other), system.cluster_views[viewer].peers[other]
    if node is None or not peer.pending_s or (peer.pending_s < SILENT_BUS_S and not peer.is_failing):
        return False
    if node.status.guard == "outdated":  # it is silent so that a replica takes over
        return False
    if max(node.answer_ms, system.nodes[viewer].answer_ms) >= STALLED_MS:
        return False
    earlier = earlier_views(system, viewer)
    has_waited = bool(earlier) and all(
        other in each.peers and each.peers[other].pending_s for each in earlier
    )
    return has_waited and len(system.recent(node)) > 1


def blamed_nodes(system: SystemWindow, waits: BusWaits) -> list[str]:
    """Few nodes whose blocked buses explain all waits: first those that every other node waits for."""
    accused = Counter(other for _, other in waits)
    blamed = [each for each, count in accused.items() if count == len(system.cluster_views.keys() - {each})]
    while rest := [pair for pair in waits if set(pair).isdisjoint(blamed)]:
        blame = Counter(address for pair in rest for address in pair) + Counter(other for _, other in rest)
        blamed.append(blame.most_common(1)[0][0])
    return blamed


def blocked_bus_finding(system: SystemWindow, address: str, waits: BusWaits) -> Finding:
    view = system.cluster_views.get(address)
    bus_port = f"bus port {view.bus_port}" if view else "bus port"
    if accusers := [viewer for viewer, other in waits if other == address]:
        why = f"{listed(accusers)} get no reply on its {bus_port}, although its client port answers."
    else:
        awaited = listed(other for viewer, other in waits if viewer == address)
        why = f"It gets no reply from {awaited} on their bus ports."
    backup: tuple[Step, ...] = ()
    if view and any(here == address and there for _, _, here, there in view.disputed):
        why += " They have replaced it: once it is back, it loses the writes that it accepted after it was cut off."
        backup = save_steps(system.nodes[address])
    is_failing = any(node.info.get("cluster_state") == "fail" for node in system.servers)
    return Finding(
        CRITICAL if is_failing else WARNING,
        kinds.CLUSTER_BUS,
        system.place(address),
        "The cluster bus to this node is blocked",
        why + system.errors_sentence(system.servers, CLUSTERDOWN),
        since=system.now - max(waits.values()),
        steps=(
            *backup,
            Step(
                f"Open the {bus_port} of {address} in the firewall, in both directions",
                Task("open-firewall", address),
            ),
            Step(
                "Check cluster-announce-ip, cluster-announce-bus-port and tls-cluster",
                Task("check-settings"),
                condition=Condition("ports-open", "If the bus ports are open"),
            ),
        ),
        explains=(CLUSTERDOWN,),
        leads_to=(kinds.CLUSTER_DOWN, kinds.CLUSTER_VIEWS, kinds.TWO_PRIMARIES),
    )


@system_rule(rank=640, topology="cluster")
def differing_views(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that do not know all others, or that disagree about the owners of slots."""
    if any(map(has_left, system.servers)) or lost_owners(system):  # they differ until that node is removed
        return
    views = {
        address: view for address, view in system.cluster_views.items() if keeps_differing(system, address)
    }
    if not views or is_changing(system):
        return
    incomplete = {address: view for address, view in views.items() if view.unknown}
    if incomplete and not any(system.has_changed(node, "cluster_known_nodes") for node in system.servers):
        yield unknown_nodes_finding(system, incomplete)
    elif disputing := [address for address in views if address not in incomplete]:
        yield disputed_slots_finding(system, disputing)


def keeps_differing(system: SystemWindow, address: str) -> bool:
    """Whether a node's view has differed from the others' in the same way for the last few seconds."""
    view = system.cluster_views[address]
    if not (view.unknown or view.disputed):
        return False
    earlier = earlier_views(system, address)
    return bool(earlier) and all(
        (each.unknown, each.disputed) == (view.unknown, view.disputed) for each in earlier
    )


def unknown_nodes_finding(system: SystemWindow, views: Mapping[str, ClusterView]) -> Finding:
    steps = [Step("Wait until the ban of CLUSTER FORGET ends, after 60 s", Task("await-ban"))]
    for address, view in views.items():
        other, bus_port = next(iter(view.unknown.items()))
        command = cli_command(address, "CLUSTER", "MEET", *host_and_port(other), bus_port)
        stays = Condition("still-member", f"Unless {other} is meant to leave", (other,))
        steps.append(Step("Introduce it", command, condition=stays))
    unknown = [other for view in views.values() for other in view.unknown]
    has_slots = any(system.nodes[other].slots for other in unknown if other in system.nodes)
    return Finding(
        CRITICAL if has_slots else WARNING,
        kinds.CLUSTER_VIEWS,
        system.place(),
        "Not all nodes know each other",
        f"{listed(views)} does not know {listed(unknown)}, as after CLUSTER FORGET or a reset."
        + system.errors_sentence(system.servers, CLUSTERDOWN),
        steps=steps,
        explains=(CLUSTERDOWN, "MOVED"),
        leads_to=(kinds.CLUSTER_DOWN, kinds.SLOTS, kinds.REDIRECTS),
        variant="unknown-nodes",
    )


def disputed_slots_finding(system: SystemWindow, disputing: Sequence[str]) -> Finding:
    address = disputing[0]
    first, last, here, there = system.cluster_views[address].disputed[0]
    if not here and there == address:
        steps = [Step("Give the slots back", cli_command(address, "CLUSTER", "ADDSLOTSRANGE", first, last))]
    else:
        steps = [
            Step("Back up both owners", Task("back-up-owners"), phase=SAVE),
            Step(
                "Send CLUSTER SETSLOT with the right owner to all primaries",
                AssignSlots(first, last),
                loses="the other owner's keys in these slots",
            ),
        ]
    return Finding(
        CRITICAL,
        kinds.CLUSTER_VIEWS,
        system.place(),
        "The nodes disagree about the owners of slots",
        f"For {listed(disputing)}, slots {first}-{last} belong to {here or 'no node'}; for the others, to "
        f"{there or 'no node'}. Clients are refused, or redirected in a circle.",
        steps=steps,
        explains=(CLUSTERDOWN, "MOVED"),
        leads_to=(kinds.CLUSTER_DOWN, kinds.SLOTS, kinds.REDIRECTS),
        variant="disputed-slots",
    )


@system_rule(rank=670, topology="cluster")
def ghost_nodes(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that are known without an address, as after a replacement by an empty one."""

    if lost_owners(system):  # their servers may still have the keys
        return
    knowing = [node for node in system.servers if system.lasts(node, lambda each: ghost_count(system, each))]
    if 2 * len(knowing) > len(system.servers):  # a new node does not learn of them
        seed = knowing[0]
        yield Finding(
            NOTICE,
            GHOST_NODES,
            system.place(),
            "The cluster lists nodes that are gone",
            f"{ghost_count(system, seed):.0f} of its nodes have no address, or do not answer their "
            "introduction. A node that restarts without its nodes.conf leaves such an entry, and runs outside the "
            "cluster until it is added again. "
            "Some clients keep trying to connect to them.",
            steps=forget_ghosts_steps(system)
            or [Step("Run the doctor again once all nodes answer", RunDoctor())],
        )


@system_rule(rank=620, topology="cluster")
def absent_primaries(system: SystemWindow) -> Iterator[Finding]:
    """Primaries with slots that answer neither us nor the other nodes, and that no replica replaces."""
    for shard in system.shards.values():
        node = shard[0]
        if node.fields or node.role != PRIMARY or not node.slots:
            continue
        if (node.state in (MISADDRESSED, SLOW) and not node.is_hung) or not is_missed(system, node):
            continue
        replicas = [each for each in shard if each.fields]
        if why := failover_obstacle(system, node, replicas):
            yield blocked_failover_finding(system, node, replicas, why)


def blocked_failover_finding(
    system: SystemWindow, node: NodeSample, replicas: Sequence[NodeSample], why: str
) -> Finding:
    pending_s = max(peer.pending_s for peer in peer_entries(system, node))
    return Finding(
        CRITICAL,
        kinds.FAILOVER_BLOCKED,
        Place.of(node),
        "The primary is down, and the cluster does not replace it",
        why + system.errors_sentence(system.servers, CLUSTERDOWN),
        since=system.now - pending_s if pending_s else max(map(unlinked_since, replicas), default=0.0),
        explains=(CLUSTERDOWN, "MOVED"),
        leads_to=(kinds.DOWN, kinds.CLUSTER_DOWN, kinds.CUT_OFF, kinds.REDIRECTS),
        variant="cluster",
    )


def failover_obstacle(system: SystemWindow, primary: NodeSample, replicas: Sequence[NodeSample]) -> str:
    """Why an absent primary is not replaced, as a sentence; empty if a failover can be expected soon."""
    if not replicas:
        return "It has no replica that answers."
    owners = [each for each in system.nodes.values() if each.slots]
    voters = [each for each in owners if each.fields or not is_missed(system, each)]
    if 2 * len(voters) <= len(owners) and not any(
        settings_of(each).get("cluster-voters") for each in replicas
    ):
        running = f"{len(voters)} of {number_of(len(owners), 'is', 'are')} running"
        return f"A failover needs the votes of most primaries, and only {running}."
    obstacles = {each.address: election_obstacle(system, each) for each in replicas}
    if all(obstacles.values()):
        return listed((f"{address} {text}" for address, text in obstacles.items()), "; ") + "."
    return election_delay(peer_entries(system, primary), replicas)


def election_delay(peers: Sequence[Peer], replicas: Sequence[NodeSample]) -> str:
    """Why a possible failover takes long, as a sentence; empty if it does not. `peers` describe the primary."""
    pending_s = max(peer.pending_s for peer in peers)
    timeout_s = max(settings_of(each).number("cluster-node-timeout") or 0 for each in replicas) / 1000
    if timeout_s and pending_s > timeout_s + ELECTION_S:
        return f"No replica has won an election in {pending_s:.0f} s; their logs say why."
    if timeout_s > 3 * ELECTION_S and not any(peer.is_failing for peer in peers):
        return f"The cluster waits for its cluster-node-timeout of {timeout_s:.0f} s."
    return ""


def election_obstacle(system: SystemWindow, replica: NodeSample) -> str:
    """Why a replica starts no election; empty if nothing is known to keep it from that."""
    if (view := system.cluster_views.get(replica.address)) and view.refuses_failover:
        return NO_FAILOVER
    settings = settings_of(replica)
    factor = settings.number("cluster-replica-validity-factor")
    timeout_ms = settings.number("cluster-node-timeout")
    if not factor or not timeout_ms:
        return ""
    if replica.number("master_link_down_since_seconds") == -1:
        return "has not synchronized since its start, and cluster-replica-validity-factor is not 0"
    allowed_s = (factor + 1) * timeout_ms / 1000 + (settings.number("repl-ping-replica-period") or 0)
    if (replica.status.unlinked_s or 0) > allowed_s:
        return f"has had no link for {replica.status.unlinked_s} s, longer than cluster-replica-validity-factor allows"
    return ""
