"""Listening sockets: addresses of `bind`, the unix socket, the TLS port; accepting and refusing clients."""

import errno
import os
import socket
from collections.abc import Callable
from typing import Final, cast

from librt.strings import BytesWriter

from gossamer.base.errors import GossamerError
from gossamer.base.intrinsics import find_byte
from gossamer.base.numbers import write_decimal
from gossamer.engine.deferring.budgets import Budget
from gossamer.server.network.endpoint import Endpoint
from gossamer.server.network.tcp_options import has_inherited, tune, tune_listener
from gossamer.system.local_sockets import UNIX_FAMILY, is_local_socket, listen_local
from gossamer.system.sockets import allow_rebinding

ACCEPT_BATCH: Final = 100  # unless a directive says otherwise
BARE_SOCKET: Final = socket.SocketType  # the base class of socket.socket, written in C
STREAM: Final = int(socket.SOCK_STREAM)
COLON: Final = 58
# Linux passes a new connection's pending network error on to accept().
PEER_ERRORS: Final = (errno.EPROTO, errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTDOWN, errno.EHOSTUNREACH)
EVERYWHERE: Final = {"0.0.0.0": "*", "::": "-::*"}  # as written in the `bind` directive


class ListenError(GossamerError):
    """An address cannot be listened on; the text is the line for the log. `port` is 0 for a unix socket."""

    def __init__(self, message: str, port: int = 0) -> None:
        super().__init__(message)
        self.port: int = port


class AcceptFailed(GossamerError):
    """The system cannot accept connections now, as when it is out of descriptors. The event loop retries later."""


