"""Sources of deferred work, which sustained.py runs at a chosen rate. None of them waits for the server."""

from __future__ import annotations

import contextlib
import select
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from bench.bursts import cluster_peers
from bench.bursts.handshakes import Handshake, client_context, tls_server
from bench.bursts.sockets import HOST, RESET_ON_CLOSE, connect
from bench.bursts.trial import BACKLOG, Trial, start_all
from bench.group import BenchmarkGroup
from bench.machine import BenchmarkServer
from support.wire import encode

OPTIONS = ["--enable-debug-command", "yes"]
SCRATCH = bytearray(4 << 20)


class Source:
    """`servers[0]` gets the busy clients. With `window` units under way, the servers have no idle time."""

    window: int
    servers: list[BenchmarkServer]

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.poller = trial.cleanup.enter_context(select.epoll())
        self.handlers: dict[int, Callable[[], None]] = {}
        self.offered = 0
        self.completed = 0.0
        self.closed = 0  # connections that the server has closed
        self.unsent = memoryview(b"")

    def offer(self, count: int) -> None:
        """Begin up to `count` units: fewer if the server makes the producer wait."""
        raise NotImplementedError

    def under_way(self) -> float:
        return self.offered - self.completed

    def receive(self, wait_s: float) -> None:
        for descriptor, _ in self.poller.poll(wait_s, 256):
            self.handlers[descriptor]()

    def start_server(self) -> BenchmarkServer:
        self.servers = [self.trial.server(OPTIONS)]
        self.servers[0].start()
        return self.servers[0]

    def open(self, server: BenchmarkServer, greeting: bytes, on_bytes: Callable) -> socket.socket:
        """A connection whose input is counted, without being copied."""
        connection = self.trial.cleanup.enter_context(connect(server.port))
        connection.sendall(greeting)
        assert connection.recv(200)[:1] in b"+*"
        connection.setblocking(False)

        def read() -> None:
            size = 0
            with contextlib.suppress(ConnectionError):
                size = connection.recv_into(SCRATCH, 0, socket.MSG_TRUNC)
            if size:
                on_bytes(connection, size)
            else:
                self.closed += 1
                self.poller.unregister(connection)

        self.handlers[connection.fileno()] = read
        self.poller.register(connection, select.EPOLLIN)
        return connection

    def open_producer(self, server: BenchmarkServer) -> None:
        self.producer = self.open(server, b"PING\r\n", lambda *_: None)

    def produce(self, count: int, requests: Callable[[int], bytes]) -> None:
        if count and not self.unsent:
            self.unsent = memoryview(requests(count))
            self.offered += count
        if self.unsent:
            with contextlib.suppress(BlockingIOError):
                self.unsent = self.unsent[self.producer.send(self.unsent) :]


class Messages(Source):
    """A unit is a message that every subscriber has got."""

    def subscribe(self, sender: BenchmarkServer, receiver: BenchmarkServer, count: int, size: int) -> None:
        self.request = encode(["PUBLISH", "c", b"x" * size])
        unit_bytes = count * len(encode(["message", "c", b"x" * size]))

        def on_bytes(_: socket.socket, received: int) -> None:
            self.completed += received / unit_bytes

        for _ in range(count):
            self.open(receiver, b"SUBSCRIBE c\r\n", on_bytes)
        self.open_producer(sender)

    def offer(self, count: int) -> None:
        self.produce(count, lambda count: self.request * count)


class Broadcast(Messages):
    window = 64

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        server = self.start_server()
        self.subscribe(server, server, trial.scaled(4000), 1000)


class ForwardedBroadcast(Messages):
    window = 3

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        group = trial.cleanup.enter_context(BenchmarkGroup(trial.command, OPTIONS))
        self.servers = [group.primary(), group.followers()[0]]
        self.subscribe(*self.servers, trial.scaled(1000), 200_000)


class BusMessages(Messages):
    window = 5000

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        members = cluster_peers.plan_members(2)
        options = [*OPTIONS, *cluster_peers.NODE_OPTIONS, "--cluster-link-sendbuf-limit", "64mb"]
        self.servers = [trial.server(options) for _ in members]
        for member, server in zip(members, self.servers, strict=True):
            cluster_peers.place(member, server)
        for server in self.servers:
            cluster_peers.write_nodes_file(server, members)
        start_all(self.servers)
        for server in self.servers:
            cluster_peers.wait_until_joined(trial.client(server), 2)
        self.subscribe(self.servers[1], self.servers[0], 1, 200)


class Jobs(Source):
    """A unit is a job that a worker has got. The list is trimmed, so that the data does not grow."""

    window = 6000

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        server = self.start_server()
        for _ in range(trial.scaled(3000)):
            self.open(server, b"PING\r\nBLPOP jobs 0\r\n", self.on_job)
        self.open_producer(server)

    def on_job(self, worker: socket.socket, _: int) -> None:
        self.completed += 1
        worker.send(b"BLPOP jobs 0\r\n")

    def offer(self, count: int) -> None:
        self.produce(count, lambda count: b"RPUSH jobs" + b" j" * count + b"\r\nLTRIM jobs 0 9999\r\n")


class Timeouts(Source):
    """A unit is a BLPOP that has timed out. Writes are paused for 50 ms twice a second."""

    window = 3000

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        server = self.start_server()
        self.idle = deque(self.open(server, b"PING\r\n", self.on_reply) for _ in range(trial.scaled(3000)))
        self.open_producer(server)
        self.pause_s = 0.0

    def on_reply(self, client: socket.socket, _: int) -> None:
        self.completed += 1
        self.idle.append(client)

    def offer(self, count: int) -> None:
        if time.monotonic() > self.pause_s:
            self.pause_s = time.monotonic() + 0.5
            self.producer.send(b"CLIENT PAUSE 50 WRITE\r\n")
        for _ in range(min(count, len(self.idle))):
            self.idle.popleft().send(b"BLPOP nothing 0.01\r\n")
            self.offered += 1


class TlsConnections(Source):
    """A unit is a client that connects, gets the reply to PING within two seconds, and closes."""

    window = 40

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial)
        server, self.port = tls_server(trial, [*OPTIONS, "--maxclients", str(3 * BACKLOG)])
        self.servers = [server]
        self.context = client_context()
        self.deadlines: dict[socket.socket, float] = {}
        trial.cleanup.callback(lambda: [each.close() for each in self.deadlines])

    def under_way(self) -> float:
        return len(self.deadlines)

    def offer(self, count: int) -> None:
        while self.deadlines and next(iter(self.deadlines.values())) < time.monotonic():
            self.end(next(iter(self.deadlines)))
        for _ in range(count):
            connection, handshake = socket.socket(), Handshake(self.context)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            connection.setblocking(False)
            connection.connect_ex((HOST, self.port))
            self.offered += 1
            self.deadlines[connection] = time.monotonic() + 2
            self.handlers[connection.fileno()] = partial(self.begin, connection, handshake)
            self.poller.register(connection, select.EPOLLOUT)

    def begin(self, connection: socket.socket, handshake: Handshake) -> None:
        handshake.begin(connection)
        self.handlers[connection.fileno()] = partial(self.advance, handshake)
        self.poller.modify(connection, select.EPOLLIN)

    def advance(self, handshake: Handshake) -> None:
        try:
            if not handshake.advance():
                return
            self.completed += 1
        except ConnectionError, ssl.SSLError:
            self.closed += 1
        self.end(handshake.socket)

    def end(self, connection: socket.socket) -> None:
        del self.deadlines[connection]
        connection.close()
