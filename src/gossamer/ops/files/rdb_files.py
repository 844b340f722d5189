"""Makes new snapshots from others: converted for another server, split by slot, or merged into one.

Owns which RDB version each server reads, the files that are written, and the list of what they cannot hold. A
file gets its name only when it is complete: a killed run leaves NAME.incomplete, which the next run
overwrites.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from types import TracebackType
from typing import Final

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Access, TargetError, parse_target
from gossamer.ops.common.whole_file import WholeFile
from gossamer.ops.data.sources import Source
from gossamer.ops.files.key_parts import KeyParts, parts_for
from gossamer.ops.files.rdb_reading import Head, Selection, ToolError, read_source
from gossamer.ops.files.rdb_text import backslashed
from gossamer.rdb.conversion import Converter
from gossamer.rdb.format import (
    VERSION_LAST,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_LISTPACKS,
    common_version,
)
from gossamer.rdb.writer import Writer

# The RDB version for each server: the newest one that all releases of this line can read.
TARGETS: Final = {
    "redis-6.2": 9,
    "redis-7.0": 10,
    "redis-7.2": 11,
    "redis-7.4": 12,
    "redis-8": 12,
    "redis-8.6": 13,
    "redis-8.8": 14,
    "valkey-7.2": 11,
    "valkey-8": 11,
    "valkey-9": VERSION_VALKEY,
}
KEPT_AUX: Final = ("redis-ver", "valkey-ver", "redis-bits", "ctime")
LOST_FUNCTIONS: Final = "function libraries"
DUPLICATES: Final = ("refuse", "first", "last")

Ranges = Sequence[tuple[int, int]]


def target_version(name: str) -> int:
    """The RDB version for a server's name; `valkey-8.0` counts as valkey-8. Raises ToolError."""
    for each in (name, name.rpartition(".")[0]):
        if each in TARGETS:
            return TARGETS[each]
    raise ToolError(f"no such server: {name}; known are {', '.join(TARGETS)}")


class SnapshotFile:
    """A snapshot that is being written."""

    def __init__(self, path: str, version: int, replaces: bool = False) -> None:
        self.path = path
        self.file: WholeFile | None = None
        if path != "-":
            if os.path.isfile(path) and not replaces:
                raise ToolError(f"{path} is there already; --force writes over it")
            self.file = WholeFile(path)
        self.writer = Writer(self.write, version)
        self.writer.begin()

    def write(self, data: bytes) -> None:
        if self.file is None:
            sys.stdout.buffer.write(data)
        else:
            self.file.write(data)

    def finish(self) -> None:
        """Complete the file, and give it its name durably."""
        self.writer.end()
        if self.file is None:
            sys.stdout.buffer.flush()
        else:
            self.file.finish()

    def __enter__(self) -> SnapshotFile:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None and self.file is not None:
            self.file.abandon()


class Transfer:
    """Writes the keys of snapshots into files. `route` chooses the file for each key."""

    def __init__(
        self,
        writers: Sequence[Writer],
        version: int,
        route: Callable[[int, bytes], Writer | None],
        keeps_modules: bool = False,
    ) -> None:
        self.writers = writers
        self.converter = Converter(route, version, keeps_modules, int(time.time() * 1000))
        self.version = version
        self.functions: set[bytes] = set()
        self.has_aux = False

    def add(self, source: Source, progress: Progress) -> None:
        read_source(source, self.converter, TransferHead(self), progress)

    def take_function(self, code: bytes) -> None:
        if self.version < VERSION_WITH_LISTPACKS:
            self.converter.losses.add(LOST_FUNCTIONS, code.partition(b"\n")[0])
        elif code not in self.functions:
            self.functions.add(code)
            for writer in self.writers:
                writer.function(code)

    def lines(self) -> Iterator[str]:
        """Lines that say what was done, and what the target cannot hold."""
        converter = self.converter
        yield f"{converter.keys:,} keys, {converter.rewritten:,} of them in another form"
        if not converter.losses.counts:
            yield "nothing is lost"
        for what, count in sorted(converter.losses.counts.items()):
            names = ", ".join(backslashed(name[:60]).decode() for name in converter.losses.examples[what])
            yield f"lost: {count:,} {what}: {names}{' ...' if count > len(converter.losses.examples[what]) else ''}"


class TransferHead(Head):
    """Copies what stands before the keys in a snapshot."""

    def __init__(self, transfer: Transfer) -> None:
        super().__init__(transfer.converter)
        self.transfer = transfer
        self.is_first = not transfer.has_aux
        transfer.has_aux = True

    def on_aux(self, name: bytes, value: bytes) -> None:
        super().on_aux(name, value)
        if self.is_first and name.decode("latin-1") in KEPT_AUX:
            for writer in self.transfer.writers:
                writer.aux(name, value)

    def on_function(self, code: bytes) -> None:
        self.transfer.take_function(code)


