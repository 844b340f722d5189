"""A scripted primary: correct up to PSYNC, then it sends whatever bytes the test gives it.

Owns the listening socket and one connection of a replica at a time. Must not know what the answers mean to
the replica.
"""

from __future__ import annotations

import socket

from gossamer.base.limits import Limits
from gossamer.resp.parser import RequestParser
from support.wire import Argument, encode

REPLICATION_ID = b"5" * 40


class ScriptedPrimary:
    """Listens on a free port; `port` is where."""

    def __init__(self, timeout_s: float = 20.0) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(timeout_s)
        self.timeout_s = timeout_s
        self.port: int = self.listener.getsockname()[1]
        self.connection: socket.socket | None = None
        self.parser = RequestParser(Limits())

    def __enter__(self) -> ScriptedPrimary:
        return self

    def __exit__(self, *_: object) -> None:
        self.hang_up()
        self.listener.close()

    def accept(self, timeout_s: float | None = None) -> None:
        """The replica's next connection, in place of the last one; its operations time out after `timeout_s`."""
        self.hang_up()
        self.connection, _ = self.listener.accept()
        self.connection.settimeout(self.timeout_s if timeout_s is None else timeout_s)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.parser = RequestParser(Limits())

    def hang_up(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    def read_request(self) -> list[bytes]:
        """The next request of the replica; ConnectionError where it has left."""
        connection = self.connection
        assert connection is not None
        while True:
            request = self.parser.next()
            if request is not None:
                if request != [b""]:
                    return request
                continue
            data = connection.recv(1 << 16)
            if not data:
                raise ConnectionError("the replica left")
            self.parser.feed(data)

    def send_raw(self, data: bytes) -> None:
        assert self.connection is not None
        self.connection.sendall(data)

    def await_psync(self) -> list[bytes]:
        """Take a connection and be a good primary until the replica asks for the stream; what it asks for."""
        self.accept()
        while True:
            request = self.read_request()
            if request[0] == b"PSYNC":
                return request
            self.send_raw(b"+PONG\r\n" if request[0] == b"PING" else b"+OK\r\n")

    def await_acknowledgement(self, offset: int) -> None:
        """Ask the replica how far it is, until it is as far as this."""
        self.send_raw(encode(("REPLCONF", "GETACK", "*")))
        while True:
            request = self.read_request()
            if request[:2] == [b"REPLCONF", b"ACK"] and int(request[2]) >= offset:
                return


def full_answer(snapshot: bytes, offset: int = 0, replication_id: bytes = REPLICATION_ID) -> bytes:
    """What PSYNC is answered with a snapshot whose size is known."""
    return b"+FULLRESYNC %b %d\r\n$%d\r\n" % (replication_id, offset, len(snapshot)) + snapshot


def stream_of(*commands: tuple[Argument, ...]) -> bytes:
    return b"".join(encode(words) for words in commands)
