"""Finds and reads snapshots: one syntax for their locations, and one way to read them, for all tools.

Owns the patterns, the decompression, and which node of a live system is asked. Must not know what a snapshot
holds.

    dump.rdb  dump.rdb.gz  dump.rdb.zst      a file; its first bytes show how it is compressed
    'backups/*.rdb'  backups/                all matching files; all .rdb files of a folder, also compressed
    -                                        standard input
    s3://bucket/dump.rdb  gs://...           an object (ops/stores/object_store.py); its last part may contain a *
    10.0.0.1:6379  redis://...  @orders      a live server, group or cluster (ops/common/targets.py): one snapshot
                                             for each shard, over replication, from a replica where there is one

`locations.py` decides which of these a word is. `sources_of` finds the snapshots, and
`Source.open` begins to read one.
"""

from __future__ import annotations

import fnmatch
import glob
import io
import os
import re
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import print_error
from gossamer.ops.common.readable import Readable
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import (
    Access,
    LocationError,
    TargetError,
    is_port,
    parse_target,
    port_hint,
    without_passwords,
)
from gossamer.ops.data.aof_files import has_later_writes, has_usual_aof, manifests_in
from gossamer.ops.data.backup_files import shard_files
from gossamer.ops.data.dataset import DataError, Part, Slots
from gossamer.ops.data.extras import UNREAD_AOF, UNREAD_INCREMENTS
from gossamer.ops.data.live_source import LiveSource
from gossamer.ops.data.locations import Kind, Location, locate
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.server_clock import ServerClock
from gossamer.ops.stores.object_store import (
    ExtraMissing,
    ObjectReader,
    is_object_url,
    is_signed,
    list_objects,
    open_store,
    request,
)
from gossamer.ops.stores.retries import Retries
from gossamer.ops.stores.stores import reason_line

UNFINISHED_SNAPSHOT: Final = re.compile(
    r"temp-[0-9.]+\.rdb"
)  # of a save or a sync that is running or was killed
FOLDER_PATTERNS: Final = ("*.rdb", "*.rdb.gz", "*.rdb.zst")
AOF_START: Final = re.compile(rb"\*\d|#TS:")
MAGIC_GZIP: Final = b"\x1f\x8b"
MAGIC_ZSTD: Final = b"\x28\xb5\x2f\xfd"
CHUNK_BYTES: Final = 1 << 18


class SourceError(LocationError):
    """A source cannot be found or read; the text names it and says why."""


class NoSnapshotFound(SourceError):
    """The location is accessible, and has no snapshot."""


@contextmanager
def failures(name: str) -> Iterator[None]:
    """Turn every failure while reading into a SourceError."""
    try:
        yield
    except SourceError, AssertionError, MemoryError:
        raise
    except (Unreachable, Refused, SnapshotRefused, ExtraMissing, DataError, TargetError) as error:
        raise SourceError(str(error)) from None
    except Exception as error:
        raise SourceError(f"{name}: {reason_line(error)}") from None


class SourceStream(AbstractContextManager["SourceStream"]):
    """A snapshot that is being read. It is decompressed, and every failure is a SourceError.

    `taken_bytes` counts the stored (compressed) bytes that were read, out of `Source.size_bytes`.
    """

    def __init__(self, name: str, raw: Readable) -> None:
        self.name = name
        self.raw = raw
        self.head = b""
        with failures(name):
            while len(self.head) < len(MAGIC_ZSTD) and (data := raw.read(CHUNK_BYTES)):
                self.head += data
        if AOF_START.match(self.head):
            raise SourceError(
                f"{name}: it holds commands, as an append-only file does; name the directory of that file's "
                "manifest or, if it has none, a local copy that ends in .aof"
            )
        self.taken_bytes = len(self.head)
        self.unpacked = decompressor(self.head, RawFile(self))

    def read_packed(self, size: int) -> bytes:
        """Up to `size` stored bytes, without decompression."""
        data, self.head = self.head[:size], self.head[size:]
        if not data:
            data = self.raw.read(size)
            self.taken_bytes += len(data)
        return data

    def read(self, size: int) -> bytes:
        """Up to `size` bytes of the snapshot, none at its end."""
        with failures(self.name):
            return self.read_packed(size) if self.unpacked is None else self.unpacked.read(size)

    def close(self) -> None:
        self.raw.close()

    def __exit__(self, *_: object) -> None:
        self.close()


