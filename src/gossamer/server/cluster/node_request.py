"""Connections to another node's client port, with the credentials and TLS settings of replication."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from gossamer.base.outgoing import OutgoingHandler
from gossamer.base.peers import NOT_ALLOWED, is_allowed_peer
from gossamer.cluster.nodes import Node
from gossamer.config.config import Config
from gossamer.resp.writer import ReplyWriter
from gossamer.server.loop import Loop
from gossamer.server.network.connection import TlsError
from gossamer.server.network.outgoing import OutgoingConnection

REPLY_MAX_BYTES: Final = 4096


def connect_to(connection: OutgoingConnection, config: Config, node: Node) -> None:
    """Start connecting. Raises OSError and TlsError."""
    context: object | None = None
    port = node.plain_port or node.port
    if config.settings.tls_replication:
        from gossamer.server.network import tls

        context = tls.client_context(config)
        port = node.port
    if not is_allowed_peer(config.settings.allowed_peers, node.ip, int(port)):
        raise OSError(NOT_ALLOWED)
    connection.connect(node.ip, int(port), context, config.settings.bind_source_addr)


def login_requests(config: Config) -> list[list[bytes]]:
    user, password = config.text("masteruser"), config.text("masterauth")
    if not password:
        return []
    return [[b"AUTH", user, password] if user else [b"AUTH", password]]


@final
class NodeRequest(OutgoingHandler):
    """Sends one command to another node's client port. `on_error` gets the reason if it fails."""

    def __init__(
        self, loop: Loop, config: Config, argv: list[bytes], on_error: Callable[[str], None]
    ) -> None:
        self.config: Config = config
        self.on_error: Callable[[str], None] = on_error
        self.requests: list[list[bytes]] = [*login_requests(config), argv]
        self.received: bytes = b""
        self.connection: OutgoingConnection = OutgoingConnection(loop, self)

    def begin(self, node: Node) -> None:
        try:
            connect_to(self.connection, self.config, node)
        except (OSError, TlsError) as error:
            self.connection.close()
            self.on_lost(str(error))

    def on_connected(self) -> None:
        writer = ReplyWriter()
        for argv in self.requests:
            writer.bulk_array(argv)
        self.connection.send(writer.out.getvalue())

    def on_data(self, data: bytes) -> None:
        self.received += data
        lines = self.received.split(b"\r\n")
        if len(lines) <= len(self.requests) and len(self.received) < REPLY_MAX_BYTES:
            return
        self.connection.close()
        for line in lines:
            if line.startswith(b"-"):
                self.on_lost(line.decode("utf-8", "replace"))

    def on_lost(self, reason: str) -> None:
        self.on_error(reason)
