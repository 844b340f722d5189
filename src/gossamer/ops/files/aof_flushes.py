"""Finds the flushes in an append-only file (AOF), and reduces a copy of it to the keys that one of them deleted.

A flush of databases that nothing was written to is left out. Flushes without a write between them count as one.
Must not know servers, nor which flush the user means.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import BinaryIO, Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Word, encode
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.files.aof_findings import TORN, AofScan
from gossamer.ops.files.check_rdb import time_text
from gossamer.persistence.aof_format import BATCH_MARK, OTHER_ANNOTATION

NO_WRITES: Final = frozenset((b"multi", b"exec", b"function", b"script", b"ping", b"publish"))
# Before Redis 7, an AOF may have a script in place of its effects.
FLUSHING_SCRIPT: Final = re.compile(rb"""(?i)call\s*\(?\s*["'](flushall|flushdb)["']""")
IGNORED_MARK: Final = b"#IGNORE:"  # as long as BATCH_MARK


@dataclass
class AofFlush:
    number: int  # from 1; it stays the same while the AOF grows
    command: str
    path: str
    offset: int
    batch_offset: int | None  # of the header of the quorum batch around it
    is_in_transaction: bool
    at_s: int  # -1 without time stamps
    is_certain: bool  # a script need not have reached its flush
    databases: set[int] = field(default_factory=set)
    snapshot_keys: int = 0
    writes: int = 0  # to these databases, since the snapshot or their last flush

    def __str__(self) -> str:
        command = self.command if self.is_certain else f"a script that may have run {self.command}"
        when = f" at {time_text(self.at_s)}" if self.at_s >= 0 else ""
        keys = f"a snapshot of {number_of(self.snapshot_keys, 'key')} and " if self.snapshot_keys else ""
        return (
            f"flush {self.number}: {command}{when}, after {keys}{number_of(self.writes, 'write')} in database "
            f"{', '.join(map(str, sorted(self.databases)))} ({os.path.basename(self.path)}, offset {self.offset})"
        )


class FlushSearch:
    """Reads the files of an AOF, up to any damage. Raises OSError."""

    def __init__(self, paths: Sequence[str], progress: Progress) -> None:
        self.paths = paths
        self.flushes: list[AofFlush] = []
        self.damage = ""
        self.rewritten_s = -1  # the time of the snapshot, if there is one
        self.swapped_after = 0  # how many flushes precede the last SWAPDB
        self.databases: set[int] = set()  # all that have had keys
        self.snapshot_keys: Counter[int] = Counter()  # by database, until it is flushed
        self.writes: Counter[int] = Counter()
        self.follows_flush = False
        self.scripts: dict[bytes, bytes] = {}  # by SHA-1: the flush that a script contains
        for path in paths:
            if not self.damage:
                self.read(path, progress)

    def read(self, path: str, progress: Progress) -> None:
        size_bytes, name = os.path.getsize(path), os.path.basename(path)
        with open(path, "rb") as file, progress.showing(name, size_bytes):
            fault = FlushScan(file, path, size_bytes, progress, self).run(now_ms()).fault
        if fault is not None and (fault.kind != TORN or fault.found.commands or path != self.paths[-1]):
            self.damage = f"{name} cannot be read beyond offset {fault.keep_bytes}: {fault.reason}"
            self.flushes = [
                each for each in self.flushes if each.path != path or each.offset <= fault.keep_bytes
            ]

    def add_write(self, database: int) -> None:
        self.writes[database] += 1
        self.databases.add(database)
        self.follows_flush = False

    def add_flush(self, flush: AofFlush, selected: int) -> None:
        emptied = {*self.snapshot_keys, *self.writes}
        if flush.command == "FLUSHDB" and flush.is_certain:  # a script may select another database
            emptied &= {selected}
        if not emptied:
            return
        if not (self.follows_flush and flush.is_certain):
            self.flushes.append(flush)
        joined = self.flushes[-1]
        joined.databases |= emptied
        for database in emptied:
            joined.snapshot_keys += self.snapshot_keys[database]
            joined.writes += self.writes[database]
            if flush.is_certain:
                del self.snapshot_keys[database], self.writes[database]
        self.follows_flush = flush.is_certain

    def reduce_to(self, flush: AofFlush) -> None:
        """Change the files, so that they load what the flushed databases held just before the flush, and no more."""
        ending: list[tuple[Word, ...]] = [("EXEC",)] if flush.is_in_transaction else []
        for database in sorted(self.databases - flush.databases):
            ending += [("SELECT", database), ("FLUSHDB",)]
        ending.append(("FUNCTION", "FLUSH"))  # no flush deletes the libraries
        with open(flush.path, "r+b") as file:
            if (
                flush.batch_offset is not None
            ):  # a batch that is shorter than its header says would be dropped
                file.seek(flush.batch_offset)
                file.write(IGNORED_MARK)
            file.seek(flush.offset)
            file.write(b"".join(map(encode, ending)))
            file.truncate()
        for path in self.paths[self.paths.index(flush.path) + 1 :]:
            os.truncate(path, 0)


class FlushScan(AofScan):
    """Reports the writes and flushes of one file to the search."""

    def __init__(
        self, file: BinaryIO, path: str, size_bytes: int, progress: Progress, search: FlushSearch
    ) -> None:
        super().__init__(file, path, size_bytes, progress)
        self.search = search
        self.selected = 0
        self.batch_offset = 0

    def read_commands(self, until_s: int) -> None:
        if (snapshot := self.findings.snapshot) is not None:
            counts = {index: int(each.keys) for index, each in snapshot.counts.databases.items()}
            self.search.snapshot_keys.update(counts)
            self.search.databases.update(counts)
            if (created := dict(snapshot.aux).get(b"ctime", b"")).isdigit():
                self.search.rewritten_s = int(created)
        super().read_commands(until_s)

    def scan_annotation(self, kind: int, until_s: int) -> None:
        if kind == OTHER_ANNOTATION and self.scanner.annotation.startswith(BATCH_MARK):
            self.batch_offset = int(self.scanner.offset)
        super().scan_annotation(kind, until_s)

    def scan_command(self) -> None:
        argv, search = self.scanner.argv, self.search
        name = argv[0].lower()
        if name in (b"eval", b"evalsha", b"script") and len(argv) > 2:
            self.scan_script(name, argv[2] if name == b"script" else argv[1])
        if name in (b"flushall", b"flushdb"):
            self.report_flush(name, is_certain=True)
        elif name == b"select" and argv[-1].isdigit():
            self.selected = int(argv[-1])
        elif name not in NO_WRITES:
            search.add_write(self.selected)
        if name in (b"swapdb", b"move", b"copy"):
            for word in filter(bytes.isdigit, argv[{b"swapdb": 1, b"move": 2, b"copy": 3}[name] :]):
                search.add_write(int(word))
            if name == b"swapdb":
                search.swapped_after = len(search.flushes)
        super().scan_command()

    def scan_script(self, name: bytes, script: bytes) -> None:
        if found := FLUSHING_SCRIPT.search(script):
            script = hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()
            self.search.scripts[script] = found[1]
        if name != b"script" and (command := self.search.scripts.get(script.lower())):
            self.report_flush(command, is_certain=False)

    def report_flush(self, command: bytes, is_certain: bool) -> None:
        offset = int(self.scanner.offset)
        flush = AofFlush(
            number=len(self.search.flushes) + 1,
            command=command.decode().upper(),
            path=self.findings.name,
            offset=offset,
            batch_offset=self.batch_offset if offset < self.batch_end else None,
            is_in_transaction=self.in_unit,
            at_s=self.findings.last_timestamp_s,
            is_certain=is_certain,
        )
        self.search.add_flush(flush, self.selected)
