"""Connections to another node's client port, with the credentials and TLS settings of replication."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from gossamer.base.peers import NOT_ALLOWED, is_allowed_peer
from gossamer.cluster.nodes import Node
from gossamer.config.config import Config
from gossamer.replication.peer_request import PeerRequest
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.reply_reader import ErrorReply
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


class NodeClient(PeerRequest):
    """An exchange with another node, on a connection of its own."""

    def __init__(self, loop: Loop, config: Config) -> None:
        super().__init__(REPLY_MAX_BYTES)
        self.config: Config = config
        self.connection: OutgoingConnection | None = None
        self.loop: Loop = loop

    def begin(self, node: Node) -> None:
        connection = OutgoingConnection(self.loop, self)
        self.connection = connection
        self.send = connection.send
        try:
            connect_to(connection, self.config, node)
        except (OSError, TlsError) as error:
            self.on_lost(str(error))

    def close(self) -> None:
        self.is_over = True
        connection = self.connection
        if connection is not None:
            connection.close()


@final
class NodeRequest(NodeClient):
    """Sends one command to another node's client port. `on_error` gets the reason if it fails."""

    def __init__(
        self, loop: Loop, config: Config, argv: list[bytes], on_error: Callable[[str], None]
    ) -> None:
        super().__init__(loop, config)
        self.on_error: Callable[[str], None] = on_error
        self.requests: list[list[bytes]] = [*login_requests(config), argv]
        self.errors: list[bytes] = []

    def on_connected(self) -> None:
        self.ask(self.requests)

    def on_reply(self, command: bytes, reply: object) -> None:
        if isinstance(reply, ErrorReply):
            self.errors.append(without_quoted_arguments(reply.message))

    def on_answered(self) -> None:
        self.close()
        for message in self.errors:
            self.on_error("-" + message.decode("utf-8", "replace"))

    def on_lost(self, reason: str) -> None:
        self.close()
        self.on_error(reason)
