"""Keeps moved keys through a crash of their source or target, and reports those that a failure has lost.

The source deletes a key once the target has it in memory. An old snapshot of the target lacks that key, and one of the
source has it with an old value. So both are saved after the move. For a crash before that, there is a `Baseline`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.cluster.move_checks import write_calls
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.saving import NO_PERSISTENCE, has_aof, save_keys
from gossamer.ops.common.session import Session

# What a move itself sends, and common commands that cannot add a key.
ADDS_NO_KEYS: Final = frozenset(("cluster", "del", "function", "info", "migrate", "restore-asking", "unlink"))


@dataclass
class Baseline:
    """The state before the first move of a job."""

    keys: dict[int, int] = field(default_factory=dict)  # by slot
    run_ids: dict[str, str] = field(default_factory=dict)  # by node ID
    shards: dict[str, list[str]] = field(default_factory=dict)  # node IDs, by that of the primary
    kept_slots: dict[str, int] = field(default_factory=dict)  # by primary: a slot that does not move
    writes: dict[str, int | None] = field(default_factory=dict)  # by node ID: calls that may add keys
    positions: dict[str, tuple[str, int]] = field(default_factory=dict)  # by primary, after the last move
    elections: dict[str, int] = field(default_factory=dict)  # by node ID: its requests for votes

    def add_shard(self, view: ClusterView, primary: Member, moving: Collection[int]) -> None:
        if any(primary.node_id in shard for shard in self.shards.values()):
            return
        self.shards[primary.node_id] = view.shard_of(primary.node_id)
        if kept := primary.slots().difference(moving):
            self.kept_slots[primary.node_id] = max(kept)
        for member in [primary, *view.replicas_of(primary.node_id)]:
            self.run_ids[member.node_id] = run_id_of(member)
            self.writes[member.node_id] = write_calls(member, ADDS_NO_KEYS)
            self.has_sought_votes(member)

    def has_sought_votes(self, member: Member) -> bool:
        """Since the last call. Roles would not show a failback, or the successor of a source that was drained."""
        before = self.elections.get(member.node_id)
        with suppress(Refused):  # it is loading the keys of a new primary
            count = member.message_count("cluster_stats_messages_auth-req_sent")
            self.elections[member.node_id] = count
            return before is not None and count not in (0, before)
        return False

    def first_primary(self, node_id: str) -> str:
        return next((primary for primary, shard in self.shards.items() if node_id in shard), node_id)

    def is_same_process(self, member: Member) -> bool:
        return self.run_ids.get(member.node_id) == run_id_of(member)

    def has_reloaded(self, member: Member) -> bool:
        """Whether the node has restarted without an AOF."""
        return member.node_id in self.run_ids and not self.is_same_process(member) and not has_aof(member)

    def has_reverted(self, view: ClusterView, primary: Member) -> bool:
        """Whether its shard has gone back to a snapshot. Gossamer would have yielded to a replica with more data."""
        if not self.has_reloaded(primary):
            return False
        shard = self.shards.get(self.first_primary(primary.node_id), self.run_ids)
        former = [each for each in view.replicas_of(primary.node_id) if each.node_id in shard]
        return not primary.is_gossamer() or all(map(self.has_reloaded, former))

    def may_have_new_keys(self, view: ClusterView) -> bool:
        """Whether clients may have added keys to these shards since. Replicas count their primary's commands too."""
        for member in view.primaries():
            if member.node_id in self.writes:
                before = self.writes[member.node_id] if self.is_same_process(member) else 0
                if before is None or write_calls(member, ADDS_NO_KEYS) != before:
                    return True
        return False

    def has_moved_keys(self, view: ClusterView, primary: Member) -> bool:
        """Whether its process or its replication history proves that it has lost no moved key."""
        position = self.positions.get(self.first_primary(primary.node_id))
        return self.has_every_write(view, primary) or bool(position and has_reached(primary, *position))

    def has_every_write(self, view: ClusterView, primary: Member) -> bool:
        """Whether it is the shard's first primary, or that process follows it without a full sync."""
        first = view.find(self.first_primary(primary.node_id))
        if first is None or not self.is_same_process(first):
            return False
        if first is primary:
            return True
        old, new = status_of(first, "replication"), status_of(primary, "replication")
        return bool(old.promoted_from) and old.promoted_from == new.promoted_from


