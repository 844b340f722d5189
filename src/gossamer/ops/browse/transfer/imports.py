"""Imports the keys of an uploaded RDB file, as `gossamer restore` writes them.

A preview reads the whole file, so that damage is found before anything is written. An import replaces only keys that
existed in its preview, and only if the user chose that.
"""

from __future__ import annotations

import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Final

from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.key_index import KeyIndex, KeyRow
from gossamer.ops.browse.scans.key_scan import PAGE_ROWS, key_document
from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.transfer.problems import page_lines, problem_lines
from gossamer.ops.browse.transfer.spool import Spool, SpoolReader
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import unless_denied
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.conflicts import absent_keys
from gossamer.ops.data.dataset import KeyTally, Part, Scope
from gossamer.ops.data.digest import WITH_FIELD_EXPIRY
from gossamer.ops.data.expiry import by_clock
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.sources import Source, SourceError
from gossamer.ops.data.writer import KeyWriter, decoding
from gossamer.ops.restore.source import timed_batches
from gossamer.rdb.format import TYPE_MODULE_2
from gossamer.rdb.input import Input
from gossamer.rdb.registry import TYPES, kind_of
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import of_types
from gossamer.rdb.transfer.entry_times import has_field_expiring_after, with_fields_expiring
from gossamer.rdb.types.expiring_sets import is_expiring_set
from gossamer.rdb.types.modules import module_type_name

TTL_MODES: Final = ("shift", "keep", "drop-all")  # as for `gossamer restore --ttl`
NOT_IMPORTED: Final = (
    "Its function libraries and search indexes are not imported; `gossamer restore` loads them."
)


class Upload(Job):
    """A file that arrives in pieces. It is a job only so that it is kept and dropped like one."""

    def __init__(self, name: str, size_bytes: int) -> None:
        super().__init__()
        if size_bytes > (free_bytes := shutil.disk_usage(tempfile.gettempdir()).free) // 2:
            raise BrowseError(
                f"The file needs over half of the {size_text(free_bytes)} that are free in TMPDIR; "
                "load it with `gossamer restore`."
            )
        self.name = name
        self.size_bytes = size_bytes
        self.spool = Spool()

    def work(self) -> None:
        pass

    def append(self, offset: int, data: bytes) -> None:
        with self.spool.lock:
            if offset != self.spool.size_bytes or offset + len(data) > self.size_bytes:
                raise BrowseError("A piece of the file is missing or was repeated; choose the file again.")
            self.spool.write(data)

    @contextmanager
    def reading(self, into_db: int, tally: KeyTally, progress: Progress) -> Iterator[DataReader]:
        if self.spool.size_bytes != self.size_bytes:
            raise BrowseError("The file has not arrived completely.")
        source = Source(self.name, self.size_bytes, partial(SpoolReader, self.spool))
        try:
            yield DataReader(
                [Part(self.name, self.size_bytes, 0, source.open)], Scope(into_db=into_db), tally, progress
            )
        except SourceError as error:
            raise BrowseError(str(error)) from None


def type_name(entry: Entry) -> str:
    """The reply that TYPE would give."""
    is_module = entry.value_type == TYPE_MODULE_2
    name = (
        module_type_name(Input(entry.value).unsigned())
        if is_module
        else TYPES[kind_of(entry.value_type)].name
    )
    return name.decode("latin-1")


def lacks_command(router: SourceRouter, name: str) -> bool:
    """Whether the server lacks a command; False if it does not say."""
    with unless_denied():
        return bool(router.call(router.target.database, b"", "COMMAND", "INFO", name) == [None])
    return False


