"""Keeps moved keys through a crash of their target, and reports those that a crash has lost.

The source deletes a key once the target has it in memory. So a target without an AOF is saved after the move. For a
crash before that, the journal has the key count of each slot and the run ID of each target.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from gossamer.ops.cluster.plan import Move
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text
from gossamer.ops.common.client import Refused
from gossamer.ops.common.saving import NO_PERSISTENCE, has_aof, save_keys
from gossamer.ops.common.session import Session


@dataclass
class Baseline:
    """The state before the first move of a plan."""

    keys: dict[int, int] = field(default_factory=dict)  # by slot
    run_ids: dict[str, str] = field(default_factory=dict)  # by the node ID of a target


def baseline_of(view: ClusterView, moves: Sequence[Move]) -> Baseline:
    baseline = Baseline()
    targets = {move.target for move in moves}
    for member in view.primaries():
        if slots := [move.slot for move in moves if move.source == member.node_id]:
            baseline.keys.update(member.counts(slots))
        if member.node_id in targets:
            baseline.run_ids[member.node_id] = member.info("server").run_id or ""
    return baseline


def baseline_from_journal(content: object) -> Baseline:
    """Empty if the journal has none, or a damaged one."""
    if not isinstance(content, dict):
        return Baseline()
    try:
        keys = {int(slot): int(count) for slot, count in dict(content["keys"]).items()}
        return Baseline(keys, dict(content["run_ids"]))
    except (TypeError, KeyError, ValueError):
        return Baseline()


def report_losses(session: Session, view: ClusterView, baseline: Baseline, moves: Sequence[Move]) -> bool:
    """After these moves have ended, print how many keys a restarted or replaced target lacks.

    Clients may have deleted them. So this returns True only if the target also went back to a snapshot.
    """
    has_lost = False
    for target in view.primaries():
        slots = [move.slot for move in moves if move.target == target.node_id and move.slot in baseline.keys]
        run_id = baseline.run_ids.get(target.node_id)
        if not slots or run_id == (target.info("server").run_id or ""):
            continue
        found = target.counts(slots)
        missing = {slot: count for slot in slots if (count := baseline.keys[slot] - found.get(slot, 0)) > 0}
        if not missing:
            continue
        # A Gossamer primary that restarts with less data than its replica does not stay a primary.
        is_guarded = target.is_gossamer() and bool(view.replicas_of(target.node_id))
        is_loss = run_id is not None and not has_aof(target) and not is_guarded
        event = "replaced the target" if run_id is None else "restarted"
        session.print_error(
            f"\n{'[ERR]' if is_loss else '***'} {target} has {event} during the move, and slots "
            f"{ranges_text(missing)} have {sum(missing.values())} key(s) fewer than before it. "
            "Unless they expired or clients deleted them, they are lost."
        )
        has_lost = has_lost or is_loss
    return has_lost


def save_targets(session: Session, targets: Iterable[Member], timeout_s: float) -> None:
    """Save the targets that rely on snapshots; one at a time, since they may share a machine. Warns if that fails."""
    for target in targets:
        try:
            problem = save_keys(target, timeout_s)
        except Refused as error:
            problem = error.text
        if problem not in ("", NO_PERSISTENCE):
            session.print_error(
                f"*** A crash of {target} can lose the moved keys until it is saved: {problem}"
            )
