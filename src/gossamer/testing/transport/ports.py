"""Reserves ports of this machine before the server starts, so that no other process can take them."""

from __future__ import annotations

import _socket
import socket
from typing import Any, cast

from gossamer.server.network.listener import listen_addresses
from gossamer.system.sockets import allow_rebinding

LOCAL = "127.0.0.1"


class PlainSocket(_socket.socket):
    """A socket for the server's side. Patches of `socket.socket` (gevent, pytest-socket) are meant for clients."""

    def accept(self) -> tuple[PlainSocket, Any]:
        descriptor, address = self._accept()  # type: ignore[attr-defined]
        return PlainSocket(fileno=descriptor), address


def socket_pair() -> tuple[socket.socket, socket.socket]:
    pair: tuple[socket.socket, socket.socket] = getattr(_socket, "socketpair", socket.socketpair)()
    return pair


class Ports:
    """Bound sockets, reserved for the servers that will listen on them."""

    def __init__(self) -> None:
        self.bound: dict[int, PlainSocket] = {}

    def reserve_port(self, host: str = LOCAL, port: int = 0) -> int:
        """Reserve this port, or a free one. Raises OSError."""
        sock = PlainSocket()
        try:
            allow_rebinding(sock)
            sock.bind((host, port))
            sock.listen(1)
            return self.keep(sock)
        finally:
            sock.close()

    def keep(self, listening: _socket.socket) -> int:
        """Reserve the port of a listening socket, which may then be closed. Waiting connections are dropped."""
        sock = PlainSocket(fileno=_socket.dup(listening.fileno()))
        sock.setblocking(False)
        port: int = sock.getsockname()[1]
        self.bound[port] = sock
        while True:
            try:
                sock.accept()[0].close()
            except OSError:
                return port

    def close(self) -> None:
        """Release the ports on which no server has listened."""
        while self.bound:
            self.bound.popitem()[1].close()

    __del__ = close

    def listen(self, addresses: list[str], port: int, backlog: int) -> list[socket.socket]:
        """The sockets that Host.listen() returns. Raises ListenError."""
        sock = self.bound.pop(port, None)
        if sock is not None:
            if addresses == [sock.getsockname()[0]]:
                sock.listen(backlog)
                return [cast(socket.socket, sock)]
            sock.close()
        return listen_addresses(addresses, port, backlog)