class RawFile(io.RawIOBase):
    """The stored bytes as a file object, for the libraries that decompress them."""

    def __init__(self, stream: SourceStream) -> None:
        self.stream = stream

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        data = self.stream.read_packed(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def decompressor(head: bytes, file: RawFile) -> Readable | None:
    """The reader for a file that begins with these bytes; None if it is not compressed."""
    if head.startswith(MAGIC_GZIP):
        import gzip

        return gzip.GzipFile(fileobj=io.BufferedReader(file, CHUNK_BYTES))
    if not head.startswith(MAGIC_ZSTD):
        return None
    try:
        import zstandard
    except ImportError:
        raise SourceError(str(ExtraMissing("a zstd-compressed file", "zstandard"))) from None
    reader: Readable = zstandard.ZstdDecompressor().stream_reader(file, read_across_frames=True)
    return reader


@dataclass(eq=False)
class Source:
    """One snapshot that can be read. `size_bytes` is its stored size, -1 if unknown."""

    name: str
    size_bytes: int
    opener: Callable[[], Readable]
    is_live: bool = False  # each reading gives a new snapshot
    clock: ServerClock = field(default_factory=ServerClock.of_host)  # for a live source, its server's
    database: int = -1  # the database that its URL selects; -1: all
    unread_data: str = ""  # describes later writes that the snapshot lacks, such as the rest of an AOF
    path: str = ""  # only for a local file, which other processes can read too
    slots: Slots | None = None  # if it is known to be one shard of a cluster

    def part(self) -> Part:
        return Part(
            self.name,
            self.size_bytes,
            0,
            self.open,
            is_repeatable=self.size_bytes >= 0,
            covered_slots=self.slots,
        )

    def open(self) -> SourceStream:
        """Begin to read the snapshot. Raises SourceError."""
        with failures(self.name):
            raw = self.opener()
        with cleanup_on_error(raw.close):
            return SourceStream(self.name, raw)


def sources_of(words: Sequence[str], access: Access | None = None) -> list[Source]:
    """The snapshots that the arguments name, in the same order. Raises SourceError."""
    return [source for word in words for source in sources_at(locate(word), access)]


def sources_at(location: Location, access: Access | None) -> list[Source]:
    """The snapshots of one location, with what the files beside them reveal. Raises SourceError."""
    word = location.text
    if location.kind is Kind.SERVER:
        return list(servers(word, access))
    if location.kind is Kind.AOF:  # see ops/backup/aof_source.py
        raise SourceError(f"{word}: an append-only file must be loaded by a server")
    found = list(stored_sources(word))
    if word == "-" or (is_object_url(word) and is_signed(word)):  # a signed URL opens no other object
        return found
    is_whole_folder = word.endswith("/") or os.path.isdir(word)
    shards = shard_files([source.name for source in found], is_whole_folder)
    for source in found:
        if shard := shards.get(source.name):
            source.slots, source.unread_data = shard.slots, source.unread_data or shard.unread_data
        if source.path:
            check_for_aof(source, is_whole_folder)
    return found


def check_for_aof(source: Source, is_whole_folder: bool) -> None:
    """Record that an append-only file continues a local snapshot, or warn if it only may."""
    folder = os.path.dirname(os.path.realpath(source.path))
    is_continued = has_later_writes(source.path)
    if is_continued and is_whole_folder:
        source.unread_data = UNREAD_AOF
    elif is_continued and manifests_in(folder):
        source.unread_data = UNREAD_INCREMENTS
    elif is_continued or (source.path.endswith(".rdb") and has_usual_aof(folder)):
        print_error(f"warning: {source.name}: the append-only file beside it may have later writes")


def snapshots_in(folder: str) -> list[str]:
    found = sorted(path for p in FOLDER_PATTERNS for path in glob.glob(os.path.join(glob.escape(folder), p)))
    return [path for path in found if not UNFINISHED_SNAPSHOT.fullmatch(os.path.basename(path))] or found


def stored_sources(word: str) -> Iterator[Source]:
    if word == "-":
        yield Source("standard input", -1, lambda: sys.stdin.buffer)
    elif is_object_url(word):
        with failures(word):
            yield from objects(word)
    elif os.path.isdir(word):
        found = snapshots_in(word)
        if not found:
            raise NoSnapshotFound(f"{word}: no .rdb file in this folder")
        yield from map(file_source, found)
    elif os.path.lexists(word):
        yield file_source(word)
    elif glob.has_magic(word):
        found = sorted(glob.glob(word, recursive=True))
        if not found:
            raise NoSnapshotFound(f"{word}: nothing matches")
        yield from map(file_source, found)
    else:
        with failures(without_passwords(word)), suppress(FileNotFoundError):
            os.stat(word)  # a directory above it may be unreadable
        hint = port_hint(word) if is_port(word) else "a server is HOST:PORT or redis://HOST"
        raise NoSnapshotFound(f"{word}: no such file ({hint})")


def file_source(path: str) -> Source:
    with failures(path):
        status = os.stat(path)
    if stat.S_ISDIR(status.st_mode):
        raise SourceError(f"{path}: a folder")
    size_bytes = status.st_size if stat.S_ISREG(status.st_mode) else -1
    return Source(
        path, size_bytes, lambda: open(path, "rb", buffering=0), path=path if size_bytes >= 0 else ""
    )


# -- object stores ------------------------------------------------------------------------------------------


def is_aof_of(folder: str, path: str) -> bool:
    """Whether an object belongs to the AOF of a data directory that was uploaded to `folder`."""
    name = path.removeprefix(folder).lstrip("/")
    return bool(re.fullmatch(r"[^/]+\.aof|[^/]+/[^/]+\.(incr\.aof|base\.aof|base\.rdb)", name))


def objects(url: str) -> Iterator[Source]:
    """The object at an address, or all objects that match its last part."""
    store, path = open_store(url)
    retries = Retries(url)
    if is_signed(url):  # valid for one GET request, so its size cannot be requested
        yield Source(url.partition("?")[0], -1, lambda: ObjectReader(store, path, retries))
        return
    if path and url.endswith("/"):
        path = path.rstrip("/") + "/"
    root = url[: len(url) - len(path)] if path else url.rstrip("/") + "/"
    folder, _, pattern = path.rpartition("/")
    paths = {path: -1}
    if glob.has_magic(pattern) or not pattern:
        wanted = [pattern] if pattern else list(FOLDER_PATTERNS)
        listed = list_objects(store, folder, retries)
        if not pattern and any(entry["size"] and is_aof_of(folder, entry["path"]) for entry in listed):
            raise SourceError(
                f"{url} has an append-only file; copy it to a local directory, or name a snapshot"
            )
        if folder and not pattern:  # skip subfolders, as for a directory: they hold separate backups
            listed = [entry for entry in listed if entry["path"].rpartition("/")[0] == folder]
        paths = {
            entry["path"]: entry["size"]
            for entry in sorted(listed, key=lambda entry: entry["path"])
            if any(fnmatch.fnmatchcase(entry["path"].rpartition("/")[2], each) for each in wanted)
        }
        if not paths:
            raise NoSnapshotFound(f"{url}: nothing matches")
    for each, size in paths.items():
        if size < 0:
            try:
                size = request(retries, partial(store.head, each))["size"]
            except FileNotFoundError:
                raise NoSnapshotFound(f"{url}: no such object") from None
        yield Source(root + each, size, partial(ObjectReader, store, each, retries))


# -- live servers -------------------------------------------------------------------------------------------


def servers(word: str, access: Access | None) -> Iterator[Source]:
    """One snapshot for each shard of the system behind a target."""
    with failures(word):
        target = parse_target(word, access)
        parts = LiveSource(target, print_error).parts()
    database = target.database if target.names_database else -1
    for part in parts:
        yield Source(part.name, -1, part.opener, True, part.clock or ServerClock.of_host(), database)
