"""What the other servers know about one that is down: since when, and what its clients suffer."""

from __future__ import annotations

from dataclasses import dataclass

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.best_copy import replicas_of
from gossamer.ops.diagnosis.finding import Kind
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import PRIMARY, SENTINEL, NodeSample, Sample
from gossamer.ops.sampling.sentinel_views import sentinel_view


@dataclass(frozen=True)
class Outage:
    """The parts of the finding for a server that is down."""

    since: float
    is_lower_bound: bool
    explains: tuple[str, ...] = ()
    leads_to: tuple[Kind, ...] = ()
    doubt: str = ""  # a sentence, if the server may have run after `since`


def outage_of(node: NodeSample, sample: Sample) -> Outage:
    """When the other servers lost this one, and what follows from that."""
    replicas = replicas_of(node, sample) if node.role == PRIMARY else []
    unlinked = max(map(unlinked_since, replicas), default=0.0)
    since = unlinked or missed_since(node, sample)
    is_lower_bound = not unlinked  # a Sentinel begins its count again at a failover
    if replicas or node.slots:
        return Outage(
            since,
            is_lower_bound,
            ("READONLY", "CLUSTERDOWN"),
            (kinds.CUT_OFF, kinds.READONLY, kinds.CLUSTER_DOWN),
            "The time is when its replicas lost their links; it may have run longer." if unlinked else "",
        )
    return Outage(since, is_lower_bound)


def unlinked_since(node: NodeSample) -> float:
    """When a replica lost its link; 0 if that is unknown, as in a quorum or if it never had one."""
    return node.at - node.status.unlinked_s if node.status.unlinked_s else 0.0


def missed_since(node: NodeSample, sample: Sample) -> float:
    """When a Sentinel or a cluster node that has given a server up last had an answer; 0 if that is unknown."""
    for each in sample.nodes:
        if each.system != node.system:
            continue
        if (view := cluster_view(each)) and (peer := view.peers.get(node.address)) and peer.is_failing:
            return peer.pending_s and each.at - peer.pending_s
        if each.role == SENTINEL and (seen := sentinel_view(each)):
            for other in (seen.primary, *seen.replicas, *seen.peers):
                if other.address == node.address and other.is_down:
                    return each.at - other.silent_s
    return 0.0
