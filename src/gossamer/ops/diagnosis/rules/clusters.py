"""The rules for a cluster's own state: its bus, its nodes' views, and primaries that are not replaced."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command, tool_command
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import save_steps
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.departed_nodes import alone_with_keys, has_left, lost_identity, lost_owners
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed
from gossamer.ops.sampling.cluster_views import ClusterView, Peer, cluster_view
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import MISADDRESSED, PRIMARY, SLOW, NodeSample
from gossamer.ops.topology.successor import (
    NO_FAILOVER,
)

FAILOVER_BLOCKED: Final = Kind(
    "failover-blocked", "A primary is down, and its Sentinels or its cluster do not replace it."
)
CLUSTER_DOWN: Final = Kind("cluster-down", "Nodes refuse commands with `CLUSTERDOWN`.")
CLUSTER_BUS: Final = Kind("cluster-bus", "A node answers clients, but not the pings of other nodes.")
GHOST_NODES: Final = Kind(
    "ghost-nodes",
    "The cluster still lists nodes that have no address, for example because empty nodes have replaced them.",
)


SILENT_BUS_S: Final = 4.0
STALLED_MS: Final = 2000  # a node that answers us this late is late on the bus too
ELECTION_S: Final = 10.0  # after the node timeout
MIGRATION: Final = ("migrate", "restore-asking", "cluster|setslot")
DOWN: Final = ("CLUSTERDOWN",)


def is_moving_slots(system: SystemWindow) -> bool:
    """Whether slots or keys have moved within the window."""
    return any(
        system.calls(node, *MIGRATION)
        or node.number("cluster_slot_migration_active_tasks")
        or any(each.slots != node.slots for each in system.window.answers_of(node))
        for node in system.servers
    )


def earlier_views(system: SystemWindow, address: str) -> list[ClusterView]:
    """A node's views of the last few seconds, without the latest."""
    return [view for each in system.recent(system.nodes[address])[:-1] if (view := cluster_view(each))]


def opinions(system: SystemWindow, node: NodeSample) -> list[Peer]:
    return [view.peers[node.address] for view in system.cluster_views.values() if node.address in view.peers]


@system_rule(rank=650, topology="cluster")
def uncovered(system: SystemWindow) -> Iterator[Finding]:
    count = system.sample.uncovered_slots
    meeting = [
        address
        for address, view in system.cluster_views.items()
        if count and view.is_meeting and (earlier := earlier_views(system, address))
        if all(each.is_meeting for each in earlier)
    ]
    if meeting and len(system.nodes) == 1:
        yield Finding(
            CRITICAL, "slots", Place(system.name), f"{number_of(count, 'slot is', 'slots are')} not covered",
            f"{meeting[0]} gets no reply to its CLUSTER MEET on the other node's bus port.",
            steps=(Step("Open the bus ports, by default 10000 above the client ports, and repeat CLUSTER MEET"),),
            explains=DOWN, leads_to=("cluster-down", "cluster-views"),
        )  # fmt: skip
    elif lost_owners(system):
        yield lost_identity(system)
    elif count and len(system.nodes) == 1 and any(node.info.known_key_count() for node in system.servers):
        yield alone_with_keys(system, system.servers[0])
    elif count:
        alone = ""
        if len(system.nodes) == 1:
            alone = " This node knows no other: " + (
                "the cluster was never created, or the node was reset or has lost its nodes.conf."
                if count == SLOTS
                else "it has not met them, as happens if the bus ports are closed."
            )
        seed = next((node.address for node in system.servers), system.name)
        yield Finding(
            CRITICAL, "slots", Place(system.name), f"{number_of(count, 'slot is', 'slots are')} not covered",
            "Commands for their keys fail with CLUSTERDOWN; with cluster-require-full-coverage all others do as well."
            + alone + system.suffering(system.servers, *DOWN),
            steps=(
                Step(
                    "Assign the slots, unless they are meant for nodes that CLUSTER MEET has yet to introduce",
                    tool_command("cluster fix", seed), "their keys that no node of the cluster has",
                ),
            ),
            explains=DOWN, leads_to=("cluster-down", "cluster-views"),
        )  # fmt: skip


@system_rule(rank=660, topology="cluster")
def cluster_down(system: SystemWindow) -> Iterator[Finding]:
    """The nodes' own verdict. The other rules name its cause."""
    failing = [
        node
        for node in system.servers
        if system.lasts(node, lambda each: each.info.get("cluster_state") == "fail")
        and node.number("cluster_known_nodes") != 1
    ]
    if not failing or (system.sample.uncovered_slots and len(failing) == len(system.servers)):
        return
    node = failing[0]
    counts = {
        "have no owner": 16384 - (node.number("cluster_slots_assigned") or 0),
        "are on failed primaries": node.number("cluster_slots_fail"),
        "are on primaries that it does not reach": node.number("cluster_slots_pfail"),
    }
    reasons = " and ".join(f"{number_of(count, 'slot')} {state}" for state, count in counts.items() if count)
    if reasons:  # otherwise it waits a few seconds after its start, or after a partition
        check = tool_command("cluster check", node.address)
        yield Finding(
            CRITICAL if any(each.slots for each in failing) else WARNING, "cluster-down", Place(system.name),
            f"{len(failing)} of {number_of(len(system.servers), 'node refuses', 'nodes refuse')} commands "
            "with CLUSTERDOWN",
            f"For {node.address}, {reasons}.{system.suffering(failing, *DOWN)}",
            steps=(Step("If no other finding names the cause, compare the nodes' views", check),),
            explains=DOWN,
        )  # fmt: skip


