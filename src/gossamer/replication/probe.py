"""Asks a Redis or Valkey replica which commands it has, over a connection to its client port.

The handshake does not reveal this: it is identical for Redis 7.2 and 7.4, with or without modules. No credentials
are sent. If the replica refuses to answer, each command is sent without arguments. That reveals whether it exists,
because "unknown command" takes precedence over authentication and ACL errors.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.peer_request import PeerRequest
from gossamer.resp.reply_reader import ErrorReply

PROBE_REPLY_BYTES: Final = 1 << 20
NAMES_PER_BATCH: Final = 8  # an unauthenticated client may have 1 KB of pending replies
NO_SUCH_COMMAND: Final = b"gossamer-probe"
_ROLE: Final = b"ROLE"
_COMMAND: Final = b"COMMAND"


@final
class Probe(PeerRequest):
    """One attempt. Its owner sets `send`, and closes the connection once `is_over`."""

    def __init__(self, names: list[bytes]) -> None:
        super().__init__(PROBE_REPLY_BYTES)
        self.names: list[bytes] = names
        self.unsent: list[bytes] = []
        self.commands: set[bytes] = set()
        self.steps: i64 = 0  # counts the connect and each reply
        self.failure: str = ""

    def on_connected(self) -> None:
        self.steps += 1
        self.ask([[_ROLE]])

    def on_answered(self) -> None:
        if self.unsent:
            self.ask([[name] for name in self.unsent[:NAMES_PER_BATCH]])
            del self.unsent[:NAMES_PER_BATCH]
        else:
            self.is_over = True

    def on_reply(self, command: bytes, reply: object) -> None:
        self.steps += 1
        if command == _ROLE:
            if isinstance(reply, list) and reply[:1] != [b"slave"]:
                self.on_lost("another server answers at its address")
            elif isinstance(reply, ErrorReply) and reply.code() == b"DENIED":
                self.on_lost("it is in protected mode")
            # Skip COMMAND INFO: such a long request would close an unauthenticated connection.
            elif isinstance(reply, ErrorReply):
                self.unsent = [NO_SUCH_COMMAND, *self.names]
            else:
                self.ask([[_COMMAND, b"INFO", *self.names]])
        elif command == _COMMAND:
            if isinstance(reply, list) and len(reply) == len(self.names):
                self.commands = {self.names[index] for index in range(len(reply)) if reply[index]}
            else:
                self.unsent = [NO_SUCH_COMMAND, *self.names]
        elif not (isinstance(reply, ErrorReply) and reply.message.startswith(b"ERR unknown command")):
            self.commands.add(command)
            if command == NO_SUCH_COMMAND:
                self.on_lost("it requires authentication")

    def on_lost(self, reason: str) -> None:
        if not self.is_over:
            self.is_over = True
            self.failure = reason
