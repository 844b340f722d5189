"""The listening sockets: those that `bind`, the ports and `unixsocket` ask for, now and after CONFIG SET.

Owns: the listeners, and how CONFIG SET moves them. Must not know clients; an accepted socket goes to
`accept_connection`. Invariant: after a failed change the server listens on the old addresses again (Config applies
the old values).
"""

import os
import socket
from collections.abc import Callable

from gossamer.base.errors import ConfigError
from gossamer.config.config import Config
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.network.listener import Listener, ListenError, listen_unix, set_group
from gossamer.system.resolver import Resolver, family_of

AcceptCallback = Callable[[socket.socket, bytes, bytes, bool], None]
BindPoint = tuple[
    str, int, bool, bool
]  # address as written in `bind`, port, whether TLS, whether as a Sentinel


def name_in(address: str) -> bytes:
    """The host name in an address of `bind`; empty if it has none."""
    host = os.fsencode(address.removeprefix("-"))
    return b"" if host in (b"*", b"::*") or family_of(host) is not None else host


def with_ip_address(resolver: Resolver, address: str, port: int) -> str:
    """An address of `bind`, with a name replaced by its last known address, preferably IPv4. Raises ListenError."""
    name = name_in(address)
    if not name:
        return address
    try:
        found: list[bytes] = resolver.addresses(name)
    except OSError as error:
        raise ListenError(
            f"Warning: Could not create server TCP listening socket {os.fsdecode(name)}:{port}: bind: {error.strerror}",
            port,
        ) from error
    ipv4 = [each for each in found if family_of(each) == socket.AF_INET]
    return ("-" if address.startswith("-") else "") + (ipv4 or found)[0].decode()


class Listening:
    """All listening sockets of a server; `listeners` is updated in place."""

    def __init__(self, config: Config, loop: Loop, log: Log, accept_connection: AcceptCallback) -> None:
        self.config = config
        self.loop = loop
        self.log = log
        self.accept_connection = accept_connection
        self.accept_as_sentinel = accept_connection  # replaced in a server that can be a member of a group
        self.listeners: list[Listener] = []
        self.by_bind_point: dict[BindPoint, list[Listener]] = {}
        self.unix_path = ""

    def open(self) -> None:
        """Open every socket that the configuration asks for; raises ListenError."""
        config = self.config
        for address in config.addresses():
            if name := name_in(os.fsdecode(address)):
                self.loop.resolver.wait(name)  # the event loop does not run yet
        self.move()
        self.unix_path = os.fsdecode(config.settings.unixsocket)
        if self.unix_path:
            sock = listen_unix(self.unix_path, config.settings.unixsocketperm, config.settings.tcp_backlog)
            self.add(sock, False)
            if config.settings.unixsocketgroup:
                set_group(self.unix_path, os.fsdecode(config.settings.unixsocketgroup))
        config.on_change("bind", self.apply_bind)
        config.on_change("port", self.apply_port)
        config.on_change("tcp-keepalive", self.apply_keepalive)
        config.on_change("tls-port", self.apply_port)
        config.on_change("group-sentinel-port", self.apply_port)
        config.on_change("tls-replication", self.apply_port)
        config.listeners.setdefault("group-members", []).insert(
            0, self.apply_port
        )  # before a group is joined
        config.on_change("max-new-connections-per-cycle", self.apply_batch)

    def close(self) -> None:
        """Close every socket, and remove the unix socket's file."""
        for listener in self.listeners:
            self.loop.remove(listener.descriptor)
            listener.close()
        self.listeners.clear()
        self.by_bind_point.clear()
        if self.unix_path:
            try:
                os.unlink(self.unix_path)
            except FileNotFoundError:
                return

    def suspend(self) -> None:
        """Close the TCP sockets until resume()."""
        while self.by_bind_point:
            for listener in self.by_bind_point.popitem()[1]:
                self.drop(listener)

    def resume(self) -> None:
        try:
            self.move()
        except ListenError as error:
            self.log.warning(str(error))

    def wanted(self) -> list[BindPoint]:
        """Every configured TCP address, including duplicates."""
        settings = self.config.settings
        ports = [(settings.port, False, False), (settings.tls_port, True, False)]
        if settings.group_members:
            ports.append((settings.group_sentinel_port, settings.tls_replication, True))
        bind_points: list[BindPoint] = []
        for port, over_tls, is_sentinel in ports:
            if port:
                for address in self.config.addresses():
                    bind_points.append((os.fsdecode(address), port, over_tls, is_sentinel))
        return bind_points

    def move(self) -> None:
        """Close what is no longer wanted, then open what is missing; raises ListenError."""
        wanted = self.wanted()
        for bind_point in list(self.by_bind_point):
            if bind_point not in wanted:
                for listener in self.by_bind_point.pop(bind_point):
                    self.drop(listener)
        seen: set[BindPoint] = set()
        for bind_point in wanted:
            address, port, over_tls, is_sentinel = bind_point
            if bind_point in self.by_bind_point and bind_point not in seen:
                seen.add(bind_point)
                continue
            # As in Redis, a duplicate address is bound twice, which the system rejects.
            numeric = with_ip_address(self.loop.resolver, address, port)
            sockets = self.loop.host.listen([numeric], port, self.config.settings.tcp_backlog)
            listeners = [self.add(sock, over_tls, is_sentinel) for sock in sockets]
            for listener in listeners:
                listener.tune_clients(self.config.settings.tcp_keepalive)
            seen.add(bind_point)
            self.by_bind_point.setdefault(bind_point, []).extend(listeners)

    def add(self, sock: socket.socket, over_tls: bool, is_sentinel: bool = False) -> Listener:
        accept = self.accept_as_sentinel if is_sentinel else self.accept_connection
        listener = Listener(sock, over_tls, accept, names_local=False)
        listener.is_sentinel = is_sentinel
        self.listeners.append(listener)
        self.apply_batch()
        self.loop.add(listener.descriptor, listener)
        return listener

    def drop(self, listener: Listener) -> None:
        self.listeners.remove(listener)
        self.loop.remove(listener.descriptor)
        listener.close()

    def apply_batch(self) -> None:
        for listener in self.listeners:
            listener.accepts_max = self.config.settings.max_new_connections_per_cycle

    def apply_keepalive(self) -> None:
        for listeners in self.by_bind_point.values():
            for listener in listeners:
                listener.tune_clients(self.config.settings.tcp_keepalive)

    def apply_bind(self) -> None:
        self.apply("Failed to bind to specified addresses.")

    def apply_port(self) -> None:
        self.apply("Unable to listen on this port. Check server logs.")

    def apply(self, refusal: str) -> None:
        try:
            self.move()
        except ListenError as error:
            self.log.warning(str(error))
            raise ConfigError(refusal) from None
