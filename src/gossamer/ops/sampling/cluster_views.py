"""What one cluster node believes, as a sample holds it: its own line of CLUSTER NODES, and what is unusual."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import groupby
from typing import Final

from gossamer.ops.common.discovery import DiscoveredNode, covered_slots
from gossamer.ops.common.targets import Address
from gossamer.ops.sampling.samples import NodeSample

FIELD: Final = "cluster_view"
ABSENT: Final = frozenset(("noaddr", "handshake"))
LISTED_MAX: Final = 16
PENDING_MIN_S: Final = 1.0


@dataclass(frozen=True)
class Peer:
    """Another node, which the viewer or the monitor gets no answer from."""

    is_failing: bool
    is_connected: bool
    pending_s: float  # for how long the viewer has waited for the reply to its ping
    last_received_ms: int


@dataclass(frozen=True)
class ClusterView:
    """Nodes are named by their addresses. Differences are those from the reference view (`followed.py`)."""

    bus_port: int = 0
    refuses_failover: bool = False
    is_meeting: bool = False
    open_slots: list[int] = field(default_factory=list)
    peers: dict[str, Peer] = field(default_factory=dict)
    unknown: dict[str, int] = field(default_factory=dict)  # the members that it lacks, with their bus ports
    # The first and the last slot, their owner in this view, and in the reference. An owner may be empty.
    disputed: list[tuple[int, int, str, str]] = field(default_factory=list)
    own_address: str = ""  # if its own line has another host
    is_own_address_dead: bool = False  # the monitor has tried it
    node_id: str = ""
    primary_id: str = ""
    move_targets: list[str] = field(default_factory=list)  # of its open slots
    is_apart: bool = False  # other members own slots, and it knows none of them
    knows_other_cluster: bool = False  # it is apart, and knows other owners, or nodes that are no members
    # The IDs of the owners of slots that have no address, and whether each has a replica.
    lost_owners: dict[str, bool] = field(default_factory=dict)

    def is_unusual(self) -> bool:
        is_waiting = any(peer.pending_s for peer in self.peers.values())
        return bool(self.open_slots or self.unknown or self.disputed or is_waiting or self.own_address)

    def encoded(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"))


def cluster_view(node: NodeSample) -> ClusterView | None:
    """The view in a node's sample; None if the node was not asked in this round."""
    if (text := node.fields.get(FIELD)) is None:
        return None
    fields = json.loads(text)
    fields["peers"] = {address: Peer(**peer) for address, peer in fields["peers"].items()}
    fields["disputed"] = [*map(tuple, fields["disputed"])]
    return ClusterView(**fields)


def is_present(node: DiscoveredNode) -> bool:
    """Whether it can be asked at its address."""
    return node.address.port != 0 and not node.flags & ABSENT


def best_viewer(views: Mapping[Address, list[DiscoveredNode]], healthy: Collection[Address]) -> Address:
    """The node whose view is the most credible; of equals, the first."""
    layouts = {
        address: frozenset((node.node_id, *node.slots) for node in nodes if node.slots)
        for address, nodes in views.items()
    }
    votes = Counter(layouts.values())
    return max(
        views, key=lambda each: (each in healthy, sum(map(is_present, views[each])), votes[layouts[each]])
    )


def own_line(nodes: Sequence[DiscoveredNode]) -> DiscoveredNode | None:
    """The viewer's own line of CLUSTER NODES."""
    return next((node for node in nodes if "myself" in node.flags), None)


def summarize_view(
    nodes: Sequence[DiscoveredNode],
    members: Sequence[DiscoveredNode],
    silent: Collection[Address],
    now_ms: float,
) -> ClusterView:
    """What a sample keeps of one node's view.

    `nodes` is the viewer's list and `now_ms` its time. The `silent` nodes do not answer the monitor.
    """
    me = own_line(nodes)
    if me is None:
        return ClusterView()
    addresses = {node.node_id: str(node.address) for node in (*nodes, *members)}
    others = [node for node in nodes if node is not me and is_present(node)]
    is_elsewhere = has_other_host(me, members)
    is_apart = knows_no_owner(me, nodes, members)
    return ClusterView(
        bus_port=me.bus_port,
        refuses_failover="nofailover" in me.flags,
        is_meeting=any("handshake" in node.flags for node in nodes),
        open_slots=sorted({*me.migrating, *me.importing}),
        peers=troubled_peers(others, addresses, silent, now_ms),
        unknown=unknown_members(nodes, members, silent),
        disputed=disputed_ranges(nodes, members, addresses)[:LISTED_MAX],
        own_address=str(me.address) if is_elsewhere else "",
        is_own_address_dead=is_elsewhere and me.address in silent,
        node_id=me.node_id,
        primary_id=me.primary,
        move_targets=sorted({addresses[each] for each in me.migrating.values() if each in addresses}),
        is_apart=is_apart,
        knows_other_cluster=is_apart and has_owner_or_stranger(others, members),
        lost_owners=owners_without_address(nodes, [me, *others]),
    )


