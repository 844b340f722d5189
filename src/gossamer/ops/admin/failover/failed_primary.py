"""The plan of --force for a primary that is down or has lost data. The writes that it had not sent are lost."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from gossamer.ops.admin.failover.candidates import warn_of_discarded_writes
from gossamer.ops.admin.failover.plan import FailoverRun, Plan
from gossamer.ops.admin.failover.roles import attach_replicas
from gossamer.ops.admin.named_servers import follows
from gossamer.ops.cluster.best_copy import refuse_worse_copy, why_worse_than
from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.takeover import accept_choice, read_candidate
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.promotion import promote_alone
from gossamer.ops.topology.successor import choose_successor


@dataclass(frozen=True)
class FailedPrimary:
    address: Address
    problem: str  # begins an error message
    replacement: str  # continues "... becomes the primary"
    server: InspectedServer | None = None  # if it runs as a primary, but has lost data
    is_in_loop: bool = False  # it is a replica of its own replicas


def has_lost_data(primary: InspectedServer, opened: OpenSystem) -> bool:
    """Whether a replica has data that the primary lacks, and the primary has no writes of its own to hand over."""
    status = status_of(primary)
    if status.guard == "outdated":
        return True
    unlinked = (server for server in opened.servers if not status_of(server).is_linked)
    return not status.copy.keys and not status.quorum.group and bool(why_worse_than(primary, unlinked))


def find_failed_primary(opened: OpenSystem) -> FailedPrimary:
    if opened.primaries():
        server = opened.primaries()[0]
        problem = f"The primary {server} has less data than a replica"
        if guard := status_of(server).guard:
            problem += f" (safe-start-guard: {guard})"
        return FailedPrimary(server.address, problem, f"of {server}, which has less data", server)
    address = status_of(opened.servers[0]).primary or opened.servers[0].address
    if opened.find(address) is not None:
        replacement = "of the servers that replicate each other"
        return FailedPrimary(address, "Every server is a replica", replacement, is_in_loop=True)
    return FailedPrimary(address, f"The primary {address} does not answer", f"without {address}")


def plan_forced_promotion(run: FailoverRun, opened: OpenSystem, silent: Sequence[Address]) -> Plan:
    """Promote a replica without its primary. Raises Stop, also if the user has not given --force."""
    session = run.session
    old = find_failed_primary(opened)
    statuses = [(server, status_of(server)) for server in opened.servers]
    orphans = [server for server, status in statuses if status.is_link_down or follows(status, old.address)]
    successor = choose_orphan(run, opened, old, orphans, silent)
    followers = [server for server in [*orphans, *opened.primaries()] if server is not successor]
    refuse_worse_copy(successor, followers)
    if reason := status_of(successor).divergence:  # named with --to: it may be the only copy left
        session.print_line(f"*** {successor} has diverged from {old.address}: {reason}")
    warn_of_discarded_writes(session, successor, orphans)

    def promote() -> Address:
        if old.server is not None and not has_lost_data(old.server, opened):
            raise Stop(f"[ERR] {old.address} has accepted writes meanwhile: nothing has changed.")
        absent = list(silent)
        if old.address not in silent and opened.find(old.address) is None:
            absent.insert(0, old.address)
        with stop_on(Unreachable, suffix=RESUME):
            with run.journal.promoting(old.address, successor, followers, absent):
                promote_alone(successor)
            run.journal.record_promotion(successor)
        caution = "" if old.is_in_loop else f" Do not restart {old.address} as a primary."
        session.print_line(f"[OK] {successor} is the primary.{caution}")
        attach_replicas(session, successor, followers, absent)
        run.journal.end()
        return successor.address

    return Plan(
        f"{successor} becomes the primary {old.replacement}; unreplicated writes are lost",
        promote,
        old_primary=old.address,
        new_primary=successor.address,
        loses_unreplicated_writes=True,
    )


def choose_orphan(
    run: FailoverRun,
    opened: OpenSystem,
    old: FailedPrimary,
    orphans: list[InspectedServer],
    silent: Sequence[Address],
) -> InspectedServer:
    """The replica of the failed primary that --force promotes. Raises Stop."""
    request = run.request
    if not orphans:
        example = run.forced_command(["REPLICA,REPLICA"], request.to)
        raise Stop(f"[ERR] {old.problem}. Name its replicas: {example}.")
    servers = [*orphans, *opened.primaries(), *(address for address in silent if address != old.address)]
    if not request.force:
        raise Stop(
            f"[ERR] {old.problem}: unreplicated writes would be lost. "
            f"--force promotes a replica: {run.forced_command(servers, request.to)}."
        )
    if request.to is None:
        choice = choose_successor(orphans, read_candidate)
        command = run.forced_command(servers, choice.best.address)
        return accept_choice(run.session, choice, f"Name the replica whose data you want to keep: {command}.")
    named = opened.find(request.to)
    if named is None or named not in orphans:
        raise Stop(
            f"[ERR] {request.to} is not a reachable replica of {old.address}. "
            f"To promote one that answers, run {run.forced_command(servers, None)}."
        )
    return named
