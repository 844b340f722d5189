"""Keeps moved keys through a crash of their source or target, and reports those that a failure has lost.

The source deletes a key once the target has it in memory. An old snapshot of the target lacks that key, and one of the
source has it with an old value. So both are saved after the move. For a crash before that, there is a `Baseline`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from gossamer.ops.cluster.move_checks import write_calls
from gossamer.ops.cluster.view import ClusterView, Member, ranges_text
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.saving import NO_PERSISTENCE, has_aof, save_keys
from gossamer.ops.common.session import Session
from gossamer.ops.common.waiting import growth_of

# What a move itself sends, and common commands that cannot add a key.
ADDS_NO_KEYS: Final = frozenset(("cluster", "del", "function", "info", "migrate", "restore-asking", "unlink"))
HANDOVER_REQUESTS: Final = "cluster_stats_messages_mfstart_sent"
VOTE_REQUESTS: Final = "cluster_stats_messages_auth-req_sent"
IF_CLEAN: Final = "After a clean shutdown, nothing is lost."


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
    first_positions: dict[str, tuple[str, int]] = field(default_factory=dict)  # by primary
    sizes: dict[str, int] = field(default_factory=dict)  # by primary: all its keys
    arrived: dict[int, int] = field(default_factory=dict)  # by slot: those of `keys` that had left its owner
    removed: dict[str, int] = field(default_factory=dict)  # by node ID: expired and evicted keys
    handovers: dict[str, int] = field(default_factory=dict)  # by node ID: its requests for a planned failover
    # By the run ID of a restarted primary, as first seen: whether it evidently has an old snapshot, and its slots.
    restarts: dict[str, tuple[bool, list[int]]] = field(default_factory=dict)
    received: dict[str, list[int]] = field(default_factory=dict)  # by run ID: slots that began to move to it
    migrations: dict[str, int | None] = field(default_factory=dict)  # by primary: its calls of MIGRATE
    # By the run ID of a target that was sent keys: the process whose final snapshot it had loaded, or "".
    started_from: dict[str, str] = field(default_factory=dict)
    # By the run ID of a restarted primary: the slots that it was giving away when it was first seen.
    found_migrating: dict[str, list[int]] = field(default_factory=dict)
    earlier_histories: dict[str, str] = field(default_factory=dict)  # by primary: its ID before a promotion

    def add_shard(self, view: ClusterView, primary: Member, moving: Collection[int]) -> None:
        if any(primary.node_id in shard for shard in self.shards.values()):
            return
        self.shards[primary.node_id] = view.shard_of(primary.node_id)
        if kept := primary.slots().difference(moving):
            self.kept_slots[primary.node_id] = max(kept)
        self.sizes[primary.node_id] = sum(primary.databases().values())
        self.migrations[primary.node_id] = migrate_calls(primary)
        if position := position_of(primary):
            self.first_positions[primary.node_id] = position
        if earlier := status_of(primary, "replication").promoted_from:
            self.earlier_histories[primary.node_id] = earlier
        for member in [primary, *view.replicas_of(primary.node_id)]:
            self.run_ids[member.node_id] = run_id_of(member)
            self.writes[member.node_id] = write_calls(member, ADDS_NO_KEYS)
            self.handovers[member.node_id] = member.message_count(HANDOVER_REQUESTS)
            self.removed[member.node_id] = removed_by_server(member)
            self.has_sought_votes(member)

    def has_sought_votes(self, member: Member) -> bool:
        """Since the last call. Roles would not show a failback, or the successor of a source that was drained."""
        before = self.elections.get(member.node_id)
        with suppress(Refused):  # it is loading the keys of a new primary
            count = member.message_count(VOTE_REQUESTS)
            self.elections[member.node_id] = count
            return before is not None and count not in (0, before)
        return False

    def first_primary(self, node_id: str) -> str:
        return next((primary for primary, shard in self.shards.items() if node_id in shard), node_id)

    def is_same_process(self, member: Member) -> bool:
        return self.run_ids.get(member.node_id) == run_id_of(member)

    def may_have_sent_keys(self, source: Member) -> bool:
        """At anyone's request."""
        before = self.migrations.get(source.node_id)
        return before is None or not self.is_same_process(source) or migrate_calls(source) != before

    def has_reloaded(self, member: Member) -> bool:
        """Whether the node has restarted without an AOF."""
        return member.node_id in self.run_ids and not self.is_same_process(member) and not has_aof(member)

    def has_continued(self, view: ClusterView, primary: Member) -> bool:
        """Whether the shard's first primary has restarted with exactly the data of a replica that kept running.

        After a partial resynchronization, both have left the old history at the same offset, whichever is primary now.
        """
        first_id = self.first_primary(primary.node_id)
        shard = [primary, *view.replicas_of(primary.node_id)]
        first = next((each for each in shard if each.node_id == first_id), None)
        if first is None or self.is_same_process(first):
            return False
        history, offset = end = end_of_previous_history(first)
        first_history, first_offset = self.first_positions.get(first_id, (history, 0))
        return (
            bool(history)
            and history == first_history
            and offset > first_offset
            and end_of_previous_history(primary) == end
            and any(self.is_same_process(each) and end_of_previous_history(each) == end for each in shard)
        )

    def has_asked_for_handover(self, primary: Member) -> bool:
        """Whether it has succeeded the first primary after asking for a planned failover, as at that one's shutdown.

        Such a failover loses nothing. But a primary that has restarted cannot confirm that it took part.
        """
        history, _ = self.first_positions.get(self.first_primary(primary.node_id), (None, 0))
        return (
            self.is_same_process(primary)
            and primary.message_count(HANDOVER_REQUESTS) > self.handovers.get(primary.node_id, 0)
            and history in (None, end_of_previous_history(primary)[0])
        )

    def restart_of(self, primary: Member) -> tuple[bool, list[int]]:
        return self.restarts.get(run_id_of(primary), (False, []))

    def has_reverted(self, view: ClusterView, primary: Member) -> bool:
        """Whether its shard may be back at an old snapshot. Gossamer would have yielded to a better replica."""
        if not self.has_reloaded(primary) or self.has_continued(view, primary):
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

    def has_missed_receiver(self, primary: Member, slots: Collection[int]) -> bool:
        """Whether these slots moved to a successor in its shard, which it did not follow before its own promotion."""
        first_id = self.first_primary(primary.node_id)
        others = set(self.shards.get(first_id, ())) - {first_id, primary.node_id}
        received = (self.received.get(self.run_ids.get(each, ""), ()) for each in others)
        if first_id not in self.first_positions or all(map(set(slots).isdisjoint, received)):
            return False
        return end_of_previous_history(primary)[0] == self.first_positions[first_id][0]

    def has_every_write(self, view: ClusterView, primary: Member) -> bool:
        """Whether it has been the shard's primary throughout, or its predecessor follows it without a full sync.

        After a failback, any other node of the shard may be the predecessor.
        """
        first = view.find(self.first_primary(primary.node_id))
        if first is None or not self.is_same_process(first):
            return False
        predecessors: list[Member | None] = [first]
        if first is primary:
            if not self.has_failed_back(primary):
                return True
            predecessors = [view.find(each) for each in self.shards[first.node_id] if each != first.node_id]
        history = status_of(primary, "replication").promoted_from
        return bool(history) and all(
            each and self.is_same_process(each) and status_of(each, "replication").promoted_from == history
            for each in predecessors
        )

    def has_failed_back(self, primary: Member) -> bool:
        """Whether the shard's first primary was replaced, and has since been promoted again."""
        if primary.node_id not in self.first_positions or not self.is_same_process(primary):
            return False
        status = status_of(primary, "replication")
        return (
            bool(status.promoted_from) and status.replication_id != self.first_positions[primary.node_id][0]
        )

    def is_successor(self, primary: Member) -> bool:
        return self.first_primary(primary.node_id) != primary.node_id or self.has_failed_back(primary)


