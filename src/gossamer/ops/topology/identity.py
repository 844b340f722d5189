"""Judges whether a discovered system is the one that a tool has seen before. Makes no connections.

No single identifier lasts: a node that is removed from a cluster takes its ID into its next cluster, `cluster move`
replaces all IDs, and a restart may change the replication ID. So each discovery is compared with the previous one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from gossamer.ops.common.discovery import DiscoveredNode, System
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address

HISTORIES_KEPT: Final = 16
UPTIME_PRECISION_S: Final = 2


class Match(IntEnum):
    """The evidence that a discovered system is the known one, from the weakest to the strongest."""

    NONE = 0
    INCOMPLETE = 1  # a replica without its primary, or a whole cluster without slots
    REBUILT = 2  # a cluster or a group with new IDs; it counts only if it has no foreign keys
    RESTARTED = 3  # only the address is the same
    RELATED = 4  # it continues an earlier replication history, or has only some of the nodes
    PROMOTED = 5  # it continues the last replication history, as a detached replica does too
    SAME = 6


def node_ids_of(system: System) -> frozenset[str]:
    return ids_in(system.nodes())


def ids_in(nodes: Iterable[DiscoveredNode]) -> frozenset[str]:
    return frozenset(n.node_id for n in nodes if n.node_id and "handshake" not in n.flags)


def match_nodes(known_ids: frozenset[str], nodes: Sequence[DiscoveredNode]) -> Match:
    """What the IDs in one node's view of its cluster prove."""
    shared = known_ids & ids_in(nodes)
    owners = {node.node_id for node in nodes if node.slots}
    if not owners:
        return Match.INCOMPLETE if shared == known_ids else Match.NONE
    if shared == known_ids and (len(shared) > 1 or owners & shared):
        return Match.SAME
    if owners <= shared or (len(shared) > 1 and 2 * len(shared) > len(known_ids)):
        return Match.RELATED
    return Match.NONE


def was_replica(info: Info) -> bool:
    """Before Redis 7.0, which added that counter, only a promotion leaves a previous replication ID."""
    received = info.number("total_net_repl_input_bytes")
    return bool(info.history().previous_id) if received is None else received > 0


def is_no_restart(before: Info, after: Info, elapsed_s: float) -> bool:
    """Whether a new process ran beside the one that it has replaced.

    That proves nothing in a managed service, which names no executable.
    """
    if (before.get("executable") or "-") == "-" or after.run_id in (None, before.run_id):
        return False
    uptime_s = after.number("uptime_in_seconds")
    return uptime_s is not None and uptime_s > elapsed_s + UPTIME_PRECISION_S


@dataclass(frozen=True)
class Identity:
    """What a system was recognized by at its last discovery."""

    kind: str
    seeds: tuple[Address, ...]
    members: frozenset[Address]
    primaries: frozenset[Address]
    node_ids: frozenset[str]
    histories: tuple[str, ...]  # the replication IDs of its primaries, the last one first; none in a cluster
    group: str
    sentinel_name: str
    is_managed: bool
    is_self_electing: bool

    @classmethod
    def of(cls, system: System, previous: Identity | None = None) -> Identity:
        histories = [system.primary_status.replication_id, *(previous.histories if previous else ())]
        return cls(
            system.kind,
            tuple(address for address in system.seeds() if address.port or address.path),
            frozenset([*(node.address for node in system.nodes()), *system.quorum_members]),
            frozenset(shard.primary.address for shard in system.shards),
            node_ids_of(system),
            tuple(dict.fromkeys(filter(None, histories)))[:HISTORIES_KEPT],
            system.primary_status.quorum.group,
            system.sentinel_name,
            system.is_managed,
            system.is_self_electing,
        )

    def match(self, system: System, named: Sequence[Address]) -> Match:
        """`named` are the addresses that the user gave."""
        if self.kind == system.kind == "cluster":
            return self.match_cluster(system)
        if "cluster" in (self.kind, system.kind):
            return Match.NONE
        if system.kind == "sentinel":
            return self.match_sentinel(system, named)
        return self.match_replication(system, named)

    def match_cluster(self, system: System) -> Match:
        match = match_nodes(self.node_ids, system.nodes())
        if match or not any(node.slots for node in system.nodes()):
            return match
        if self.is_managed and system.is_managed:  # a service may replace all nodes behind its address
            return Match.REBUILT
        return Match.NONE if self.shared_nodes(system) or system.uncovered_slots() else Match.REBUILT

    def match_sentinel(self, system: System, named: Sequence[Address]) -> Match:
        if system.shards[0].primary.address in self.members:
            return Match.SAME
        if self.kind != "sentinel" and system.sentinels[0] not in named:
            return Match.NONE
        has_old_primary = any(node.address in self.primaries for node in system.nodes())
        return Match.RELATED if has_old_primary else Match.RESTARTED

    def match_replication(self, system: System, named: Sequence[Address]) -> Match:
        top, status = system.shards[0].primary, system.primary_status
        by_history = self.match_history(status)
        if top.role != "primary":
            return Match.INCOMPLETE if by_history or top.address in self.members else Match.NONE
        if by_history:
            return by_history
        if self.is_self_electing and not system.is_self_electing:
            return Match.NONE
        if self.group and status.quorum.group and top.address in self.members:
            return Match.REBUILT
        if top.address in self.primaries:
            return Match.RESTARTED if self.histories else Match.SAME
        if top.address in self.members:
            known = sum(node.address in self.members for node in system.nodes())
            return Match.RESTARTED if known > 1 or not self.histories else Match.NONE
        return Match.RESTARTED if top.address in named or not self.histories else Match.NONE

    def match_history(self, status: ReplicationStatus) -> Match:
        if self.group and status.quorum.group == self.group:
            return Match.SAME if status.quorum.is_serving else Match.PROMOTED
        if status.replication_id in self.histories[:1]:
            return Match.SAME
        if status.promoted_from in self.histories[:1]:
            return Match.PROMOTED
        is_related = status.replication_id in self.histories or status.promoted_from in self.histories
        return Match.RELATED if is_related else Match.NONE

    def shared_nodes(self, system: System) -> int:
        return len(self.node_ids & node_ids_of(system))

    def are_rivals(self, best: System, other: System) -> bool:
        """Whether the nodes have formed two clusters, either of which may be the original."""
        if self.kind != "cluster" or node_ids_of(best) & node_ids_of(other):
            return False
        return self.shared_nodes(other) >= min(self.shared_nodes(best), 2)
