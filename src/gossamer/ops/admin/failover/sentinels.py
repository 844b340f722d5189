"""The plans for a primary that Sentinels watch. `topology/sentinel_promotion.py` sends the requests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from gossamer.ops.admin.failover.candidates import (
    MARKED_REPLICA_ADVICE,
    choose_replica,
    refuse_guarded,
    require_stopped,
    warn_of_discarded_writes,
    warn_of_needless_force,
)
from gossamer.ops.admin.failover.interrupted import check_step_down
from gossamer.ops.admin.failover.journal import Attempt
from gossamer.ops.admin.failover.logins import check_logins
from gossamer.ops.admin.failover.plan import FailoverRun, Plan, Plans, already_primary
from gossamer.ops.admin.failover.roles import report_promotion, save_role, send_replicaof
from gossamer.ops.cluster.best_copy import refuse_worse_copy
from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.quorum_checks import quorum_of, refuse_non_member, wait_until_serving
from gossamer.ops.cluster.takeover import accept_choice, read_candidate
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import await_small_lag, wait_for_work, watch_work
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, find_system, open_system
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.topology.sentinel_promotion import (
    PriorityChanges,
    SentinelPromotion,
    changes_to_prefer,
    monitored_primary,
)
from gossamer.ops.topology.successor import choose_successor


def sentinel_plans(run: FailoverRun, watcher: Target) -> Plans:
    """Have the Sentinels of `watcher` replace the primary, after undoing what an interrupted run has left."""
    session, request = run.session, run.request
    promotion = SentinelPromotion(session, watcher)
    is_request_met = False
    if earlier := run.journal.read():
        yield Plan(
            f"Ending the pause and the priorities of an earlier failover from {earlier.primary}",
            partial(undo_temporary_changes, promotion, earlier),
        )
        has_succeeded = has_earlier_succeeded(run, promotion, earlier)
        is_request_met = has_succeeded and request.to is None and not request.steps_down
        run.journal.end()
        if stepped_down := check_step_down(run):
            yield stepped_down
            return
    primary = promotion.primary()
    if request.force and has_failed(session, watcher, primary):
        yield plan_forced_promotion(run, promotion, primary)
    elif request.to == primary or is_request_met:
        yield already_primary(primary)
    else:
        yield plan_handover(run, promotion, primary)
        assert run.primary is not None
        await_old_primary(session, watcher, primary, run.primary)


@contextmanager
def journaled_attempt(run: FailoverRun, promotion: SentinelPromotion, attempt: Attempt) -> Iterator[None]:
    """Record the attempt, and restore its priorities after this block. After an error, the journal remains."""
    run.journal.write(attempt)
    with stop_on(Unreachable, suffix=RESUME), ExitStack() as afterwards:
        for address, (own, temporary) in attempt.priorities.items():
            afterwards.callback(promotion.restore_priority, address, own, temporary)
        yield
    run.journal.end()


def inspected_server(connection: Connection) -> InspectedServer:
    return InspectedServer(DiscoveredNode(connection.address), connection)


def await_serving(promotion: SentinelPromotion, primary: Address) -> None:
    promotion.on(
        primary, lambda connection: wait_until_serving(promotion.session, inspected_server(connection))
    )


# -- an interrupted run -------------------------------------------------------------------------------------


def undo_temporary_changes(promotion: SentinelPromotion, earlier: Attempt) -> None:
    """End the pause of an interrupted run, and restore the priorities."""
    session = promotion.session
    with open_system(promotion.target, session.connect) as opened:
        answering = [server.address for server in opened.servers]
    if earlier.primary in answering:
        promotion.release(earlier.primary)
    for address, (own, temporary) in earlier.priorities.items():
        if address in answering:
            promotion.restore_priority(address, own, temporary)
        else:
            session.print_line(f"*** {address} does not answer: start it with `replica-priority {own}`.")


def has_earlier_succeeded(run: FailoverRun, promotion: SentinelPromotion, earlier: Attempt) -> bool:
    """Whether the failover of an interrupted run is the latest one. Without --force, a silent primary raises Stop."""
    primary = promotion.primary()
    if not status_at(primary, promotion.target.access, run.session.connect).info:
        if run.request.force:
            return False
        raise Stop(
            f"[ERR] The primary {primary} does not answer. Keep it stopped until the Sentinels have replaced it, or "
            "its replicas lose every write that its files lack. Then run the same command again."
        )
    return primary != earlier.primary and earlier.concerns(promotion.on(primary, status_of))


# -- a running primary --------------------------------------------------------------------------------------


def plan_handover(run: FailoverRun, promotion: SentinelPromotion, old: Address) -> Plan:
    """Have the Sentinels replace a running primary, while its writes are paused."""
    session, watcher, is_named = run.session, promotion.target, run.request.to is not None
    wait_for(lambda: not misses_replicas(session, watcher, old), session.options.wait_s)
    with open_system(watcher, session.connect) as opened:
        replica = choose_replica_in_sync(run, opened)
        successor, history = replica.address, status_of(replica).replication_id
        warn_of_needless_force(run, old, replica)
        replicas = [server for server in opened.servers if not server.is_primary]
        priorities = {server.address: status_of(server).priority for server in replicas}
        unpromotable = unpromotable_replicas(opened, replicas)
    if successor not in priorities:
        raise Stop(f"[ERR] Another failover has promoted {successor} meanwhile.")
    # The Sentinels also promote a replica without a link, or outside the quorum, if it ranks higher.
    needs_preference = is_named or any(priorities[address] for address in unpromotable)
    changes = changes_to_prefer(successor, priorities) if needs_preference else {}

    def hand_over() -> Address:
        started_s = runtime.monotonic()
        with journaled_attempt(run, promotion, Attempt(history, old, successor, priorities=changes)):
            promotion.set_priorities(priorities, changes)
            new = promotion.replace(old)
        if is_named and new != successor:
            raise Stop(
                f"[ERR] The Sentinels promoted {new} instead of {successor}: see the log of {promotion.sentinel}."
            )
        await_serving(promotion, new)
        report_promotion(session, new, started_s)
        return new

    if is_named:
        description = f"The Sentinels promote {successor}, which takes over from {old}"
    else:
        description = f"The Sentinels choose a replica of {promotion.name} that takes over from {old}"
    return Plan(description, hand_over, old_primary=old, new_primary=successor if is_named else None)


def misses_replicas(session: Session, watcher: Target, address: Address) -> bool:
    """Whether the Sentinel knows none of the primary's replicas yet: it asks for them only every ten seconds."""
    with open_system(watcher, session.connect) as opened:
        primary = opened.find(address)
        if primary is None or opened.system.shards[0].replicas:
            return False
        return bool(status_of(primary, "replication").replicas)


