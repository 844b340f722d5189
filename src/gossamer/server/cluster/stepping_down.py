"""Tells a replica to take over from this primary: CLUSTER FAILOVER, as an operator would send it.

Owns one short connection to the replica's port for clients. cluster/stepping_down.py decides which replica to
ask, and when.
"""

from __future__ import annotations

from typing import Final, final

from gossamer.base.outgoing import OutgoingHandler
from gossamer.config.config import Config
from gossamer.resp.writer import ReplyWriter
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.network.connection import TlsError
from gossamer.server.network.outgoing import OutgoingConnection

REPLY_MAX_BYTES: Final = 4096


@final
class TakeOverRequest(OutgoingHandler):
    """One request, from the connection to the last answer."""

    def __init__(self, loop: Loop, config: Config, log: Log, requests: list[list[bytes]]) -> None:
        self.config: Config = config
        self.log: Log = log
        self.requests: list[list[bytes]] = requests
        self.received: bytes = b""
        self.connection: OutgoingConnection = OutgoingConnection(loop, self)

    def begin(self, host: bytes, port: int) -> None:
        try:
            context: object | None = None
            if self.config.settings.tls_replication:
                from gossamer.server.network import tls

                context = tls.client_context(self.config)
            self.connection.connect(host, port, context, self.config.settings.bind_source_addr)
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
        self.log.warning(f"The replica cannot be asked to take over: {reason}")
