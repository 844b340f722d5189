"""What every burst is made of: its figures and their bounds, and one trial of one kind of server."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import TypeVar

from bench.machine import REFERENCE, SUBJECT, VALKEY, BenchmarkServer
from support.servers import ServerProcess
from support.wire import Argument, WireClient, encode

Server = TypeVar("Server", bound=ServerProcess)

TITLES = {SUBJECT: "Gossamer", REFERENCE: "Redis", VALKEY: "Valkey"}
BACKLOG = 4096  # with the default of 511, a burst would measure the kernel's retransmissions
QUICK_DIVISOR = 5


@dataclass(frozen=True)
class Bound:
    """`holds` gets the figure of each server. It is not asked if `peer` has no figure."""

    text: str
    holds: Callable[[Mapping[str, float]], bool]
    peer: str = SUBJECT


def at_most(limit: float) -> Bound:
    return Bound(f"≤ {limit:g}", lambda figures: figures[SUBJECT] <= limit)


def no_more_than(peer: str) -> Bound:
    return Bound(f"≤ {TITLES[peer]}", lambda figures: figures[SUBJECT] <= figures[peer], peer)


YES = Bound("yes", lambda figures: bool(figures[SUBJECT]))


@dataclass(frozen=True)
class Burst:
    """`measure` records the `figures` in its trial, and raises if the burst did not happen."""

    name: str
    measure: Callable[[Trial], None]
    figures: Mapping[str, Bound | None]
    left_out: Sequence[str] = ()  # the peers that do not take part


@dataclass
class Trial:
    """One kind of server in one burst. `cleanup` ends whatever it has started."""

    name: str
    command: list[str]
    is_quick: bool = False
    cleanup: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    figures: dict[str, float] = field(default_factory=dict)
    first_server: ServerProcess | None = None

    def scaled(self, count: int) -> int:
        return count // QUICK_DIVISOR if self.is_quick else count

    def own(self, server: Server) -> Server:
        self.cleanup.callback(server.stop)
        self.cleanup.callback(server.crash)
        self.first_server = self.first_server or server
        return server

    def server(self, arguments: Sequence[str] = ()) -> BenchmarkServer:
        """A server that has not been started."""
        server = BenchmarkServer(self.name, self.command, ["--tcp-backlog", str(BACKLOG), *arguments])
        server.start_poll_s = 0.01
        return self.own(server)

    def client(self, server: ServerProcess) -> WireClient:
        return self.cleanup.enter_context(server.client())


def start_all(servers: Sequence[ServerProcess]) -> None:
    """Start several at a time, so that the first does not take the last for dead."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(ServerProcess.start, servers))


def cpu_percent(server: BenchmarkServer, seconds: float) -> float:
    """The share of a core that the server uses in the next seconds."""
    cpu_ns, began_ns = server.cpu_ns(), time.monotonic_ns()
    time.sleep(seconds)
    return 100 * (server.cpu_ns() - cpu_ns) / (time.monotonic_ns() - began_ns)


def command_cpu_ms(server: BenchmarkServer, *argv: Argument, calls: int = 100) -> float:
    """The server's CPU time for one call. A PING marks the end of each reply, which is not parsed."""
    request = encode(argv) + encode(["PING"])
    with server.client() as client:
        cpu_ns = server.cpu_ns()
        for _ in range(calls):
            client.socket.sendall(request)
            reply = bytearray()
            while not reply.endswith(b"+PONG\r\n"):
                data = client.socket.recv(1 << 20)
                assert data, "the server closed the connection"
                reply += data
            assert not reply.startswith(b"-"), bytes(reply)
        return (server.cpu_ns() - cpu_ns) / calls / 1e6