def has_other_host(me: DiscoveredNode, members: Sequence[DiscoveredNode]) -> bool:
    """Whether the members know the viewer at another host than the one in its own line."""
    return any(node.node_id == me.node_id and node.address.host != me.address.host for node in members)


def knows_no_owner(
    me: DiscoveredNode, nodes: Sequence[DiscoveredNode], members: Sequence[DiscoveredNode]
) -> bool:
    """Whether other members own slots, and the viewer knows none of them."""
    owners = {node.node_id for node in members if node.slots} - {me.node_id}
    return bool(owners) and owners.isdisjoint(node.node_id for node in nodes)


def has_owner_or_stranger(nodes: Sequence[DiscoveredNode], members: Sequence[DiscoveredNode]) -> bool:
    """Whether one of these nodes owns slots, or is no member."""
    member_ids = {node.node_id for node in members}
    return any(node.slots or node.node_id not in member_ids for node in nodes)


def troubled_peers(
    others: Sequence[DiscoveredNode], addresses: Mapping[str, str], silent: Collection[Address], now_ms: float
) -> dict[str, Peer]:
    """The other nodes that do not answer the viewer or the monitor, by address."""
    peers = {}
    for node in others:
        pending_s = (now_ms - node.ping_sent_ms) / 1000 if node.ping_sent_ms else 0.0
        pending_s = round(pending_s, 1) if pending_s >= PENDING_MIN_S else 0.0
        if pending_s or node.is_failing() or node.address in silent:
            peers[addresses[node.node_id]] = Peer(
                node.is_failing(), node.is_connected, pending_s, node.last_received_ms
            )
    return dict(list(peers.items())[:LISTED_MAX])


def unknown_members(
    nodes: Sequence[DiscoveredNode], members: Sequence[DiscoveredNode], silent: Collection[Address]
) -> dict[str, int]:
    """The members that answer the monitor and that a view lacks, with their bus ports."""
    known = {node.node_id for node in nodes}
    unknown = [node for node in members if node.node_id not in known and node.address not in silent]
    return {str(node.address): node.bus_port for node in unknown[:LISTED_MAX]}


def owners_without_address(
    nodes: Sequence[DiscoveredNode], present: Sequence[DiscoveredNode]
) -> dict[str, bool]:
    """The IDs of the owners of slots that have no address, and whether each has a replica among those `present`."""
    replicated = {node.primary for node in present}
    return {
        node.node_id: node.node_id in replicated for node in nodes if node.slots and "noaddr" in node.flags
    }


def disputed_ranges(
    nodes: Sequence[DiscoveredNode], members: Sequence[DiscoveredNode], addresses: Mapping[str, str]
) -> list[tuple[int, int, str, str]]:
    """The ranges of slots whose owner differs between a view and the reference; see `ClusterView.disputed`."""
    own, common = ({node.node_id: node.slots for node in each if node.slots} for each in (nodes, members))
    differing = [node_id for node_id in {*own, *common} if own.get(node_id) != common.get(node_id)]
    ours, theirs = (
        {slot: addresses[node_id] for node_id in differing for slot in covered_slots(each.get(node_id, ()))}
        for each in (own, common)
    )
    slots = sorted(slot for slot in {*ours, *theirs} if ours.get(slot) != theirs.get(slot))
    ranges = []
    for (_, here, there), run in groupby(
        enumerate(slots), lambda each: (each[1] - each[0], ours.get(each[1], ""), theirs.get(each[1], ""))
    ):
        members_of_run = [slot for _, slot in run]
        ranges.append((members_of_run[0], members_of_run[-1], here, there))
    return ranges
