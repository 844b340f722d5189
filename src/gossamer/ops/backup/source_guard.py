"""Stops a live copy before a source that has lost data deletes the same data from the target.

Owns the key counts that `base/copies.py` decides by. They are taken from both systems by SCAN, for the copied
keys of one shard, and only after a break in its replication history, so resharding does not distort them. The
histories outlast the process in the target's marker key.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import CONTINUES, Copy, objection, relation
from gossamer.base.crc16 import key_slot
from gossamer.ops.common.discovery import SLOTS, Shard, System, as_list
from gossamer.ops.data.dataset import DataError, Scope
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import RouterLink, SystemRouter
from gossamer.ops.data.server_info import copy_in, databases_of
from gossamer.ops.data.shards import data_shards

SCAN_COUNT: Final = 1000


@dataclass
class Followed:
    """What the target has of one shard."""

    name: str  # the address of its primary
    slots: list[tuple[int, int]]  # first and last of each range
    history: Copy

    def is_continued_by(self, candidate: Copy) -> bool:
        return relation(candidate, self.history) == CONTINUES


def ranges_of(shard: Shard) -> list[tuple[int, int]]:
    return shard.primary.slots if shard.primary.node_id else [(0, SLOTS - 1)]


def record_of(shards: Iterable[Followed]) -> bytes:
    return json.dumps(
        [[s.name, s.slots, s.history.replication_id, s.history.offset] for s in shards]
    ).encode()


def recorded(record: bytes, source: System) -> list[Followed]:
    """What an interrupted copy had followed. Without a record: the present shards, with unknown histories."""
    try:
        shards = [
            Followed(str(name), [(int(a), int(b)) for a, b in slots], Copy(0, str(history), int(offset)))
            for name, slots, history, offset in json.loads(record)
        ]
    except (ValueError, TypeError):
        shards = []
    return shards or [Followed(str(s.primary.address), ranges_of(s), Copy(0)) for s in data_shards(source)]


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
    def __init__(self, reading: SystemRouter, writing: SystemRouter, scope: Scope) -> None:
        self.reading = reading
        self.writing = writing
        self.scope = scope
        self.dropped: list[Followed] = []  # shards whose streams have ended, until all are followed again
        self.accepted: tuple[int, set[str]] = (0, set())  # how many of them, and of which processes

    def clear(self) -> None:
        self.dropped, self.accepted = [], (0, set())

    def check(self) -> None:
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
            self.accepted = len(self.dropped), info_snapshot.processes()

    def check_counts(self, broken: list[Followed], primaries: dict[str, Copy]) -> None:
        offered = keys_by_slot(self.reading, self.scope)
        held = keys_by_slot(self.writing, self.scope.in_target())
        for each in broken:
            slots = [slot for first, last in each.slots for slot in range(first, last + 1)]
            each.history.keys = sum(held[slot] for slot in slots)
            candidate = Copy(sum(offered[slot] for slot in slots))
            if (
                same := primaries.get(each.name)
            ) and same.previous_id:  # no failover: it has the same address
                candidate.add_ancestor(same.previous_id, same.previous_offset, True)
            if reason := objection(candidate, each.history):
                raise DataError(
                    f"{each.name} has lost data: {reason}. The copy has stopped, and {self.writing.target} "
                    "keeps its keys. To discard them, run it again with --replace --allow-shrink"
                )
