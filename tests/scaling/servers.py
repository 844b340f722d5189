"""Plays scenarios on real servers and takes the CPU time of their processes.

Owns: connections, and the moment at which a server has nothing left to do. Must not know: which scenarios there are.
"""

from __future__ import annotations

import resource
import selectors
import socket
import time

from bench.machine import BenchmarkServer
from scaling.scenarios import Scenario, Stage, Word
from support.wire import encode

QUIET_S = 0.003
QUIET_NS = 150_000  # what cron may take meanwhile
LONGEST_S = 60.0
READ_BYTES = 1 << 20


class ServerStage(Stage):
    """One server; every scenario begins with empty databases and new clients."""

    def __init__(self, server: BenchmarkServer) -> None:
        self.server = server
        self.control = server.client(timeout_s=LONGEST_S)
        self.sockets: dict[int, socket.socket] = {}
        self.selector = selectors.DefaultSelector()
        self.speaker = 0
        self.words = bytearray()  # of the speaker, sent at the next one's turn
        self.begun_ns = 0
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))

    def send(self, client: int, *words: Word) -> None:
        if client != self.speaker:
            self.flush()
            self.speaker = client
        self.words += encode(words)

    def flush(self) -> None:
        if self.words:
            sock = self.sockets.get(self.speaker)
            if sock is None:
                sock = self.sockets[self.speaker] = socket.create_connection(("127.0.0.1", self.server.port))
                sock.setblocking(False)
                self.selector.register(sock, selectors.EVENT_READ)
            view = memoryview(bytes(self.words))
            while view:
                try:
                    view = view[sock.send(view) :]
                except BlockingIOError:
                    self.drain(QUIET_S)
                except OSError:
                    break  # the server has hung up, which a scenario may ask for
            self.words = bytearray()

    def drain(self, timeout_s: float) -> None:
        """Read whatever came."""
        for key, _ in self.selector.select(timeout_s):
            assert isinstance(key.fileobj, socket.socket)
            try:
                gone = not key.fileobj.recv(READ_BYTES)
            except OSError:
                gone = True
            if gone:
                self.selector.unregister(key.fileobj)

    def settle(self) -> int:
        """Wait until the server rests; its CPU time so far in ns."""
        self.flush()
        deadline = time.monotonic() + LONGEST_S
        before = self.server.cpu_ns()
        quiet = 0
        while time.monotonic() < deadline:
            until = time.monotonic() + QUIET_S
            while (left := until - time.monotonic()) > 0:
                self.drain(left)
            now = self.server.cpu_ns()
            quiet = quiet + 1 if now - before < QUIET_NS and self.rests() else 0
            if quiet == 2:
                return now
            before = now
        raise TimeoutError("the server does not come to rest")

    def rests(self) -> bool:
        """Whether another client is answered at once: a busy core may keep the server from running at all."""
        before = self.server.cpu_ns()
        self.control.call("PING")
        self.control.call("PING")
        return self.server.cpu_ns() - before < 2 * QUIET_NS

    def fill_memory(self) -> None:
        self.send(0, "CONFIG", "SET", "maxmemory", 1)

    def wait(self) -> None:
        self.settle()

    def begin(self) -> None:
        self.settle()
        self.begun_ns = self.server.cpu_ns()

    def cpu_ms(self, scenario: Scenario, size: int) -> float:
        """What the measured part of a scenario takes."""
        scenario(self, size)
        taken = self.settle() - self.begun_ns
        for sock in self.sockets.values():
            sock.close()
        self.sockets = {}
        self.selector.close()
        self.selector = selectors.DefaultSelector()
        self.control.call("CONFIG", "SET", "maxmemory", 0)
        self.control.call("CONFIG", "SET", "tracking-table-max-keys", 1_000_000)
        self.control.call("FLUSHALL", "SYNC")
        self.control.call("FUNCTION", "FLUSH", "SYNC")
        return taken / 1e6