class ImportPreview(Job):
    """Checks an upload, counts its keys, and finds those that exist. `into_db` is -1 for the file's databases."""

    def __init__(self, upload: Upload, target: DataSource, into_db: int) -> None:
        super().__init__()
        target.check_writable()
        self.upload = upload
        self.target = target
        self.into_db = into_db
        self.progress = Progress()
        self.counts: Counter[int] = Counter()
        self.existing = KeyIndex(b":")
        self.rows: list[Document] = []
        self.notes: list[str] = []
        self.expiring = self.expired = 0
        self.with_expired_fields = (
            0  # hashes and sets with elements that have expired since the file was made
        )
        self.expiring_later: Counter[str] = (
            Counter()
        )  # those with elements that expire later, by the command for that
        self.losing_field_ttls = 0  # those of them for which the server lacks that command

    def work(self) -> None:
        tally = KeyTally()
        with (
            self.new_router(self.target) as router,
            self.upload.reading(self.into_db, tally, self.progress) as reader,
            closing(reader.batches()) as batches,
        ):
            for entries in batches:
                self.examine(router, entries)
                self.examine_fields(entries, reader.taken_ms[0], router.now_ms(b""))
                self.pause(self.target.scan_delay_s(len(entries)))
            self.losing_field_ttls = sum(
                count for name, count in self.expiring_later.items() if lacks_command(router, name)
            )
        has_extras = reader.extras.libraries or reader.extras.modules
        self.notes = [*page_lines(tally.losses), *([NOT_IMPORTED] if has_extras else [])]

    def examine_fields(self, entries: list[Entry], taken_ms: int, at_ms: int) -> None:
        hashes = of_types(entries, list(WITH_FIELD_EXPIRY))
        with decoding():
            self.with_expired_fields += len(with_fields_expiring(hashes, taken_ms, at_ms))
            self.expiring_later.update(
                "SPEXPIREAT" if is_expiring_set(entry.value_type) else "HPEXPIREAT"
                for entry in hashes
                if has_field_expiring_after(entry, at_ms)
            )

    def examine(self, router: SourceRouter, entries: list[Entry]) -> None:
        db_index, at_ms = int(entries[0].db_index), router.now_ms(b"")
        keys = [entry.key for entry in entries]
        present = set(keys).difference(absent_keys(router, db_index, keys))
        with self.existing.lock:
            unseen = self.existing.unseen(db_index, list(present))
            self.existing.add([KeyRow(key, db_index, "", -1, 0) for key in unseen])
            self.counts[db_index] += len(entries)
        self.expiring += sum(entry.expire_at_ms >= 0 for entry in entries)
        self.expired += sum(0 <= entry.expire_at_ms <= at_ms for entry in entries)
        self.rows = self.rows + [
            {**key_document(entry.key, db_index, type_name(entry)), "exists": entry.key in present}
            for entry in entries[: PAGE_ROWS - len(self.rows)]
        ]

    def status(self) -> Document:
        status = super().status()
        with self.existing.lock:
            counts = self.counts.copy()
        return {
            **status,
            "total": self.upload.size_bytes,
            "examined": self.progress.done_bytes,
            "keys": counts.total(),
            "databases": sorted(counts),
            "existing": self.existing.folder(b"").keys,
            "expiring": self.expiring,
            "expired": self.expired,
            "with_expired_fields": self.with_expired_fields,
            "with_expiring_fields": self.expiring_later.total(),
            "losing_field_ttls": self.losing_field_ttls,
            "lacks_field_ttls": self.losing_field_ttls > 0,
            "rows": self.rows,
            "notes": self.notes,
        }


class Import(Job):
    pauses_unwatched = False

    def __init__(
        self, preview: ImportPreview, expected: int, replaces: bool, ttl: str, on_end: Callable[[], None]
    ) -> None:
        super().__init__()
        if preview.state != "complete" or preview.counts.total() != expected:
            raise BrowseError("The preview is not complete, or has changed; look at it again.")
        if ttl not in TTL_MODES:
            raise BrowseError(f"The TTL mode must be one of {', '.join(TTL_MODES)}.")
        self.preview: ImportPreview | None = preview
        self.total = expected
        self.replaces = replaces
        self.ttl = ttl
        self.on_end = on_end
        self.tally = KeyTally()
        self.problems: list[str] = []

    def work(self) -> None:
        preview, self.preview = self.preview, None  # a finished job does not keep the file
        assert preview is not None
        try:
            with preview.target.changing(), self.new_router(preview.target) as router:
                self.pause()  # the job may have been stopped while it waited for the server
                self.write(preview, router)
        finally:
            self.problems = problem_lines(self.tally)
            self.on_end()

    def write(self, preview: ImportPreview, router: SourceRouter) -> None:
        adding, replacing = KeyWriter(router, self.tally, False), KeyWriter(router, self.tally, True)
        with (
            preview.upload.reading(preview.into_db, self.tally, Progress()) as reader,
            closing(timed_batches(reader, self.ttl, partial(by_clock, router))) as batches,
        ):
            for entries in batches:
                keys = [entry.key for entry in entries]
                new = set(preview.existing.unseen(entries[0].db_index, keys) if self.replaces else keys)
                for writer in (adding, replacing):
                    writer.add_all([entry for entry in entries if (entry.key in new) == (writer is adding)])
                    writer.flush()  # so that the counts are exact if the job is stopped
                self.pause(preview.target.scan_delay_s(4 * len(entries)))

    def status(self) -> Document:
        status, tally = super().status(), self.tally
        counts = {
            "imported": tally.written,
            "identical": tally.identical,
            "skipped": tally.existing,
            "expired": tally.expired,
            "rejected": tally.rejected,
        }
        return {
            **status,
            **counts,
            "total": self.total,
            "examined": sum(counts.values()),
            "problems": self.problems,
        }