def run_id_of(member: Member) -> str:
    return member.info("server").run_id or ""


def migrate_calls(member: Member) -> int | None:
    calls = member.info("commandstats").calls()
    return None if calls is None else calls.get("migrate", 0)


def removed_by_server(member: Member) -> int:
    info = member.info("default")
    return sum(
        info.number(name) or 0 for name in ("expired_keys", "evicted_keys", "rdb_last_load_keys_expired")
    )


def end_of_previous_history(member: Member) -> tuple[str | None, int]:
    """The replication ID from before its restart or its shard's failover, and the offset after that history's last."""
    status = status_of(member, "replication")
    return status.promoted_from, status.info.number("second_repl_offset") or 0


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


def progress_to(offset: int, replicas: Sequence[Member]) -> Callable[[], bool]:
    """The `has_advanced` of a wait for replicas to reach an offset."""
    return growth_of(
        lambda: sum(min(status_of(each, "replication").known_offset or 0, offset) for each in replicas)
    )


def positions_in(content: Any) -> dict[str, tuple[str, int]]:
    return {key: (str(name), int(at)) for key, (name, at) in dict(content).items()}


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
                positions_in(content.get("positions", ())),
                dict(content.get("elections", ())),
                positions_in(content.get("first_positions", ())),
                dict(content.get("sizes", ())),
                {int(slot): int(count) for slot, count in dict(content.get("arrived", ())).items()},
                dict(content.get("removed", ())),
                dict(content.get("handovers", ())),
                {
                    key: (bool(is_old), list(slots))
                    for key, (is_old, slots) in dict(content.get("restarts", ())).items()
                },
                {key: list(slots) for key, slots in dict(content.get("received", ())).items()},
                dict(content.get("migrations", ())),
                dict(content.get("started_from", ())),
                {key: list(slots) for key, slots in dict(content.get("found_migrating", ())).items()},
                dict(content.get("earlier_histories", ())),
            )
    return Baseline()


