"""The checks and waits with which the tools keep a shard with `durability quorum` serving.

In such a shard, the primary and its replicas are the members of a quorum group, and a write is acknowledged once a
majority has it (docs/reference/durability.md). For any other shard, the checks and waits do nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.view import ClusterView, Member, serving
from gossamer.ops.common.advice import recommended
from gossamer.ops.common.client import Refused
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.inquiries import ServerInfo, info_of
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.server_work import wait_for_work
from gossamer.ops.common.session import Session, Stop

Condition = Callable[[QuorumStatus], bool]


def quorum_of(server: ServerInfo) -> QuorumStatus:
    return QuorumStatus(info_of(server, "replication"))


def wait_for_status(
    session: Session, server: ServerInfo, condition: Condition, others: Iterable[ServerInfo] = ()
) -> bool:
    """`others` are the servers that may have to load or synchronize first."""
    return wait_for_work(session, lambda: condition(quorum_of(server)), [server, *others])


def describe_quorum(primary: ServerInfo) -> str:
    status = quorum_of(primary)
    parts = [
        status.summary(),
        status.problem,
        *(f"{each.address} is {each.state}" for each in status.offline()),
    ]
    return "; ".join(filter(None, parts))


def require_status(
    session: Session,
    primary: ServerInfo,
    condition: Condition,
    problem: str,
    others: Iterable[ServerInfo] = (),
) -> None:
    """Wait for a status. After --wait, raises Stop with the problem and the quorum's state."""
    if not wait_for_status(session, primary, condition, others):
        raise Stop(f"[ERR] {problem}: {describe_quorum(primary)}.")


def wait_until_serving(session: Session, primary: ServerInfo, others: Iterable[ServerInfo] = ()) -> None:
    problem = f"{primary} is the primary, but has no quorum"
    require_status(session, primary, lambda status: not status.is_unavailable, problem, others)


def wait_for_members(
    session: Session, primary: ServerInfo, count: int, others: Iterable[ServerInfo] = ()
) -> None:
    """Wait until the primary serves, and this many members confirm its writes."""
    problem = f"The quorum of {primary} is not complete after {session.options.wait_s:.0f} s (--wait)"
    require_status(
        session, primary, lambda status: status.is_serving and status.online >= count, problem, others
    )


def refuse_non_member(successor: ServerInfo, others: Iterable[ServerInfo]) -> None:
    """Raise Stop if the shard has a quorum group and the successor is not a member.

    `others` is the successor's primary or, if that is down, the other replicas.
    """
    if not quorum_of(successor).is_member and any(quorum_of(other).group for other in others):
        remedy = "wait until it has joined"
        if not quorum_of(successor).state:
            connection = successor.open()
            command = tool_command("config set", connection.address, "durability", "async")
            remedy = f"first run {recommended(connection.access, command)}"
        raise Stop(
            f"[ERR] {successor} is not a member of the shard's quorum, so it may lack acknowledged writes. "
            f"Promote a member, or {remedy}."
        )


def serving_primary_of(view: ClusterView, member: Member) -> Member | None:
    """The primary of a node's shard, if it answers and has slots."""
    primary = member if member.is_primary else view.find(member.me.primary)
    return primary if primary is not None and primary.me.slots else None


def wait_for_spare_member(session: Session, view: ClusterView, member: Member) -> None:
    """Wait until the shard can serve without this node. Raises Stop."""
    primary = serving_primary_of(view, member)
    own = quorum_of(member)
    if primary is None or not own.is_member:
        return

    def can_spare(status: QuorumStatus) -> bool:
        is_offline = any(each.member_id == own.member_id for each in status.offline())
        return not status.group or (status.is_serving and (is_offline or status.failures_tolerated > 0))

    require_status(
        session,
        primary,
        can_spare,
        f"Without {member}, the shard of {primary} would have no quorum",
        view.replicas_of(primary.node_id),
    )


def wait_to_rejoin(session: Session, view: ClusterView, member: Member) -> None:
    """Wait until a restarted member of a shard with `durability quorum` confirms writes again."""
    primary = serving_primary_of(view, member)
    if not quorum_of(member).state:
        raise Stop(f"[ERR] {member} came back without durability quorum, so no other node is restarted.")

    def is_counted(status: QuorumStatus) -> bool:
        member_id = quorum_of(member).member_id
        online = [each.member_id for each in status.members if each not in status.offline()]
        return status.is_serving and member_id in online

    if primary is not None:
        require_status(session, primary, is_counted, f"{member} is back, but confirms no writes", [member])


def refuse_needed_member(session: Session, view: ClusterView, member: Member) -> None:
    """Raise Stop unless this running node can be removed from the shard's quorum permanently."""
    primary = serving_primary_of(view, member)
    if primary is None or not quorum_of(member).is_member:
        return
    if len(quorum_of(primary).members) == MEMBERS_MIN:
        raise Stop(
            f"[ERR] {member} is one of the three members of the quorum of {primary}. Add another replica first."
        )
    wait_for_spare_member(session, view, member)


def wait_for_removal(session: Session, view: ClusterView, member_id: str) -> None:
    """Wait until no primary counts the member with this ID, which the cluster has forgotten."""

    def is_removed(status: QuorumStatus) -> bool:
        return len(status.members) <= MEMBERS_MIN or member_id not in status.member_ids()

    for primary in serving(view.members) if member_id else ():
        with suppress(Refused):  # it has become a replica and is loading a snapshot
            require_status(
                session, primary, is_removed, f"{primary} still counts the removed node as a member"
            )
