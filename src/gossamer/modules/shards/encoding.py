"""The values that cluster nodes exchange, as bytes.

A value is a type byte, then eight bytes for a number, or a length of four bytes and the content. Numbers are
little-endian. Decoding checks every length against the input, and builds nothing but these types.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i32_le, read_i64_le, write_f64_le, write_i64_le
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ProtocolError
from gossamer.base.intrinsics import cut, write_number, write_span

MISSING: Final = object()  # no value, as distinct from None
_CONSTANTS: Final[list[object]] = [None, False, True, MISSING]
_INTEGER: Final = 4
_FLOAT: Final = 5
_BYTES: Final = 6
_TEXT: Final = 7
_LIST: Final = 8
_TUPLE: Final = 9
_DICT: Final = 10
_DEPTH_MAX: Final = 400
_MALFORMED: Final = b"a malformed message between shards"
_NO_LIMIT: Final = i64(0x7FFFFFFFFFFFFFFF)
TOO_LARGE: Final = b"ERR One shard's part of the result exceeds 256 MiB: narrow the query"


def encode(value: object) -> bytes:
    return encode_within(value, _NO_LIMIT)


def encode_within(value: object, limit_bytes: i64) -> bytes:
    """Raises CommandError as soon as the result is known to exceed the limit."""
    out = BytesWriter()
    _write(out, value, limit_bytes)
    if i64(len(out)) > limit_bytes:
        raise CommandError(TOO_LARGE)
    return out.getvalue()


def _write_head(out: BytesWriter, kind: i64, length: i64) -> None:
    write_number(out, 5, length << 8 | kind)


def _write(out: BytesWriter, value: object, limit_bytes: i64) -> None:
    if i64(len(out)) > limit_bytes:
        raise CommandError(TOO_LARGE)
    if isinstance(value, bytes):
        _write_head(out, _BYTES, len(value))
        write_span(out, value, 0, len(value))
    elif isinstance(value, float):
        write_number(out, 1, _FLOAT)
        write_f64_le(out, value)
    elif isinstance(value, tuple):
        _write_head(out, _TUPLE, len(value))
        for item in value:
            _write(out, item, limit_bytes)
    elif isinstance(value, list):
        _write_head(out, _LIST, len(value))
        for item in value:
            _write(out, item, limit_bytes)
    elif isinstance(value, bool):
        write_number(out, 1, 2 if value else 1)
    elif isinstance(value, int):
        write_number(out, 1, _INTEGER)
        write_i64_le(out, value)
    elif isinstance(value, dict):
        _write_head(out, _DICT, len(value))
        for name, item in value.items():
            _write(out, name, limit_bytes)
            _write(out, item, limit_bytes)
    elif isinstance(value, str):
        text = value.encode()
        _write_head(out, _TEXT, len(text))
        out.write(text)
    else:
        write_number(out, 1, _CONSTANTS.index(value))


def decode(data: bytes) -> Any:
    """Raises ProtocolError."""
    reader = _Reader(data)
    try:
        value = reader.read(0)
    except IndexError, TypeError, UnicodeError:  # the input ends, or a key is a list
        raise ProtocolError(_MALFORMED) from None
    if reader.at != len(data):
        raise ProtocolError(_MALFORMED)
    return value


@final
class _Reader:
    def __init__(self, data: bytes) -> None:
        self.data: bytes = data
        self.at: i64 = 0

    def read(self, depth: i64) -> object:
        data = self.data
        kind: i64 = data[self.at]
        at: i64 = self.at + 1
        if kind < _INTEGER:
            self.at = at
            return _CONSTANTS[kind]
        if kind <= _FLOAT:
            self.at = at + 8
            if kind == _FLOAT:
                return read_f64_le(data, at)
            return int(read_i64_le(data, at))
        length: i64 = i64(read_i32_le(data, at))
        at += 4
        self.at = at
        if not 0 <= length <= len(data) - at or kind > _DICT or depth > _DEPTH_MAX:
            raise ProtocolError(_MALFORMED)
        if kind <= _TEXT:
            self.at = at + length
            content = cut(data, at, at + length)
            return content if kind == _BYTES else content.decode()
        if kind == _DICT:
            pairs: dict[object, object] = {}
            for _ in range(length):
                name = self.read(depth + 1)
                pairs[name] = self.read(depth + 1)
            return pairs
        items: list[object] = []
        for _ in range(length):
            items.append(self.read(depth + 1))
        return items if kind == _LIST else tuple(items)
