"""Finds out what a restore would overwrite and delete in a live system, before its first write.

It reads the source once more than the restore itself does, and compares each value with the target's.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Sequence
from contextlib import closing
from functools import partial

from gossamer.ops.backup.aof_source import ChunkReader
from gossamer.ops.backup.restore_source import (
    BackupRestoreOptions,
    check_duplicates,
    is_half_restored,
    is_incomplete,
    timed_batches,
)
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.data.conflicts import absent_keys, already_held
from gossamer.ops.data.dataset import DataError, KeyTally, Part, PrintLine
from gossamer.ops.data.destination import check_databases
from gossamer.ops.data.expiry import by_clock
from gossamer.ops.data.live_source import is_forbidden
from gossamer.ops.data.partitions import KeyLog, Partitions
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.removal import KeyCounts, RemovalPlan
from gossamer.ops.data.removed_keys import NOWHERE, save_removed, write_live_keys
from gossamer.ops.data.router import Interrupted, SystemRouter
from gossamer.ops.data.shards import SlotsMoved
from gossamer.ops.data.sources import CHUNK_BYTES
from gossamer.ops.data.surplus import Keys, held_keys
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import keys_of


def make_repeatable(part: Part) -> None:
    """Copy a pipe into a temporary file, so that it can be read twice."""
    chunks = Partitions()
    weakref.finalize(part, chunks.close)
    with closing(part.opener()) as pipe:
        while data := pipe.read(CHUNK_BYTES):
            chunks.write(0, data)
    part.opener, part.size_bytes, part.is_repeatable = lambda: ChunkReader(chunks.read(0)), chunks.end, True


def by_shard(router: SystemRouter, keys: list[bytes]) -> dict[str, list[bytes]]:
    return {str(address): group for address, group in router.by_owner(keys).items()}


class Preview:
    """Call `check`, then `save`. Both raise DataError, after which nothing may be written."""

    def __init__(
        self,
        parts: Sequence[Part],
        router: SystemRouter,
        options: BackupRestoreOptions,
        progress: Progress,
        print_line: PrintLine,
    ) -> None:
        self.router = router
        self.options = options
        self.print_line = print_line
        self.scope = options.scope()
        self.reader = DataReader(parts, self.scope, KeyTally(), progress)
        self.plan = RemovalPlan(self.reader, router.is_cluster())
        self.source_keys = KeyLog()
        self.shared = 0  # keys that both sides have
        self.identical = 0  # those of them that are known to have the same value
        self.compares = options.removed_directory != NOWHERE or options.needs_one_database()

    def check(self, before: KeyCounts) -> None:
        options, target = self.options, str(self.router.target)
        self.read_source()
        check_duplicates(self.reader, options)
        for part in () if options.allows_loss else self.reader.parts:
            if part.missing:
                raise DataError(
                    f"{target} is unchanged, because the replay of {part.name} has missing keys ({part.missing}); "
                    "--allow-loss restores the others"
                )
        self.find_losses(before)
        if options.is_exact and not options.allows_shrink:
            self.plan.check_source(target, is_half_restored(self.reader))
        if options.needs_one_database():
            self.check_chosen_database()

    def read_source(self) -> None:
        reader, checked = self.reader, set[int]()
        with closing(timed_batches(reader, self.options.ttl, partial(by_clock, self.router))) as batches:
            for batch in batches:
                if reader.databases - checked:
                    if self.options.needs_one_database():
                        self.scope.for_one_database(reader.databases)
                    check_databases(self.router, self.scope, reader.databases - checked)
                    checked |= reader.databases
                self.source_keys.append_keys(batch[0].db_index, keys_of(batch), [])
                self.compare(batch)

    def compare(self, batch: list[Entry]) -> None:
        if not self.compares:
            return
        db_index = batch[0].db_index
        try:
            absent = set(absent_keys(self.router, db_index, keys_of(batch)))
            shared = [entry for entry in batch if entry.key not in absent]
            self.shared += len(shared)
            are_held = list(already_held(self.router, shared))
        except DataError as error:
            if not is_forbidden(error) and not isinstance(error, Interrupted):
                raise
            self.print_line(f"warning: values are overwritten without being saved: {error}")
            self.compares, self.identical = False, 0
            self.plan.overwritten.close()
            self.plan.overwritten = KeyLog()
            return
        self.identical += sum(are_held)
        if differing := [entry.key for entry, is_held in zip(shared, are_held, strict=True) if not is_held]:
            self.plan.overwritten.append_keys(db_index, differing, [])

    def find_losses(self, before: KeyCounts) -> None:
        plan, split = self.plan, partial(by_shard, self.router)
        held: Iterable[Keys] = held_keys(self.router, self.scope.in_target())
        if self.options.is_exact and not is_incomplete(self.reader, self.options):
            plan.find(self.source_keys, held, before, split)
            return
        if self.scope.patterns and plan.overwritten.count:
            try:
                before = plan.count_selected(held, before, split)
            except (Refused, SlotsMoved):  # a restore that deletes nothing does not depend on SCAN
                before = plan.count_selected(self.source_keys.by_database(), before, split)
        plan.measure(self.source_keys, before, split)

    def check_chosen_database(self) -> None:
        """The target's address names a database, and the source has keys in one other. Is that the one meant?

        It is if the target's database is evidently a copy of it. Database 0 is where keys are by default, so for it
        a common key name is enough.
        """
        wanted, replaced = self.scope.into_db, self.shared - self.identical + self.plan.log.count
        for found in self.reader.databases - {wanted} if replaced else ():
            is_copy = self.identical > replaced or (found == 0 and self.shared > 0)
            if not is_copy or any(wanted in part.earlier_databases for part in self.reader.parts):
                raise DataError(
                    f"the source has {'matching ' * bool(self.scope.patterns)}keys only in database {found}, "
                    f"which would replace {number_of(replaced, 'key')} of database {wanted} in {self.router.target}; "
                    f"if you mean that, pass --db {found}"
                )

    def save(self) -> KeyLog | None:
        """If most keys would be lost, save them and return their names. The caller closes the result."""
        plan = self.plan
        if not plan.is_most:
            return None
        lost = KeyLog()
        with cleanup_on_error(lost.close):
            for log in (plan.overwritten, plan.log):
                for db_index, keys in log.by_database():
                    lost.append_keys(db_index, keys, [])
            write = partial(write_live_keys, self.router, lost, self.print_line)
            save_removed(self.options.removed_directory, plan.reason_to_save(), write, self.print_line)
        return lost

    def close(self) -> None:
        self.plan.close()
        self.source_keys.close()
