"""A scan: finds the keys that pass a filter, measures them, and keeps them for the key tree and the memory report."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.key_filter import TTL_FILTERS, NameFilter, ScanFilter
from gossamer.ops.browse.scans.key_index import KeyIndex, KeyRow
from gossamer.ops.browse.scans.memory import LARGEST, MemoryReport, ttl_group
from gossamer.ops.browse.scans.walk import KeyWalk
from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import Document, escape
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.data.router import Request
from gossamer.resp.pipelines import key_requests
from gossamer.resp.reply_reader import ErrorReply

PAGE_ROWS: Final = 100
STEM_KEYS_MIN: Final = 10  # to become a folder
REBUILD_BATCH: Final = 5000
NAME_MAX_BYTES: Final = 16 << 10  # a longer key does not fit into a URL
RENEWAL_FACTOR: Final = 10
FIRST_ROWS_WAIT_S: Final = 0.25
# For these types, Redis and Valkey answer MEMORY USAGE without visiting the whole value.
SAMPLED_TYPES: Final = frozenset(
    "string list set zset hash stream array vectorset "
    "TSDB-TYPE MBbloom-- MBbloomCF CMSk-TYPE TopK-TYPE TDIS-TYPE".split()
)


def key_document(key: bytes, db_index: int, kind: str) -> Document:
    """What every list of keys shows."""
    return {
        "key": escape(key[:NAME_MAX_BYTES]),
        "too_long": len(key) > NAME_MAX_BYTES,
        "db": db_index,
        "type": kind,
    }


class KeyScan(Job):
    def __init__(self, source: DataSource, wanted: ScanFilter, separator: bytes) -> None:
        super().__init__()
        self.source = source
        self.filter = wanted
        self.is_costly = wanted == ScanFilter(db=wanted.db)
        self.index = KeyIndex(separator)
        self.report = MemoryReport(source.now_ms(), separator)
        self.router = SourceRouter(source, trusted=True)
        self.names = NameFilter(wanted, separator)
        self.walk = KeyWalk(self.router, self, self.names.pattern, wanted.db)
        self.begun_ms = now_ms()
        self.denied = self.unmeasured = 0
        self.may_measure = True
        self.is_report_outdated = False
        self.updated: set[tuple[int, bytes]] = set()

    def work(self) -> None:
        with self.router:
            known = [name for name in self.names.known_names() if self.names.accepts(*name)]
            for db_index, names in groupby(known, lambda name: name[0]):
                self.add(self.measure(self.router, None, db_index, [key for _, key in names]))
            if not self.names.needs_walk():
                return
            self.denied = 0  # the walk counts those that exist
            for address, db_index, keys in self.walk.batches():
                if not self.names.is_pattern_exact:
                    keys = [key for key in keys if self.names.accepts(db_index, key)]
                if unseen := self.index.unseen(db_index, keys):
                    self.add(self.measure(self.router, address, db_index, unseen))

    def add(self, rows: list[KeyRow]) -> None:
        with self.index.lock:
            if self.updated:  # the scan may have read these before they were changed
                rows = [row for row in rows if (row.db, row.key) not in self.updated]
            self.index.add(rows)
            self.report.add(rows)
            self.unmeasured += sum(not row.memory_bytes for row in rows)

    def update(self, db_index: int, key: bytes) -> None:
        """Read a key again after the user has changed it in the browser."""
        if self.names.accepts(db_index, key):
            with self.source.router() as router:
                rows = self.measure(router, None, db_index, [key])
            with self.index.lock:
                self.updated.add((db_index, key))
                if (old := self.index.remove(db_index, key)) is not None:
                    self.unmeasured -= not old.memory_bytes
                    self.is_report_outdated |= not self.report.remove(old)
                self.index.add(rows)
                self.report.add(rows, max(self.source.now_ms() - self.report.summary.now_ms, 0))
                self.unmeasured += sum(not row.memory_bytes for row in rows)

    def passing(
        self, router: SourceRouter, address: Address | None, db_index: int, keys: list[bytes]
    ) -> list[tuple[bytes, str, int]]:
        """The name, type and expiry time of the keys that exist, may be read and have the wanted type and TTL."""
        replies = self.query(router, address, db_index, [b"TYPE", b"PTTL"], keys)
        at_ms, groups = self.source.now_ms(), TTL_FILTERS[self.filter.ttl]
        found = []
        for key, kind, ttl_ms in zip(keys, replies[::2], replies[1::2], strict=True):
            if isinstance(kind, ErrorReply) or isinstance(ttl_ms, ErrorReply):
                error = kind if isinstance(kind, ErrorReply) else ttl_ms
                if error.code() != b"NOPERM" or b"to run the" in error.message:
                    raise Refused(router.owner_of(key), error)
                self.denied += 1
            elif (
                kind != b"none" and ttl_ms != -2 and self.filter.type in ("", name := kind.decode("latin-1"))
            ):
                if not self.filter.ttl or ttl_group(ttl_ms) in groups:
                    found.append((key, name, -1 if ttl_ms < 0 else min(at_ms + ttl_ms, (1 << 63) - 1)))
        return found

    def measure(
        self, router: SourceRouter, address: Address | None, db_index: int, keys: list[bytes]
    ) -> list[KeyRow]:
        """The rows of the keys that are `passing`."""
        found = self.passing(router, address, db_index, keys)
        measures_all = self.filter.measures_all or self.source.is_gossamer()
        measured = [
            key for key, name, _ in found if self.may_measure and (measures_all or name in SAMPLED_TYPES)
        ]
        answers = self.query(router, address, db_index, [b"MEMORY USAGE"], measured)
        sizes = {key: size for key, size in zip(measured, answers, strict=True) if isinstance(size, int)}
        if answers and all(isinstance(answer, ErrorReply) for answer in answers):
            self.may_measure = False
            self.walk.note(f"Memory is not shown: {escape(answers[0].message)}")
        return [KeyRow(key, db_index, name, expiry, sizes.get(key, 0)) for key, name, expiry in found]

    def query(
        self,
        router: SourceRouter,
        address: Address | None,
        db_index: int,
        commands: list[bytes],
        keys: list[bytes],
    ) -> list[Any]:
        """The replies to each command for each key: from `address` in one pipeline, or else with redirections."""
        if address is not None and keys:
            data, count = key_requests(commands, keys), len(keys) * len(commands)
            started_s = runtime.monotonic()
            replies: list[Any] | None = router.send(address, db_index, data, count).wait()
            self.walk.busy_s += runtime.monotonic() - started_s
            if replies and all(each.code() == b"NOPERM" for each in replies if isinstance(each, ErrorReply)):
                return replies
        requests = [Request(db_index, key, [(*each.split(), key) for each in commands]) for key in keys]
        router.run(requests)
        return [reply for request in requests for reply in request.replies]

    def is_outdated(self) -> bool:
        """Whether a page that opens now should get a new scan. The cheaper a scan is, the sooner it is repeated."""
        if not self.ended.is_set() or self.state != "complete":
            return self.ended.is_set()
        age_s, duration_s = runtime.monotonic() - self.ended_s, self.ended_s - self.started_s
        return self.source.kind == "live" and age_s > RENEWAL_FACTOR * duration_s

    def wait_for_rows(self) -> None:
        for _ in attempts(FIRST_ROWS_WAIT_S, 0.005):
            if self.index.depths or self.ended.is_set():
                break
        self.ended.wait(0.02)  # a small data set is then complete in the first answer

    def status(self, prefix: bytes = b"") -> Document:
        """The progress, and the totals of the keys that have a prefix."""
        status = super().status()  # first, so that a complete scan has its final counts
        _, keys, memory_bytes = self.index.folder(prefix)
        return {
            **status,
            **self.walk.status(),
            "keys": keys,
            "memory_bytes": memory_bytes,
            "denied": self.denied,
            "unmeasured": self.unmeasured if self.may_measure else 0,
            "begun_ms": self.begun_ms,
            "age_ms": max(now_ms() - self.begun_ms, 0),
        }

    def listing(self, prefix: bytes, start: Sequence[Any], limit: int, is_flat: bool) -> Document:
        """A page of a folder: its subfolders, then its keys.

        A position, such as `start`, has three items: whether it points at a key rather than a subfolder, the name,
        and the database.
        """
        in_keys, name, db_index = start
        entries: list[tuple[list[Any], Document]] = []
        with self.index.lock:
            stems = [] if is_flat else self.index.direct_stems(prefix, self.report.stems(STEM_KEYS_MIN))
        if not (in_keys or is_flat):
            for folder in self.index.subfolders(prefix, name, limit + 1, stems):
                only = self.index.rows(folder.prefix, (b"", 0), 1, True) if folder.keys == 1 else []
                document = {
                    **folder._asdict(),
                    "prefix": escape(folder.prefix[:NAME_MAX_BYTES]),
                    "too_long": len(folder.prefix) > NAME_MAX_BYTES,
                }
                entries.append(([False, folder.prefix, 0], self.row_document(only[0]) if only else document))
        first = (name, db_index) if in_keys else (b"", 0)
        left = limit + 1 - len(entries)
        for row in (
            self.index.rows(prefix, first, left, True)
            if is_flat
            else self.index.direct_rows(prefix, first, left, stems)
        ):
            entries.append(([True, row.key, row.db], self.row_document(row)))
        following = entries[limit][0] if len(entries) > limit else None
        return {
            "rows": [document for _, document in entries[:limit]],
            "next": following and [following[0], escape(following[1]), following[2]],
        }

    def sorted_listing(self, prefix: bytes, order: str, skipped: int, limit: int) -> Document:
        """A page of all keys with a prefix, in one of `ORDERS`. Its position ends with the number of keys before it."""
        rows = self.index.sorted_rows(prefix, order, skipped, limit + 1)
        return {
            "rows": list(map(self.row_document, rows[:limit])),
            "next": [True, "", skipped + limit] if len(rows) > limit else None,
        }

    def row_document(self, row: KeyRow) -> Document:
        return {
            **key_document(row.key, row.db, row.type),
            "ttl_ms": None if row.expire_at_ms < 0 else max(row.expire_at_ms - self.source.now_ms(), 0),
            "memory_bytes": row.memory_bytes or None,
        }

    def memory(self) -> Document:
        with self.index.lock:
            if self.is_report_outdated:
                self.report = MemoryReport(self.source.now_ms(), self.index.separator)
                for rows in self.index.batches(REBUILD_BATCH):
                    self.report.add(rows)
                self.is_report_outdated = False
            if self.report.lacks_largest:
                self.report.set_largest(self.index.sorted_rows(b"", "largest", 0, LARGEST))
            export = self.report.export()
        return {**self.report.document(export), "largest": list(map(self.row_document, export.largest))}
