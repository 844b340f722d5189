"""Exports the keys that a preview has found, as an RDB file or as CSV.

The file is written to a spool, and offered only once it is complete. Values are read as the other tools read them
(ops/data/key_reader.py), a few megabytes at a time.
"""

from __future__ import annotations

import marshal
from collections.abc import Iterator
from itertools import groupby
from typing import Final

from gossamer.datatypes.back_lengths import LONG, UNKNOWN
from gossamer.ops.browse.editing.bulk import check_preview
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.key_index import KeyRow
from gossamer.ops.browse.scans.key_scan import KeyScan
from gossamer.ops.browse.source import SourceRouter
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.transfer.csv_rows import CsvRows
from gossamer.ops.browse.transfer.problems import problem_lines
from gossamer.ops.browse.transfer.spool import Spool, SpoolReader
from gossamer.ops.data.dataset import KeyTally, label
from gossamer.ops.data.key_reader import KeyReader, make_entry
from gossamer.ops.data.series_rules import recover_rules
from gossamer.ops.data.snapshot_file import SnapshotFile
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, VERSION_WITH_MEMBER_EXPIRY, common_version
from gossamer.rdb.loss import Loss
from gossamer.rdb.packed.ambiguous import form_notice, form_of_value, is_stream
from gossamer.rdb.transfer.entries import Entry, oldest_version

BATCH_KEYS: Final = 1000
LENGTH_BYTES: Final = 8
GONE: Final = Loss("skipped, because they are gone since the preview, or have another type or TTL")
WITHOUT_RULES: Final = Loss("time series without their compaction rules, which could not be read")


class SpooledSnapshot(SnapshotFile):
    def __init__(self, spool: Spool, version: int, back_lengths: int) -> None:
        self.spool = spool
        super().__init__("-", version, back_lengths=back_lengths)

    def write(self, data: bytes) -> None:
        self.spool.write(data)

    def finish(self) -> None:
        self.writer.end()


class HeldEntries:
    """Keeps entries on disk until all are read: the header of an RDB file has the version that they need."""

    def __init__(self) -> None:
        self.spool = Spool()
        self.versions = {VERSION_OLDEST_WRITTEN}
        self.back_lengths = UNKNOWN  # of the streams; see datatypes/back_lengths.py

    def add(self, entry: Entry) -> None:
        self.versions.add(int(oldest_version(entry.value_type)))
        if entry.is_protected:
            self.versions.add(VERSION_WITH_MEMBER_EXPIRY)
        if self.back_lengths == UNKNOWN and is_stream(entry.value_type):
            self.back_lengths = form_of_value(entry.value_type, entry.value)
        record = marshal.dumps(
            (
                (entry.db_index, entry.key),
                entry.value_type,
                entry.value,
                entry.expire_at_ms,
                -1,
                -1,
                entry.is_protected,
            )
        )
        self.spool.write(len(record).to_bytes(LENGTH_BYTES, "little") + record)

    def __iter__(self) -> Iterator[Entry]:
        reader = SpoolReader(self.spool)
        while length := reader.read(LENGTH_BYTES):
            yield make_entry(*marshal.loads(reader.read(int.from_bytes(length, "little"))))


class Export(Job):
    """`file` is None until the export is complete."""

    def __init__(self, preview: KeyScan, expected: int, file_format: str) -> None:
        super().__init__()
        check_preview(preview, expected)
        if file_format not in ("rdb", "csv"):
            raise BrowseError("The format must be rdb or csv.")
        self.preview = preview
        self.format = file_format
        self.total = expected
        self.done = 0
        self.tally = KeyTally()
        self.problems: list[str] = []
        self.file: Spool | None = None

    def work(self) -> None:
        file = Spool()
        with self.new_router(self.preview.source) as router:
            (self.write_rdb if self.format == "rdb" else self.write_csv)(router, file)
        self.problems += problem_lines(self.tally)
        if not self.tally.written:
            raise BrowseError("No key could be exported.")
        self.file = file

    def write_rdb(self, router: SourceRouter, file: Spool) -> None:
        at_ms, held = router.source.frozen_ms or router.now_ms(b""), HeldEntries()
        for _, entry in self.entries(router):
            if not router.source.is_gossamer() and not recover_rules(router, entry):
                self.tally.losses.add(WITHOUT_RULES, label(entry.db_index, entry.key))
            held.add(entry)
        back_lengths = LONG if held.back_lengths == UNKNOWN else held.back_lengths
        snapshot = SpooledSnapshot(file, common_version(list(held.versions)), back_lengths)
        snapshot.at_ms = at_ms
        snapshot.writer.aux(b"ctime", b"%d" % (at_ms // 1000))
        for number, entry in enumerate(held):
            snapshot.add(entry, self.tally)
            if number % BATCH_KEYS == 0:
                self.pause()
        snapshot.finish()
        if snapshot.writer.output.is_ambiguous:
            self.problems.append(form_notice(back_lengths))

    def write_csv(self, router: SourceRouter, file: Spool) -> None:
        rows = CsvRows(file.write, self.tally.losses)
        for kind, entry in self.entries(router):
            rows.add(kind, entry)
            self.tally.written += 1
        rows.flush()

    def entries(self, router: SourceRouter) -> Iterator[tuple[str, Entry]]:
        """The previewed keys that have the same type and still pass the filter, each with its type."""
        reader = KeyReader(router, self.tally)
        for batch in self.preview.index.batches(BATCH_KEYS):
            for db_index, rows in groupby(sorted(batch, key=lambda row: row.db), lambda row: row.db):
                yield from self.read(reader, router, db_index, list(rows))
            self.pause(router.source.scan_delay_s(4 * len(batch)))

    def read(
        self, reader: KeyReader, router: SourceRouter, db_index: int, rows: list[KeyRow]
    ) -> Iterator[tuple[str, Entry]]:
        kinds = {row.key: row.type for row in rows}
        passing = self.preview.passing(router, None, db_index, list(kinds))
        for _, entry in reader.read([(db_index, key) for key, kind, _ in passing if kind == kinds[key]]):
            self.record_progress()
            if entry is not None:
                self.done += 1
                yield kinds.pop(entry.key), entry
        for key in kinds:
            self.done += 1
            self.tally.losses.add(GONE, label(db_index, key))

    def status(self) -> Document:
        return {
            **super().status(),
            "total": self.total,
            "examined": self.done,
            "exported": self.tally.written,
            "size_bytes": self.file and self.file.size_bytes,
            "problems": self.problems,
        }
