"""Sends reads about one key, with evidence that the key has not changed from the first to the last.

The evidence is WATCH. Only EXEC tells whether a watched key has changed, and it ends the watch. So two connections
take turns: each ends its watch and begins a new one while the other's is in force. Together the watches leave no gap,
and a change is noticed two requests later, long before the whole value has been read.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from gossamer.ops.common.client import Connection, Refused, Word
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import Name
from gossamer.ops.data.router import REPLY_TIMEOUT_S, Router
from gossamer.resp.reply_reader import ErrorReply


class NotInPieces(Exception):
    """A value cannot be read in pieces. The text is the reason, as a clause about the key."""


class Changed(NotInPieces):
    def __init__(self) -> None:
        super().__init__("it keeps changing")


class WatchedKey:
    """The replies of `ask` count only after `confirm`. All methods raise Changed, Refused and Unreachable."""

    def __init__(self, router: Router, address: Address, name: Name, asks: bool) -> None:
        self.address, self.key, self.asks = address, name[1], asks
        self.connections: list[Connection] = []
        with cleanup_on_error(self.close):
            for _ in range(2):
                self.connections.append(connection := router.connect(address, router.access))
                connection.set_timeout(REPLY_TIMEOUT_S)
                if name[0]:
                    connection.call("SELECT", name[0])
                self.exchange([], [("WATCH", self.key)])

    def exchange(self, first: list[Sequence[Word]], about_key: Sequence[Sequence[Word]]) -> list[Any]:
        """Use the last connection. Returns the replies to `about_key`."""
        requests = first.copy()
        for words in about_key:
            requests += [("ASKING",), words] if self.asks else [words]
        replies = self.connections[-1].call_each(requests)
        if first and replies[1] is None:
            raise Changed  # which also explains an error, such as WRONGTYPE
        for reply in replies:
            if isinstance(reply, ErrorReply):
                raise Changed if reply.code() == b"WRONGTYPE" else Refused(self.address, reply)
        return replies[len(first) + 1 :: 2] if self.asks else replies[len(first) :]

    def ask_each(self, *commands: Sequence[Word]) -> list[Any]:
        self.connections.reverse()
        return self.exchange([("MULTI",), ("EXEC",)], [("WATCH", self.key), *commands])[1:]

    def ask(self, command: str, *arguments: Word) -> Any:
        """The reply to `command key arguments`; the command may have two words."""
        return self.ask_each((*command.split(), self.key, *arguments))[0]

    def confirm(self) -> None:
        for _ in self.connections:
            self.connections.reverse()
            self.exchange([("MULTI",), ("EXEC",)], [])

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
