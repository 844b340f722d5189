"""Stops a live copy before a source that has lost data deletes the same data from the target.

A live copy (live_copy.py) keeps a target equal to a running source.
After a break in a shard's replication history, its keys are compared with the target's. The copy stops if a loss is
proven (restarts.py); otherwise the target's differing keys are saved in a file, and it goes on. The histories are saved
in a key of the target (copy_marker.py), so they survive a restart of the copy. So does a refusal, because the source's
next restart or write destroys the proof.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import islice
from typing import Final

from gossamer.base.copies import CONTINUES, Copy, relation
from gossamer.base.crc16 import key_slot
from gossamer.ops.backup.census import is_almost_empty
from gossamer.ops.backup.restarts import is_proven, proof_of_loss
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.discovery import SLOTS, Shard, System, covered_slots
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.reports import NO_INFO
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.data.compare import EXTRA, MISSING, OTHER_BOOKKEEPING, Comparison
from gossamer.ops.data.dataset import DataError, KeyTally, Name, label, loss_lines
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.server_info import may_have_expiring_sets
from gossamer.ops.data.shards import data_shards
from gossamer.ops.data.snapshot_file import SnapshotFile, writing
from gossamer.rdb.format import VERSION_LAST, VERSION_WITH_MEMBER_EXPIRY
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses

BATCH_KEYS: Final = 1000
REFUSED: Final = "refused"
EMPTIED_MIN_KEYS: Final = 100  # fewer may be a queue that was drained just after the restart


class SourceLostData(DataError):
    """The source may not replace the target's data."""


@dataclass
class ShardPosition:
    """A source shard, and the position in its replication history that the target has reached."""

    name: str  # the address of its primary
    slots: list[tuple[int, int]]  # first and last of each range
    history: Copy
    process: str = ""  # the run ID of its primary
    is_exact: bool = True  # the target had every write when the stream ended
    is_refused: bool = False  # a source was seen to have lost some of these writes

    def is_continued_by(self, candidate: Copy) -> bool:
        return relation(candidate, self.history) == CONTINUES


def ranges_of(shard: Shard) -> list[tuple[int, int]]:
    return shard.primary.slots if shard.primary.node_id else [(0, SLOTS - 1)]


def record_of(shards: Iterable[ShardPosition]) -> bytes:
    rows = []
    for shard in shards:
        row = [shard.name, shard.slots, shard.history.replication_id, shard.history.offset, shard.process]
        rows.append([*row, REFUSED] if shard.is_refused else row)
    return json.dumps(rows).encode()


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
                is_refused=REFUSED in flags,
            )
            for name, slots, history, offset, process, *flags in json.loads(record)
        ]
    except ValueError, TypeError:
        shards = []
    return shards or [
        ShardPosition(str(s.primary.address), ranges_of(s), Copy(0)) for s in data_shards(source)
    ]


def endangered(comparison: Comparison, slots: set[int]) -> Iterator[tuple[Name, Loss]]:
    """The target's keys in these slots that a repair would delete or overwrite."""
    for name, what in comparison.differing_keys():
        if what not in (MISSING, OTHER_BOOKKEEPING) and key_slot(name[1]) in slots:
            yield name, what