class Risk(NamedTuple):
    """An event that may have damaged keys. Only evidence makes the job fail."""

    text: str
    slots: Collection[int]  # those that may lack keys which the source's snapshot has
    has_evidence: bool = True
    reloaded_slots: Collection[int] = ()  # those whose keys a restart has loaded from a snapshot


def losses(view: ClusterView, baseline: Baseline, moved: Collection[int], is_by_key: bool) -> Iterator[Risk]:
    """After these slots have moved: how many keys a restarted or replaced target lacks.

    Moved keys are lost by a return to an old snapshot, by a failover during a key-by-key move, and by the promotion
    of a replica that never followed their target. Key counts rule that out only if no client has added keys.
    """
    for target in view.primaries():
        slots = sorted(target.slots().intersection(moved, baseline.keys))
        if slots and (received := baseline.received.get(run_id_of(target))):
            slots = sorted(set(slots).difference(received))
        if not slots or baseline.has_moved_keys(view, target):
            continue
        is_old, exposed = baseline.restart_of(target)
        if not is_old and baseline.has_continued(view, target):
            continue
        is_first = target.node_id in (baseline.shards or baseline.run_ids) and not baseline.has_failed_back(
            target
        )
        if is_first and exposed:
            slots = sorted(set(slots).intersection(exposed))  # the others have moved since its restart
        found = target.counts(slots)
        missing = {slot: count for slot in slots if (count := baseline.keys[slot] - found.get(slot, 0)) > 0}
        is_durable = has_aof(target) if is_first else bool(status_of(target).quorum.state)
        has_reverted = baseline.has_reverted(view, target)
        can_lose = is_old or has_reverted or (is_by_key and not is_durable)
        has_missed_move = baseline.has_missed_receiver(target, slots)
        can_lose = can_lose or has_missed_move
        uncounted = set(slots) if can_lose and baseline.may_have_new_keys(view) else set()
        results = []
        if missing:
            results.append(
                f"{ranges_text(missing)} have {number_of(sum(missing.values()), 'key')} fewer than before it. "
                "Unless they expired or clients deleted them, they are lost."
            )
        if uncounted:
            results.append(
                f"{ranges_text(uncounted)} may have lost keys. Clients have written since, so counts cannot tell "
                "how many."
            )
        if not results:
            continue
        event = "restarted" if is_first or is_old else "replaced the target"
        text = f"{target} has {event} during the move, and slots {' Slots '.join(results)}"
        has_evidence = is_old or not (is_first or baseline.has_asked_for_handover(target))
        if has_missed_move and uncounted and any(found.values()):
            text += " Keys that it has from an aborted attempt may be outdated."
        if is_old and has_reverted:
            text += " If it has crashed, its other slots have also lost all writes since its snapshot."
        elif not has_evidence:
            text += f" {IF_CLEAN}"
        yield Risk(text, uncounted.union(missing) if can_lose else (), can_lose and has_evidence)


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
