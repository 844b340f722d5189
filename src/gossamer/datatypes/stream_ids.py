"""Stream entry ids: parsing, formatting, and the next and previous id.

An id is 16 bytes, milliseconds then sequence, each big-endian and unsigned, so that ids order as bytes do. On
the data path the two numbers are plain `int`s: unboxed by the compiler as long as they are below 2^62.
"""

from typing import Final

from librt.strings import BytesWriter, read_i64_be
from mypy_extensions import i64

from gossamer.base.errors import GossamerError
from gossamer.base.intrinsics import big_endian_pair, cut, find_byte
from gossamer.base.numbers import format_int, write_decimal

ID_BYTES: Final = 16
ID_MIN: Final = b"\x00" * 16
ID_MAX: Final = b"\xff" * 16
NUMBER_MAX: Final = (1 << 64) - 1
LONGEST_TEXT_BYTES: Final = 127

_TWO_TO_63: Final = 1 << 63
_TWO_TO_64: Final = 1 << 64
_UNBOXED_MAX: Final = (1 << 62) - 1
_BLANKS: Final = b" \t\n\v\f\r"


class NotAnId(GossamerError):
    """The text is not a valid id."""


def signed64(value: int) -> i64:
    """An unsigned 64-bit number as the signed one of the same bits."""
    return i64(value if value < _TWO_TO_63 else value - _TWO_TO_64)


def unsigned64(value: i64) -> int:
    """A signed 64-bit number as the unsigned one of the same bits."""
    return int(value) if value >= 0 else int(value) + _TWO_TO_64


def make_id(milliseconds: int, sequence: int) -> bytes:
    """The id of two unsigned 64-bit numbers."""
    if milliseconds <= _UNBOXED_MAX and sequence <= _UNBOXED_MAX:
        return big_endian_pair(i64(milliseconds), i64(sequence))
    return big_endian_pair(signed64(milliseconds), signed64(sequence))


def id_milliseconds(stream_id: bytes) -> int:
    value: i64 = read_i64_be(stream_id, 0)
    return int(value) if value >= 0 else int(value) + _TWO_TO_64


def id_sequence(stream_id: bytes) -> int:
    value: i64 = read_i64_be(stream_id, 8)
    return int(value) if value >= 0 else int(value) + _TWO_TO_64


def format_number(value: int) -> bytes:
    """The decimal text of an unsigned 64-bit number."""
    if value <= _UNBOXED_MAX:
        return format_int(i64(value))
    return str(value).encode()


def format_id(stream_id: bytes) -> bytes:
    """`milliseconds-sequence`, as replies show an id."""
    milliseconds = id_milliseconds(stream_id)
    sequence = id_sequence(stream_id)
    if milliseconds > _UNBOXED_MAX or sequence > _UNBOXED_MAX:
        return format_number(milliseconds) + b"-" + format_number(sequence)
    writer = BytesWriter()
    write_decimal(writer, i64(milliseconds))
    writer.append(45)
    write_decimal(writer, i64(sequence))
    return writer.getvalue()


def next_id(stream_id: bytes) -> bytes:
    """The smallest id above `stream_id`, which must not be ID_MAX."""
    milliseconds = id_milliseconds(stream_id)
    sequence = id_sequence(stream_id)
    if sequence <= _UNBOXED_MAX or sequence < NUMBER_MAX:
        return make_id(milliseconds, sequence + 1)
    return make_id(milliseconds + 1, 0)


def previous_id(stream_id: bytes) -> bytes:
    """The greatest id below `stream_id`, which must not be ID_MIN."""
    milliseconds = id_milliseconds(stream_id)
    sequence = id_sequence(stream_id)
    if sequence > 0:
        return make_id(milliseconds, sequence - 1)
    return make_id(milliseconds - 1, NUMBER_MAX)


def parse_number(text: bytes) -> int:
    """An unsigned 64-bit number as strtoull reads it, except that negative integers raise NotAnId.

    As in Redis, blanks, a sign and zeros may lead. A non-canonical negative number, such as `-01`, wraps around.
    """
    size: i64 = len(text)
    if 0 < size <= 17:
        value: i64 = 0
        at: i64 = 0
        while at < size:
            digit: i64 = text[at]
            if digit < 48 or digit > 57:
                break
            value = value * 10 + digit - 48
            at += 1
        else:
            return int(value)
    return _parse_unusual(text)


def _parse_unusual(text: bytes) -> int:
    rest = text.lstrip(_BLANKS)
    negative = rest[:1] == b"-"
    if rest[:1] in (b"-", b"+"):
        rest = rest[1:]
    if not rest or not rest.isdigit():
        raise NotAnId
    if len(rest) > 20 and len(rest.lstrip(b"0")) > 20:
        raise NotAnId
    value = int(rest)
    if value > NUMBER_MAX:
        raise NotAnId
    if not negative or value == 0:
        return value
    if text[:1] == b"-" and rest[:1] != b"0" and value <= _TWO_TO_63:
        raise NotAnId
    return _TWO_TO_64 - value


def parse_id(text: bytes, missing_sequence: int, strict: bool) -> bytes:
    """Parse an id: `ms-seq`, `ms` with `missing_sequence`, or `-` or `+` unless strict.

    Raises NotAnId.
    """
    if len(text) > LONGEST_TEXT_BYTES:
        raise NotAnId
    if not strict:
        if text == b"-" or text[:2] == b"-\x00":
            return ID_MIN
        if text == b"+" or text[:2] == b"+\x00":
            return ID_MAX
    text, dash, rest = split_id(text)
    milliseconds = parse_number(text)
    return make_id(milliseconds, parse_number(rest) if dash else missing_sequence)


def split_id(text: bytes) -> tuple[bytes, bool, bytes]:
    """The text before the first dash, whether there is a dash, and the text after it; a NUL ends a text."""
    end = find_byte(text, 0)
    if end < 0:
        end = len(text)
    at = find_byte(text, 45)
    if at < 0 or at > end:
        return cut(text, 0, end), False, b""
    return cut(text, 0, at), True, cut(text, at + 1, end)
