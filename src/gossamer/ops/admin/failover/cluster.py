"""The plan for one shard of a cluster: the shard of the --to server, or else the shard of the target."""

from __future__ import annotations

from gossamer.ops.admin.failover.candidates import (
    best_replica,
    check_rejections,
    refuse_guarded,
    require_stopped,
    warn_of_discarded_writes,
)
from gossamer.ops.admin.failover.logins import check_logins
from gossamer.ops.admin.failover.plan import FailoverRun, NothingToDo, Plan, Plans
from gossamer.ops.admin.failover.roles import report_promotion
from gossamer.ops.cluster.best_copy import refuse_worse_copy
from gossamer.ops.cluster.quorum_checks import quorum_of, refuse_non_member
from gossamer.ops.cluster.takeover import hand_over, lacks_voters, refuse_diverged, take_over_without_votes
from gossamer.ops.cluster.view import ClusterView, Member, settled_view
from gossamer.ops.common import runtime
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Address


def cluster_plans(run: FailoverRun) -> Plans:
    options = run.session.options
    options.seeds, options.access = run.target.seeds, run.target.access
    with settled_view(run.session) as view:
        if run.request.to is not None:
            yield plan_promotion(run, view, run.request.to)
        elif run.request.steps_down:
            yield plan_step_down(run, view)
        else:
            raise Stop(
                "[ERR] A cluster has several primaries: use --to ADDRESS, or --step-down for this one."
            )


def plan_step_down(run: FailoverRun, view: ClusterView) -> Plan | NothingToDo:
    """Replace the primary that the user has addressed."""
    primary = view.members[0]
    if not primary.me.slots:
        return NothingToDo(None, f"{primary} has no slots: there is nothing to hand over.")
    successor = best_replica(run.session, primary, view.replicas_of(primary.node_id))
    return plan_handover(run, view, primary, successor)


def plan_promotion(run: FailoverRun, view: ClusterView, address: Address) -> Plan | NothingToDo:
    """Promote the node that --to names."""
    successor = next(
        (member for member in view.members if address in (member.address, member.me.address)), None
    )
    if successor is None:
        raise Stop(f"[ERR] {address} is not a reachable node of this cluster.")
    if successor.is_primary:
        return NothingToDo(successor.address, f"{successor} is a primary.")
    primary = view.find(successor.me.primary)
    if primary is None:
        return plan_takeover(run, view, successor)
    refuse_non_member(successor, [primary])
    refuse_diverged(successor)
    return plan_handover(run, view, primary, successor)


def plan_handover(run: FailoverRun, view: ClusterView, primary: Member, successor: Member) -> Plan:
    """Replace a primary that answers. --force does without it only if the successor has no link to it."""
    session, replicas = run.session, view.replicas_of(successor.me.primary)
    check_rejections(run, successor)
    is_forced = run.request.force and not status_of(successor).is_linked
    if not is_forced:
        refuse_guarded(session, primary, successor)
        check_logins(run, primary, successor, replicas)
    is_member = quorum_of(successor).is_member
    if not is_member:  # a member fetches what it lacks
        refuse_worse_copy(successor if is_forced else primary, [primary, *replicas])
    if is_forced:
        warn_of_discarded_writes(session, successor, replicas)
    elif run.request.force:
        session.print_error(f"warning: {primary} answers, so it is paused until {successor} has caught up")

    def promote() -> Address:
        started_s = runtime.monotonic()
        hand_over(session, view, primary, successor, is_forced)
        report_promotion(session, successor.address, started_s)
        return successor.address

    return Plan(
        f"{successor} takes over from {primary}",
        promote,
        old_primary=primary.address,
        new_primary=successor.address,
        loses_unreplicated_writes=is_forced and not is_member,
    )


def plan_takeover(run: FailoverRun, view: ClusterView, successor: Member) -> Plan:
    """Replace a primary that does not answer.

    A member of a quorum needs no --force: it fetches what it lacks from a majority, which has every acknowledged write.
    """
    session, replicas = run.session, view.replicas_of(successor.me.primary)
    refuse_non_member(successor, replicas)
    is_member = quorum_of(successor).is_member
    if not is_member:
        if not run.request.force:
            raise Stop(f"[ERR] The primary of {successor} does not answer; --force proceeds without it.")
        refuse_worse_copy(successor, replicas)
    warn_of_discarded_writes(session, successor, replicas)
    shard = [node for node in successor.known if successor.me.primary in (node.node_id, node.primary)]
    old = next((node.address for node in shard if node.node_id == successor.me.primary), None)
    skips_votes = lacks_voters(view, successor)
    if skips_votes:
        require_stopped(
            run, [node.address for node in shard if not view.find(node.node_id)], run.target.access
        )
        session.print_line("*** Most voters are absent, so there is no election.")

    def promote() -> Address:
        started_s = runtime.monotonic()
        if skips_votes:
            take_over_without_votes(session, view, successor)
        else:
            hand_over(session, view, successor, successor, True)
        report_promotion(session, successor.address, started_s)
        return successor.address

    return Plan(
        f"{successor} takes over from its primary, which is gone",
        promote,
        old_primary=old,
        new_primary=successor.address,
        loses_unreplicated_writes=not is_member,
    )
