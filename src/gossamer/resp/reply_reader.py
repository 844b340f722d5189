"""The reply parser (the client side of the protocol): turns a server's bytes, split at any point, into values.

Owns the reply side of RESP2 and RESP3 (Redis: "Serialization protocol specification") and the limits on how much a
server can make us buffer. Must not know what was asked.

    +OK  $2 hi     -> b"OK", b"hi"            :7        -> 7            $-1 *-1 _  -> None
    *2 ...         -> [value, value]          %1 k v    -> [k, v]       ~1 v       -> [v]
    -ERR no        -> ErrorReply(b"ERR no")   #t        -> True         ,1.5       -> 1.5
    >3 ...         -> PushReply([...])        =7 txt:abc -> b"abc"      |1 k v     -> skipped (an attribute)

Invariants: bytes before `position` are consumed; `frames` holds the incomplete aggregates, outermost first;
incomplete input is not rescanned until enough has arrived to complete it. One reply never takes more than
`limit_bytes` of input, and a declared length alone allocates nothing.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ProtocolError
from gossamer.base.numbers import NotANumber, is_int64, parse_double, to_int64

__all__: Final = ["NOTHING", "ErrorReply", "KindReply", "Nothing", "PushReply", "ReplyReader"]

REPLY_LIMIT_BYTES: Final = 64 * 1024 * 1024
LINE_MAX_BYTES: Final = 64 * 1024
DEPTH_MAX: Final = 32
BIG_NUMBER_MAX_DIGITS: Final = 4000
SHORT_DIGITS: Final = 17

_ERROR: Final = 45  # -
_ATTRIBUTE: Final = 124  # |
_PUSH: Final = 62  # >
_MAP: Final = 37  # %
_NULL: Final = 95  # _


@final
class Nothing:
    """The type of NOTHING, which `next()` returns while no reply is complete."""


@final
class ErrorReply:
    """An error reply: the message without the leading '-'."""

    def __init__(self, message: bytes) -> None:
        self.message: bytes = message

    def code(self) -> bytes:
        """The first word: ERR, BUSY, NOAUTH."""
        return self.message.partition(b" ")[0]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ErrorReply) and other.message == self.message

    def __hash__(self) -> int:
        return hash(self.message)

    def __repr__(self) -> str:
        return f"ErrorReply({self.message!r})"


@final
class PushReply:
    """A message that a server sends without a request (RESP3)."""

    def __init__(self, items: list[object]) -> None:
        self.items: list[object] = items

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PushReply) and other.items == self.items

    def __hash__(self) -> int:
        return len(self.items)

    def __repr__(self) -> str:
        return f"PushReply({self.items!r})"


@final
class KindReply:
    """A reply with its wire type, for code that displays it.

    A scalar has `text`, an aggregate `items`. `kind` is the first byte. Every null is `_`, and a bulk error is `-`;
    the text of `=` omits its `txt:` prefix.
    """

    def __init__(self, kind: i64, text: bytes, items: list[object]) -> None:
        self.kind: i64 = kind
        self.text: bytes = text
        self.items: list[object] = items

    def __repr__(self) -> str:
        return f"KindReply({chr(self.kind)!r}, {self.text!r}, {self.items!r})"


NOTHING: Final = Nothing()
_OPENED: Final = Nothing()  # an aggregate began, or an attribute ended: there is no value yet


@final
class Frame:
    """An aggregate whose elements are still to come."""

    def __init__(self, kind: i64, remaining: i64) -> None:
        self.kind: i64 = kind
        self.remaining: i64 = remaining
        self.items: list[object] = []


@final
class ReplyReader:
    """Parses replies: call feed(), then next() until it returns NOTHING. It is unusable after a ProtocolError.

    With `keeps_kinds` all values are KindReply objects.
    """

    def __init__(self, limit_bytes: i64 = REPLY_LIMIT_BYTES, keeps_kinds: bool = False) -> None:
        self.keeps_kinds: bool = keeps_kinds
        self.limit_bytes: i64 = limit_bytes
        self.buffer: bytes = b""
        self.position: i64 = 0
        self.waiting: list[bytes] = []  # received after `buffer`; joined to it once there is enough
        self.waiting_bytes: i64 = 0
        self.needed: i64 = 0  # bytes after `position` needed to complete the current item
        self.taken: i64 = 0  # consumed bytes of the current reply
        self.frames: list[Frame] = []

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        if self.position == i64(len(self.buffer)) and not self.waiting:
            self.buffer = data
            self.position = 0
        else:
            self.waiting.append(data)
            self.waiting_bytes += i64(len(data))

    def buffered_bytes(self) -> i64:
        """Buffered bytes not yet parsed; the values of an incomplete aggregate do not count."""
        return i64(len(self.buffer)) - self.position + self.waiting_bytes

    def next(self) -> object:
        """The next complete reply, or NOTHING until more bytes are fed. Raises ProtocolError."""
        if self.waiting and self.buffered_bytes() >= self.needed:
            self.waiting.insert(0, self.buffer[self.position :])
            self.buffer = b"".join(self.waiting)
            self.position = 0
            self.waiting = []
            self.waiting_bytes = 0
        while True:
            start: i64 = self.position
            value = self.read_one()
            if value is NOTHING:
                return NOTHING
            self.needed = 0
            self.taken += self.position - start
            value = self.add_to_aggregate(value)
            if value is not _OPENED:
                self.taken = 0
                return value

    def add_to_aggregate(self, value: object) -> object:
        """Add a value to its aggregate; returns the whole reply if that completes it, else _OPENED."""
        while value is not _OPENED and self.frames:
            frame = self.frames[len(self.frames) - 1]
            frame.items.append(value)
            frame.remaining -= 1
            if frame.remaining > 0:
                return _OPENED
            self.frames.pop()
            value = finished(frame, self.keeps_kinds)
        return value

    def read_one(self) -> object:
        """The scalar or aggregate header at `position`; NOTHING if it is incomplete."""
        buffer = self.buffer
        size: i64 = len(buffer)
        start: i64 = self.position
        if start >= size:
            return NOTHING
        kind: i64 = i64(buffer[start])
        if (kind == 36 or kind == 58) and not self.keeps_kinds:  # $ :
            # The usual case, a short number, is parsed in place.
            is_negative = start + 1 < size and buffer[start + 1] == 45
            first: i64 = start + 2 if is_negative else start + 1
            at: i64 = first
            number: i64 = 0
            while at < size and at - first < SHORT_DIGITS and 48 <= buffer[at] <= 57:
                number = number * 10 + i64(buffer[at]) - 48
                at += 1
            is_canonical = at > first and (buffer[first] != 48 or at == start + 2)
            if is_canonical and at + 1 < size and buffer[at] == 13 and buffer[at + 1] == 10:
                if is_negative:
                    number = -number
                if kind == 36 and number >= -1:
                    return self.read_bulk(kind, number, at + 2)
                if kind == 58 and self.taken + (at + 2 - start) <= self.limit_bytes:
                    self.position = at + 2
                    return int(number)
        end: i64 = buffer.find(b"\n", start, start + LINE_MAX_BYTES + 2)
        if end < 0:
            if size - start > LINE_MAX_BYTES:
                raise ProtocolError(b"too long a line")
            self.needed = 0
            return NOTHING
        if end < start + 2 or buffer[end - 1] != 13:
            raise ProtocolError(b"a line that does not end in CR LF")
        line = buffer[start + 1 : end - 1]
        if kind == 36 or kind == 61 or kind == 33:  # $ = !
            return self.read_bulk(kind, length_of(line), end + 1)
        if self.taken + (end + 1 - start) > self.limit_bytes:
            raise ProtocolError(b"too large a reply")
        if kind == 42 or kind == _MAP or kind == 126 or kind == _PUSH or kind == _ATTRIBUTE:  # * % ~ > |
            opened = self.open_aggregate(kind, line)
            self.position = end + 1
            return opened
        value = scalar(kind, line)
        if self.keeps_kinds:
            value = KindReply(kind, line, [])
        self.position = end + 1
        return value

    def read_bulk(self, kind: i64, length: i64, start: i64) -> object:
        """A string of a declared length, whose bytes begin at `start`."""
        if length < 0:
            if kind != 36:
                raise ProtocolError(b"a length below zero")
            self.position = start
            return KindReply(_NULL, b"", []) if self.keeps_kinds else None
        if length > self.limit_bytes or self.taken + length > self.limit_bytes:
            raise ProtocolError(b"too large a reply")
        end: i64 = start + length
        buffer = self.buffer
        if end + 2 > i64(len(buffer)):
            self.needed = end + 2 - self.position
            return NOTHING
        if buffer[end] != 13 or buffer[end + 1] != 10:
            raise ProtocolError(b"a string that does not end where it said")
        self.position = end + 2
        if kind == 61:
            if length < 4 or buffer[start + 3] != 58:
                raise ProtocolError(b"a verbatim string without its kind")
            start += 4
        if self.keeps_kinds:
            return KindReply(_ERROR if kind == 33 else kind, buffer[start:end], [])
        if kind == 33:
            return ErrorReply(buffer[start:end])
        return buffer[start:end]

    def open_aggregate(self, kind: i64, line: bytes) -> object:
        """Begin an aggregate; one without elements is complete at once."""
        count: i64 = length_of(line)
        if count < 0:
            if kind != 42:
                raise ProtocolError(b"a count below zero")
            return KindReply(_NULL, b"", []) if self.keeps_kinds else None
        if count > self.limit_bytes:
            raise ProtocolError(b"too large a reply")
        if kind == _MAP or kind == _ATTRIBUTE:
            count *= 2
        frame = Frame(kind, count)
        if count == 0:
            return finished(frame, self.keeps_kinds)
        if len(self.frames) >= DEPTH_MAX:
            raise ProtocolError(b"too deep a reply")
        self.frames.append(frame)
        return _OPENED


def finished(frame: Frame, keeps_kinds: bool) -> object:
    """The value of a complete aggregate."""
    if frame.kind == _ATTRIBUTE:
        return _OPENED
    if keeps_kinds:
        return KindReply(frame.kind, b"", frame.items)
    if frame.kind == _PUSH:
        return PushReply(frame.items)
    return frame.items


def length_of(line: bytes) -> i64:
    """A declared length: -1 or a non-negative number. Raises ProtocolError."""
    if not is_int64(line):
        raise ProtocolError(b"a length that is no number")
    length: i64 = to_int64(line)
    if length < -1:
        raise ProtocolError(b"a length below zero")
    return length


def scalar(kind: i64, line: bytes) -> object:
    """The value of a reply that is one line. Raises ProtocolError."""
    if kind == 43:  # +
        return line
    if kind == _ERROR:
        return ErrorReply(line)
    if kind == 58:  # :
        if not is_int64(line):
            raise ProtocolError(b"an invalid integer")
        return int(to_int64(line))
    if kind == 95:  # _
        if line:
            raise ProtocolError(b"a null with a value")
        return None
    if kind == 35:  # #
        if line != b"t" and line != b"f":
            raise ProtocolError(b"a boolean that is neither t nor f")
        return line == b"t"
    if kind == 44:  # ,
        return double_of(line)
    if kind == 40:  # (
        return big_number_of(line)
    raise ProtocolError(b"an unknown kind of reply")


def double_of(line: bytes) -> float:
    if line == b"nan" or line == b"-nan":
        return float("nan")
    try:
        return parse_double(line)
    except NotANumber:
        raise ProtocolError(b"an invalid double") from None


def big_number_of(line: bytes) -> int:
    digits = line[1:] if line[:1] == b"-" else line
    if not digits.isdigit() or len(digits) > BIG_NUMBER_MAX_DIGITS:
        raise ProtocolError(b"an invalid big number")
    return int(line)
