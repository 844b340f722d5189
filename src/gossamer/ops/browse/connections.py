"""A connection whose replies take bounded memory, whatever the server sends.

The tools' usual parser keeps a whole reply. This one reads a reply to its end, but keeps only the beginning of a long
string (`Clipped`) or of a long array (`ClippedList`). The connection uses RESP2, in which scores and
other numbers arrive as the server's own text.
"""

from __future__ import annotations

import hashlib
from typing import Final

from gossamer.ops.browse.text import clipped
from gossamer.ops.common.client import Connection, Reply
from gossamer.resp.reply_reader import DEPTH_MAX, LINE_MAX_BYTES, ErrorReply

STRING_MAX_BYTES: Final = 1 << 20
REPLY_MAX_BYTES: Final = 8 << 20  # beyond this, strings are clipped to HEAD_BYTES
REPLY_TIMEOUT_S: Final = 20.0
HEAD_BYTES: Final = 256
ELEMENTS_MAX: Final = 100_000


class Status(bytes):
    """A simple string, such as OK."""


class ClippedList(list[Reply]):
    """The first elements of a long array; `size` is the length of the whole array."""

    size = 0


class ClippingConnection(Connection):
    buffer = b""
    position = 0
    bytes_left = elements_left = 0  # what may still be kept of the current reply

    def set_timeout(self, timeout_s: float | None) -> None:
        """Set the timeout, capped at REPLY_TIMEOUT_S because a user is waiting for the page."""
        super().set_timeout(min(timeout_s or REPLY_TIMEOUT_S, REPLY_TIMEOUT_S))

    def receive_many(self, count: int) -> list[Reply]:
        return [self.receive() for _ in range(count)]

    def receive(self) -> Reply:
        self.bytes_left, self.elements_left = REPLY_MAX_BYTES, ELEMENTS_MAX
        try:
            return self.read_value(0)
        except ValueError:
            raise self.lost("not a reply") from None

    def has_bytes(self, timeout_s: float) -> bool:
        return self.position < len(self.buffer) or super().has_bytes(timeout_s)

    def read_value(self, depth: int) -> Reply:
        line = self.read_line()
        kind, rest = line[:1], line[1:]
        if kind == b"+":
            return Status(rest)
        if kind == b"-":
            return ErrorReply(rest)
        if kind not in (b":", b"$", b"*") or depth > DEPTH_MAX:
            raise ValueError
        number = int(rest)
        if kind == b":":
            return number
        if number < 0:
            return None
        return self.read_string(number) if kind == b"$" else self.read_array(number, depth)

    def read_array(self, size: int, depth: int) -> Reply:
        items: list[Reply] = []
        for _ in range(size):
            self.elements_left -= 1
            is_kept = self.elements_left >= 0
            item = self.read_value(depth + 1)
            if is_kept:
                items.append(item)
        if len(items) == size:
            return items
        first = ClippedList(items)
        first.size = size
        return first

    def read_string(self, size: int) -> bytes:
        kept = min(size, STRING_MAX_BYTES, max(self.bytes_left, HEAD_BYTES))
        self.bytes_left -= kept
        data = self.read_exactly(kept)
        if kept < size:
            checksum = hashlib.sha256(data)
            for start in range(kept, size, STRING_MAX_BYTES):
                checksum.update(self.read_exactly(min(STRING_MAX_BYTES, size - start)))
            data = clipped(data, size, checksum.digest())
        if self.read_line():
            raise ValueError
        return data

    def read_exactly(self, size: int) -> bytes:
        pieces = [self.buffer[self.position : self.position + size]]
        self.position += len(pieces[0])
        missing = size - len(pieces[0])
        while missing:
            pieces.append(self.receive_bytes(missing))
            missing -= len(pieces[-1])
        return b"".join(pieces)

    def read_line(self) -> bytes:
        while (end := self.buffer.find(b"\r\n", self.position)) < 0:
            if len(self.buffer) - self.position > LINE_MAX_BYTES:
                raise ValueError
            self.buffer, self.position = self.buffer[self.position :] + self.receive_bytes(), 0
        line, self.position = self.buffer[self.position : end], end + 2
        return line
