"""Lets two nodes move whole slots by themselves (CLUSTER MIGRATESLOTS), and decides when that is safe.

The handover is the last phase of such a migration, in which the slots change their owner.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.known_owners import require_ready, send_when_accepted
from gossamer.ops.cluster.plan import MigrationOptions, slot_groups
from gossamer.ops.cluster.view import ClusterView, Member, ranges_of
from gossamer.ops.common.client import Word, pairs, text_of
from gossamer.ops.common.discovery import as_list, covered_slots
from gossamer.ops.common.refusals import is_login_error
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.waiting import attempts

POLL_S: Final = 0.02
ASK_AGAIN_S: Final = 1.0
REPORT_S: Final = 5.0
ATTEMPTS: Final = 3
KEYS_AT_ONCE: Final = 50_000
ENDED: Final = ("success", "failed", "cancelled")
TRANSIENT: Final = ("cluster bus", "handover was aborted", "does not agree")
HANDOVER: Final = "slot handover"
HANDSHAKE: Final = "error during handshake to target: -"


def uses_atomic(
    session: Session, migration: MigrationOptions, view: ClusterView, source: Member, target: Member
) -> bool:
    """Whether to use atomic slot migration between these nodes.

    By default it is used only if every node of both shards fences migrating slots, that is, refuses writes to them
    until the handover is decided. Other servers resume writes after a timeout.
    """
    wanted = migration.atomic
    if wanted is False or (wanted is None and migration.pipeline):
        return False
    down = [node for node in target.known if node.primary == target.node_id and node.is_failing()]
    if down and wanted is None:  # the target would refuse
        session.print_error(
            f"*** {down[0].address}, a replica of {target}, is down and does not get the keys."
        )
        return False
    replicas = [*view.replicas_of(source.node_id), *view.replicas_of(target.node_id)]
    if all(fences_slots(member) for member in [source, target, *replicas]):
        return True
    if not wanted:
        return False
    if not (has_migrateslots(source) and has_migrateslots(target)):
        session.print_error(f"*** {source} or {target} lacks CLUSTER MIGRATESLOTS: moving key by key.")
        return False
    if any([*source.databases(), *target.databases()]) and not target.is_gossamer():
        # After such an import, the replicas of Valkey 9.1 apply its next writes to the wrong database.
        session.print_error(f"*** {target} cannot import several databases safely: moving key by key.")
        return False
    session.print_error(
        f"*** Atomic migration from {source} to {target} can lose writes if the cluster bus stalls."
    )
    return True


def fences_slots(member: Member) -> bool:
    if not member.is_gossamer():  # Valkey would not reply to SYNCSLOTS CAPA
        return False
    reply = member.connection.call_each([["CLUSTER", "SYNCSLOTS", "CAPA"]])[0]
    return isinstance(reply, list) and b"handover" in reply


def has_migrateslots(member: Member) -> bool:
    return isinstance(member.connection.call_each([["CLUSTER", "GETSLOTMIGRATIONS"]])[0], list)


def atomic_batches(slots: list[int], source: Member) -> list[list[int]]:
    """The slots of each migration. At its end, one of the nodes deletes its copy of the keys while its clients wait."""
    if sum(source.databases().values()) <= KEYS_AT_ONCE:
        return [slots]
    counts = source.counts(slots)
    groups = slot_groups([(slot, counts.get(slot, 0)) for slot in slots], KEYS_AT_ONCE)
    return [[slot for slot, _ in group] for group in groups]


def move_atomically(
    session: Session, migration: MigrationOptions, slots: Sequence[int], source: Member, target: Member
) -> bool:
    """Move slots with CLUSTER MIGRATESLOTS, retrying transient failures. Raises Stop if that fails.

    Returns False if the slots are to move key by key instead: MIGRATE uses the tool's login, not the source's.
    """
    bounds = [bound for pair in ranges_of(slots) for bound in pair]
    request: list[Word] = ["MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", target.node_id]
    attempt, timeout_s = 0, migration.timeout_ms / 1000
    while True:
        attempt += 1
        for _ in attempts(timeout_s, ASK_AGAIN_S):
            send_when_accepted(source, [request], timeout_s)
            wait_until_idle(session, migration, source, target)
            target.read()
            if target.slots().issuperset(slots):
                return True
            if not handshake_error(source).startswith("TRYAGAIN"):
                break
        if refusal := login_refusal(source):
            problem = f"{target} refuses the masteruser and masterauth of {source} ({refusal})"
            if migration.atomic:
                raise Stop(f"[ERR] {problem}: set them, or pass --no-atomic.")
            session.print_error(f"*** {problem}: moving key by key.")
            return False
        reasons = [text_of(job["message"]) for member in (source, target) for job in jobs_of(member)[:1]]
        reason = "; ".join(dict.fromkeys(filter(None, reasons))) or "the migration was cancelled"
        if attempt == ATTEMPTS or not any(part in reason for part in TRANSIENT):
            raise Stop(f"[ERR] {source} did not move its slots: {reason}")
        session.print_error(f"*** Retrying: {reason}")
        require_ready(source, target, slots)


def handshake_error(source: Member) -> str:
    """The error with which the target has refused the source's last migration; else empty."""
    return "".join(text_of(job["message"]) for job in jobs_of(source)[:1]).partition(HANDSHAKE)[2]


def login_refusal(source: Member) -> str:
    """The target's error, if the source's last migration ended at the login or for lack of rights; else empty."""
    error = handshake_error(source)
    # Before a login, a server refuses a long request as "unauthenticated".
    is_refused = error.startswith("NOPERM") or "unauthenticated" in error
    return error if is_refused or is_login_error(error.encode(errors="replace")) else ""


def jobs_of(member: Member) -> list[dict[str, object]]:
    return [dict(pairs(job)) for job in as_list(member.cluster("GETSLOTMIGRATIONS"))]


def slots_being_imported(member: Member) -> set[int]:
    """The slots of a node's unfinished atomic imports. The server itself keeps or drops its copies of their keys."""
    slots: set[int] = set()
    for job in jobs_of(member) if has_migrateslots(member) else ():
        if job["operation"] == b"IMPORT" and text_of(job["state"]) not in ENDED:
            bounds = [[*map(int, each.split("-"))] for each in text_of(job["slot_ranges"]).split()]
            slots |= covered_slots([(each[0], each[-1]) for each in bounds])
    return slots


def activity(member: Member) -> str:
    """What a node's migrations are doing; empty if there is none."""
    running = {text_of(job["state"]) for job in jobs_of(member)}.difference(ENDED)
    # Fenced slots are read after the jobs: a fence begins while its job runs, and can outlast the job.
    return HANDOVER if member.fenced_slots() else ", ".join(sorted(running))


def wait_until_idle(session: Session, migration: MigrationOptions, *members: Member) -> None:
    """Wait until the nodes have no migration running.

    The servers end a stalled transfer after repl-timeout. A handover has no timeout, so --timeout limits the wait.
    """
    for member in members:
        reported_s = transferred_s = 0.0
        for elapsed_s in attempts(math.inf, POLL_S):
            if not (doing := activity(member)):
                break
            if doing != HANDOVER:
                transferred_s = elapsed_s
            elif elapsed_s - transferred_s > migration.timeout_ms / 1000:
                raise Stop(
                    f"[ERR] The slot handover at {member} waits for a node on the cluster bus. The slots refuse "
                    "writes until it answers or is marked as failed. Then run the same command again."
                )
            if elapsed_s - reported_s > REPORT_S:
                reported_s = elapsed_s
                session.print_error(f"*** Waiting for {member}: {doing}")
