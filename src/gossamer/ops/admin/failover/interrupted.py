"""Finds what an interrupted failover of a primary and its replicas has left undone, with its journal or without."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from gossamer.ops.admin.failover.journal import Attempt
from gossamer.ops.admin.failover.last_handover import (
    has_been_promoted,
    is_watched,
    left_by_handover,
    may_have_handed_over,
    replicas_of,
)
from gossamer.ops.admin.failover.plan import FailoverRequest, FailoverRun, NothingToDo, Plan, Plans
from gossamer.ops.admin.failover.roles import attach_replicas, replicaof_command, save_role, server_names
from gossamer.ops.admin.named_servers import follows
from gossamer.ops.cluster.best_copy import refuse_worse_copy
from gossamer.ops.cluster.takeover import read_candidate
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.membership import status_at
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.promotion import promote_alone, wait_for_handover
from gossamer.ops.topology.successor import candidate_of, lacks_writes


def check_step_down(run: FailoverRun) -> NothingToDo | None:
    """The result of --step-down if the named server is a replica already; else None."""
    if not run.request.steps_down:
        return None
    address = run.target.seeds[0]
    with run.session.connect(address, run.target.access) as connection:
        status = status_of(connection)
    if not status.is_replica:
        return None
    return NothingToDo(
        run.primary or status.primary, f"{address} is a replica: there is nothing to hand over."
    )


# -- with a journal -----------------------------------------------------------------------------------------


def await_earlier_handover(run: FailoverRun, earlier: Attempt) -> Attempt:
    """Wait until the FAILOVER of an interrupted run has ended.

    Returns the attempt with the successor's current run ID, since that server may have restarted.
    """
    session, access = run.session, run.target.access
    with suppress(Unreachable), session.connect(earlier.primary, access) as connection:
        if earlier.concerns(status_of(connection)):
            wait_for_handover(session, connection, earlier.successor)
    successor_status = status_at(earlier.successor, access, session.connect, "server")
    if earlier.concerns(successor_status) and successor_status.info.run_id:
        return replace(earlier, run_ids=[*earlier.run_ids, successor_status.info.run_id])
    return earlier


def plan_repeated_promotion(
    opened: OpenSystem, earlier: Attempt, request: FailoverRequest, silent: Sequence[Address]
) -> Plan | None:
    """Promote the successor again, if it has restarted before saving its role and lacks no other server's writes."""
    successor = opened.find(earlier.successor)
    if successor is None or (request.to and opened.find(request.to) is not successor):
        return None
    status = status_of(successor)
    if old := opened.find(earlier.primary):
        was_promoted = earlier.concerns(status_of(old)) and follows(status_of(old), successor.address)
    else:
        was_promoted = request.force and status.replication_id == earlier.promotion[0]
    if not was_promoted or not follows(status, earlier.primary) or set(silent) - {earlier.primary}:
        return None
    others = [status_of(server) for server in opened.servers if server is not successor]
    if any(earlier.lacks_writes(status, other) for other in others):
        return None
    return Plan(
        f"{successor} has restarted in its former role, and takes over again",
        lambda: promote_alone(successor),
        old_primary=earlier.primary,
        new_primary=successor.address,
        loses_unreplicated_writes=old is None,
    )


@dataclass
class LeftBehind:
    """The servers that an interrupted failover should have made replicas of the primary."""

    servers: list[InspectedServer] = field(default_factory=list)
    has_newer_writes: bool = (
        False  # one of them has writes that the primary lacks, and the user gives them up
    )


def find_left_behind(
    run: FailoverRun, opened: OpenSystem, primary: InspectedServer, earlier: Attempt | None
) -> LeftBehind:
    """Raises Stop if one of these servers has writes that the user has not given up."""
    planned = [earlier.successor, *earlier.followers] if earlier else []
    left = LeftBehind()
    for server in opened.servers:
        status = status_of(server)
        if server is primary:
            continue
        is_orphan = status.is_link_down and status.primary is not None and not opened.find(status.primary)
        is_adopted = is_orphan and (run.request.force or server is opened.servers[0])
        if server.address in planned or is_adopted:
            left.servers.append(server)
            if is_orphan and lacks_writes_of(primary, status, earlier):
                require_consent_to_discard(run, opened, primary, server)
                left.has_newer_writes = True
    return left


