"""A temporary server, to replay a stream of writes or to verify a backup.

Owns the server's process and folder, and removes both. The server listens only on a unix socket, and saves
nothing to disk. It is always Gossamer, which can load the data of every kind of server. Must not know what is
compared or restored.

To replay a stream, the server is a replica of this process: it receives the snapshot, and the stream up to
the wanted moment. As a replica, it does not itself delete keys that have expired since then.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from gossamer.base.compat import compat_for
from gossamer.ops.common.client import Connection, Refused, Unreachable, info_fields, text_of
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot
from gossamer.ops.data.sources import Readable

START_S: Final = 60.0
ANSWER_S: Final = 600.0  # the server may be busy with a long stream on a slow machine
LOADING_S: Final = 24 * 3600.0
POLL_S: Final = 0.01
READ_BYTES: Final = 1 << 18
DATABASES: Final = 1024
FOREVER_S: Final = 1_000_000
HISTORY: Final = "b" * 40


class ScratchError(Exception):
    """The temporary server failed; the text contains its own message."""


class ScratchServer:
    """A server that runs until `close`."""

    def __init__(self, server: str = "", arguments: Iterable[str] = ()) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="gossamer-"))
        self.address = Address("", 0, str(self.folder / "socket"))
        self.log = self.folder / "log"
        product, _, version = server.partition(" ")
        command = [
            sys.executable,
            "-m",
            "gossamer",
            "serve",
            "--port",
            "0",
            "--unixsocket",
            self.address.path,
        ]
        command += ["--save", "", "--dir", str(self.folder), "--databases", str(DATABASES)]
        command += [
            "--compat",
            compat_for(product, version if version[:1].isdigit() else "7.2").name,
            "--repl-diskless-sync",
            "yes",
            "--repl-diskless-sync-delay",
            "0",
        ]
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
        try:
            with self.log.open("wb") as log:
                self.process = subprocess.Popen(
                    [*command, *arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=environment,
                )
        except BaseException:
            shutil.rmtree(self.folder, ignore_errors=True)
            raise
        try:
            self.connection = self.first_connection()
        except BaseException:
            self.close()
            raise

    def first_connection(self) -> Connection:
        deadline_s = time.monotonic() + START_S
        while True:
            try:
                connection = Connection(self.address, Access(is_scratch=True))
                connection.set_timeout(ANSWER_S)
                return connection
            except Unreachable:
                if self.process.poll() is not None or time.monotonic() > deadline_s:
                    raise self.failure("does not start") from None
            time.sleep(POLL_S)

    def failure(self, what: str) -> ScratchError:
        lines = self.log.read_text("utf-8", "replace").strip().splitlines() if self.log.exists() else []
        return ScratchError(f"the server of our own {what}: {lines[-1] if lines else 'it said nothing'}")

    def info(self, section: str) -> dict[str, str]:
        return info_fields(text_of(self.connection.call("INFO", section)))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def __enter__(self) -> ScratchServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Primary:
    """Plays a primary with one replica: sends a snapshot, then a stream."""

    def __init__(self, snapshot: Readable, size_bytes: int, offset: int, stream: Iterable[bytes]) -> None:
        self.snapshot = snapshot
        self.size_bytes = size_bytes
        self.offset = offset
        self.stream = stream
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.problem: Exception | None = None
        self.peer: socket.socket | None = None
        self.is_sent = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        try:
            self.peer, _ = self.listener.accept()
            self.shake_hands(self.peer)
            self.peer.sendall(b"+FULLRESYNC %s %d\r\n" % (HISTORY.encode(), self.offset))
            self.peer.sendall(b"$%d\r\n" % self.size_bytes)
            while data := self.snapshot.read(READ_BYTES):
                self.peer.sendall(data)
            for data in UnitCutter().whole(self.stream):
                self.peer.sendall(data)
                self.offset += len(data)
            self.is_sent.set()
            while self.peer.recv(READ_BYTES):
                pass  # the replica acknowledges its offset each second
        except Exception as error:
            self.problem = error
        self.is_sent.set()

    def shake_hands(self, peer: socket.socket) -> None:
        """Answer all requests before PSYNC."""
        buffer = b""
        cutter = UnitCutter()
        while True:
            data = peer.recv(READ_BYTES)
            if not data:
                raise ConnectionError("the replica went away")
            buffer += data
            while (parsed := cutter.request(buffer, 0)) is not None:
                name, end = parsed
                buffer = buffer[end:]
                if name == b"PSYNC":
                    return
                peer.sendall(b"+PONG\r\n" if name == b"PING" else b"+OK\r\n")

    def close(self) -> None:
        self.listener.close()
        if self.peer is not None:
            self.peer.close()


class UnitCutter:
    """Passes only complete commands and transactions on, so that a stream never ends inside one."""

    def request(self, data: bytes | bytearray, start: int) -> tuple[bytes, int] | None:
        """The name (in upper case) and the end of the request at `start`; None if it is incomplete."""
        line = data.find(b"\r\n", start)
        if line < 0:
            return None
        if data[start] != 42:  # an empty line, or an inline request
            return bytes(data[start:line]).strip().upper(), line + 2
        name = b""
        place = line + 2
        for index in range(int(data[start + 1 : line])):
            line = data.find(b"\r\n", place)
            if line < 0:
                return None
            end = line + 2 + int(data[place + 1 : line])
            if end + 2 > len(data):
                return None
            if index == 0:
                name = bytes(data[line + 2 : end]).upper()
            place = end + 2
        return name, place

    def whole(self, stream: Iterable[bytes]) -> Iterable[bytes]:
        pending = bytearray()
        looked = 0  # the part that was already parsed: complete requests of an open transaction
        is_open = False
        for data in stream:
            pending += data
            done = 0
            while (parsed := self.request(pending, looked)) is not None:
                name, looked = parsed
                if name == b"MULTI":
                    is_open = True
                elif name == b"EXEC":
                    is_open = False
                if not is_open:
                    done = looked
            if done:
                yield bytes(pending[:done])
                del pending[:done]
                looked -= done


class Replayed:
    """The snapshot that a shard would have given at a past moment. `read` works as for any snapshot."""

    def __init__(
        self, snapshot: Readable, size_bytes: int, offset: int, stream: Iterable[bytes], server: str
    ) -> None:
        self.primary = Primary(snapshot, size_bytes, offset, stream)
        self.server: ScratchServer | None = None
        try:
            arguments = ["--replicaof", f"127.0.0.1 {self.primary.port}", "--repl-timeout", str(FOREVER_S)]
            self.server = ScratchServer(server, arguments)
            self.wait(self.server)
            self.result = ReplicaSnapshot(Connection(self.server.address, None, ANSWER_S))
        except BaseException:
            self.close()
            raise

    def wait(self, server: ScratchServer) -> None:
        """Wait until the server has applied everything that was sent."""
        deadline_s = time.monotonic() + LOADING_S
        while True:
            if self.primary.problem is not None:
                raise ScratchError(f"the stream cannot be replayed: {self.primary.problem}")
            try:
                fields = server.info("replication")
            except Refused:  # the server is loading
                fields = {}
            is_up = fields.get("master_link_status") == "up"  # false while it loads the snapshot
            is_sent = self.primary.is_sent.is_set()
            if is_up and is_sent and fields.get("slave_repl_offset") == str(self.primary.offset):
                break
            if server.process.poll() is not None or time.monotonic() > deadline_s:
                raise server.failure("did not replay the stream")
            time.sleep(POLL_S)
        errors = server.info("errorstats")
        if errors:
            raise ScratchError(
                f"some writes could not be replayed: {', '.join(map(': '.join, errors.items()))}"
            )

    def read(self, size: int) -> bytes:
        return self.result.read(size)

    def close(self) -> None:
        self.primary.close()
        if self.server is not None:
            self.server.close()
