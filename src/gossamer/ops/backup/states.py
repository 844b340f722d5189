"""The states of a system that a store can restore, from the earliest to the latest, and collapses between them.

A system is the server or cluster that was backed up. A backup's archive is the replication stream that
`backup follow` stored after its snapshot. A state is a backup's snapshot or the end of its archive. A collapse is
the loss of over half the keys.
Two states that share a replication history are ordered by it (`base/copies.py`). Others are ordered by time,
corrected by `Manifest.order_ms`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import BEHIND, CONTINUES, Copy, has_collapsed, relation
from gossamer.ops.backup.archive import Window, archive_of
from gossamer.ops.backup.records import Manifest
from gossamer.ops.stores.stores import Store

PART_MIN_KEYS: Final = 100  # smaller databases and shards vary too much to judge
EMPTIED_MIN_KEYS: Final = 10  # the threshold for a shard that became empty; 1 if it may have restarted


@dataclass(eq=False)
class State:
    backup: Manifest
    at_ms: int  # its time, by the clock of the process that stored it
    shards: list[Copy]
    window: Window | None = None  # the archive's restorable times; None if the state is a snapshot

    def order_ms(self) -> int:
        return self.at_ms + max(0, self.backup.order_ms - self.backup.begun_ms)

    def key_count(self) -> int:
        return sum(shard.keys for shard in self.shards)

    def relations(self, other: State) -> set[int]:
        """How its shards relate to those of the other state that have the same replication ID."""
        theirs = {shard.replication_id: shard for shard in other.shards if shard.replication_id}
        return {relation(s, theirs[s.replication_id]) for s in self.shards if s.replication_id in theirs}

    def is_behind(self, other: State) -> bool:
        return BEHIND in self.relations(other) and BEHIND not in other.relations(self)

    def continues(self, other: State) -> bool:
        return self.relations(other) == {CONTINUES}

    def __str__(self) -> str:
        return f"{'the end of the archive of ' if self.window else ''}backup {self.backup.name}"


def snapshot_state(backup: Manifest) -> State:
    shards = [Copy(shard.key_count(), shard.replication_id, shard.offset) for shard in backup.shards]
    return State(backup, backup.begun_ms, shards)


def end_of(manifest: Manifest, window: Window) -> int:
    """The last moment of an archive. Without checkpoints, an idle shard must not cut off the others."""
    if manifest.has_checkpoints:
        return window.periods()[-1][1]
    return max(segments[-1].last_ms for segments in window.segments if segments)


def archive_state(store: Store, backup: Manifest) -> State | None:
    """The state at the end of a backup's archive. A damaged archive keeps its original end, so it is not skipped."""
    if not backup.follows or not backup.name:  # a dry run's backup has no name
        return None
    window = archive_of(store, backup)
    checkpoint_ms = min(at_ms for at_ms, _ in window.checkpoints)
    end_ms = end_of(backup, window) if window.periods() else 0
    if window.damage:
        end_ms = max(end_ms, checkpoint_ms, backup.begun_ms)
    if not end_ms:
        return None
    shards = [
        Copy(
            counts[-1].keys if counts else shard.key_count(),
            shard.replication_id if end_ms == checkpoint_ms else "",
            offset,
        )
        for shard, counts, (_, offset) in zip(backup.shards, window.counts, window.checkpoints, strict=True)
    ]
    return State(backup, end_ms, shards, window)


def in_order(states: Sequence[State]) -> list[State]:
    ordered: list[State] = []
    for state in sorted(states, key=State.order_ms):
        ordered.insert(next((i for i, s in enumerate(ordered) if state.is_behind(s)), len(ordered)), state)
    return ordered


def states_of(store: Store, backups: Sequence[Manifest]) -> list[State]:
    """All states of one system's backups, the latest last."""
    ends = [state for backup in backups if (state := archive_state(store, backup))]
    return in_order([*map(snapshot_state, backups), *ends])


def newest_snapshot(states: Sequence[State]) -> State:
    return next(state for state in reversed(states) if state.window is None)


# -- a collapse in key count --------------------------------------------------------------------------------


def counts_by_slots(state: State) -> dict[str, int]:
    return {
        "slots " + ",".join(f"{a}-{b}" for a, b in record.slots): shard.keys
        for record, shard in zip(state.backup.shards, state.shards, strict=True)
        if record.slots
    }


def counts_by_database(backup: Manifest) -> Counter[str]:
    return sum((Counter(shard.keys) for shard in backup.shards), Counter())


def continues_all(before: State, after: State) -> bool:
    """Whether no shard has begun a new replication history."""
    known = {shard.replication_id for shard in before.shards} - {""}
    return all(shard.replication_id in known for shard in after.shards)


def loss(before: State, after: State) -> str:
    """Describe a loss of over half the keys, overall or in one shard or large database. Empty if there is none."""
    total = before.key_count()
    if has_collapsed(total, after.key_count()):
        return f"the key count fell from {total:,} to {after.key_count():,}"
    slots = counts_by_slots(after)
    parts = [(part, count, slots[part]) for part, count in counts_by_slots(before).items() if part in slots]
    for part, count, left in parts:
        if count and not left and (count >= EMPTIED_MIN_KEYS or not continues_all(before, after)):
            return f"the key count of {part} fell from {count:,} to 0"
    if before.window is None and after.window is None:  # an archive does not count by database
        databases = counts_by_database(after.backup)
        major = [each for each in counts_by_database(before.backup).items() if each[1] * 10 >= total]
        parts += [(f"database {index}", count, databases[index]) for index, count in major]
    for part, count, left in parts:
        if count >= PART_MIN_KEYS and has_collapsed(count, left):
            return f"the key count of {part} fell from {count:,} to {left:,}"
    return ""


@dataclass
class Collapse:
    before: State  # the last state that had not collapsed
    text: str

    def __str__(self) -> str:
        return f"{self.text} since {self.before}"


def collapse_at(states: Sequence[State], state: State) -> Collapse | None:
    """The key count collapse that `state` shows; None if there is none, or it was accepted.

    Later states are compared with the last one that had not collapsed, so a second nearly empty backup hides
    nothing.
    """
    full = states[0]
    for each in states[1 : states.index(state) + 1]:
        is_accepted = each.backup.is_baseline and each.window is None
        if is_accepted or not (loss(full, each) or hides_loss(full, each)):
            full = each
    text = "" if full is state else loss(full, state)
    return Collapse(full, text) if text else None


def hides_loss(full: State, later: State) -> bool:
    """Whether an archive's snapshot shows a loss in one database, which the archive's total key counts would hide."""
    is_smaller_archive = later.window is not None and later.key_count() < full.key_count()
    return is_smaller_archive and bool(loss(full, snapshot_state(later.backup)))
