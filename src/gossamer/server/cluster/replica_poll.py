"""A restarted primary polls a replica that sends no PSYNC: is it loading, and what is its replication position?

The bus shows neither: it carries no replication ID, and Redis and Valkey do not answer on it while they load.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import Copy
from gossamer.base.info import info_fields
from gossamer.cluster.nodes import Node
from gossamer.config.config import Config
from gossamer.replication.history import POSITION_OPTION, decode
from gossamer.replication.position import offset_of
from gossamer.resp.reply_reader import ErrorReply
from gossamer.server.cluster.node_request import NodeClient, login_requests
from gossamer.server.loop import Loop

INTERVAL_MS: Final = 500
TIMEOUT_MS: Final = 10_000


def copy_in_info(text: bytes) -> Copy | None:
    """The position in a replica's INFO replication."""
    fields = info_fields(text.decode("latin-1"))
    offset: i64 = offset_of(fields.get("master_repl_offset", "").encode())
    if fields.get("role") != "slave" or offset < 0:
        return None
    previous_offset: i64 = offset_of(fields.get("second_repl_offset", "").encode()) - 1
    return Copy(0, fields.get("master_replid", ""), offset, fields.get("master_replid2", ""), previous_offset)


@final
class PositionRequest(NodeClient):
    """One poll. Only Gossamer answers REPLCONF position; the others need INFO, which the user may lack."""

    def __init__(self, loop: Loop, config: Config) -> None:
        super().__init__(loop, config)
        self.is_loading: bool = False
        self.copy: Copy | None = None

    def on_connected(self) -> None:
        self.ask([*login_requests(self.config), [b"PING"], [b"REPLCONF", POSITION_OPTION, b"?"]])

    def on_reply(self, command: bytes, reply: object) -> None:
        if isinstance(reply, ErrorReply):
            self.is_loading = self.is_loading or reply.code() == b"LOADING"
            if command == b"REPLCONF" and not self.is_loading:
                self.ask([[b"INFO", b"replication"]])
        elif isinstance(reply, bytes) and command in (b"REPLCONF", b"INFO"):
            self.copy = copy_in_info(reply) if command == b"INFO" else decode(reply)

    def on_answered(self) -> None:
        self.close()

    def on_lost(self, reason: str) -> None:
        self.close()


@final
class ReplicaPoll:
    """Repeats the request to one replica, and keeps the last result."""

    def __init__(self, loop: Loop, config: Config) -> None:
        self.loop: Loop = loop
        self.config: Config = config
        self.request: PositionRequest | None = None
        self.sent_ms: i64 = 0
        self.has_result: bool = False
        self.copy: Copy | None = None
        self.is_loading: bool = False
        self.loads: i64 = 0  # how many it has begun

    def advance(self, node: Node, now_ms: i64) -> bool:
        """Returns whether there is a new result."""
        request = self.request
        if request is None:
            if now_ms - self.sent_ms >= INTERVAL_MS:
                self.sent_ms = now_ms
                request = self.request = PositionRequest(self.loop, self.config)
                request.begin(node)
            return False
        if not request.is_over and now_ms - self.sent_ms < TIMEOUT_MS:
            return False
        self.close()
        if request.is_loading and not self.is_loading:
            self.loads += 1
        self.has_result = True
        self.copy = request.copy
        self.is_loading = request.is_loading
        return True

    def close(self) -> None:
        if self.request is not None:
            self.request.close()
            self.request = None
