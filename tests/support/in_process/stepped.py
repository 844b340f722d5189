"""A server whose iterations the test runs, on a clock that makes its work take time."""

import socket
from contextlib import ExitStack

import pytest

from gossamer.base.clock import Clock
from gossamer.config.file import start
from gossamer.server.config_backend import FileSystemBackend
from gossamer.server.log import Log
from gossamer.server.network.connection import adopt
from gossamer.server.server import Server
from gossamer.system.resources import grant_descriptors
from support.wire import encode, parse_one


class TickingClock(Clock):
    """Each reading takes `tick_us`."""

    def __init__(self, tick_us):
        self.tick_us = tick_us
        self.current_us = 1_700_000_000_000_000

    def now_us(self):
        self.current_us += self.tick_us
        return self.current_us


def allow_only_steps(loop, short_steps=1):
    """Give the queues no time, so that an iteration runs only the steps that need none."""
    loop.budgets.floor_us = loop.budgets.ceiling_us = 0
    loop.budgets.short_steps = short_steps


class Peer:
    """A client's end of a connection."""

    def __init__(self, sock, connection):
        self.socket, self.connection, self.client = sock, connection, connection.client
        self.has_ended = False

    def send(self, *requests):
        self.socket.sendall(b"".join(encode(each.split()) for each in requests))

    def read(self):
        data = b""
        while not self.has_ended:
            try:
                piece = self.socket.recv(1 << 16)
            except BlockingIOError:
                break
            except ConnectionResetError:
                piece = b""
            self.has_ended = not piece
            data += piece
        return data


class SteppedServer(ExitStack):
    def __init__(self, directory, tick_us=10):
        super().__init__()
        self.clock = TickingClock(tick_us)
        words = [b"--dir", bytes(directory), b"--save", b"", b"--enable-debug-command", b"yes"]
        self.server = Server(start(words, FileSystemBackend()), Log(), self.clock)
        self.engine, self.loop = self.server.engine, self.server.loop
        self.loop.add_timer(0, lambda: 0)  # so that the poll never waits
        self.callback(self.server.close)
        self.admin = self.connect()

    def connect(self):
        ours, theirs = socket.socketpair()
        self.enter_context(theirs)
        for end in (ours, theirs):
            for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
                end.setsockopt(socket.SOL_SOCKET, option, 100_000)
        theirs.setblocking(False)
        return Peer(theirs, adopt(self.loop, ours, b"127.0.0.1:1", b"127.0.0.1:2"))

    def crowd(self, count, *requests):
        """Clients that have sent these requests, one client after the other."""
        if grant_descriptors(3 * count) < 3 * count:
            pytest.skip("the limit of open files is too low")
        peers = [self.connect() for _ in range(count)]
        for peer in peers:
            peer.send(*requests)
            self.loop.iterate()
            peer.read()
        return peers

    def is_busy(self):
        return self.engine.has_unfinished_work() or bool(self.loop.poller.poll(0))

    def settle(self):
        while self.is_busy():
            self.loop.iterate()

    def ask(self, request):
        """Run only as many iterations as the reply needs."""
        self.admin.send(request)
        while not (data := self.admin.read()):
            assert self.is_busy(), f"no reply to {request[:50]}"
            self.loop.iterate()
        reply = parse_one(data)
        assert not reply.is_error, reply.raw
        return reply.plain()

    def used_bytes(self):
        self.server.memory.measure()
        return self.server.memory.used_bytes()
