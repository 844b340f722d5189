"""Plans what `restore --exact` removes from a target, whether that is a server, a cluster or a file.

Invariants: nothing is removed outside the databases and slots that the source covers. If most of the selected keys of a
database in one shard are to be removed or to get another value, the caller saves them first (`removed_keys.py`). That
depends only on counts, not on why the source differs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.ops.common.amounts import number_of
from gossamer.ops.data.dataset import DataError, KeyTally, Part, label
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.surplus import Keys, beyond
from gossamer.rdb.transfer.entry_batches import keys_by_node

UNFINISHED: Final = "a restore or copy into the source had not finished, so keys may be missing"
UNCOVERED: Final = "keys are kept, because the source does not cover their slot or database"

KeyCounts = Mapping[tuple[str, int], int]  # by the name of a shard, and by database
ByShard = Callable[[list[bytes]], Mapping[str, list[bytes]]]


class Coverage:
    """The slots and databases for which a source knows all keys."""

    def __init__(self, parts: Sequence[Part]) -> None:
        shards = [part.covered_slots if part.slots is None else part.slots for part in parts]
        self.is_cluster = None not in shards
        self.count = len(shards)
        self.owners = [self.count if self.is_cluster else 0] * SLOT_COUNT  # `count`: no part has the slot
        for index, slots in enumerate(shards if self.is_cluster else ()):
            for first, last in slots or ():
                self.owners[first : last + 1] = [index] * (last + 1 - first)
        self.has_all_slots = self.count not in self.owners

    def split(self, keys: list[bytes]) -> list[list[bytes]]:
        """The keys of each source shard, and last those of none."""
        return keys_by_node(keys, self.owners, self.count + 1) if self.is_cluster else [keys, []]


class RemovalPlan:
    """The keys to remove. `find` needs the reader to have finished its pass."""

    def __init__(self, reader: DataReader, is_target_cluster: bool) -> None:
        self.reader = reader
        self.scope = scope = reader.scope
        self.coverage = Coverage(reader.parts)
        # Most clusters can have only database 0, so they say nothing about a standalone server's others.
        self.covers_every_db = is_target_cluster or not self.coverage.is_cluster or scope.in_target().db >= 0
        self.covers_libraries = scope.is_whole() and self.coverage.has_all_slots
        self.covers_definitions = (
            not scope.patterns
            and scope.covers_db(0)
            and scope.target_db(0) == 0
            and self.coverage.has_all_slots
        )
        self.log = KeyLog()
        self.overwritten = KeyLog()  # the keys that get another value; the caller adds them
        self.is_most = False  # of the selected keys of a database, in a shard of the target or of the source

    def split(self, db_index: int, keys: list[bytes]) -> list[list[bytes]]:
        """Like `Coverage.split`, for keys of any database."""
        is_covered = self.covers_every_db or db_index in (0, *self.reader.databases)
        return self.coverage.split(keys) if is_covered else [keys]

    def selected(
        self, held: Iterable[Keys], counts: Counter[tuple[str, int]], by_shard: ByShard
    ) -> Iterator[Keys]:
        """Each selected key once. Those that the source covers are added to `counts`."""
        selection = self.scope.in_target().selection
        matching = ((db_index, selection.covered_keys(db_index, keys)) for db_index, keys in held)
        for db_index, keys in beyond(KeyLog(), matching):
            for group in filter(None, self.split(db_index, keys)[:-1]):
                counts.update({(name, db_index): len(each) for name, each in by_shard(group).items()})
            yield db_index, keys

    def count_selected(self, held: Iterable[Keys], before: KeyCounts, by_shard: ByShard) -> KeyCounts:
        counts: Counter[tuple[str, int]] = Counter()
        for _ in self.selected(held, counts, by_shard):
            pass
        return counts & Counter(before)

    def find(self, written: KeyLog, held: Iterable[Keys], before: KeyCounts, by_shard: ByShard) -> None:
        """Choose among the keys that the target holds. `before` counts all its keys from before the restore."""
        counts: Counter[tuple[str, int]] = Counter()
        for db_index, keys in beyond(written, self.selected(held, counts, by_shard)):
            *shards, uncovered = self.split(db_index, keys)
            for key in uncovered:
                self.reader.tally.notes.add(UNCOVERED, label(db_index, key))
            for group in filter(None, shards):
                self.log.append_keys(db_index, group, [])
        self.measure(written, counts & Counter(before), by_shard)

    def measure(self, written: KeyLog, selected: KeyCounts, by_shard: ByShard) -> None:
        """Set `is_most`, given how many keys of the target the restore selects."""
        lost: Counter[tuple[str, int]] = Counter()
        for log in (self.log, self.overwritten):
            for db_index, keys in log.by_database():
                lost.update({(name, db_index): len(each) for name, each in by_shard(keys).items()})
        self.is_most = any(2 * count > selected.get(name, 0) for name, count in lost.items())
        if lost and self.coverage.is_cluster and not self.is_most:
            # One shard of the source is a small part of a target that has fewer shards.
            overwritten = self.by_source_shard(self.overwritten)
            kept = self.by_source_shard(written) - overwritten
            self.is_most = bool(self.by_source_shard(self.log) + overwritten - kept)

    def by_source_shard(self, log: KeyLog) -> Counter[tuple[int, int]]:
        counts: Counter[tuple[int, int]] = Counter()
        for db_index, keys in log.by_database():
            counts.update({(i, db_index): len(each) for i, each in enumerate(self.coverage.split(keys))})
        return counts

    def check_source(self, target: str, is_half_restored: bool) -> None:
        """Raise DataError if the source is known not to be a whole data set."""
        remedy = f"those of {target} are kept; --exact --allow-shrink deletes them"
        if is_half_restored:
            raise DataError(f"{UNFINISHED}; {remedy}")
        # SCAN reads only the scope, so the source's own counts matter too.
        if self.log.count and not self.reader.tally.read and not any(p.databases for p in self.reader.parts):
            raise DataError(f"the source has no keys, so {remedy}")

    def reason_to_save(self) -> str:
        logs = {"overwrite": self.overwritten, "delete": self.log}
        verbs = " or ".join(verb for verb, log in logs.items() if log.count)
        whole = "the selected keys of a database" if self.scope.patterns else "a database"
        count = self.overwritten.count + self.log.count
        keys = number_of(count, f"key to {verbs} includes", f"keys to {verbs} include")
        return f"the {keys} most of {whole} or shard"

    def close(self) -> None:
        self.log.close()
        self.overwritten.close()


def note_deleted(tally: KeyTally, what: str, names: Iterable[bytes], is_dry_run: bool) -> None:
    text = f"{what} that the source does not have {'would be' if is_dry_run else 'were'} deleted"
    for name in names:
        tally.notes.add(text, name)
