"""Loads a file, a backup or a stopped server's data directory into a temporary server, for `gossamer browse`.

The original is only read. The server's clock is frozen at the time of the snapshot (`cli/frozen_server.py`), and its
memory is limited to a share of what the machine has available.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import chain, islice
from pathlib import Path
from typing import Final

from gossamer.ops.backup.aof_source import load_aof
from gossamer.ops.backup.jobs import FAILURES
from gossamer.ops.backup.scratch import SCRATCH, ScratchServer, stored_size
from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.transfer.problems import page_lines
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection
from gossamer.ops.common.errors import ErrorCause, cause_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Access, LocationError, Target
from gossamer.ops.data.aof_files import only_aof_at
from gossamer.ops.data.dataset import DataError, KeyTally, Part, Scope, now_ms
from gossamer.ops.data.destination import load_libraries
from gossamer.ops.data.indexes import carry_indexes
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.router import Router
from gossamer.ops.data.writer import KeyWriter, payload_of
from gossamer.ops.files.aof_reading import OpenAof
from gossamer.ops.topology.promotion import promote_alone
from gossamer.rdb.transfer.entries import Entry
from gossamer.resp.reply_reader import ErrorReply

LARGE_BYTES: Final = 1 << 16  # such a value is sent alone, and perhaps in pieces
MEMORY_SHARE: Final = 0.75


def write_entries(writer: KeyWriter, entries: list[Entry]) -> None:
    """Write keys even if they have expired since the snapshot. `writer` gets those that need a conversion."""
    small = [entry for entry in entries if len(entry.value) < LARGE_BYTES]
    for group in filter(None, [small, *([entry] for entry in entries if len(entry.value) >= LARGE_BYTES)]):
        connection = writer.router.link(writer.router.addresses[0]).select(group[0].db_index)
        commands = [(b"RESTORE", e.key, max(e.expire_at_ms, 0), payload_of(e), b"ABSTTL") for e in group]
        for entry, reply in zip(group, connection.call_each(commands), strict=True):
            if isinstance(reply, ErrorReply):
                writer.add(entry)


def memory_limit_bytes() -> int:
    """The memory that a temporary server may use; 0 (no limit) if the system does not report what is available."""
    with suppress(OSError):
        if found := re.search(r"MemAvailable:\s*(\d+) kB", Path("/proc/meminfo").read_text()):
            return int(int(found[1]) * 1024 * MEMORY_SHARE)
    return 0


class SnapshotSource(DataSource):
    """A source that is loaded in the background. It reports the progress of loading, or why loading failed."""

    def __init__(self, name: str, kind: str, scan_rate: int) -> None:
        super().__init__(name, kind, scan_rate)
        self.scratch: ScratchServer | None = None
        self.is_closed = False
        self.loaded = runtime.new_event()  # also set after a failure

    def start(self, load: Callable[[], ScratchServer]) -> None:
        def run() -> None:
            try:
                self.attach(Target((load().address,), Access(read_only=True)))
            except (*FAILURES, LocationError, OSError) as error:
                self.error = f"{self.name} cannot be opened: {error}"
                if cause_of(error) is ErrorCause.OUT_OF_MEMORY:
                    self.error = (
                        f"{self.name} does not fit into memory; open a part of it with --keys or --db"
                    )
            finally:
                if not self.is_ready:
                    self.error = self.error or f"{self.name} cannot be opened"
                    self.close()
                self.loaded.set()

        runtime.new_thread(target=run, name="load", daemon=True).start()

    def start_server(self, at_ms: int, *directives: str) -> ScratchServer:
        self.frozen_ms = at_ms
        arguments = ["--maxmemory", str(memory_limit_bytes()), *directives]
        with self.lock:
            if self.is_closed:
                raise DataError("it was closed")
            self.scratch = ScratchServer("redis 8.8", arguments, frozen_ms=at_ms)
            return self.scratch

    def load_parts(self, parts: Sequence[Part], scope: Scope) -> ScratchServer:
        tally = KeyTally()
        progress = Progress()
        limit_bytes = memory_limit_bytes()
        reader = DataReader(parts, scope, tally, progress)
        with closing(reader.batches()) as batches:
            first = list(islice(batches, 1))  # a file's time is known once its header is read
            server = self.start_server(min(filter(None, reader.taken_ms), default=now_ms()))
            with Router(server.address, SCRATCH, Connection) as router:
                writer = KeyWriter(router, tally, False)
                for entries in chain(first, batches):
                    server.expect(stored_size(entries), limit_bytes)
                    write_entries(writer, entries)
                    self.loaded_keys += len(entries)
                    if progress.total_bytes > 0:
                        self.loaded_share = min(progress.done_bytes / progress.total_bytes, 0.99)
                writer.flush()
                load_libraries(router, reader.extras.libraries, False, tally.losses)
                carry_indexes(router, reader.extras, Scope(), False, tally.losses)
        self.notes += [f"Not shown: {line}" for line in page_lines(tally.losses)]
        if tally.expired:
            self.notes.append(
                f"Not shown: {number_of(tally.expired, 'key')} of foreign types that expired since."
            )
        if not scope.is_whole():
            self.notes.append(
                f"Only a part was opened: --keys and --db left out {number_of(tally.filtered, 'key')}."
            )
        return server

    def load_directory(self, path: str) -> ScratchServer:
        def start(directives: list[str]) -> ScratchServer:
            return self.start_server(now_ms(), *directives)

        with closing(OpenAof(only_aof_at(path))) as aof, ExitStack() as link:
            server = load_aof(aof, start, link, Progress(), memory_limit_bytes=memory_limit_bytes())
            promote_alone(server)
        self.notes += [aof.torn] * bool(aof.torn)
        self.loaded_keys = server.key_count()
        return server

    def close(self) -> None:
        super().close()
        with self.lock:
            self.is_closed = True
            if self.scratch is not None:
                self.scratch.connection.close()
                self.scratch.close()
