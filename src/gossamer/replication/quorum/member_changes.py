"""How the leader of a quorum group adds, replaces and removes members, one change at a time (R10).

docs/design/quorum.md has the rules. machine.py calls these functions.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.config.group import MEMBERS_MAX, MEMBERS_MIN
from gossamer.replication.quorum.messages import (
    LEADER,
    Member,
    Membership,
)
from gossamer.replication.quorum.node import VACANT, Peer, QuorumNode

REPEAT_TICKS: Final = 5  # the interval of `repeat_entry`


def may_change_members(node: QuorumNode) -> bool:
    """Whether the last membership change is committed. R10: with one change at a time, majorities overlap."""
    return node.state == LEADER and node.committed >= node.membership_offset


def change_members(node: QuorumNode) -> None:
    """Add a replica that has caught up, remove a member that has left, or record a new address."""
    membership = node.membership
    if membership is None or not may_change_members(node):
        return
    members = membership.members
    present = {each.sender.member_id: each.sender for each in node.attached_members()}
    present[node.vote.member_id] = node.myself()
    absent = [each for each in members if each.member_id not in present]
    joining = next_to_join(node)
    if joining is not None and admit(node, joining, members, absent):
        return
    for member in absent:
        if len(members) > MEMBERS_MIN and is_replaced(node, member, list(present.values())):
            if may_shrink(node):
                node.backend.notice(f"Removing the former member at {member.address.decode()}")
                set_members(node, [each for each in members if each is not member])
                return
    for member in members:
        now = present.get(member.member_id, member)
        if now.address and (now.address != member.address or now.cluster_node != member.cluster_node):
            set_members(node, [now if each is member else each for each in members])
            return


def admit(node: QuorumNode, joining: Member, members: list[Member], absent: list[Member]) -> bool:
    """Append the next entry towards making `joining` a member; False if the group is full.

    `joining` replaces an absent member in two steps, by way of a VACANT placeholder, so the majority keeps its
    size. If `joining` were added first, every commit would depend on it, and a second loss of the same disk would
    stop the group permanently.
    """
    for member in absent:
        if member.member_id.startswith(VACANT):
            node.backend.notice(f"Adding the member at {joining.address.decode()}")
            set_members(node, [joining if each is member else each for each in members])
            return True
    for member in absent:
        # The original of a copy may return, so it gives way only while all others can commit that.
        has_moved: bool = joining.is_copy_of(member) and len(absent) == 1
        if member.address == joining.address or has_moved or node.backend.has_left(member):
            node.backend.notice(f"Removing the former member at {member.address.decode()}")
            vacancy = Member(VACANT + member.member_id[:32], member.address, member.cluster_node)
            set_members(node, [vacancy if each is member else each for each in members])
            return True
    if len(members) >= MEMBERS_MAX:
        return False
    node.backend.notice(f"Adding the member at {joining.address.decode()}")
    set_members(node, [*members, joining])
    return True


def is_replaced(node: QuorumNode, absent: Member, present: list[Member]) -> bool:
    for each in present:
        if each.address == absent.address and node.is_member(each.member_id):
            return True
    return node.backend.has_left(absent)


def may_shrink(node: QuorumNode) -> bool:
    """Whether the attached members could commit the removal of an absent one."""
    membership = node.membership
    assert membership is not None
    attached: i64 = len(node.attached_members()) + int(node.is_member(node.vote.member_id))
    return attached > (i64(len(membership.members)) - 1) // 2


def next_to_join(node: QuorumNode) -> Member | None:
    """The leader itself or a replica, once it has synced the log. One that is behind could hold up every commit."""
    needed: i64 = max(node.membership_offset, node.committed_at_tick)
    if not node.is_member(node.vote.member_id) and node.acknowledged() >= needed:
        return node.myself()
    for peer in node.peers.values():
        report = peer.report
        if report.is_linked and not node.is_member(report.sender.member_id) and node.is_of_group(report):
            if report.acknowledged >= needed:
                if not may_be_restart(node, peer) and node.backend.may_join(report.sender):
                    return report.sender
    return None


def may_be_restart(node: QuorumNode, new: Peer) -> bool:
    """Whether another peer with the address of `new` has been silent since `new` attached, and will time out."""
    for peer in node.peers.values():
        if peer is not new and peer.report.sender.address == new.report.sender.address:
            if node.ticks - peer.silent_ticks <= new.attached_at_tick + REPEAT_TICKS:
                return True
    return False


def repeat_entry(node: QuorumNode) -> None:
    """Append the membership again, for a replica that enabled `durability quorum` after the last entry."""
    if any([peer.report.is_linked and not peer.report.position.group for peer in node.peers.values()]):
        node.backend.append(node.membership)


def set_members(node: QuorumNode, members: list[Member]) -> None:
    membership = node.membership
    assert membership is not None
    node.append(Membership(membership.group, membership.term, members, membership.origin))


def remove(node: QuorumNode, name: bytes) -> None:
    """Remove the member with this ID or address. Raises CommandError."""
    membership = node.membership
    if membership is None or node.state != LEADER:
        raise CommandError(b"ERR Only an elected primary can remove a member")
    named = [each for each in membership.members if name == each.member_id or name == each.address]
    if len(named) != 1:
        raise CommandError(b"ERR No single member has this ID or address: see INFO replication")
    if named[0].member_id == node.vote.member_id or named[0].member_id in node.peers:
        raise CommandError(b"ERR This member is attached, and would join again: stop it first")
    if len(membership.members) <= MEMBERS_MIN:
        raise CommandError(b"ERR A group needs three members: add another replica first")
    if not may_change_members(node):
        raise CommandError(b"TRYAGAIN The last change of members is not committed yet")
    if not may_shrink(node):
        raise CommandError(b"ERR No majority of the remaining members is attached")
    node.backend.notice(f"Removing the member at {named[0].address.decode()} (user request)")
    set_members(node, [each for each in membership.members if each is not named[0]])
