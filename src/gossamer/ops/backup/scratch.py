"""A temporary server, to replay a stream of writes or to verify a backup.

Owns the server's process and directory, and removes both; if this process is killed, scratch_watchdog.py does. The
server listens only on a unix socket. It is Gossamer unless the user names another program.
Must not know what is compared or restored.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterable
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from gossamer.base.compat import compat_for
from gossamer.ops.backup import scratch_watchdog
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.memory_sizes import VALUE_COMPRESSION
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.system_nodes import ConnectedServer
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot
from gossamer.rdb.transfer.entries import Entry
from gossamer.system.files import open_file
from gossamer.system.memory_room import memory_room_bytes
from gossamer.system.processes import import_path, python_launch
from gossamer.system.programs import split_command
from gossamer.system.signals import signals_named

START_S: Final = 60.0
ANSWER_S: Final = 600.0  # the server may be busy with a long stream on a slow machine
FOREVER_S: Final = 1_000_000
POLL_S: Final = 0.01
DATABASES: Final = 1024
ENDING_SIGNALS: Final = signals_named("SIGTERM", "SIGHUP", "SIGBREAK")
SEND_BUFFER_BYTES: Final = 1 << 20
# Compression makes loading slower, so it begins only at this share of the memory that is left. The rest is for what
# arrives while the earlier values are converted, and for the child that writes the server's snapshot.
COMPRESSION_SHARE: Final = 0.25
MEMORY_CHECK_BYTES: Final = 4 << 20
SCRATCH: Final = Access(is_scratch=True)


class ScratchError(DataError):
    """The temporary server failed; the text contains its own message."""


def stored_size(entries: list[Entry]) -> int:
    return sum([len(entry.value) for entry in entries])


def connect_buffered(address: Address, access: Access) -> Connection:
    """A connection that takes a whole batch of writes at once, so that the server works while the next is prepared.

    Unlike that of TCP, the buffer of a unix socket does not grow.
    """
    connection = Connection(address, access)
    with suppress(OSError):
        connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
    return connection


class ScratchServer(ConnectedServer, AbstractContextManager["ScratchServer"]):
    """A server that runs until `close`, or until a signal ends this process. It holds decrypted data."""

    def __init__(
        self, server: str = "", arguments: Iterable[str] = (), program: str = "", frozen_ms: int = 0
    ) -> None:
        """With `frozen_ms`, the wall clock of a Gossamer server stays at that time."""
        self.folder = Path(tempfile.mkdtemp(prefix="gossamer-"))
        self.address = Address("", 0, str(self.folder / "socket"))
        self.log = self.folder / "log"
        self.may_compress = not program  # it has not been asked to yet
        self.unchecked_bytes = 0
        self.remove_files = partial(shutil.rmtree, self.folder, ignore_errors=True)
        product, _, version = server.partition(" ")
        compat = compat_for(product, version if version[:1].isdigit() else "7.2").name
        module = ["gossamer.cli.frozen_server", str(frozen_ms)] if frozen_ms else ["gossamer", "serve"]
        python, environment = python_launch(
            {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, import_path()))}
        )
        own = [python, "-m", *module, "--compat", compat, "--allow-newer-data", "yes"]
        command = split_command(program) or own
        command += ["--port", "0", "--unixsocket", self.address.path, "--save", "", "--dir", str(self.folder)]
        command += ["--databases", str(DATABASES), "--loglevel", "warning", "--rdbcompression", "no"]
        command += ["--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0"]
        command += ["--repl-timeout", str(FOREVER_S)]  # its snapshot is read at the pace of the target
        command += ["--proto-max-bulk-len", "64gb", "--client-query-buffer-limit", "64gb"]
        with cleanup_on_error(self.remove_files):
            self.watchdog = subprocess.Popen(
                [python, "-I", "-S", scratch_watchdog.__file__, str(self.folder)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                bufsize=0,
                env=environment,
                start_new_session=True,  # it must survive a signal to the whole process group
            )
        with (
            cleanup_on_error(self.remove_files),
            cleanup_on_error(self.stop_watchdog),
            open(self.log, "wb", opener=open_file) as log,
        ):
            self.process = subprocess.Popen(
                [*command, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment
            )
        is_main = threading.current_thread() is threading.main_thread()
        self.signals = [
            each for each in ENDING_SIGNALS if is_main and signal.getsignal(each) == signal.SIG_DFL
        ]
        for number in self.signals:
            signal.signal(number, self.end_by_signal)
        with cleanup_on_error(self.close):
            assert self.watchdog.stdin is not None
            self.watchdog.stdin.write(b"%d" % self.process.pid)
            self.connection = self.first_connection()

    def stop_watchdog(self) -> None:
        with self.watchdog:
            self.watchdog.kill()

    def first_connection(self) -> Connection:
        for _ in attempts(START_S, POLL_S):
            with suppress(Unreachable):
                connection = Connection(self.address, SCRATCH)
                connection.set_timeout(ANSWER_S)
                return connection
            if self.process.poll() is not None:
                break
        raise self.failure("does not start")

    def failure(self, what: str) -> ScratchError:
        lines = self.log.read_text("utf-8", "replace").strip().splitlines() if self.log.exists() else []
        return ScratchError(f"the temporary server {what}: {' '.join(lines[-2:]) or 'its log is empty'}")

    def expect(self, size_bytes: int, limit_bytes: int = 0) -> None:
        """Call it for all data that the server gets: it then compresses before its memory or its limit runs out."""
        self.unchecked_bytes += size_bytes
        if not self.may_compress or self.unchecked_bytes < MEMORY_CHECK_BYTES:
            return
        self.unchecked_bytes = 0
        used_bytes, room_bytes = self.info("memory").required_number("used_memory"), memory_room_bytes()
        if limit_bytes:
            room_bytes = min(room_bytes, limit_bytes - used_bytes)
        if used_bytes >= room_bytes * COMPRESSION_SHARE:
            self.may_compress = False
            with suppress(Refused):  # the library is missing or too old, and the data may fit anyway
                self.call("CONFIG", "SET", VALUE_COMPRESSION, "yes")

    def snapshot(self) -> ReplicaSnapshot:
        return ReplicaSnapshot(Connection(self.address, SCRATCH, ANSWER_S))

    def end_by_signal(self, number: int, frame: object) -> None:
        """Kill the server, remove its files and re-raise the signal.

        It does not wait for the server: the interrupted code may hold the lock of `Popen.wait`.
        """
        self.process.kill()
        self.remove_files()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.remove_files()
        self.stop_watchdog()
        while self.signals:
            signal.signal(self.signals.pop(), signal.SIG_DFL)

    def __exit__(self, *_: object) -> None:
        self.close()
