"""Transfers a server's port and idle connections to the server that replaces it in a reset."""

from __future__ import annotations

import socket
from typing import Any

from gossamer.engine.client import Client, ClientTransport
from gossamer.server.network.connection import Connection, ConnectionTransport, adopt
from gossamer.testing.runtime.history import is_busy
from gossamer.testing.runtime.runtime import Instance
from gossamer.testing.transport.network import MemorySocket
from gossamer.testing.transport.ports import LOCAL


def keep_port(instance: Instance, port: int) -> None:
    for listener in instance.server.listening.listeners:
        sock = listener.socket
        if not isinstance(sock, MemorySocket) and sock.fileno() >= 0 and sock.getsockname() == (LOCAL, port):
            instance.runtime.ports.keep(sock)


def detach_idle(instance: Instance) -> list[Connection]:
    """Detach a server's idle TCP connections, leaving them open."""
    engine = instance.server.engine
    detached = []
    for client in list(engine.clients.values()):
        backend = client.transport
        if (
            isinstance(backend, ConnectionTransport)
            and client.user is engine.acl.default
            and is_idle(backend.connection)
        ):
            backend.connection.closed = True
            instance.server.loop.remove(backend.connection.descriptor)
            engine.free_client(client)
            client.transport = ClientTransport()
            detached.append(backend.connection)
    return detached


def is_idle(connection: Connection) -> bool:
    """Whether the connection has no request in progress, and no state except what attach() restores."""
    client: Client = connection.client
    if isinstance(connection.socket, MemorySocket) or connection.tls is not None or client.over_unix_socket:
        return False
    if client.flags or client.watches or is_busy(client) or connection.processing:
        return False
    if connection.parser.buffered_bytes() or connection.unsent.size:
        return False
    try:
        connection.socket.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def attach(instance: Instance | None, connections: list[Connection]) -> None:
    """Attach the connections to the new server with their handshake state; close those that it cannot accept."""
    databases: list[Any] = instance.server.engine.keyspace.databases if instance is not None else []
    for connection in connections:
        old = connection.client
        if instance is None or old.db.index >= len(databases):
            connection.socket.close()
            continue
        new = adopt(instance.server.loop, connection.socket, old.address, old.local_address).client
        new.db, new.reply.protocol = databases[old.db.index], old.reply.protocol
        new.name, new.library_name, new.library_version = old.name, old.library_name, old.library_version
