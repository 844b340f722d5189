"""Replaces the view of a cluster node or a Sentinel that has missed a failover, because it is cut off from the others.

The replaced primary still gives snapshots, and nothing in them shows that they lack the later writes. Only a higher
epoch counts as evidence. If the seed is in contact with everyone, nobody else is asked. Changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import (
    Connect,
    DiscoveredNode,
    SeveralPrimaries,
    System,
    read_cluster,
    read_sentinel,
)
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.timeouts import unless_timed_out
from gossamer.ops.topology.identity import node_ids_of


def with_missed_failovers(system: System, access: Access, connect: Connect) -> System:
    if system.kind == "cluster":
        return latest_cluster(system, access, connect)
    return latest_of_sentinels(system, access, connect) if system.kind == "sentinel" else system


def is_silent(node: DiscoveredNode) -> bool:
    """Whether the seed has no answer from it. Just after a restart, only an unanswered ping shows that."""
    return not node.is_connected or node.is_failing() or bool(node.ping_sent_ms) or "s_down" in node.flags


def views_at(
    addresses: Sequence[Address], read: Callable[[Connection], System], access: Access, connect: Connect
) -> list[System]:
    def ask(address: Address) -> System | None:
        # One that gives no view is no evidence. If its keys are needed, their reader reports the failure.
        with suppress(Unreachable, Refused, SeveralPrimaries), unless_timed_out(address, access):
            with connect(address, access.untracked()) as connection:
                return read(connection)
        return None

    return [view for view in in_parallel(ask, addresses, access) if view is not None]


def latest_cluster(system: System, access: Access, connect: Connect) -> System:
    """A failover needs the votes of primaries, and one that the seed reaches would have told it."""
    owners = [shard for shard in system.shards if shard.primary.slots]
    epochs = {node.node_id: shard.primary.config_epoch for shard in owners for node in shard.replicas}

    def last_promotion(view: System) -> int:
        promoted = [node for node in view.nodes() if node.slots and node.node_id in epochs]
        return max((n.config_epoch for n in promoted if n.config_epoch > epochs[n.node_id]), default=0)

    silent = [shard.primary.address for shard in owners if epochs and is_silent(shard.primary)]
    ids, views = node_ids_of(system), views_at(silent, read_cluster, access, connect)
    # Nodes keep their IDs when they move to another cluster.
    related = [view for view in views if 2 * len(ids & node_ids_of(view)) > len(ids)]
    latest = max(related, key=last_promotion, default=system)
    if not last_promotion(latest):
        return system
    seeds = {node.node_id for node in system.nodes() if "myself" in node.flags}
    for node in latest.nodes():  # callers find the node that the user named by this flag
        node.flags = node.flags | {"myself"} if node.node_id in seeds else node.flags - {"myself"}
    return replace(system, shards=latest.shards)


def latest_of_sentinels(system: System, access: Access, connect: Connect) -> System:
    """A Sentinel learns of a failover from the hello messages on the promoted replica, if it reaches that."""
    silent = [node.address for node in system.shards[0].replicas if is_silent(node)]
    others = system.sentinels[1:] if silent else []
    views = views_at(others, lambda each: read_sentinel(each, system.sentinel_name), access, connect)
    # A Sentinel that names another server may be of another system: addresses are reused.
    related = [view for view in views if view.shards[0].primary.address in silent]
    latest = max([system, *related], key=lambda view: view.sentinel_epoch)
    return replace(system, shards=latest.shards, sentinel_epoch=latest.sentinel_epoch)
