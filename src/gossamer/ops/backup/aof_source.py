"""Reads a data directory with an append-only file (AOF): replay.py turns its writes into a snapshot.

Invariant: the directory is only read, and its server may be running.
"""

from __future__ import annotations

import os
import re
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from typing import Final

from gossamer.ops.backup.replay import replaying
from gossamer.ops.backup.scratch import ScratchServer
from gossamer.ops.common.console import print_error
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.aof_files import files_of, finished_files, name_of, only_aof_at
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import DataError, Scope, now_ms
from gossamer.ops.data.locations import is_embedded
from gossamer.ops.data.node_files import slots_of_node
from gossamer.ops.data.partitions import Partitions
from gossamer.ops.data.sides import Side
from gossamer.ops.data.sources import CHUNK_BYTES, Source, file_source, snapshots_in
from gossamer.ops.files.aof_reading import AofCut, OpenAof
from gossamer.ops.files.aof_repair import quorum_state_file

SNAPSHOT_HEADER: Final = re.compile(rb"REDIS\d{4}|VALKEY\d{3}")
EMPTY_SNAPSHOT: Final = b"REDIS0009\xff" + bytes(8)
NEWEST_SERVER: Final = "redis 8.8"


def writer_of(aof: OpenAof) -> str:
    """The product and version that wrote the snapshot of an AOF, if it says so."""
    for product in ("valkey", "redis"):
        if version := aof.preamble.aux.get(f"{product}-ver".encode()):
            return f"{product} {version.decode('ascii', 'replace')}"
    return NEWEST_SERVER


def load_aof(
    aof: OpenAof,
    start: Callable[[list[str]], ScratchServer],
    link: ExitStack,
    progress: Progress,
    cut: AofCut | None = None,
    memory_limit_bytes: int = 0,
    at_ms: int | None = None,
) -> ScratchServer:
    """A replica with the data that a server would hold if it started on the AOF at `at_ms`, by default now.

    `start` and `link` are as for `replaying`. The caller closes the server.
    """
    size_bytes = aof.preamble.size_bytes
    snapshot = aof.files[0].chunks(0, size_bytes) if size_bytes else iter([EMPTY_SNAPSHOT])
    with progress.showing(f"replaying {os.path.basename(aof.path)}", aof.size_bytes()):
        with replaying(aof.path, start, link, memory_limit_bytes) as replay:
            replay.load(ChunkReader(snapshot), size_bytes or len(EMPTY_SNAPSHOT), progress, db_index=0)
            started_ms = now_ms() if at_ms is None else at_ms
            for _, pieces in aof.writes(replay.scanner, progress, cut):
                replay.apply(pieces, started_ms)
            replay.delete_expired(started_ms)
    return replay.server


class ChunkReader:
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self.chunks = chunks
        self.rest = b""

    def read(self, size: int) -> bytes:
        chunk = self.rest or next(self.chunks, b"")
        self.rest = chunk[size:]
        return chunk[:size]

    def close(self) -> None:
        self.rest = b""


def replayed(
    name: str,
    aof: OpenAof,
    program: str,
    progress: Progress,
    cut: AofCut | None = None,
    at_ms: int | None = None,
) -> Source:
    """The data of `load_aof`, as a snapshot in a temporary file.

    The temporary server ends here, because the target may be on this machine and need the same memory.
    """
    chunks = Partitions()
    source = Source(name, 0, lambda: ChunkReader(chunks.read(0)))
    weakref.finalize(source, chunks.close)
    with ExitStack() as resources:

        def start(directives: list[str]) -> ScratchServer:
            server = resources.enter_context(ScratchServer(writer_of(aof), directives, program))
            resources.enter_context(server.connection)
            return server

        server = load_aof(aof, start, resources, progress, cut, at_ms=at_ms)
        if aof.torn and cut is None:
            print_error(f"warning: {aof.torn}")
        with closing(server.snapshot()) as snapshot:
            while data := snapshot.read(CHUNK_BYTES):
                chunks.write(0, data)
    source.size_bytes = chunks.end
    return source


def have_same_data(source: Source, snapshots: list[str]) -> bool:
    sides = Side([file_source(path).part() for path in snapshots]), Side([source.part()])
    with closing(Comparison(*sides, Scope(), "keep", Progress())) as comparison:
        comparison.scan()
        comparison.recheck(0)
        return not comparison.differences().counts


def snapshots_beside_aof(directory: str) -> list[str]:
    """`dbfilename` may have any value, so without the usual suffix a snapshot is recognized by its header."""
    if found := snapshots_in(directory):
        return found
    for path in finished_files(directory, "*"):
        if not re.search(r"\.(aof|rdb)", os.path.basename(path)):  # an AOF, or a copy such as dump.rdb.bak
            with suppress(FileNotFoundError, PermissionError), open(path, "rb") as file:
                if SNAPSHOT_HEADER.match(file.read(16)):
                    found.append(path)
    return found


def data_directory_of(aof: str) -> str:
    """The `dir` of the server that has written an AOF."""
    folder = os.path.dirname(os.path.abspath(aof))
    return folder if files_of(aof) == [aof] else os.path.dirname(folder)


def always_uses_aof(directory: str, aof: str) -> bool:
    """An embedded store and a member of a group do. Another server may have turned it off in its configuration."""
    if is_embedded(directory):
        return True
    if not os.path.exists(quorum_state_file(files_of(aof)[0])):
        return False
    with closing(OpenAof(aof)) as opened:
        return opened.ends_with_membership()  # the state file remains when a server leaves its group


def aof_source(path: str, replay_server: str = "", ignores_snapshots: bool = False) -> Source:
    """The current data of a location of the kind AOF. Raises DataError and LocationError.

    If a snapshot beside the AOF has other data, and may be what the server uses, the user must choose.
    `ignores_snapshots` is that choice.
    """
    aof = only_aof_at(path)
    base, *increments = files_of(aof)
    directory = data_directory_of(aof)
    is_data_directory = os.path.abspath(path) == directory
    if not is_data_directory and base.endswith(".rdb") and not any(map(os.path.getsize, increments)):
        source = file_source(base)
    else:
        with closing(OpenAof(aof)) as opened:
            if path == base and 0 < opened.preamble.size_bytes == opened.size_bytes():
                return file_source(base)  # only a snapshot, which needs no server
            source = replayed(
                directory if is_data_directory else name_of(aof), opened, replay_server, Progress()
            )
    snapshots = snapshots_beside_aof(path) if is_data_directory and not ignores_snapshots else []
    if snapshots and not always_uses_aof(directory, aof):
        if not have_same_data(source, snapshots):
            choice = aof if base == aof else os.path.dirname(aof)
            raise DataError(
                f"{path} has an append-only file and a snapshot with different data; name {choice} if its server "
                f"runs with `appendonly yes`, otherwise {snapshots[0]}"
            )
        source = file_source(snapshots[0]) if len(snapshots) == 1 else source
    source.slots = slots_of_node(directory)
    return source
