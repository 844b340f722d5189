"""Compares the copies of a data set that the servers of a sample have."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from gossamer.base.copies import CONTINUES, UNRELATED, Copy, relation
from gossamer.ops.common.replication import would_lose
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import DEAD, REPLICA, NodeSample, Sample
from gossamer.ops.topology.successor import (
    Candidate,
    Choice,
    choose_successor,
    damage_of,
    mark_of,
)

RESTART_RISK: Final = (
    "Promote a replica before you start its primary again, or it loses every write that the primary's files "
    "lack."
)


def copy_of(node: NodeSample) -> Copy:
    return node.info.history(node.info.known_key_count() or 0)


def may_have_keys(node: NodeSample) -> bool:
    return node.info.known_key_count() != 0


def successor_among(replicas: Iterable[NodeSample]) -> Choice[NodeSample]:
    def describe(node: NodeSample) -> Candidate:
        view = cluster_view(node)
        mark = mark_of(node.status, view is not None and view.refuses_failover)
        return Candidate(copy_of(node), mark, damage_of(node.status), is_member=node.status.quorum.is_member)

    return choose_successor(replicas, describe)


def has_all_writes(source: NodeSample, holder: NodeSample) -> bool:
    """Whether the replication history proves that the holder loses nothing by copying the source."""
    return not source.status.is_loading and relation(copy_of(source), copy_of(holder)) == CONTINUES


def is_earlier_state(primary: NodeSample, holder: NodeSample) -> bool:
    """Whether a primary has no writes since its restart, and the holder has all that it had before."""
    own = copy_of(primary)
    return bool(own.previous_id) and own.offset <= own.previous_offset <= copy_of(holder).end_in(
        own.previous_id
    )


def lacks_most_keys(source: NodeSample, holder: NodeSample) -> bool:
    is_known = source.info.known_key_count() is not None and not source.status.is_loading
    return is_known and bool(would_lose(copy_of(source), copy_of(holder)))


def was_replica(node: NodeSample) -> bool:
    """Whether a server has replicated another one since its start."""
    return bool(node.number("total_net_repl_input_bytes"))


def was_never_linked(replica: NodeSample) -> bool:
    """Whether a replica has had no link since its start, or since it was last a primary."""
    return replica.number("master_link_down_since_seconds") == -1


def has_restarted_behind(source: NodeSample, holder: NodeSample) -> bool:
    """Whether a primary that no failover has promoted lacks writes of the holder."""
    if source.info.get("total_net_repl_input_bytes") != "0" or source.status.is_loading:
        return False
    how = relation(copy_of(source), copy_of(holder))
    was_linked = holder.info.number("master_link_down_since_seconds") is not None
    if how == UNRELATED and not (was_linked and source.info.get("aof_enabled") == "0"):
        # A new replica, or a restart from an AOF that may be complete: only the key counts tell.
        return source.info.known_key_count() is not None and copy_of(source).keys < copy_of(holder).keys
    return how != CONTINUES


def is_member(node: NodeSample) -> bool:
    """Whether a server is in a quorum, whose members compare their copies themselves."""
    return node.status.quorum.is_member or node.status.quorum.is_self_electing


def distinct_copies(holders: Iterable[NodeSample]) -> list[NodeSample]:
    """The fewest of these servers that have all their writes, the most recent copy first."""
    kept: list[NodeSample] = []
    for node in sorted(filter(may_have_keys, holders), key=lambda each: -copy_of(each).offset):
        if not any(has_all_writes(each, node) for each in kept):
            kept.append(node)
    return kept


def possible_sources(holder: NodeSample, sample: Sample, nodes: Mapping[str, NodeSample]) -> list[NodeSample]:
    """The shard's primary and the server that a replica names, as far as they can send a snapshot."""
    primary, address = sample.primary_of(holder), str(holder.status.primary)
    named = nodes.get(address) or primary or NodeSample(address)
    return [each for each in (primary, named) if each and each.state != DEAD and not each.status.is_link_down]


def worse_source(
    holder: NodeSample, sample: Sample, nodes: Mapping[str, NodeSample], is_fetching: bool
) -> NodeSample | None:
    """A server that a replica without a link may come to replicate, and that may lack some of its writes."""
    sources = possible_sources(holder, sample, nodes)
    if sources and not is_fetching:
        return next((each for each in sources if not has_all_writes(each, holder)), None)
    # Any failover may lose the last writes, and is often followed by a full synchronization.
    candidates = sources or sample.shards[holder.system, holder.shard]
    worse = (
        each
        for each in candidates
        if lacks_most_keys(each, holder) or (sources and has_restarted_behind(each, holder))
    )
    return next(worse, None)


def replicas_of(primary: NodeSample, sample: Sample) -> list[NodeSample]:
    """The direct replicas of a primary that answer."""
    shard = sample.shards[primary.system, primary.shard]
    found = {node.address: node for node in shard if node.role == REPLICA and node.fields}
    direct = [node for node in found.values() if str(node.status.primary) not in found or is_member(node)]
    return direct or list(found.values())
