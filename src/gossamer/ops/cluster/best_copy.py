"""Refuses to promote, reset or restart a node if that would lose the only good copy of a shard's data.

`base/copies.py` decides whether one copy may replace another. A node that only lacks the last writes is no reason
to refuse: every failover without the primary accepts that loss.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from gossamer.base.copies import Copy
from gossamer.ops.cluster.view import ClusterView, Member, slots_of
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.inquiries import ServerInfo
from gossamer.ops.common.replication import ReplicationStatus, status_of, would_lose
from gossamer.ops.common.session import Stop


def has_received_nothing(replica: Member, primary: DiscoveredNode) -> bool:
    """Only keys in the primary's slots count: a replica that has changed its shard may have those of the former one."""
    return status_of(replica).copy.offset <= 1 and not (
        replica.counts(slots_of(primary)) if primary.slots else replica.databases()
    )


def shard_copy(node: ServerInfo, status: ReplicationStatus) -> Copy:
    """A server's copy of its shard's data. The keys of a former shard must not make it the best one."""
    if isinstance(node, Member) and status.is_link_down and status.copy.keys:
        primary = next((each for each in node.known if each.node_id == node.me.primary), None)
        with suppress(Refused):  # a replica that loads a snapshot does not count keys
            if primary and has_received_nothing(node, primary):
                return Copy(0)
    return status.copy


def why_worse_than(node: ServerInfo, others: Iterable[ServerInfo]) -> str:
    """Why the node's data must not replace that of one of the others; empty if it may."""
    for other in others:
        if other is not node:
            # Read first, or a node in sync would appear to be behind.
            theirs = shard_copy(other, status_of(other))
            if reason := would_lose(shard_copy(node, status_of(node)), theirs):
                return f"{node} would replace the data of {other}, but {reason}"
    return ""


def refuse_worse_copy(node: ServerInfo, others: Iterable[ServerInfo]) -> None:
    if reason := why_worse_than(node, others):
        raise Stop(f"[ERR] {reason}. Make that one the primary first, or stop it to give its data up.")


def refuse_last_copy(view: ClusterView, replica: Member, leaving: Iterable[Member] = ()) -> None:
    """Raise Stop unless a node that stays has the data of a replica that is about to be emptied."""
    status = status_of(replica)
    if replica.is_primary or not status.copy.keys:
        return
    shard = [view.find(replica.me.primary), *view.replicas_of(replica.me.primary)]
    staying = [member for member in shard if member and member not in (replica, *leaving)]
    if not status.is_linked and all(why_worse_than(each, [replica]) for each in staying):
        raise Stop(
            f"[ERR] {replica} has {number_of(status.copy.keys, 'key')} that no other reachable node has. Promote it "
            f"with {replica.recommend('cluster fix')}, or stop it to give them up."
        )


def is_volatile(view: ClusterView, member: Member) -> bool:
    """Whether a node has keys that neither a replica nor its configured persistence would bring back."""
    if not member.is_primary or view.replicas_of(member.node_id) or not member.databases():
        return False
    if member.info("persistence").required_number("aof_enabled"):
        return False
    with suppress(
        Refused
    ):  # the user may lack permission for CONFIG GET; the keys are counted after the restart
        return member.settings("save")["save"] == ""
    return False
