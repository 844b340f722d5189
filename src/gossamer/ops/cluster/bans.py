"""Keeps a node from joining under an ID that the cluster has just forgotten.

CLUSTER FORGET bans an ID for a minute. Since Redis 7.2 the nodes gossip the ban, so such a node seems to join, and is
removed seconds later. These releases also tell whether an unknown ID is banned: CLUSTER FORGET then succeeds, and
changes nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.view import Member
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.waiting import attempts
from gossamer.resp.reply_reader import ErrorReply

BAN_S: Final = 60.0
GOSSIP_S: Final = 15.0  # a ban that is passed on ends a little later
POLL_S: Final = 1.0


def is_banned(node: Member, members: Sequence[Member]) -> bool:
    """Whether one of the members bans a node.

    They are not asked if they know the node, or may be about to: CLUSTER FORGET would then remove it.
    """
    others = [member for member in members if member.node_id != node.node_id]
    if is_joining(node, others) or not has_been_member(node):
        return False
    for member in (
        node,
        *others,
    ):  # in this order, a MEET that the node has completed shows on the other side
        member.read()
    replies = (member.connection.call_each([["CLUSTER", "FORGET", node.node_id]])[0] for member in others)
    return not is_joining(node, others) and any(not isinstance(reply, ErrorReply) for reply in replies)


def is_joining(node: Member, others: Sequence[Member]) -> bool:
    is_known = any(each.node_id == node.node_id for member in others for each in member.known)
    return is_known or any("handshake" in each.flags for member in (node, *others) for each in member.known)


def has_been_member(node: Member) -> bool:
    """False only for a new node. CLUSTER RESET SOFT keeps the epoch and the counts of messages."""
    report = node.report()
    return any(
        report.number(name) != 0 for name in ("cluster_current_epoch", "cluster_stats_messages_received")
    )


def renew_id(session: Session, node: Member) -> None:
    """Give an empty node that knows no other a new ID, under which it can join at once."""
    forgotten = node.node_id
    node.cluster("RESET", "HARD")
    node.read()
    session.print_line(
        f">>> The cluster has just forgotten {forgotten}, so {node} gets the ID {node.node_id}."
    )


def wait_out_bans(session: Session, nodes: Sequence[Member], members: Sequence[Member]) -> None:
    """For nodes whose IDs are part of a plan. Raises Stop if a ban does not end."""
    for waited_s in attempts(BAN_S + GOSSIP_S, POLL_S):
        if not (nodes := [node for node in nodes if is_banned(node, members)]):
            return
        if not waited_s:
            names = ", ".join(map(str, nodes))
            session.print_line(
                f"*** Waiting up to {BAN_S:.0f} s: {names} was just forgotten, and cannot join yet"
            )
    raise Stop(f"[ERR] The other nodes still refuse {nodes[0]}, which they were told to forget.")