def version_like(source: Source) -> int:
    """The version of a snapshot, but at least the oldest one that we can write."""
    with source.open() as stream:
        head = b""
        while len(head) < 9:
            data = stream.read(9 - len(head))
            if not data:
                raise ToolError(f"{source.name}: not an RDB file")
            head += data
    digits = head[-3:] if head.startswith(b"VALKEY") else head[-4:]
    if not digits.isdigit():
        raise ToolError(f"{source.name}: not an RDB file")
    if head.startswith(b"VALKEY"):
        return VERSION_VALKEY
    return min(max(int(digits), VERSION_OLDEST_WRITTEN), VERSION_LAST)  # reading reports a newer one


def known_version(sources: Sequence[Source], target: str) -> int:
    """The version that the user chose, or one that can hold all sources."""
    if target:
        return target_version(target)
    if any(source.size_bytes < 0 for source in sources):
        raise ToolError("this source can be read only once: say with --to for which server the file is")
    return common_version([version_like(source) for source in sources])


def convert(
    source: Source, path: str, target: str, progress: Progress, replaces: bool, keeps_modules: bool
) -> list[str]:
    """Write a snapshot for another server. Returns the report."""
    version = target_version(target)
    with SnapshotFile(path, version, replaces) as file:
        transfer = Transfer([file.writer], version, lambda database, key: file.writer, keeps_modules)
        transfer.add(source, progress)
        file.finish()
    return list(transfer.lines())


def equal_ranges(parts: int) -> list[Ranges]:
    """Divide the slots into `parts` ranges, in the same way as for a new cluster."""
    return [[(SLOT_COUNT * part // parts, SLOT_COUNT * (part + 1) // parts - 1)] for part in range(parts)]


def ranges_of_cluster(word: str, access: Access) -> list[Ranges]:
    """The slots of each shard of a live cluster. Raises ToolError."""
    try:
        target = parse_target(word, access)
        system = discover(target)
    except (TargetError, Unreachable, Refused) as error:
        raise ToolError(str(error)) from None
    if system.kind != "cluster":
        raise ToolError(f"{word}: no cluster")
    return [shard.primary.slots for shard in system.shards if shard.primary.slots]


def split(
    sources: Sequence[Source],
    paths: Sequence[str],
    ranges: Sequence[Ranges],
    target: str,
    progress: Progress,
    replaces: bool,
) -> list[str]:
    """Write each key into the file of its slot. Keys outside all ranges are omitted, which is reported."""
    version = known_version(sources, target)
    files: list[SnapshotFile] = []
    left_out = 0
    try:
        for path in paths:
            files.append(SnapshotFile(path, version, replaces))
        owners: list[Writer | None] = [None] * SLOT_COUNT
        for file, each in zip(files, ranges, strict=True):
            for first, last in each:
                owners[first : last + 1] = [file.writer] * (last + 1 - first)
        counts = dict.fromkeys(paths, 0)
        names = {file.writer: file.path for file in files}

        def route(database: int, key: bytes) -> Writer | None:
            nonlocal left_out
            writer = owners[key_slot(key)]
            if writer is None:
                left_out += 1
            else:
                counts[names[writer]] += 1
            return writer

        transfer = Transfer([file.writer for file in files], version, route, True)
        for source in sources:
            transfer.add(source, progress)
        for file in files:
            file.finish()
    except BaseException as error:
        for file in files:
            file.__exit__(type(error), error, None)
        raise
    lines = [f"{path}: {count:,} keys" for path, count in counts.items()]
    return lines + ([f"{left_out:,} keys belong to none of the slots, and were left out"] if left_out else [])


def repeated_keys(sources: Sequence[Source], progress: Progress) -> dict[tuple[int, bytes], int]:
    """The keys in more than one snapshot, and how often: a server refuses a file that has a key twice."""
    found: dict[tuple[int, bytes], int] = {}
    with KeyParts(parts_for(sources)) as parts:
        for source in sources:
            parts.add(source, progress, False, Selection(), False)
        for part in range(parts.parts):
            seen: set[tuple[int, bytes]] = set()
            for name, _ in parts.read(part):
                if name in seen:
                    found[name] = found.get(name, 1) + 1
                seen.add(name)
    return found


def merge(
    sources: Sequence[Source], path: str, target: str, duplicates: str, progress: Progress, replaces: bool
) -> list[str]:
    """Write several snapshots into one file."""
    if any(source.size_bytes < 0 for source in sources):
        raise ToolError(
            "to merge, each source is read twice: save what is live, packed or piped to files first"
        )
    version = known_version(sources, target)
    repeated = repeated_keys(sources, progress) if len(sources) > 1 else {}
    if repeated and duplicates == "refuse":
        example = backslashed(next(iter(repeated))[1][:60]).decode()
        raise ToolError(
            f"{len(repeated):,} keys stand in several snapshots, {example} for one; --duplicates first or last chooses"
        )
    with SnapshotFile(path, version, replaces) as file:
        left = dict(repeated)

        def route(database: int, key: bytes) -> Writer | None:
            if not repeated or (database, key) not in repeated:
                return file.writer
            name = (database, key)
            left[name] -= 1
            wanted = repeated[name] - 1 if duplicates == "first" else 0
            return file.writer if left[name] == wanted else None

        transfer = Transfer([file.writer], version, route, True)
        for source in sources:
            transfer.add(source, progress)
        file.finish()
    return list(transfer.lines())
