"""How a server asks another server: requests to its client port, and their replies in order.

Owns the encoding of requests and the parsing of replies. Must not know the socket, the time limit or any credentials:
each subclass decides whether its peer may get a password (SECURITY.md), and sends AUTH like any other request.

Invariant: once `is_over`, no reply is handled.
"""

from collections.abc import Callable

from mypy_extensions import i64

from gossamer.base.errors import ProtocolError
from gossamer.base.outgoing import OutgoingHandler
from gossamer.resp.reply_reader import NOTHING, ReplyReader
from gossamer.resp.requests import request_bytes


class PeerRequest(OutgoingHandler):
    """The exchange on one connection. Whoever connects sets `send`."""

    def __init__(self, reply_limit_bytes: i64) -> None:
        self.send: Callable[[bytes], None] | None = None
        self.reader: ReplyReader = ReplyReader(reply_limit_bytes)
        self.awaited: list[bytes] = []  # the commands whose replies are due
        self.is_over: bool = False

    def ask(self, requests: list[list[bytes]]) -> None:
        send = self.send
        assert send is not None
        self.awaited = [request[0] for request in requests]
        send(b"".join([request_bytes(request) for request in requests]))

    def on_data(self, data: bytes) -> None:
        if self.is_over:
            return
        self.reader.feed(data)
        while self.awaited and not self.is_over:
            try:
                reply = self.reader.next()
            except ProtocolError:
                self.on_invalid_reply()
                return
            if reply is NOTHING:
                return
            self.on_reply(self.awaited.pop(0), reply)
            if not self.awaited and not self.is_over:
                self.on_answered()

    def on_reply(self, command: bytes, reply: object) -> None:
        """The reply to one request arrived. After the last one, this may `ask` again."""

    def on_answered(self) -> None:
        """No reply is due any more."""

    def on_invalid_reply(self) -> None:
        self.on_lost("the reply is not valid RESP")

    def on_lost(self, reason: str) -> None:
        self.is_over = True
