"""How a quorum group begins: founded by a primary without one (R13), or forced to continue the log of another.

docs/design/quorum.md, "Beginning and end of a quorum", has the rules. machine.py calls these functions.
"""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.config.group import MEMBERS_MAX, MEMBERS_MIN
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    PENDING,
    Member,
    Membership,
    Report,
    Vote,
    copy_suffix,
    no_position,
)
from gossamer.replication.quorum.node import GRACE_TICKS, VACANT, QuorumNode

# -- as a primary without a group ---------------------------------------------------------------------------


def find_group(node: QuorumNode) -> None:
    """Fetch the log of the group that the replicas belong to, or create a group if none of them has one."""
    reports = [peer.report for peer in node.peers.values()]
    grouped = [each for each in reports if each.position.group]
    if node.state == PENDING and node.backend.has_followers():
        # A replica that missed the end of an earlier group must not stop a primary that others follow.
        grouped = [each for each in grouped if is_named_by(node, each)]
        reports = [each for each in reports if not each.position.group]
    if grouped:
        if node.state == PENDING:
            node.step_down()
        if may_adopt(node, grouped):
            node.fetch_from([each for each in grouped if each.is_intact])
        return
    node.stop_fetching()
    linked = [each for each in reports if each.is_linked]
    founders = [each for each in linked if node.backend.may_join(each.sender)][: MEMBERS_MAX - 1]
    if len(founders) < MEMBERS_MIN - 1 or not node.backend.is_intact() or node.backend.awaits_repair():
        return
    # The founders vote first. An older report may come from a node that has founded a group of its own since.
    if not node.is_requesting_votes or any([node.is_promised_elsewhere(each) for each in founders]):
        node.ask_for_votes(reports)
        return
    proposal = node.current_proposal()
    if proposal is not None:
        if is_chosen(node, proposal, [node.report(), *reports]):
            node.lead(Membership(proposal.group, proposal.term, proposal.members, proposal.origin))
        return
    voters = [each for each in founders if each.term == node.vote.term]
    if len(voters) == len(founders) or (len(voters) >= MEMBERS_MIN - 1 and node.grace_ticks >= GRACE_TICKS):
        propose(node, [node.report(), *voters])


def propose(node: QuorumNode, voters: list[Report]) -> None:
    """Propose a group of these voters.

    R13: if one of them has accepted a proposal, that group may exist already, so it is proposed again.
    """
    latest: Membership | None = None
    for voter in voters:
        accepted = voter.proposal
        if accepted is not None and (latest is None or accepted.term > latest.term):
            latest = accepted
    group = node.backend.new_id() if latest is None else latest.group
    members = [each.sender for each in voters] if latest is None else latest.members
    accept(node, Membership(group, node.vote.term, members, no_position()))
    if node.current_proposal() is not None:
        node.broadcast()


def accept(node: QuorumNode, proposal: Membership) -> None:
    """Save a proposal for a new group. R13: it is on the disk before it is reported."""
    vote = Vote(node.vote.member_id, node.vote.term, node.vote.voted_for, node.vote.log_term)
    vote.proposal = proposal
    if node.backend.save(vote):
        node.vote = vote


def is_chosen(node: QuorumNode, proposal: Membership, reports: list[Report]) -> bool:
    """R13: whether three nodes have accepted this node's proposal, and at most two of its members have not.

    The acceptors include a majority of the members, and so also elect this node.
    """
    acceptors: list[bytes] = []
    for report in reports:
        accepted = report.proposal
        if accepted is not None and accepted.term == proposal.term and accepted.group == proposal.group:
            if report.term == proposal.term and report.voted_for == node.vote.member_id:
                acceptors.append(report.sender.member_id)
    members: i64 = len([each for each in proposal.members if each.member_id in acceptors])
    needed: i64 = max(proposal.majority(), i64(len(proposal.members)) - (MEMBERS_MIN - 1))
    return len(acceptors) >= MEMBERS_MIN and members >= needed


def may_adopt(node: QuorumNode, grouped: list[Report]) -> bool:
    """Whether the group's log may replace this data set. It must not overwrite the only copy of unrelated data.

    This also applies to a promoted replica: it may have left the group when `durability quorum` was switched off,
    and received writes since.
    """
    is_named: bool = any([is_named_by(node, each) for each in grouped])
    return is_named or node.source is not None or not node.backend.has_keys()


def is_named_by(node: QuorumNode, report: Report) -> bool:
    """Whether the sender counts this node as a member. Before this node's first term, it means a former ID."""
    return report.names_primary and node.vote.term > 0


def has_conflict(node: QuorumNode) -> bool:
    grouped = [peer.report for peer in node.peers.values() if peer.report.position.group]
    if node.state != CANDIDATE or node.membership is not None or not grouped:
        return False
    return not may_adopt(node, grouped)


# -- without a majority of the former group -----------------------------------------------------------------


def force(node: QuorumNode) -> None:
    """Create a new group from this node's data, without a majority of the old one. Raises CommandError."""
    membership = node.membership
    if membership is None:
        raise CommandError(b"ERR This server belongs to no quorum group")
    if node.state == FOLLOWER:
        raise CommandError(b"ERR This server is a replica: promote it first")
    own: i64 = 1 if node.is_member(node.vote.member_id) else 0
    if i64(len(node.attached_members())) + own >= membership.majority() and node.state == LEADER:
        raise CommandError(b"ERR A majority of the members is attached: nothing needs to be forced")
    if node.source is not None:
        raise CommandError(b"ERR This server is still fetching writes from a replica: try again later")
    if not begin_new_group(node):
        raise CommandError(b"ERR The quorum state file cannot be written: see the log")


def has_moved_majority(node: QuorumNode) -> bool:
    """Whether copies have displaced the majority, and this node has every write that any member still has.

    Each member must be attached, itself or as its copy at its address, so no original is running elsewhere.
    """
    membership = node.membership
    if membership is None or not node.backend.is_intact():
        return False
    attached: i64 = len(node.attached_members()) + int(node.is_member(node.vote.member_id))
    if attached >= membership.majority():
        return False
    mine = node.position()
    reports = [peer.report for peer in node.peers.values() if node.is_of_group(peer.report)]
    if any([each.position.exceeds(mine) for each in reports]):
        return False
    nodes = [node.myself(), *[each.sender for each in reports]]
    return all([any([stands_for(each, member) for each in nodes]) for member in membership.members])


def begin_new_group(node: QuorumNode) -> bool:
    """Lead a new group that continues this node's log; False if the vote cannot be saved."""
    origin = node.position()
    if node.state == LEADER:
        node.step_down()
    term: i64 = node.next_term([peer.report for peer in node.peers.values()])
    if not node.store(term, node.vote.member_id, node.vote.log_term):
        return False
    node.committed = 0
    node.lead(Membership(node.backend.new_id(), term, [node.myself()], origin))
    return True


def stands_for(node: Member, member: Member) -> bool:
    """Whether `node` is the member, or its copy at its address. The member may be a vacancy already."""
    is_copy: bool = node.member_id.endswith(copy_suffix(member.member_id.removeprefix(VACANT)))
    return node.member_id == member.member_id or (is_copy and node.address == member.address)
