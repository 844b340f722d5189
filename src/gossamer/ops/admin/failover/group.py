"""The plans for a group (`group-members`), whose servers follow a new primary and replace a dead one by themselves."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from gossamer.ops.admin.failover.candidates import choose_replica
from gossamer.ops.admin.failover.plan import FailoverRun, NothingToDo, Plan, Plans, already_primary
from gossamer.ops.admin.failover.quorum import require_majority
from gossamer.ops.admin.failover.roles import (
    report_followers,
    report_promotion,
    require_primary,
    server_names,
)
from gossamer.ops.admin.quorum_group import Participant, QuorumGroup, groups_in
from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.quorum_checks import quorum_of, wait_until_serving
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import System
from gossamer.ops.common.errors import TIMEOUTS
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import wait_for_work
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts, wait_for
from gossamer.ops.topology.promotion import GRACE_S, hand_over_directly


def group_plans(run: FailoverRun, system: System) -> Plans:
    """Hand over with FAILOVER. If the group has no primary, wait for its election instead."""
    session = run.session
    target = replace(run.target, seeds=(*run.target.seeds, *system.seeds()))
    for elapsed_s in attempts(session.options.wait_s):
        with tolerating_timeout(session), open_system(target, session.connect) as opened:
            groups = groups_in(session, target, opened)
            if not groups:
                continue  # the servers are starting
            primary = serving_primary(session, groups[0])
            if primary is None:
                if not elapsed_s:
                    session.print_line(">>> The group has no primary: waiting for the members to elect one.")
                if session.options.dry_run:
                    yield NothingToDo(None)
                    return
            elif result := check_election(run, system, primary):
                yield result
                return
            else:
                yield from handover_plans(run, opened, groups[0], primary)
                if run.primary is not None:
                    return
    raise Stop(f"[ERR] The members have elected no primary in time (--wait): see {run.doctor_command()}.")


@contextmanager
def tolerating_timeout(session: Session) -> Iterator[None]:
    """Report a timeout and continue after this block: a member answers nothing while it waits for its disk."""
    try:
        yield
    except Unreachable as error:
        if error.cause not in TIMEOUTS:
            raise
        session.print_line(f"*** {error}; still waiting.")


def serving_primary(session: Session, group: QuorumGroup) -> Participant | None:
    """The group's primary; None while the members elect one. Raises Stop if they cannot."""
    best = group.best()
    if not best.status.group:
        raise Stop(f"[ERR] The group is not founded yet: {best.status.problem}.")
    require_majority(session, group)
    return best if best.status.is_serving and best.server.is_primary else None


def check_election(run: FailoverRun, at_start: System, primary: Participant) -> NothingToDo | None:
    """The result if this primary is the requested one, or its election during this run has met the request."""
    request, address = run.request, primary.server.address
    first_term, _ = at_start.primary_status.quorum.position
    if primary.status.term <= first_term:
        return already_primary(address) if request.to == address else None
    must_step_down = request.steps_down and address == at_start.shards[0].primary.address
    if request.to == address or (request.to is None and not must_step_down):
        return NothingToDo(address, f"{address} is the primary; the members have elected it.")
    return None


def handover_plans(run: FailoverRun, opened: OpenSystem, group: QuorumGroup, leader: Participant) -> Plans:
    """Hand over, and then wait for the members to follow.

    Afterwards `run.primary` is None if the group has to be inspected again.
    """
    session, primary = run.session, leader.server
    if run.request.force:
        session.print_error(
            "warning: --force has no effect: the members replace a dead primary by themselves"
        )
    successor = choose_replica(run, opened)
    others = [each.server for each in group.members() if each.server not in (primary, successor)]
    followers = [primary, *others]

    def hand_over() -> Address | None:
        with tolerating_timeout(session):
            return hand_over_in_group(run, primary, successor, leader.status.term)
        return None

    yield Plan(
        f"{successor} takes over from {primary}; its replicas are then {server_names(followers)}",
        hand_over,
        old_primary=primary.address,
        new_primary=successor.address,
    )
    if run.primary is not None:
        await_members(session, successor, followers, [node.address for node, _ in opened.absent])


def hand_over_in_group(
    run: FailoverRun, primary: InspectedServer, successor: InspectedServer, term: int
) -> Address | None:
    """Promote the successor. Returns None if another member has won instead, as by the group's own handover."""
    session = run.session

    def has_moved() -> bool:
        status = status_of(successor, "replication")
        return status.is_primary or status.quorum.term > term

    started_s = runtime.monotonic()
    with stop_on(Unreachable, suffix=RESUME):
        try:
            with tolerating_timeout(session):
                hand_over_directly(session, primary, successor)
        except Refused:
            if not wait_for(has_moved, GRACE_S):
                raise
        if not wait_for(has_moved, session.options.wait_s):
            raise Stop(
                f"[ERR] {primary} does not answer, and has not handed over yet: see {run.doctor_command()}."
            )
    wait_until_serving(session, successor)
    if not status_of(successor, "replication").is_primary:
        return None
    report_promotion(session, successor.address, started_s)
    return successor.address


def await_members(
    session: Session, successor: InspectedServer, others: Sequence[InspectedServer], absent: Sequence[Address]
) -> None:
    """Report who follows the new primary. It serves, so a member that is late is no failure of the handover."""
    term = quorum_of(successor).term

    def is_following(other: InspectedServer) -> bool:
        status = status_of(other, "replication")
        return status.is_linked and status.quorum.term >= term

    linked, silent = [], list(absent)
    for other in others:
        try:
            if wait_for_work(session, partial(is_following, other), [successor, other]):
                linked.append(other)
            else:
                session.print_line(f"*** {other} does not follow it yet: its log says why.")
        except Unreachable:
            silent.append(other.address)
    require_primary(successor)
    report_followers(session, linked)
    for address in silent:
        session.print_line(f"*** {address} does not answer: it rejoins by itself.")
