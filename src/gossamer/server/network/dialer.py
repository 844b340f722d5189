"""Connecting to a host name on the event loop: the look-up, and overlapping attempts at the name's addresses.

Owns the sockets until one has connected. system/connecting.py decides the order and pace, and words the failure.

Invariant: exactly one of the two callbacks is called, from the event loop, unless `close()` comes first.
"""

import os
import socket
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.server.loop import Loop
from gossamer.server.network.endpoint import Endpoint
from gossamer.server.network.poller import READ, WRITE
from gossamer.system.connecting import NEXT_ADDRESS_MS, Candidates
from gossamer.system.resolver import NO_ANSWER, POLL_MS, family_of
from gossamer.system.sockets import error_text

SILENT_US: Final = 50_000  # less than the shortest timeout of a caller


@final
class Attempt(Endpoint):
    """A socket that is connecting to one address."""

    def __init__(self, dialer: Dialer, ip: str, sock: socket.socket) -> None:
        self.dialer: Dialer = dialer
        self.ip: str = ip
        self.socket: socket.socket = sock

    def on_readable(self) -> None:
        self.dialer.check(self)

    def on_writable(self) -> None:
        self.dialer.check(self)

    def on_bug(self) -> None:
        self.dialer.fail("a bug of this server")


@final
class Dialer:
    def __init__(
        self,
        loop: Loop,
        host: bytes,
        port: int,
        source: bytes,
        when_connected: Callable[[socket.socket], None],
        when_failed: Callable[[str], None],
    ) -> None:
        self.loop: Loop = loop
        self.host: bytes = host
        self.port: int = port
        self.source: bytes = source
        self.when_connected: Callable[[socket.socket], None] | None = when_connected
        self.when_failed: Callable[[str], None] | None = when_failed
        self.candidates: Candidates = Candidates("", port, [])
        self.is_resolved: bool = False
        self.attempts: list[Attempt] = []
        self.started_us: i64 = loop.engine.loop_state.now_us
        loop.add_timer(0, self.on_timer)

    def is_active(self) -> bool:
        return self.when_failed is not None

    def on_timer(self) -> int:
        if self.is_active() and not self.is_resolved:
            hosts = [self.host, self.source] if self.source else [self.host]
            if any([self.loop.resolver.is_pending(each) for each in hosts]):
                return POLL_MS
            self.take_addresses()
        if self.is_active():
            self.start_next()
        return NEXT_ADDRESS_MS if self.is_active() and self.candidates.untried else -1

    def take_addresses(self) -> None:
        resolver = self.loop.resolver
        try:
            ips = [os.fsdecode(each) for each in resolver.addresses(self.host)]
        except OSError as error:
            self.fail(error.strerror or str(error))
            return
        self.is_resolved = True
        self.candidates = Candidates(os.fsdecode(self.host), self.port, ips, resolver.first_choices)
        self.candidates.prefer([each for each in ips if self.source_for(each)])

    def source_for(self, ip: str) -> bytes:
        """The local address of the same family; empty lets the system choose."""
        sources: list[bytes] = self.loop.resolver.known(self.source)
        for each in sources:
            if family_of(each) == family_of(os.fsencode(ip)):
                return each
        return b""

    def start_next(self) -> None:
        loop = self.loop
        while self.candidates.untried:
            ip = self.candidates.take()
            try:
                sock = loop.host.start_connect(os.fsencode(ip), self.port, self.source_for(ip))
                loop.descriptors.check_link(sock)
            except OSError as error:
                self.candidates.on_failed(ip, error)
                continue
            attempt = Attempt(self, ip, sock)
            self.attempts.append(attempt)
            loop.descriptors.links += 1
            loop.add(sock.fileno(), attempt)
            loop.poller.set(sock.fileno(), READ | WRITE, True)
            return
        if not self.attempts:
            self.fail(self.candidates.problem())

    def check(self, attempt: Attempt) -> None:
        when_connected = self.when_connected
        if when_connected is None or attempt not in self.attempts:
            return
        number = attempt.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if number:
            self.release(attempt).close()
            self.candidates.on_failed(attempt.ip, OSError(number, error_text(number)))
            self.start_next()
        elif has_peer(attempt.socket):  # otherwise the event was for a closed socket with the same number
            self.candidates.on_connected(attempt.ip)
            sock = self.release(attempt)
            self.stop()
            when_connected(sock)

    def release(self, attempt: Attempt) -> socket.socket:
        self.attempts.remove(attempt)
        self.loop.descriptors.links -= 1
        self.loop.remove(attempt.socket.fileno())
        return attempt.socket

    def explain(self, reason: str) -> str:
        """What has happened at each address so far; `reason` is for the one that has accepted."""
        candidates = self.candidates
        if candidates.connected:
            candidates.on_failed(candidates.connected, OSError(reason))
        return candidates.problem() if self.is_resolved else NO_ANSWER

    def fail(self, reason: str) -> None:
        when_failed = self.when_failed
        self.stop()
        if when_failed is not None:
            when_failed(reason)

    def stop(self) -> None:
        self.when_connected = None
        self.when_failed = None
        while self.attempts:
            self.release(self.attempts[0]).close()

    def close(self, is_lost: bool) -> None:
        """The connection ends without an answer. An address is not to blame if the caller has hardly waited."""
        self.stop()
        waited_us: i64 = self.loop.engine.loop_state.now_us - self.started_us
        if self.is_resolved and (is_lost or waited_us >= SILENT_US):
            self.candidates.give_up()


def has_peer(sock: socket.socket) -> bool:
    try:
        sock.getpeername()
    except OSError:
        return False
    return True
