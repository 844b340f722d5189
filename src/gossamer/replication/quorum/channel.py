"""A replica's control connection to its primary: statuses come in, reports and acknowledgements go out.

It is separate from the replication link, so that heartbeats never lengthen the stream or wait behind a snapshot, and
votes are possible while that link is refused. Requests are `REPLCONF QUORUM ...` and have no reply; the primary sends
`+STATUS ...` lines on its own.

It is used with `durability quorum`; messages.py defines Status and Report.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.outgoing import OutgoingHandler
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.resp.requests import request_bytes

STATUS_PREFIX: Final = b"+STATUS "
STATUS_LINE_MAX_BYTES: Final = 8192


@final
class Channel(OutgoingHandler):
    """One connection attempt. Its owner reads `lines`, and creates a new Channel once `is_closed` is set."""

    def __init__(self, greeting: Callable[[], list[list[bytes]]]) -> None:
        self.greeting: Callable[[], list[list[bytes]]] | None = greeting  # the first requests
        self.write: Callable[[bytes], None] | None = None
        self.disconnect: Callable[[], None] | None = None
        self.is_connected: bool = False
        self.is_closed: bool = False
        self.silent_ticks: i64 = 0
        self.buffer: bytes = b""
        self.lines: list[bytes] = []

    def open(self, environment: ReplicationEnvironment, host: bytes, port: i64) -> None:
        try:
            self.write, self.disconnect = environment.connect_to_replica(host, port, self)
        except OSError:
            self.close()  # the replication link logs why the primary cannot be reached

    def send(self, argv: list[bytes]) -> None:
        write = self.write
        if write is not None and self.is_connected:
            write(request_bytes(argv))

    def on_connected(self) -> None:
        self.is_connected = True
        greeting = self.greeting
        if greeting is not None:
            for argv in greeting():
                self.send(argv)

    def on_data(self, data: bytes) -> None:
        self.silent_ticks = 0
        lines = (self.buffer + data).split(b"\r\n")
        self.buffer = lines.pop()
        self.lines += lines
        if len(self.buffer) > STATUS_LINE_MAX_BYTES:
            self.close()

    def on_lost(self, reason: str) -> None:
        self.close()

    def close(self) -> None:
        disconnect = self.disconnect
        self.is_closed = True
        self.is_connected = False
        self.write = self.disconnect = None
        self.greeting = None
        if disconnect is not None:
            disconnect()
