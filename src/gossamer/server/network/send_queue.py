"""The queue of bytes that a socket could not send yet.

Owns the order of the bytes and how they are written: the remainder of a long piece is never copied, and short
pieces are sent together. Must not know whose socket it is, or what happens when it fails.

Invariant: `size` is the number of queued bytes; the first `offset` bytes of the first piece are already sent.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

SHORT_BYTES: Final = 1 << 14
JOINED_BYTES: Final = 1 << 16
PIECES_MAX: Final = 1024  # IOV_MAX
ITERATION_BYTES: Final = 1 << 20  # per connection, before the loop serves the others
_NO_PIECES: Final[deque[bytes]] = deque()  # never filled; most connections never queue anything


@final
class SendQueue:
    """Bytes for one socket, first in, first out."""

    def __init__(self) -> None:
        self.pieces: deque[bytes] = _NO_PIECES
        self.offset: i64 = 0
        self.size: i64 = 0

    def put(self, data: bytes, sent: i64) -> None:
        """Queue a piece of which `sent` bytes were already sent; `sent` may be non-zero only if the queue is empty."""
        left: i64 = i64(len(data)) - sent
        if left > 0:
            if self.pieces is _NO_PIECES:
                self.pieces = deque()
            self.pieces.append(data)
            self.size += left
            if sent > 0:
                self.offset = sent

    def write(self, send: Callable[[bytes | memoryview], int]) -> bool:
        """Write one iteration's share through `send`; False if the socket accepts no more. Raises OSError."""
        until: i64 = self.size - ITERATION_BYTES
        while self.size > 0 and self.size > until:
            data = self.pieces[0]
            size: i64 = len(data)
            if self.offset > 0:
                rest = memoryview(data)[int(self.offset) :]
                taken: i64 = send(rest)
            else:
                if size < SHORT_BYTES and len(self.pieces) > 1:
                    data = self.join_short()
                    size = len(data)
                taken = send(data)
            self.size -= taken
            self.offset += taken
            if self.offset < size:
                return False
            self.offset = 0
            self.pieces.popleft()
        return True

    def write_gathered(self, sendmsg: Callable[[list[bytes | memoryview]], int]) -> None:
        """write() in one system call, without joining pieces. Raises OSError."""
        pieces: list[bytes | memoryview] = []
        size: i64 = -self.offset
        for piece in self.pieces:
            pieces.append(piece if pieces or self.offset == 0 else memoryview(piece)[self.offset :])
            size += len(piece)
            if size >= ITERATION_BYTES or len(pieces) == PIECES_MAX:
                break
        if pieces:
            taken: i64 = sendmsg(pieces)
            self.size -= taken
            self.offset += taken
            while self.pieces and self.offset >= len(self.pieces[0]):
                self.offset -= len(self.pieces.popleft())

    def take(self, most: i64) -> bytes:
        """Remove and return up to `most` bytes."""
        parts: list[bytes] = []
        while self.pieces and most > 0:
            data: bytes = self.pieces[0]
            end: i64 = min(self.offset + most, i64(len(data)))
            parts.append(data[self.offset : end])
            most -= end - self.offset
            self.size -= end - self.offset
            self.offset = end
            if end == len(data):
                self.offset = 0
                self.pieces.popleft()
        return b"".join(parts)

    def join_short(self) -> bytes:
        """Join the short pieces at the front of the queue."""
        together: list[bytes] = []
        size: i64 = 0
        while self.pieces and size < JOINED_BYTES:
            data = self.pieces.popleft()
            together.append(data)
            size += i64(len(data))
        joined = b"".join(together)
        self.pieces.appendleft(joined)
        return joined

    def clear(self) -> None:
        self.pieces = _NO_PIECES
        self.offset = 0
        self.size = 0
