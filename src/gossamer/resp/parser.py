"""The request parser: turns a client's bytes, split at any point, into argument lists.

Owns the request side of RESP (Redis: "Serialization protocol specification", inline commands included) and its
limits. It buffers incomplete input and runs in linear time; a declared length allocates nothing: a long argument is
collected in the pieces in which it arrives, and copied once.

Complete, ordinary requests are parsed ahead by batches.py; they count as consumed only when next() returns them.

    *2\\r\\n$4\\r\\nLLEN\\r\\n$1\\r\\nx\\r\\n   ->  [b"LLEN", b"x"]
    LLEN "x"\\r\\n                        ->  [b"LLEN", b"x"]

Invariants: bytes before `position` are consumed; `argv` holds the complete arguments so far and `remaining` the
number still to come (0 between requests); while `missing > 0`, the argument being read is in `pieces`.
"""

from typing import Final, final

from librt.strings import read_i16_le
from mypy_extensions import i64

from gossamer.base.errors import ProtocolError
from gossamer.base.limits import Limits
from gossamer.base.numbers import is_int64, to_int64
from gossamer.base.quoting import split_arguments
from gossamer.resp.batches import CRLF, Batch

INLINE_MAX_BYTES: Final = 64 * 1024
COLLECTED_ABOVE_BYTES: Final = 2048  # an incomplete argument up to this length is joined to the next read
LARGE_ARGUMENT_BYTES: Final = 32 * 1024
MAX_ARGUMENTS: Final = 0x7FFFFFFF
UNAUTHENTICATED_MAX_ARGUMENTS: Final = 10
UNAUTHENTICATED_MAX_BULK_BYTES: Final = 16384

_VIEWED_BEHIND_MAX_BYTES: Final = 64 * 1024  # a memoryview keeps the consumed bytes alive too
_INCOMPLETE: Final = -(1 << 60)
_MALFORMED: Final = _INCOMPLETE - 1


def read_length(data: bytes, start: i64) -> tuple[i64, i64]:
    """The number from `start` to CR LF, and the position after it; or _INCOMPLETE or _MALFORMED."""
    size: i64 = len(data)
    value: i64 = 0
    i: i64 = start
    while i < size:
        c: i64 = i64(data[i])
        if 48 <= c <= 57 and i - start < 18:
            value = value * 10 + (c - 48)
            i += 1
            continue
        if c == 13 and i > start and (data[start] != 48 or i == start + 1):
            if i + 1 >= size:
                return _INCOMPLETE, start
            return value, i + 2
        return read_odd_length(data, start)
    return _INCOMPLETE, start


def read_odd_length(data: bytes, start: i64) -> tuple[i64, i64]:
    """The slow path of read_length(), for negative, malformed or very long numbers."""
    end: i64 = find_line_end(data, b"\r", start)
    if end < 0 or end + 1 >= i64(len(data)):
        return _INCOMPLETE, start
    text = data[start:end]
    if not is_int64(text):
        return _MALFORMED, end + 2
    return to_int64(text), end + 2


def find_line_end(data: bytes, end_mark: bytes, start: i64) -> i64:
    """The end of the line, or -1. As in Redis, a line end after a NUL is not seen."""
    end: i64 = data.find(end_mark, start)
    if end >= 0 and data.find(b"\x00", start, end) >= 0:
        return -1
    return end


def line_bytes(data: bytes, start: i64) -> i64:
    """The length of a `*` or `$` line, for the size limit: up to its CR, or all bytes so far."""
    end: i64 = find_line_end(data, b"\r", start)
    return i64(len(data)) - start if end < 0 else end + 1 - start