class Listener(Endpoint):
    """One listening socket; each accepted socket goes to `accept_connection(sock, peer, local, over_tls)`.

    Without `names_local`, `local` is empty for a TCP socket of the system, which saves a system call.
    """

    def __init__(
        self,
        sock: socket.socket,
        over_tls: bool,
        accept_connection: Callable[[socket.socket, bytes, bytes, bool], None],
        names_local: bool = True,
    ) -> None:
        self.socket = sock
        self.descriptor = sock.fileno()
        self.over_tls = over_tls
        self.is_sentinel = False  # it is a member's `group-sentinel-port`
        self.accept_connection = accept_connection
        # socket.socket's accept() and `family` are Python code, which costs more than the system calls.
        self.accept_descriptor: Callable[[], tuple[int, object]] | None = None
        self.family: int = 0
        if type(sock) is socket.socket:
            self.accept_descriptor = getattr(sock, "_accept", None)
            self.family = int(sock.family)
        self.names_local = names_local or self.accept_descriptor is None or self.family == UNIX_FAMILY
        self.accepts_max: int = ACCEPT_BATCH
        self.budget: Budget | None = None  # from the event loop
        self.closed = False
        self.keepalive_s: int = 0
        self.must_tune = False  # until an accepted socket has inherited its options: all later ones then have

    def tune_clients(self, keepalive_s: int) -> None:
        """Give the sockets accepted from now on TCP_NODELAY and this keepalive."""
        tune_listener(self.socket, keepalive_s)
        self.keepalive_s = keepalive_s
        self.must_tune = True

    def on_readable(self) -> None:
        if self.budget is None:
            self.accept_batch()
        else:
            self.budget.repeat(self.accept_batch)

    def accept_batch(self) -> bool:
        """Returns whether more connections may be waiting."""
        for _ in range(self.accepts_max):
            try:
                accept_descriptor = self.accept_descriptor
                if accept_descriptor is None:
                    accepted, peer = self.socket.accept()
                else:
                    descriptor, peer = accept_descriptor()
                    accepted = cast(socket.socket, BARE_SOCKET(self.family, STREAM, 0, descriptor))
            except BlockingIOError, InterruptedError:
                return False
            except ConnectionError:
                continue  # this peer is gone already
            except OSError as error:
                if self.closed or error.errno in PEER_ERRORS:
                    return False
                raise AcceptFailed(error.strerror or str(error)) from None
            if self.must_tune:
                self.must_tune = not has_inherited(accepted, self.keepalive_s)
                if self.must_tune:
                    tune(accepted, self.keepalive_s)
            if not self.names_local:
                self.accept_connection(accepted, tcp_address(peer), b"", self.over_tls)
                continue
            family = accepted.family
            try:
                local = accepted.getsockname()
            except OSError:
                accepted.close()
                continue
            local_text = printable_address(family, local, local)
            self.accept_connection(
                accepted, printable_address(family, peer, local), local_text, self.over_tls
            )
        return True

    def is_closed(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True
        self.socket.close()


def describe_listeners(listeners: list[Listener]) -> list[bytes]:
    """The values of INFO's listener0, listener1 ...: one for each kind of socket, with all its addresses."""
    addresses: dict[str, list[str]] = {}
    ports: dict[str, int] = {}
    for listener in listeners:
        name = listener.socket.getsockname()
        kind = "unix" if isinstance(name, str) else "tls" if listener.over_tls else "tcp"
        if listener.is_sentinel:
            kind = "sentinel"
        host = name if isinstance(name, str) else EVERYWHERE.get(name[0], name[0])
        addresses.setdefault(kind, []).append(f"bind={host}")
        if not isinstance(name, str):
            ports[kind] = name[1]
    described = []
    for kind, binds in addresses.items():
        port = f",port={ports[kind]}" if kind in ports else ""
        described.append(f"name={kind},{','.join(binds)}{port}".encode())
    return described


def printable_address(family: int, address: object, local: object) -> bytes:
    """`127.0.0.1:6379`, `[::1]:6379` or `/path:0`, as CLIENT LIST shows it."""
    if family == UNIX_FAMILY:
        path = local if isinstance(local, str) else ""
        return path.encode() + b":0"
    return tcp_address(address)


def tcp_address(address: object) -> bytes:
    assert isinstance(address, tuple)
    name: str = address[0]
    host = name.encode()
    out = BytesWriter()
    out.write(b"[" + host + b"]" if find_byte(host, COLON) >= 0 else host)
    out.append(COLON)
    write_decimal(out, address[1])
    return out.getvalue()


def listen_tcp(host: str, port: int, backlog: int, ipv6: bool) -> socket.socket:
    """A non-blocking TCP listening socket."""
    sock = socket.socket(socket.AF_INET6 if ipv6 else socket.AF_INET, socket.SOCK_STREAM)
    try:
        allow_rebinding(sock)
        if ipv6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.setblocking(False)
        sock.bind((host, port))
        sock.listen(backlog)
    except OSError:
        sock.close()
        raise
    return sock


def listen_addresses(binds: list[str], port: int, backlog: int) -> list[socket.socket]:
    """One socket per address of `bind`; an address with a leading '-' may be missing on this machine.

    Raises ListenError with Redis's message if a required address cannot be bound.
    """
    sockets: list[socket.socket] = []
    for given in binds:
        optional = given.startswith("-")
        address = given[1:] if optional else given
        ipv6 = ":" in address
        host = {"*": "0.0.0.0", "::*": "::"}.get(address, address)
        try:
            sockets.append(listen_tcp(host, port, backlog, ipv6))
        except (OSError, UnicodeError, TypeError) as error:
            reason = error.strerror if isinstance(error, OSError) else "not an address"
            missing = isinstance(error, OSError) and error.errno in (
                errno.EADDRNOTAVAIL,
                errno.EAFNOSUPPORT,
                errno.EPROTONOSUPPORT,
            )
            if optional and missing:
                continue
            for sock in sockets:
                sock.close()
            raise ListenError(
                f"Warning: Could not create server TCP listening socket {address}:{port}: bind: {reason}",
                port,
            ) from error
    return sockets


def listen_unix(path: str, permissions: int, backlog: int) -> socket.socket:
    """A listening unix socket. It replaces a stale socket, a link or an empty file, but no file with content."""
    try:
        if os.path.lexists(path):
            is_empty = os.path.isfile(path) and os.path.getsize(path) == 0
            if not (is_empty or os.path.islink(path) or is_local_socket(path)):
                raise ListenError(
                    f"Failed opening Unix socket: {path} exists, and is neither a socket nor an empty file"
                )
            os.unlink(path)
        return listen_local(path, permissions, backlog)
    except OSError as error:
        raise ListenError(f"Failed opening Unix socket: bind: {error.strerror or error}: {path}") from error


def set_group(path: str, group: str) -> None:
    """`unixsocketgroup`: set the socket file's group; raises ListenError."""
    import shutil

    try:
        shutil.chown(path, group=group)
    except (LookupError, OSError) as error:
        raise ListenError(f"Failed opening Unix socket: unixsocketgroup: {error}") from error