def lacks_writes_of(primary: InspectedServer, orphan: ReplicationStatus, earlier: Attempt | None) -> bool:
    if earlier:
        return earlier.lacks_writes(status_of(primary), orphan)
    return lacks_writes(read_candidate(primary), candidate_of(orphan))


def require_consent_to_discard(
    run: FailoverRun, opened: OpenSystem, primary: InspectedServer, orphan: InspectedServer
) -> None:
    """Raise Stop unless the user gives up the orphan's newer writes, and the primary's copy may replace its data."""
    if not (run.request.force and run.request.to == primary.address):
        demotion = replicaof_command(run.session, primary.address, orphan.address)
        promotion = run.forced_command(opened.servers, orphan.address)
        raise Stop(
            f"[ERR] {orphan} has writes that {primary} lacks. To keep them and lose the primary's data, run "
            f"{demotion}, and then {promotion}. To discard them, pass --force --to {primary}."
        )
    refuse_worse_copy(primary, [orphan])


# -- without a journal --------------------------------------------------------------------------------------


def unfinished_step_down_plans(run: FailoverRun) -> Plans:
    """Finish a --step-down whose server has handed over already."""
    if not run.request.steps_down:
        return
    session, target = run.session, run.target
    with session.connect(target.seeds[0], target.access) as connection:
        status = status_of(connection)
        if status.primary is None or not may_have_handed_over(connection, status):
            return
        wait_for_handover(session, connection, status.primary)
        if not status_of(connection).is_linked:
            return
    with open_system(target, session.connect) as opened:
        if opened.system.kind == "replication" and opened.primaries():
            yield from unfinished_promotion_plans(session, opened, opened.primaries()[0])


def unfinished_promotion_plans(session: Session, opened: OpenSystem, primary: InspectedServer) -> Plans:
    """Do or print what the promotion of this primary may have left undone."""
    if not has_been_promoted(primary) or is_watched(primary):
        return
    left = left_by_handover(opened, primary)
    direct = replicas_of(opened, primary)
    for server in opened.servers:
        if server not in (primary, *direct, *left):
            report_chained_replica(session, server, primary)

    def attach_left_replicas() -> Address:
        attach_replicas(session, primary, [*direct, *left], ())
        return primary.address

    if left:
        yield Plan(
            f"An earlier failover has left {server_names(left)} behind: the new primary is {primary}",
            attach_left_replicas,
            new_primary=primary.address,
        )
    else:
        yield from save_roles_plans(session, [*direct, primary])


def report_chained_replica(session: Session, server: InspectedServer, primary: InspectedServer) -> None:
    attach = replicaof_command(session, server.address, primary.address)
    save = session.printer.quoted(cli_command(server, "CONFIG", "REWRITE"))
    session.print_line(
        f"*** {server} follows {status_of(server).primary}, not the primary. Unless that is intended, run "
        f"{attach}, and then {save}."
    )


def save_roles_plans(session: Session, servers: Sequence[InspectedServer]) -> Plans:
    """Save the roles again, since no server tells whether its file has its role.

    That alone is no reason for a question, so without --yes it is only mentioned.
    """
    with_files = [server for server in servers if server.info("server").get("config_file")]
    if not with_files:
        return

    def save_roles() -> None:
        for server in with_files:
            save_role(session, server)

    names = server_names(with_files)
    if session.options.yes:
        yield Plan(f"Saving the roles of {names}, in case a failover was interrupted", save_roles)
    else:
        session.print_line(
            f"*** If a failover was interrupted, {names} may restart in a former role: --yes saves the roles."
        )
