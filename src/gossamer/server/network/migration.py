"""Connections for MIGRATE: one per target, cached for later calls.

Owns the sockets and how long they are kept. `engine/commands/migrate.py` sends and reads on them.

Invariants: at most TARGETS_MAX are kept, none longer than IDLE_S after its last use; a call blocks the server, and
returns or raises within the timeout that it was given.
"""

import os
import socket
import time
from functools import partial
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.numbers import leading_integer
from gossamer.base.rng import Random64
from gossamer.config.config import Config
from gossamer.engine.interfaces import MigrationTarget, MigrationTargets, TargetLost
from gossamer.engine.observation.info_values import InfoFields
from gossamer.server.host import connect_from, target_of
from gossamer.server.network.connection import TlsError
from gossamer.server.network.descriptors import Descriptors
from gossamer.system.connecting import Candidates, connect_to_any
from gossamer.system.resolver import Resolver, family_of

TARGETS_MAX: Final = 64
IDLE_S: Final = 10
LINE_MAX_BYTES: Final = 64 * 1024
READ_BYTES: Final = 16 * 1024
LONGEST_TIMEOUT_MS: Final = (1 << 31) - 1


@final
class SocketTarget(MigrationTarget):
    """A blocking socket, with TLS if `tls-cluster` is set."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__()
        self.socket: socket.socket = sock
        self.received: bytes = b""
        self.used_ms: i64 = 0

    def send(self, data: bytes, timeout_ms: i64) -> None:
        try:
            self.socket.settimeout(seconds(timeout_ms))
            self.socket.sendall(data)
        except TimeoutError:
            raise TargetLost(True) from None
        except OSError:
            raise TargetLost(False) from None

    def read_line(self, timeout_ms: i64) -> bytes:
        until = time.monotonic() + seconds(timeout_ms)
        end = self.received.find(b"\n")
        while end < 0:
            if len(self.received) > LINE_MAX_BYTES:
                raise TargetLost(False)
            self.receive(until)
            end = self.received.find(b"\n")
        line = self.received[:end]
        self.received = self.received[end + 1 :]
        return line.removesuffix(b"\r")

    def receive(self, until: float) -> None:
        """Receive the available data, waiting if there is none."""
        left = until - time.monotonic()
        if left <= 0:
            raise TargetLost(True)
        try:
            self.socket.settimeout(left)
            data = self.socket.recv(READ_BYTES)
        except TimeoutError:
            raise TargetLost(True) from None
        except OSError:
            raise TargetLost(False) from None
        if not data:
            raise TargetLost(False)
        self.received += data


def seconds(timeout_ms: i64) -> float:
    return int(min(timeout_ms, LONGEST_TIMEOUT_MS)) / 1000


@final
class SocketTargets(MigrationTargets):
    """The cached connections, by host and port."""

    def __init__(
        self, config: Config, rng: Random64, descriptors: Descriptors, resolver: Resolver | None = None
    ) -> None:
        self.descriptors: Descriptors = descriptors
        self.resolver: Resolver = resolver or Resolver()
        self.config: Config = config
        self.rng: Random64 = rng
        self.kept: dict[bytes, SocketTarget] = {}

    def connect(self, host: bytes, port: bytes, timeout_ms: i64) -> MigrationTarget | None:
        name = host + b":" + port
        target = self.kept.get(name)
        if target is None:
            if len(self.kept) >= TARGETS_MAX or self.is_short_of_descriptors():
                self.close(list(self.kept)[self.rng.below(len(self.kept))])
            try:
                target = SocketTarget(self.open(host, port, seconds(timeout_ms)))
            except OSError, TlsError, UnicodeError:
                return None
            self.kept[name] = target
            self.descriptors.links += 1
        target.used_ms = now_ms()
        return target

    def is_short_of_descriptors(self) -> bool:
        """Whether a cached connection has a descriptor that would be denied to a client."""
        return any(
            [not self.descriptors.admits_client(each.socket.fileno(), 0) for each in self.kept.values()]
        )

    def open(self, host: bytes, port: bytes, timeout_s: float) -> socket.socket:
        """A connected socket; raises OSError, and TlsError if the TLS settings are invalid."""
        until = time.monotonic() + timeout_s
        number = int(leading_integer(port))
        ips = [os.fsdecode(each) for each in self.resolver.addresses(host)]
        candidates = Candidates(os.fsdecode(host), number, ips, self.resolver.first_choices)
        try:
            sock = connect_to_any(candidates, partial(self.start_connect, number), timeout_s)
        except OSError as error:
            if family_of(host) is None:  # the reply is that of Redis, which has no reason
                log = self.descriptors.engine.backends.log
                log.warning(f"MIGRATE cannot connect to port {number}: {error.strerror}")
            if isinstance(error, ConnectionRefusedError) and not self.config.settings.tls_cluster:
                return closed_socket()  # as in Redis, a refusal is reported as a failure of the first write
            raise
        try:
            sock.settimeout(max(0.001, until - time.monotonic()))
            return self.over_tls(sock) if self.config.settings.tls_cluster else sock
        except OSError, TlsError:
            sock.close()
            candidates.give_up()
            raise

    def start_connect(self, port: int, ip: str) -> socket.socket:
        return self.descriptors.check_link(connect_from(None, target_of(os.fsencode(ip), port)))

    def over_tls(self, sock: socket.socket) -> socket.socket:
        from gossamer.server.network import tls

        return tls.client_context(self.config).wrap_socket(sock)

    def forget(self, host: bytes, port: bytes) -> None:
        self.close(host + b":" + port)

    def close(self, name: bytes) -> None:
        target = self.kept.pop(name, None)
        if target is not None:
            target.socket.close()
            self.descriptors.links -= 1

    def on_cron(self, now_ms: i64) -> None:
        if self.kept:
            self.close_idle()

    def add_info_fields(self, info_fields: InfoFields) -> None:
        info_fields[b"migrate_cached_sockets"] = len(self.kept)

    def close_idle(self) -> None:
        """Close the connections that no MIGRATE has used for IDLE_S."""
        oldest_ms: i64 = now_ms() - IDLE_S * 1000
        for name in list(self.kept):
            if self.kept[name].used_ms < oldest_ms:
                self.close(name)

    def close_all(self) -> None:
        for name in list(self.kept):
            self.close(name)


def closed_socket() -> socket.socket:
    sock = socket.socket()
    sock.close()
    return sock


def now_ms() -> i64:
    return int(time.monotonic() * 1000)
