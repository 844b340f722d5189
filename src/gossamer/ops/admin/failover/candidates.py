"""Selects the replica to promote, and refuses one whose promotion is unsafe. `topology/successor.py` ranks them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.admin.failover.logins import lacks_password
from gossamer.ops.admin.failover.plan import FailoverRun
from gossamer.ops.cluster.quorum_checks import quorum_of, refuse_non_member
from gossamer.ops.cluster.takeover import (
    accept_choice,
    read_candidate,
    refuse_diverged,
    refuse_outdated,
    rejected_writes,
)
from gossamer.ops.cluster.view import Member
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.errors import foremost_cause
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.topology.promotion import has_stopped
from gossamer.ops.topology.successor import choose_successor, lacks_writes

MARKED_REPLICA_ADVICE: Final = "A marked replica is promoted only if --to names it."


def choose_replica(run: FailoverRun, opened: OpenSystem) -> InspectedServer:
    """The named replica; else the most up-to-date of those that may become a primary."""
    shard, wanted = opened.system.shards[0], run.request.to
    if wanted is None:
        primary = opened.find(shard.primary.address) or opened.servers[0]
        replicas = [server for server in opened.servers if server.node.primary == str(shard.primary.address)]
        if not replicas and opened.absent:
            lines = [f"{primary} has no replica that could take over."]
            lines += [opened.why_absent(node.address) for node, _ in opened.absent]
            raise Stop(
                "\n".join(f"[ERR] {line}" for line in lines), cause=foremost_cause(opened.causes.values())
            )
        successor = best_replica(run.session, primary, replicas, is_final=not opened.system.sentinels)
    elif (named := opened.find(wanted)) is not None:
        refuse_non_member(named, opened.primaries())
        refuse_diverged(named)
        successor = named
    else:
        reason = next((f" ({text})" for node, text in opened.absent if node.address == wanted), "")
        known = ", ".join(str(node.address) for node in shard.replicas if opened.find(node.address)) or "none"
        raise Stop(f"[ERR] {wanted} is not a reachable replica{reason}; reachable replicas are: {known}")
    for node, _ in opened.absent:
        if opened.is_refusing(node.address):
            run.session.print_error(f"warning: {opened.why_absent(node.address)}")
    check_rejections(run, successor)
    return successor


def best_replica[Replica: (InspectedServer, Member)](
    session: Session, primary: Replica, replicas: Sequence[Replica], is_final: bool = True
) -> Replica:
    """The replica to which a running primary hands over. The choice is not final if Sentinels make their own."""
    if not replicas:
        raise Stop(f"[ERR] {primary} has no replica that could take over.")
    replicas = [each for each in replicas if not lacks_password(each, primary)] or replicas
    choice = choose_successor(replicas, read_candidate, True, bool(quorum_of(primary).group))
    if not (is_final or choice.objection):
        return choice.best
    advice = f"{primary} has no replica that could take over. {MARKED_REPLICA_ADVICE}"
    return accept_choice(session, choice, advice)


def check_rejections(run: FailoverRun, successor: InspectedServer | Member) -> None:
    """Raise Stop if the successor has rejected writes of its primary; with --force or --step-down, only warn.

    A primary that steps down is about to stop, and the same replica would then be promoted anyway, with missing
    writes.
    """
    if reason := rejected_writes(successor):
        if not run.request.force and not run.request.steps_down:
            raise Stop(f"[ERR] {reason} --force promotes it as it is.")
        run.session.print_error(f"warning: {reason}")


def refuse_guarded[Replica: (InspectedServer, Member)](
    session: Session, primary: Replica, successor: Replica
) -> None:
    """Raise Stop if `safe-start-guard` keeps the successor from catching up."""
    successor_status, primary_status = status_of(successor), status_of(primary)
    if isinstance(successor, Member):
        refuse_outdated(primary)
    is_primary_guarded = primary_status.guard in ("outdated", "conflict")
    if successor_status.refusal or (is_primary_guarded and not successor_status.is_linked):
        doctor = session.printer.quoted(tool_command("doctor", successor))
        raise Stop(
            f"[ERR] {primary} cannot hand over: safe-start-guard keeps it from replacing the data of {successor}. "
            f"Copy the keys that you need from {primary} (`gossamer restore`), stop it, and use --force. "
            f"To keep the primary's data instead, see {doctor}."
        )


def require_stopped(run: FailoverRun, absent: Sequence[Address], access: Access) -> None:
    """Raise Stop unless these servers have stopped, or the user has accepted that they may still run.

    A failover without votes needs this: in a partition, one of them may be the primary of the majority.
    """
    if run.request.allows_loss:
        return
    for address in absent:
        if not has_stopped(run.session, address, access):
            raise Stop(
                f"[ERR] {address} may still run in another part of the network, and would lose the writes that it "
                "accepts there. Make sure that it has stopped, and add --allow-loss."
            )


def warn_of_discarded_writes[Replica: (InspectedServer, Member)](
    session: Session, successor: Replica, replicas: Sequence[Replica]
) -> None:
    for other in replicas:
        if other is not successor and lacks_writes(read_candidate(successor), read_candidate(other)):
            session.print_line(f"*** {other} has writes that {successor} lacks, and will lose them.")


def warn_of_needless_force(run: FailoverRun, primary: Address, successor: InspectedServer) -> None:
    """Warn if --force changes nothing about a handover from a running primary."""
    if run.request.force and not rejected_writes(successor):
        run.session.print_error(f"warning: --force has no effect: {primary} answers")