class SourceGuard:
    def __init__(self, job: CopyJob) -> None:
        self.job = job
        self.reading, self.writing = job.reading, job.writing
        self.directory = ""  # for the keys that it saves; by default, the temporary one
        # The shards whose streams have ended. Cleared once every shard is followed again.
        self.dropped: list[ShardPosition] = []
        self.unrecognized = ""  # the side of a restarted copy that may be another system by now
        # The last check that passed: number of dropped shards, source processes.
        self.accepted: tuple[int, set[str]] = (0, set())

    def clear(self) -> None:
        self.dropped, self.accepted = [], (0, set())

    def extend(self, reached: Copy) -> None:
        """The target may have the writes up to this position, which is beyond the recorded one."""
        for each in self.dropped:
            if each.history.replication_id == reached.replication_id and each.history.offset < reached.offset:
                each.history, self.accepted = reached, (0, set())

    def check(self, running: Sequence[ShardPosition] = ()) -> None:
        """Raise DataError unless the source may replace what the target has of the dropped shards."""
        while self.dropped:
            source = InfoSnapshot(self.reading)
            if self.accepted == (len(self.dropped), source.processes()):
                return
            histories = {address: fields.copy() for address, fields in source.nodes.items()}
            broken = [each for each in self.dropped if not any(map(each.is_continued_by, histories.values()))]
            for shard in data_shards(self.reading.system):
                history = histories.get(shard.primary.address, Copy(0))
                if not any(each.is_continued_by(history) for each in [*self.dropped, *running]):
                    for each in broken:
                        if slots := covered_slots(each.slots) & covered_slots(ranges_of(shard)):
                            try:
                                self.check_shard(each, shard, history, slots)
                            except SourceLostData:
                                self.remember_refusal(each)
                                raise
            self.accepted = len(self.dropped), source.processes()

    def check_restart(self, unrecognized: str) -> None:
        """Like `check`. The marker alone does not permit discarding keys if it is about another system."""
        self.unrecognized = unrecognized
        self.check()
        if unrecognized:
            changed = Losses()
            with closing(self.job.compare()) as comparison:
                for name, _ in endangered(comparison, set(range(SLOTS))):
                    changed.add(Loss("keys of the target would be deleted or overwritten"), label(*name))
            if changed.counts:
                raise self.refusal(
                    f"the {unrecognized} has restarted since the interrupted copy, or is another system: "
                    + "; ".join(loss_lines(changed))
                )
        self.unrecognized = ""

    def remember_refusal(self, copied: ShardPosition) -> None:
        copied.is_refused = True

    def check_shard(self, copied: ShardPosition, shard: Shard, history: Copy, slots: set[int]) -> None:
        address = shard.primary.address
        if str(address) == copied.name and history.previous_id == copied.history.replication_id != "":
            lost = f"{number_of(copied.history.offset - history.previous_offset, 'byte')} of the replication history"
            raise self.refusal(f"{address} has lost data: it restarted without the last {lost}")
        with closing(self.job.compare()) as comparison:
            changed, missing = Losses(), 0
            for name, what in endangered(comparison, slots):
                changed.add(Loss("copied keys are missing or different there"), label(*name))
                missing += what == EXTRA
            if not changed.counts:
                return
            keys, left = "; ".join(loss_lines(changed)), min(history.keys, comparison.source_keys)
            info = self.reading.on_primaries(lambda link: info_of(link, "all")).get(address, NO_INFO)
            has_restarted = copied.process not in ("", info.run_id)
            if missing >= EMPTIED_MIN_KEYS and is_almost_empty(missing + left, left):
                raise self.refusal(f"{address} has lost data, and is almost empty: {keys}")
            if has_restarted and copied.is_exact and is_proven(proof_of_loss(info), missing > 0):
                raise self.refusal(f"{address} has lost data in a restart: {keys}")
            if copied.is_refused:
                raise self.refusal(f"{address} has lost data earlier: {keys}")
            if self.unrecognized:  # `check_restart` refuses, and does not record that as a loss of the source
                return
            text = f"warning: {address} has a new replication history, and may have lost writes: {keys}"
            if not is_dry_run():
                path = self.save(name for name, _ in endangered(comparison, slots))
                text += f". The copy goes on, and their earlier values are in {path}"
            self.job.print_line(text)

    def save(self, names: Iterator[Name]) -> str:
        """Write keys of the target into a new RDB file. Returns its path."""
        directory = self.directory or tempfile.gettempdir()
        with writing(directory):
            os.makedirs(directory, 0o700, exist_ok=True)
            path, tally = (
                tempfile.mkdtemp(prefix="gossamer-copy-", dir=directory) + "/replaced.rdb",
                KeyTally(),
            )
        infos = self.writing.on_primaries(lambda link: info_of(link, "all")).values()
        version = VERSION_WITH_MEMBER_EXPIRY if any(map(may_have_expiring_sets, infos)) else VERSION_LAST
        with SnapshotFile(path, version) as file:
            while batch := list(islice(names, BATCH_KEYS)):
                for _, entry in KeyReader(self.writing).read(batch):
                    if entry is not None:
                        file.add(entry, tally)
            if tally.losses.counts:
                raise self.refusal(f"cannot save the differing keys: {'; '.join(loss_lines(tally.losses))}")
            file.finish()
        return path

    def refusal(self, text: str) -> SourceLostData:
        return SourceLostData(
            f"{text}. The copy has stopped, and {self.writing.target} keeps its keys. To discard them, run it "
            "again with --replace --allow-shrink"
        )