@system_rule(rank=630, topology="cluster")
def bus(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that answer us, but not the pings of other nodes."""
    waits = {}  # by the viewer and the silent node
    for address, view in system.cluster_views.items():
        for other, peer in view.peers.items():
            node = system.answering(other)
            if node is None or not peer.pending_s or (peer.pending_s < SILENT_BUS_S and not peer.is_failing):
                continue
            if node.status.guard == "outdated":  # it is silent so that a replica takes over
                continue
            if max(node.answer_ms, system.nodes[address].answer_ms) >= STALLED_MS:
                continue
            has_waited = [
                other in each.peers and each.peers[other].pending_s for each in earlier_views(system, address)
            ]
            if has_waited and all(has_waited) and len(system.recent(node)) > 1:
                waits[address, other] = peer.pending_s
    accused = Counter(other for _, other in waits)
    blocked = [each for each, count in accused.items() if count == len(system.cluster_views.keys() - {each})]
    while rest := [pair for pair in waits if set(pair).isdisjoint(blocked)]:
        blame = Counter(address for pair in rest for address in pair) + Counter(other for _, other in rest)
        blocked.append(blame.most_common(1)[0][0])
    for address in sorted(blocked):
        yield blocked_bus(system, address, waits)


def blocked_bus(system: SystemWindow, worst: str, waits: Mapping[tuple[str, str], float]) -> Finding:
    accusers = [viewer for viewer, other in waits if other == worst]
    port = f" {own.bus_port}" if (own := system.cluster_views.get(worst)) else ""
    why = f"{listed(accusers)} get no reply on its bus port{port}, although its client port answers."
    if not accusers:
        why = f"It gets no reply from {listed(other for viewer, other in waits if viewer == worst)} on their bus ports."
    backup: tuple[Step, ...] = ()
    if own and any(here == worst and there for _, _, here, there in own.disputed):
        why += " They have replaced it: once it is back, it loses the writes that it accepted after it was cut off."
        backup = save_steps(system.nodes[worst])
    is_failing = any(node.info.get("cluster_state") == "fail" for node in system.servers)
    return Finding(
        CRITICAL if is_failing else WARNING, "cluster-bus", system.place(worst), "The cluster bus to this node is blocked",
        why + system.suffering(system.servers, *DOWN), system.now - max(waits.values()),
        steps=(
            *backup,
            Step(f"Open the bus port{port} of {worst} in the firewall, in both directions"),
            Step("If the bus ports are open, correct cluster-announce-ip, cluster-announce-bus-port or tls-cluster"),
        ),
        explains=DOWN, leads_to=("cluster-down", "cluster-views", "two-primaries"),
    )  # fmt: skip


@system_rule(rank=640, topology="cluster")
def differing_views(system: SystemWindow) -> Iterator[Finding]:
    if any(map(has_left, system.servers)) or lost_owners(system):  # they differ until that node is removed
        return
    unusual = {
        address: view for address, view in system.cluster_views.items() if view.unknown or view.disputed
    }
    lasting = {
        address: view
        for address, view in unusual.items()
        if (earlier := earlier_views(system, address))
        and all((each.unknown, each.disputed) == (view.unknown, view.disputed) for each in earlier)
    }
    if not lasting or is_moving_slots(system) or any(map(system.has_new_role, system.shards)):
        return
    is_growing = any(system.has_changed(node, "cluster_known_nodes") for node in system.servers)
    strangers = {address: view for address, view in lasting.items() if view.unknown and not is_growing}
    if strangers:
        unknown = {other: port for view in strangers.values() for other, port in view.unknown.items()}
        meetings = [
            Step(
                f"Unless {other} is meant to leave, introduce it",
                cli_command(address, "CLUSTER", "MEET", *host_and_port(other), port),
            )
            for address, view in strangers.items()
            for other, port in list(view.unknown.items())[:1]
        ]
        has_slots = any(system.nodes[other].slots for other in unknown if other in system.nodes)
        yield Finding(
            CRITICAL if has_slots else WARNING, "cluster-views", Place(system.name), "Not all nodes know each other",
            f"{listed(strangers)} does not know {listed(unknown)}, as after CLUSTER FORGET or a reset."
            + system.suffering(system.servers, *DOWN),
            steps=(Step("Wait until the ban of CLUSTER FORGET ends, after 60 s"), *meetings),
            explains=(*DOWN, "MOVED"), leads_to=("cluster-down", "slots", "redirects"),
        )  # fmt: skip
    elif disputing := [address for address, view in lasting.items() if view.disputed and not view.unknown]:
        address = disputing[0]
        first, last, here, there = lasting[address].disputed[0]
        steps = [
            Step("Back up both owners", phase=SAVE),
            Step(
                "Send CLUSTER SETSLOT with the right owner to all primaries",
                loses="the other owner's keys in these slots",
            ),
        ]
        if not here and there == address:
            steps = [
                Step("Give the slots back", cli_command(address, "CLUSTER", "ADDSLOTSRANGE", first, last))
            ]
        yield Finding(
            CRITICAL, "cluster-views", Place(system.name), "The nodes disagree about the owners of slots",
            f"For {listed(disputing)}, slots {first}-{last} belong to {here or 'no node'}; for the others, to "
            f"{there or 'no node'}. Clients are refused, or redirected in a circle.",
            steps=tuple(steps), explains=(*DOWN, "MOVED"), leads_to=("cluster-down", "slots", "redirects"),
        )  # fmt: skip


@system_rule(rank=670, topology="cluster")
def ghosts(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that are known without an address, as after a replacement by an empty one."""

    def surplus(node: NodeSample) -> float:
        return max(0, (node.number("cluster_known_nodes") or 0) - len(system.nodes))

    if lost_owners(system):  # their servers may still have the keys
        return
    knowing = [node for node in system.servers if surplus(node) and system.lasts(node, surplus)]
    if 2 * len(knowing) > len(system.servers):  # a new node does not learn of them
        seed = knowing[0]
        yield Finding(
            NOTICE, "ghost-nodes", Place(system.name), "The cluster lists nodes that are gone",
            f"{surplus(seed):.0f} of its nodes have no address, or do not answer their introduction. Some clients "
            "keep trying to connect to them.",
            steps=(Step("Have all nodes forget them", tool_command("cluster forget", seed.address, "--dead")),),
        )  # fmt: skip


@system_rule(rank=620, topology="cluster")
def absent_primaries(system: SystemWindow) -> Iterator[Finding]:
    """Primaries with slots that answer neither us nor the other nodes."""
    for shard in system.shards.values():
        node = shard[0]
        if node.fields or node.role != PRIMARY or not node.slots:
            continue
        peers = opinions(system, node)
        if node.state in (MISADDRESSED, SLOW) and not node.is_hung:
            continue
        if any(peer.is_failing or not peer.is_connected for peer in peers):
            yield from not_replaced(system, node, [each for each in shard if each.fields], peers)


def not_replaced(
    system: SystemWindow, node: NodeSample, replicas: Sequence[NodeSample], peers: Sequence[Peer]
) -> Iterator[Finding]:
    owners = [each for each in system.nodes.values() if each.slots]
    voters = [
        each
        for each in owners
        if each.fields or not any(p.is_failing or not p.is_connected for p in opinions(system, each))
    ]
    has_majority = 2 * len(voters) > len(owners) or any(
        settings_of(each).get("cluster-voters") for each in replicas
    )
    obstacles = [obstacle(system, replica) for replica in replicas]
    pending_s = max(peer.pending_s for peer in peers)
    timeout_s = (
        max((settings_of(each).number("cluster-node-timeout") or 0 for each in replicas), default=0) / 1000
    )
    if not replicas:
        why = "It has no replica that answers."
    elif not has_majority:
        why = (
            "A failover needs the votes of most primaries, "
            f"and only {len(voters)} of {number_of(len(owners), 'is', 'are')} running."
        )
    elif all(obstacles):
        why = (
            listed((f"{each.address} {text}" for each, text in zip(replicas, obstacles, strict=True)), "; ")
            + "."
        )
    elif timeout_s and pending_s > timeout_s + ELECTION_S:
        why = f"No replica has won an election in {pending_s:.0f} s; their logs say why."
    elif timeout_s > 3 * ELECTION_S and not any(peer.is_failing for peer in peers):
        why = f"The cluster waits for its cluster-node-timeout of {timeout_s:.0f} s."
    else:
        return
    yield Finding(
        CRITICAL, "failover-blocked", Place.of(node), "The primary is down, and the cluster does not replace it",
        why + system.suffering(system.servers, *DOWN),
        system.now - pending_s if pending_s else max(map(unlinked_since, replicas), default=0.0),
        explains=(*DOWN, "MOVED"), leads_to=("down", "cluster-down", "cut-off", "redirects"),
    )  # fmt: skip


def obstacle(system: SystemWindow, replica: NodeSample) -> str:
    """Why a replica starts no election; empty if nothing is known to keep it from that."""
    if (view := system.cluster_views.get(replica.address)) and view.refuses_failover:
        return NO_FAILOVER
    settings = settings_of(replica)
    factor, timeout_ms = (
        settings.number(f"cluster-{name}") for name in ("replica-validity-factor", "node-timeout")
    )
    if not factor or not timeout_ms:
        return ""
    if replica.number("master_link_down_since_seconds") == -1:
        return "has not synchronized since its start, and cluster-replica-validity-factor is not 0"
    allowed_s = (factor + 1) * timeout_ms / 1000 + (settings.number("repl-ping-replica-period") or 0)
    if (replica.status.unlinked_s or 0) > allowed_s:
        return f"has had no link for {replica.status.unlinked_s} s, longer than cluster-replica-validity-factor allows"
    return ""