def choose_replica_in_sync(run: FailoverRun, opened: OpenSystem) -> InspectedServer:
    """The replica to promote, once it is in sync. Writes are not paused meanwhile."""
    address = opened.system.shards[0].primary.address
    primary = monitored_primary(opened, address)
    replica = choose_replica(run, opened)
    refuse_guarded(run.session, primary, replica)
    check_logins(run, primary, replica, [each for each in opened.servers if each is not primary])
    if not wait_for_work(run.session, lambda: status_of(replica).is_in_sync, [primary, replica]):
        raise Stop(f"[ERR] {replica} is not in sync with {address}: nothing has changed.")
    await_small_lag(run.session, primary, replica)
    return replica


def unpromotable_replicas(opened: OpenSystem, replicas: list[InspectedServer]) -> list[Address]:
    """The replicas that are not in sync, and under `durability quorum` those that are not members."""
    members = replicas
    if any(quorum_of(primary).group for primary in opened.primaries()):
        members = [replica for replica in replicas if quorum_of(replica).is_member]
    return [each.address for each in replicas if each not in members or not status_of(each).is_in_sync]


def await_old_primary(session: Session, watcher: Target, old: Address, new: Address) -> None:
    """Wait until the old primary follows the new one. Raises Stop."""

    def is_following() -> bool:
        return status_at(old, watcher.access, session.connect).is_linked

    has_advanced = watch_work(session, watcher.access, [new, old])
    if not wait_for(is_following, session.options.wait_s, has_advanced=has_advanced):
        raise Stop(f"[ERR] {old} does not follow it yet: its log says why.")
    session.print_line(f"[OK] {old} follows it.")


# -- a failed primary ---------------------------------------------------------------------------------------


def has_failed(session: Session, watcher: Target, primary: Address) -> bool:
    """Whether the primary is down or outdated.

    Raises Stop if only we cannot reach it: clients may still write to it.
    """
    status = status_at(primary, watcher.access, session.connect)
    if status.info:
        return status.guard == "outdated"

    def has_sentinel_lost_it() -> bool:
        flags = find_system(watcher, session.connect).shards[0].primary.flags
        return "s_down" in flags or "disconnected" in flags

    if not wait_for(has_sentinel_lost_it, session.options.wait_s):
        raise Stop(
            f"[ERR] {primary} does not answer here, but the Sentinel has not lost it: nothing has changed."
        )
    return True


