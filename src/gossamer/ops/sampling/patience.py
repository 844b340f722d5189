"""Tells a slow server from a dead one: the kernel accepts connections for a process that is busy or stopped."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from gossamer.ops.common.channel import Channel
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.sampling.samples import PATIENCE_S

if TYPE_CHECKING:
    import socket

CONNECT_TIMEOUT_S: Final = 2.0


class MonitorConnection(Connection):
    warns_of_unused_password = False  # one password may cover many targets, and `no-password` reports it


def connect_briefly(address: Address, access: Access) -> Connection:
    return MonitorConnection(address, access, CONNECT_TIMEOUT_S)


class PatientConnection(MonitorConnection):
    """Waits CONNECT_TIMEOUT_S to be accepted, and tells `on_connect` whether it was. Each reply may take PATIENCE_S."""

    def __init__(
        self, address: Address, access: Access, on_connect: Callable[[bool], None] = lambda _: None
    ) -> None:
        self.on_connect = on_connect
        super().__init__(address, access, PATIENCE_S)

    def open_socket(self, timeout_s: float) -> socket.socket:
        try:
            sock = super().open_socket(CONNECT_TIMEOUT_S)
        except OSError:
            self.on_connect(False)
            raise
        if self.tunnel is None:  # ssh accepts every connection
            sock.settimeout(timeout_s)
        self.on_connect(self.tunnel is None)
        return sock


def accepts_connections(address: Address, access: Access) -> bool:
    """Whether a connection can be opened; nothing is sent. Behind a tunnel this cannot be tested, and is assumed."""
    if not access.via:
        try:
            Channel(address, replace(access, tls=None), CONNECT_TIMEOUT_S).close()
        except Unreachable:
            return False
    return True


def is_stall(error: Exception) -> bool:
    """Whether a server has accepted the connection, and then not answered in time."""
    if not isinstance(error, Unreachable):
        return False
    was_connected = error.access is not None
    return error.cause is ErrorCause.HANDSHAKE_TIMED_OUT or (
        was_connected and error.cause is ErrorCause.TIMED_OUT
    )


def client_address(connection: Connection) -> str:
    """Our end of a TCP connection, as the server lists it unless NAT is between us; otherwise empty."""
    name = getattr(connection.socket, "getsockname", str)()
    return str(Address(name[0], name[1])) if isinstance(name, tuple) else ""
