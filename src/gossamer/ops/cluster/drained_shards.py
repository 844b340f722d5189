"""Keeps nodes that change their shard from being elected in the new one before they have its data.

A Redis replica that changes its primary stays a candidate, with the offset of its former shard. If the new primary
fails before the full sync ends, that replica can win the election, and the shard loses all its keys. By default, the
nodes of a shard make that change by themselves when it loses its last slot.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from gossamer.ops.cluster.best_copy import refuse_last_copy
from gossamer.ops.cluster.known_owners import GOSSIP_S, listed_slots
from gossamer.ops.cluster.resetting import reset_softly
from gossamer.ops.cluster.view import ClusterView, Member
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import print_error
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import WorkWatch
from gossamer.ops.common.session import Session
from gossamer.ops.common.waiting import STALL_S, retry_refused, wait_for
from gossamer.ops.topology.promotion import promote_in_cluster

MIGRATION: Final = "cluster-allow-replica-migration"
VALIDITY: Final = "cluster-replica-validity-factor"
DEFAULT_VALIDITY: Final = 10


@contextmanager
def kept_in_shard(session: Session, view: ClusterView, source: Member) -> Iterator[list[Member]]:
    """While `source` gives its last slots away, or gets its first, keep it and its replicas in their shard.

    Yields the replicas that refuse the directive, and so need `detach`. A former primary is no candidate anyway.
    """
    following: list[Member] = []
    replicas = view.replicas_of(source.node_id)
    changed: list[Member] = []
    try:
        if not all(replica.is_gossamer() for replica in replicas):
            for member in [*replicas, source]:
                try:
                    if member.settings(MIGRATION)[MIGRATION] == "yes":
                        member.call("CONFIG", "SET", MIGRATION, "no")
                        changed.append(member)
                except Refused as error:
                    session.print_error(f"*** {MIGRATION} cannot be turned off ({error}).")
                    following = [replica for replica in replicas if not replica.is_gossamer()]
        yield following
    finally:
        for member in changed:
            restore_migration(session, member, source)


def detach(session: Session, view: ClusterView, replicas: Iterable[Member]) -> None:
    """Make the replicas of a shard without keys empty primaries. They keep their IDs, but forget the other nodes."""
    for replica in replicas:
        session.print_error(f"*** {replica} becomes an empty primary, now that its shard has no keys.")
        reset_softly(replica, view.primaries())


def restore_migration(session: Session, member: Member, source: Member) -> None:
    """Turn the directive on again once the node has heard the outcome, which would otherwise still make it follow."""

    def has_heard() -> bool:
        source.read()
        member.read()
        return listed_slots(member, source) == source.slots()

    try:
        if wait_for(has_heard, GOSSIP_S):
            member.call("CONFIG", "SET", MIGRATION, "yes")
            return
        reason = "it has not heard of the move"
    except (Refused, Unreachable) as error:
        reason = str(error)
    session.print_error(f"*** {member} keeps `{MIGRATION} no`: {reason}")


def change_primary(view: ClusterView, member: Member, primary_id: str) -> None:
    """CLUSTER REPLICATE, for a node that may belong to another shard.

    Redis and Valkey replicas become empty primaries first: a former primary is no candidate until it
    has synchronized. That includes the node's own replicas, which would follow it.
    """
    for replica in view.replicas_of(member.node_id) if member.is_primary else [member]:
        if not replica.is_gossamer() and has_drained_primary(replica):
            promote_in_cluster(replica, "TAKEOVER")
            if replica is not member:
                attach(replica, primary_id)
        elif replica is member and not member.is_gossamer():
            leave_live_shard(view, member, primary_id)
    attach(member, primary_id)


def attach(member: Member, primary_id: str) -> None:
    """With a validity factor of 0, even a former primary is a candidate at once. So that is raised until its sync."""
    is_raised = False
    if not member.is_gossamer() and status_of(member).is_primary:
        try:
            if member.settings(VALIDITY).get(VALIDITY) == "0":
                member.call("CONFIG", "SET", VALIDITY, DEFAULT_VALIDITY)
                is_raised = True
        except Refused as error:
            print_error(f"*** If its {VALIDITY} is 0, {member} can be elected before its sync ({error}).")
    try:
        request = partial(member.cluster, "REPLICATE", primary_id)
        retry_refused(request, lambda error: "nknown node" in error.text, GOSSIP_S)
        if is_raised and await_sync(member, primary_id):
            member.call("CONFIG", "SET", VALIDITY, 0)
            is_raised = False
    finally:
        if is_raised:
            command = member.recommend("cli", "CONFIG", "SET", VALIDITY, 0)
            print_error(
                f"*** {member} keeps `{VALIDITY} {DEFAULT_VALIDITY}`. Once it is in sync, run {command}."
            )


def await_sync(replica: Member, primary_id: str) -> bool:
    watch = WorkWatch(replica.connection.access)
    addresses = [replica.address, *(node.address for node in replica.known if node.node_id == primary_id)]
    return wait_for(
        lambda: status_of(replica, "replication").is_linked,
        STALL_S,
        has_advanced=partial(watch.has_advanced, addresses),
    )


def leave_live_shard(view: ClusterView, replica: Member, primary_id: str) -> None:
    """Make a replica an empty primary by a reset, because a takeover would give it the shard's slots."""
    current = view.current_primary(replica.node_id)
    if current is not None and current.node_id == primary_id:
        return
    if any(node.node_id == replica.me.primary and node.slots for node in replica.known):
        refuse_last_copy(view, replica)
    reset_softly(replica, [m for m in view.members if m.me.slots or m.node_id == primary_id])


def has_drained_primary(replica: Member) -> bool:
    """Whether the replica would have neither slots nor keys after a takeover."""
    replica.read()
    is_drained = any(node.node_id == replica.me.primary and not node.slots for node in replica.known)
    return is_drained and not replica.databases()