def plan_forced_promotion(run: FailoverRun, promotion: SentinelPromotion, old: Address) -> Plan:
    """Replace a failed primary that the Sentinels do not replace, for lack of votes or of a candidate."""
    session = run.session
    with open_system(promotion.target, session.connect) as opened:
        replicas = [server for server in opened.servers if server.address != old]
        best = choose_survivor(run, promotion, opened, replicas, old)
        successor, history = best.address, status_of(best).replication_id
        statuses = {server.address: status_of(server) for server in replicas}
        reached = [server.address for server in replicas if "s_down" not in server.node.flags]
    if successor not in reached:
        raise Stop(f"[ERR] {promotion.sentinel} does not reach {successor}: see {run.doctor_command()}.")
    priorities = {address: statuses[address].priority for address in reached if statuses[address].is_replica}
    changes = changes_to_force(successor, priorities)
    if (own := statuses[successor].priority_once_synced) is not None:
        # Only a change of its priority makes it report one, and the 0 that it reports must not be restored.
        changes = {**changes, successor: (own, 2 if own == 1 else 1)}

    def promote() -> Address:
        if promotion.primary() == old and not has_failed(session, promotion.target, old):
            raise Stop(f"[ERR] {old} answers again: nothing has changed.")
        with journaled_attempt(run, promotion, Attempt(history, old, successor, priorities=changes)):
            promotion.set_priorities(priorities, changes, old)
            try:
                new = promotion.replace_dead(old, successor)
            except Unreachable:
                attach_without_sentinel(promotion, successor, priorities)
                raise
        if run.request.to is not None and new != successor:
            raise Stop(
                f"[ERR] The Sentinels promoted {new} instead of {successor}: see {run.doctor_command()}."
            )
        for address in statuses:
            promotion.on(address, partial(assign_role, session, new))
        await_serving(promotion, new)
        session.print_line(
            f"*** Do not restart {old} as a primary: give it `replicaof {new.host} {new.port}`."
        )
        session.print_line(f"[OK] {new} is the primary.")
        return new

    return Plan(
        f"{successor} becomes the primary without {old}; unreplicated writes are lost",
        promote,
        old_primary=old,
        new_primary=successor,
        loses_unreplicated_writes=True,
    )


def attach_without_sentinel(
    promotion: SentinelPromotion, successor: Address, replicas: Iterable[Address]
) -> None:
    """Make the replicas follow a successor that is promoted, but that no Sentinel has accepted.

    A Sentinel that restarts prefers any replica to it, because a primary reports neither a priority nor an offset.
    An outdated replica would then overwrite it. The run is failing, and its repetition assigns all roles again.
    """
    for address in replicas:
        with suppress(Unreachable, Refused):
            if promotion.on(successor, lambda server: status_of(server, "replication").is_primary):
                promotion.on(address, partial(assign_role, promotion.session, successor))


def choose_survivor(
    run: FailoverRun,
    promotion: SentinelPromotion,
    opened: OpenSystem,
    replicas: list[InspectedServer],
    old: Address,
) -> InspectedServer:
    """The replica that replaces a failed primary. Raises Stop if its promotion is unsafe."""
    wanted = run.request.to
    if not replicas:
        raise Stop(
            f"[ERR] No replica of {old} that {promotion.sentinel} knows answers: see {run.doctor_command()}."
        )
    if wanted is None:
        best = accept_choice(run.session, choose_successor(replicas, read_candidate), MARKED_REPLICA_ADVICE)
    elif (named := opened.find(wanted)) and named in replicas:
        best = named
    else:
        raise Stop(f"[ERR] {wanted} is not a reachable replica of {old}.")
    refuse_non_member(best, replicas)
    require_stopped(run, [node.address for node, _ in opened.absent], promotion.target.access)
    if not quorum_of(best).is_member:  # a member fetches what it lacks
        refuse_worse_copy(best, opened.servers)
    warn_of_discarded_writes(run.session, best, replicas)
    return best


def changes_to_force(successor: Address, priorities: Mapping[Address, int]) -> PriorityChanges:
    """The changes that make the Sentinels choose the successor, also if it is promoted already and has no priority."""
    if successor in priorities:
        return changes_to_prefer(successor, priorities)
    return {address: (own, 0) for address, own in priorities.items() if own}


def assign_role(session: Session, primary: Address, connection: Connection) -> None:
    """Give a server its role and save that, because it may deny the Sentinels' commands."""
    server = inspected_server(connection)
    if server.address != primary:
        send_replicaof(server, primary)
    save_role(session, server)