@final
class RequestParser:
    """Parses one client's requests: call feed() with received bytes, then next() until it returns None."""

    def __init__(self, limits: Limits) -> None:
        self.limits: Limits = limits
        self.authenticated: bool = True  # an unauthenticated client gets the tighter limits
        self.buffer: bytes = b""
        self.position: i64 = 0
        self.argv: list[bytes] = []
        self.remaining: i64 = 0
        self.bulk_bytes: i64 = -1
        self.pieces: list[bytes | memoryview] = []
        self.large_ending: bytes = b"\r\n"  # last long argument's terminator; next() checks it
        self.missing: i64 = 0  # bytes of the long argument, with its CR LF, still to arrive
        self.pieces_bytes: i64 = 0
        self.argv_bytes: i64 = 0
        self.waiting: list[bytes] = []  # received after `buffer`; joined to it lazily
        self.waiting_bytes: i64 = 0
        self.inline_words: list[bytes] = []  # the last inline request, and its length
        self.inline_bytes: i64 = 0
        self.line_seen: i64 = 0  # bytes at `position` already searched for the end of an inline request
        self.line_endless: bool = False  # a NUL was seen, so no later line end counts
        self.batch: Batch = Batch()

    def buffered_bytes(self) -> i64:
        """Bytes held for incomplete or unconsumed requests (client-query-buffer-limit)."""
        size: i64 = i64(len(self.buffer)) - self.position + self.waiting_bytes
        return size + self.pieces_bytes + self.argv_bytes

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        size: i64 = len(data)
        if size == 0:
            return
        if self.missing > 0:
            if size < self.missing:
                self.pieces.append(data)
                self.pieces_bytes += size
                self.missing -= size
                return
            self.buffer = data
            self.position = self.missing
            self.finish_large_argument()
        elif self.position == i64(len(self.buffer)) and not self.waiting:
            self.buffer = data
            self.position = 0
        else:
            self.waiting.append(data)
            self.waiting_bytes += size

    def join_pending(self) -> None:
        """Join an incomplete request with the bytes received after it."""
        self.batch.drop()
        self.waiting.insert(0, self.buffer[self.position :])
        self.buffer = b"".join(self.waiting)
        self.position = 0
        self.waiting = []
        self.waiting_bytes = 0

    def unparsed(self) -> bytes:
        """The input that next() has not returned, in a form from which another parser can continue."""
        parts: list[bytes | memoryview] = []
        if self.remaining > 0 or self.argv:
            parts.append(b"*%d\r\n" % (i64(len(self.argv)) + self.remaining))
            for argument in self.argv:
                parts += [b"$%d\r\n" % len(argument), argument, b"\r\n"]
            if self.bulk_bytes >= 0:
                parts.append(b"$%d\r\n" % self.bulk_bytes)
        return b"".join([*parts, *self.pieces, self.buffer[self.position :], *self.waiting])

    def announced_bytes(self) -> i64:
        """The bytes of a large argument that have not arrived yet, or 0."""
        return self.missing if self.bulk_bytes > LARGE_ARGUMENT_BYTES else i64(0)

    def single_request(self) -> list[bytes] | None:
        """The request that next() will return, if it is an ordinary one and nothing follows it."""
        batch = self.batch
        if self.waiting or not self.authenticated or self.remaining != 0 or self.argv:
            return None
        if batch.taken == batch.count:
            batch.read(self.buffer, self.position)
        return batch.requests[0] if batch.count == 1 and batch.ends[0] == len(self.buffer) else None

    def next(self) -> list[bytes] | None:
        """The next complete request, never empty; None until more bytes are fed. Raises ProtocolError."""
        if self.waiting:
            self.join_pending()
        batch = self.batch
        if not self.authenticated:
            batch.drop()
        elif batch.taken == batch.count and self.remaining == 0 and not self.argv:
            batch.read(self.buffer, self.position)
        if batch.taken < batch.count:
            self.position = batch.ends[batch.taken]
            return batch.pop_request()
        return self.next_by_steps()

    def next_by_steps(self) -> list[bytes] | None:
        self.check_crlf(self.large_ending, 2)
        while self.missing == 0:
            if self.remaining == 0 and not self.argv:
                start: i64 = self.position
                if start >= len(self.buffer):
                    self.buffer = b""  # an idle client keeps nothing
                    self.position = 0
                    return None
                if self.buffer[start] != 42:
                    argv = self.next_inline()
                    if argv is None or argv:
                        return argv
                    continue
                if not self.start_request():
                    return None
                if self.remaining <= 0:
                    self.remaining = 0
                    continue
            if not self.read_arguments():
                return None
            argv = self.argv
            self.argv = []
            self.argv_bytes = 0
            return argv
        return None

    def start_request(self) -> bool:
        """Read `*<count>`; False if it is incomplete."""
        count, after = read_length(self.buffer, self.position + 1)
        if count == _INCOMPLETE or count == _MALFORMED:
            if line_bytes(self.buffer, self.position) > INLINE_MAX_BYTES:
                raise ProtocolError(b"too big mbulk count string")
            if count == _INCOMPLETE:
                return False
        self.check_crlf(self.buffer, after)
        if count == _MALFORMED or count > MAX_ARGUMENTS:
            raise ProtocolError(b"invalid multibulk length")
        if not self.authenticated and count > UNAUTHENTICATED_MAX_ARGUMENTS:
            raise ProtocolError(b"unauthenticated multibulk length")
        self.position = after
        self.remaining = count
        return True

    def read_arguments(self) -> bool:
        """Read the current request's arguments; False if some have not arrived."""
        buffer = self.buffer
        size: i64 = len(buffer)
        position: i64 = self.position
        argv = self.argv
        while self.remaining > 0:
            length: i64 = self.bulk_bytes
            if length < 0:
                if position >= size:
                    break
                if buffer[position] != 36:
                    end_of_line: i64 = find_line_end(buffer, b"\r", position)
                    if line_bytes(buffer, position) > INLINE_MAX_BYTES:
                        raise ProtocolError(b"too big bulk count string")
                    if end_of_line < 0 or end_of_line + 1 >= size:
                        break
                    raise ProtocolError(b"expected '$', got '" + buffer[position : position + 1] + b"'")
                length, after = read_length(buffer, position + 1)
                if length < 0 or length > UNAUTHENTICATED_MAX_BULK_BYTES:
                    if length == _INCOMPLETE or length == _MALFORMED:
                        if line_bytes(buffer, position) > INLINE_MAX_BYTES:
                            raise ProtocolError(b"too big bulk count string")
                        if length == _INCOMPLETE:
                            break
                    self.check_crlf(buffer, after)
                    self.check_bulk_length(length)
                self.check_crlf(buffer, after)
                position = after
                self.bulk_bytes = length
            end: i64 = position + length
            if end + 2 > size:
                if length > COLLECTED_ABOVE_BYTES and self.authenticated:
                    self.start_large_argument(position, length)
                    return False
                break
            self.check_crlf(buffer, end + 2)
            argv.append(buffer[position:end])
            self.argv_bytes += length
            position = end + 2
            self.bulk_bytes = -1
            self.remaining -= 1
        self.position = position
        return self.remaining == 0

    def check_crlf(self, data: bytes, after: i64) -> None:
        """Check a line's CR LF, if the emulated release does; most skip these two bytes unchecked."""
        if self.limits.compat.checks_request_crlf and read_i16_le(data, after - 2) != CRLF:
            raise ProtocolError(b"invalid CRLF in request")

    def check_bulk_length(self, length: i64) -> None:
        if length < 0 or length > self.limits.proto_max_bulk_len_bytes:
            raise ProtocolError(b"invalid bulk length")
        if not self.authenticated:
            raise ProtocolError(b"unauthenticated bulk length")

    def start_large_argument(self, position: i64, length: i64) -> None:
        """Start collecting a long argument (and its CR LF) in pieces, beginning with what has arrived."""
        self.pieces_bytes = i64(len(self.buffer)) - position
        if position <= _VIEWED_BEHIND_MAX_BYTES:
            self.pieces = [memoryview(self.buffer)[position:]]
        else:
            self.pieces = [self.buffer[position:]]
        self.missing = length + 2 - self.pieces_bytes
        self.buffer = b""
        self.position = 0

    def finish_large_argument(self) -> None:
        """Complete the long argument: its last bytes and its CR LF end at `position`."""
        length: i64 = self.bulk_bytes
        end: i64 = self.position - 2
        if end >= 0:
            self.pieces.append(memoryview(self.buffer)[:end])
            self.large_ending = self.buffer[end : end + 2]
        else:  # the read ended between CR and LF
            last = bytes(self.pieces.pop())
            self.pieces.append(last[:-1])
            self.large_ending = last[-1:] + self.buffer[:1]
        self.argv.append(b"".join(self.pieces))
        self.argv_bytes += length
        self.pieces = []
        self.pieces_bytes = 0
        self.missing = 0
        self.bulk_bytes = -1
        self.remaining -= 1

    def next_inline(self) -> list[bytes] | None:
        """Parse an inline request. Returns its words (none for a blank line), or None if it is incomplete."""
        buffer = self.buffer
        size: i64 = len(buffer)
        start: i64 = self.position
        if self.line_seen > 0 and size - start <= INLINE_MAX_BYTES:
            if self.line_endless or buffer.find(b"\n", start + self.line_seen) < 0:
                self.line_seen = size - start
                return None
        end: i64 = start
        quoted: bool = False
        blank: bool = False
        while end < size:
            c: i64 = i64(buffer[end])
            if c == 10:
                break
            if c <= 32:
                if c == 0:  # as in Redis, a line end after a NUL is not seen
                    self.line_endless = True
                    end = size
                    break
                blank = blank or c != 13 or (end + 1 < size and buffer[end + 1] != 10)
            elif c == 34 or c == 39:
                quoted = True
            end += 1
        if end == size or end - start > INLINE_MAX_BYTES:
            # Apply the same limit whether the line arrived at once or byte by byte.
            if size - start > INLINE_MAX_BYTES:
                raise ProtocolError(b"too big inline request")
            self.line_seen = size - start
            return None
        self.line_seen = 0
        self.position = end + 1
        stop: i64 = end
        if stop > start and buffer[stop - 1] == 13:
            stop -= 1
        line = buffer[start:stop]
        self.inline_bytes = end + 1 - start
        if not quoted:
            self.inline_words = line.split() if blank or not line else [line]
            return self.inline_words
        argv = split_arguments(line, self.limits.compat.inline_quotes_concatenate)
        if argv is None:
            raise ProtocolError(b"unbalanced quotes in request")
        self.inline_words = argv
        return argv
