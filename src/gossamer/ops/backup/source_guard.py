"""Stops a live copy before a source that has lost data deletes the same data from the target.

A live copy (live_copy.py) keeps a target equal to a running source.
After a break in a shard's replication history, that shard's copied keys are counted in both systems by SCAN, and
`base/copies.py` decides from the counts. Keys are counted only after a break, since resharding changes the counts.
If the new history is unrelated to the old one, as after a restart from an AOF, counts cannot show whether the last
writes were lost, so the keys' values are compared. The histories are saved in a key of the target (copy_marker.py), so
they survive a restart of the copy.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import CONTINUES, UNRELATED, Copy, objection, relation
from gossamer.base.crc16 import key_slot
from gossamer.base.info import copy_in
from gossamer.ops.backup.live_comparison import LiveComparer
from gossamer.ops.common.discovery import SLOTS, Shard, System, as_list
from gossamer.ops.data.compare import MISSING, OTHER_BOOKKEEPING
from gossamer.ops.data.dataset import DataError, Scope, label, loss_lines
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import RouterLink, SystemRouter
from gossamer.ops.data.server_info import databases_of
from gossamer.ops.data.shards import data_shards
from gossamer.rdb.conversion import Losses

SCAN_COUNT: Final = 1000


@dataclass
class ShardPosition:
    """A source shard, and the position in its replication history that the target has reached."""

    name: str  # the address of its primary
    slots: list[tuple[int, int]]  # first and last of each range
    history: Copy
    process: str = ""  # the run ID of its primary

    def is_continued_by(self, candidate: Copy) -> bool:
        return relation(candidate, self.history) == CONTINUES

    def is_related_to(self, primary: dict[str, str]) -> bool:
        """Whether a primary, given by its INFO, shares this history or is the same process.

        The run ID counts because a process that frees its backlog changes its replication ID but keeps its data.
        """
        is_same = bool(self.process) and primary.get("run_id") == self.process
        return is_same or relation(copy_in(primary), self.history) != UNRELATED

    def slot_set(self) -> set[int]:
        return slots_in(self.slots)


def slots_in(ranges: Iterable[tuple[int, int]]) -> set[int]:
    return {slot for first, last in ranges for slot in range(first, last + 1)}


def ranges_of(shard: Shard) -> list[tuple[int, int]]:
    return shard.primary.slots if shard.primary.node_id else [(0, SLOTS - 1)]


def record_of(shards: Iterable[ShardPosition]) -> bytes:
    return json.dumps(
        [[s.name, s.slots, s.history.replication_id, s.history.offset, s.process] for s in shards]
    ).encode()


def recorded(record: bytes, source: System) -> list[ShardPosition]:
    """Parse the shard positions that an interrupted copy saved in its marker.

    Without a valid record, returns the current shards with unknown histories.
    """
    try:
        shards = [
            ShardPosition(
                str(name),
                [(int(a), int(b)) for a, b in slots],
                Copy(0, str(history), int(offset)),
                str(process),
            )
            for name, slots, history, offset, process in json.loads(record)
        ]
    except (ValueError, TypeError):
        shards = []
    return shards or [
        ShardPosition(str(s.primary.address), ranges_of(s), Copy(0)) for s in data_shards(source)
    ]


def keys_by_slot(router: SystemRouter, scope: Scope) -> Counter[int]:
    def scan(link: RouterLink) -> Counter[int]:
        counts: Counter[int] = Counter()
        for db_index in filter(scope.covers_db, databases_of(link)):
            cursor = b""
            while cursor != b"0":
                position, keys = as_list(
                    link.select(db_index).call("SCAN", cursor or b"0", "COUNT", SCAN_COUNT)
                )
                assert isinstance(position, bytes)
                cursor = position
                names = (key for key in as_list(keys) if isinstance(key, bytes))
                counts.update(int(key_slot(key)) for key in names if scope.covers(db_index, key))
        return counts

    return sum(router.on_primaries(scan).values(), Counter())


class SourceGuard:
    def __init__(self, comparer: LiveComparer) -> None:
        self.comparer = comparer
        self.reading, self.writing, self.scope = comparer.reading, comparer.writing, comparer.scope
        # The shards whose streams have ended. Cleared once every shard is followed again.
        self.dropped: list[ShardPosition] = []
        # The last check that passed: number of dropped shards, source processes.
        self.accepted: tuple[int, set[str]] = (0, set())

    def clear(self) -> None:
        self.dropped, self.accepted = [], (0, set())

    def check(self, running: Sequence[ShardPosition] = ()) -> None:
        """Raise DataError unless the source may replace what the target has of the dropped shards."""
        while self.dropped:
            info_snapshot = InfoSnapshot(self.reading)
            if self.accepted == (len(self.dropped), info_snapshot.processes()):
                return
            primaries = {str(address): copy_in(fields) for address, fields in info_snapshot.nodes.items()}
            if broken := [
                each for each in self.dropped if not any(map(each.is_continued_by, primaries.values()))
            ]:
                self.check_counts(broken, primaries)
                self.check_contents(broken, self.unrelated_slots(info_snapshot, [*self.dropped, *running]))
            self.accepted = len(self.dropped), info_snapshot.processes()

    def check_counts(self, broken: list[ShardPosition], primaries: dict[str, Copy]) -> None:
        offered = keys_by_slot(self.reading, self.scope)
        held = keys_by_slot(self.writing, self.scope.in_target())
        for each in broken:
            slots = each.slot_set()
            each.history.keys = sum(held[slot] for slot in slots)
            candidate = Copy(sum(offered[slot] for slot in slots))
            if (
                same := primaries.get(each.name)
            ) and same.previous_id:  # no failover: it has the same address
                candidate.add_ancestor(same.previous_id, same.previous_offset, True)
            if reason := objection(candidate, each.history):
                raise self.refusal(f"{each.name} has lost data: {reason}")

    def unrelated_slots(self, source: InfoSnapshot, known: Sequence[ShardPosition]) -> set[int]:
        """The slots of the primaries that have no history in common with any followed shard."""
        slots: set[int] = set()
        for shard in data_shards(self.reading.system):
            fields = source.nodes.get(shard.primary.address, {})
            if not any(each.is_related_to(fields) for each in known):
                slots |= slots_in(ranges_of(shard))
        return slots

    def check_contents(self, broken: list[ShardPosition], unrelated: set[int]) -> None:
        """Raise DataError if copied keys in the `unrelated` slots are missing or different in the source.

        Keys that only the source has are ignored: copying them overwrites nothing.
        """
        suspects = [each for each in broken if each.history.replication_id and each.slot_set() & unrelated]
        if not suspects:
            return
        slots = unrelated & slots_in(found for each in suspects for found in each.slots)
        changed = Losses()
        with closing(self.comparer.compare()) as comparison:
            for name, what in comparison.differing_keys():
                if what not in (MISSING, OTHER_BOOKKEEPING) and key_slot(name[1]) in slots:
                    changed.add("copied keys are missing or different there", label(*name))
        if changed.counts:
            names = ", ".join(each.name for each in suspects)
            keys = "; ".join(loss_lines(changed))
            raise self.refusal(f"{names} has a new replication history, and may have lost writes: {keys}")

    def refusal(self, text: str) -> DataError:
        return DataError(
            f"{text}. The copy has stopped, and {self.writing.target} keeps its keys. To discard them, run it "
            "again with --replace --allow-shrink"
        )