def run_id_of(member: Member) -> str:
    return member.info("server").run_id or ""


def position_of(primary: Member) -> tuple[str, int] | None:
    """Its replication ID and offset. Without a backlog, writes do not advance the offset."""
    status = status_of(primary, "replication")
    if status.info.get("repl_backlog_active") == "1" and status.replication_id and status.known_offset:
        return status.replication_id, status.known_offset
    return None


def has_reached(member: Member, history: str, offset: int) -> bool:
    status = status_of(member, "replication")
    if status.replication_id == history:
        return status.known_offset is not None and status.known_offset >= offset
    return status.promoted_from == history and (status.info.number("second_repl_offset") or 0) > offset


def baseline_from_journal(content: object) -> Baseline:
    """Empty if the journal has none, or a damaged one."""
    if isinstance(content, dict):
        with suppress(TypeError, KeyError, ValueError):
            return Baseline(
                {int(slot): int(count) for slot, count in dict(content["keys"]).items()},
                dict(content["run_ids"]),
                {primary: list(ids) for primary, ids in dict(content.get("shards", ())).items()},
                {primary: int(slot) for primary, slot in dict(content.get("kept_slots", ())).items()},
                dict(content.get("writes", ())),
                {key: (str(name), int(at)) for key, (name, at) in dict(content.get("positions", ())).items()},
                dict(content.get("elections", ())),
            )
    return Baseline()


def report_losses(
    session: Session, view: ClusterView, baseline: Baseline, moved: Collection[int], is_by_key: bool
) -> bool:
    """After these slots have moved, print how many keys a restarted or replaced target lacks.

    Returns True if the event can lose moved keys, and nothing shows that it has not. Such events are a return to a
    snapshot, and a failure during a key-by-key move. Key counts show it only if no client has added keys.
    """
    has_lost = False
    for target in view.primaries():
        slots = sorted(target.slots().intersection(moved, baseline.keys))
        if not slots or baseline.has_moved_keys(view, target):
            continue
        found = target.counts(slots)
        missing = {slot: count for slot in slots if (count := baseline.keys[slot] - found.get(slot, 0)) > 0}
        is_first = target.node_id in (baseline.shards or baseline.run_ids)
        is_durable = has_aof(target) if is_first else bool(status_of(target).quorum.state)
        has_reverted = baseline.has_reverted(view, target)
        is_loss = has_reverted or (is_by_key and not is_durable)
        event = "restarted" if is_first else "replaced the target"
        if missing:
            result = (
                f"{ranges_text(missing)} have {number_of(sum(missing.values()), 'key')} fewer than before it. "
                "Unless they expired or clients deleted them, they are lost."
            )
        elif is_loss and baseline.may_have_new_keys(view):
            result = (
                f"{ranges_text(slots)} may have lost keys. Clients have written since, so counts cannot tell."
            )
        else:
            continue
        if has_reverted:
            result += " Its other slots have also lost all writes since its snapshot."
        label = "[ERR]" if is_loss else "***"
        session.print_error(f"\n{label} {target} has {event} during the move, and slots {result}")
        has_lost = has_lost or is_loss
    return has_lost


def save_each(session: Session, members: Iterable[Member], risk: str, timeout_s: float) -> bool:
    """Save those that rely on snapshots; one at a time, since they may share a machine. False after a warning."""
    are_saved = True
    for member in members:
        try:
            problem = save_keys(member, timeout_s)
        except Refused as error:
            problem = error.text
        if problem not in ("", NO_PERSISTENCE):
            session.print_error(f"*** A crash of {member} can {risk} until it is saved: {problem}")
            are_saved = False
    return are_saved
