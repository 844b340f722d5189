"""What the beginnings of a local server's snapshot and AOF say. Must not know what that means."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from gossamer.base.errors import GossamerError
from gossamer.base.limits import Limits
from gossamer.ops.common.reports import Info
from gossamer.persistence.manifest import Manifest, manifest_name
from gossamer.rdb.input import Input
from gossamer.rdb.reader import Reader, Visitor

HEAD_BYTES: Final = 4 << 20  # functions precede the keys
EMPTY_BASE_BYTES: Final = 128  # an RDB file without keys is smaller


class FileHead(NamedTuple):
    """`keys` is the count of the first database that has any; None if the file does not state it."""

    size: int
    keys: int | None
    written_at: float  # by the file's own record, in whole seconds, which a copy keeps; else `changed_at`
    changed_at: float


class AofFiles(NamedTuple):
    base: FileHead | None  # None for the single file of Redis 6
    was_rewritten: bool = False
    increment_bytes: int = 0


class DataFiles(NamedTuple):
    snapshot: FileHead
    aof: AofFiles


class UnusedAof(NamedTuple):
    """An AOF in the directory of a server with `appendonly no`."""

    changed_at: float
    snapshot_changed_at: float  # 0 without a snapshot


class HeadVisitor(Visitor):
    def __init__(self) -> None:
        self.keys: int | None = None
        self.written_at = 0.0

    def on_aux(self, name: bytes, value: bytes) -> None:
        if name == b"ctime" and value.isdigit():
            self.written_at = float(value)

    def on_sizes(self, keys: int, expires: int) -> None:
        self.keys = keys

    def on_key(self, key: bytes, value: object, attributes: object) -> None:
        self.keys = 1  # old formats have no count


def data_files(directory: Path, settings: Info) -> DataFiles | None:
    """None unless the server has both a snapshot and an AOF that can be read."""
    if settings.get("appendonly") != "yes" or not (name := settings.get("dbfilename")):
        return None
    with suppress(OSError, GossamerError):  # there is no snapshot, or the server replaces its files just now
        return DataFiles(head_of(directory / name), aof_files(directory, settings))
    return None


def unused_aof(directory: Path, settings: Info) -> UnusedAof | None:
    """None unless the server's AOF is off, and one with data can be read."""
    name = settings.get("appendfilename") or "appendonly.aof"
    if settings.get("appendonly") != "no":
        return None
    with suppress(OSError, GossamerError):
        paths = [directory / name]
        if folder := settings.get("appenddirname"):
            paths = [directory / folder / each.name for each in manifest_in(directory / folder, name).files()]
        heads = list(map(head_of, paths))
        # The single file of Redis 6 has its commands after the base.
        if any(head.keys != 0 or (not folder and head.size >= EMPTY_BASE_BYTES) for head in heads):
            snapshot = directory / (settings.get("dbfilename") or "dump.rdb")
            return UnusedAof(
                max(head.changed_at for head in heads), snapshot.stat().st_mtime if snapshot.exists() else 0.0
            )
    return None


def aof_files(directory: Path, settings: Info) -> AofFiles:
    if not (folder := settings.get("appenddirname")):
        return AofFiles(None)
    directory /= folder
    manifest = manifest_in(directory, settings.get("appendfilename") or "")
    return AofFiles(
        head_of(directory / manifest.base.name) if manifest.base else None,
        was_rewritten=manifest.base_sequence > 1,
        increment_bytes=sum((directory / each.name).stat().st_size for each in manifest.increments),
    )


def manifest_in(directory: Path, aof_name: str) -> Manifest:
    """Raises OSError and GossamerError."""
    return Manifest.parse(first_bytes(directory / manifest_name(aof_name))[0])


def first_bytes(path: Path) -> tuple[bytes, os.stat_result]:
    """Anything but a regular file counts as empty, because opening it could block. Raises OSError."""
    if not stat.S_ISREG((status := path.stat()).st_mode):
        return b"", status
    with path.open("rb") as file:
        return file.read(HEAD_BYTES), status


def head_of(path: Path) -> FileHead:
    """Raises OSError."""
    data, status = first_bytes(path)
    head, limits = HeadVisitor(), Limits()
    limits.rdb_version_check = 1  # the beginning of a newer format is read too
    with suppress(GossamerError):  # it is no RDB file, or its count comes later
        reader = Reader(Input(data), head, limits, verify_checksum=False)
        reader.begin()
        while head.keys is None:
            if reader.advance(1):
                head.keys = 0
    keys = head.keys if data else 0
    return FileHead(status.st_size, keys, head.written_at or int(status.st_mtime), status.st_mtime)
