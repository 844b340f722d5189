"""The ways in which the text formats (text.py) write arbitrary bytes: raw, print, utf8 and base64."""

import base64
import re
from collections.abc import Iterator
from typing import Final

from mypy_extensions import i64

ESCAPES: Final = ("raw", "print", "utf8", "base64")
PIECE_BYTES: Final = 3 << 18  # large values are encoded in pieces of this size; a multiple of 3, for base64
_NOT_PLAIN: Final = re.compile(rb"[^ -~]")
_SHORT_BYTES: Final = 64
# Tables for str.translate(), by code point.
_PRINTED: Final = [chr(code) if 32 <= code < 127 else f"\\x{code:02X}" for code in range(256)]
_STRAY_BYTES: Final = {0xDC00 + code: f"\\x{code:02X}" for code in range(128, 256)}


def is_plain(data: bytes) -> bool:
    """Whether all bytes are printable ASCII."""
    size: i64 = len(data)
    if size > _SHORT_BYTES:
        return _NOT_PLAIN.search(data) is None
    at: i64 = 0
    while at < size and 32 <= data[at] < 127:
        at += 1
    return at == size


def backslashed(data: bytes) -> bytes:
    """Escape every byte outside printable ASCII as \\xNN."""
    return data if is_plain(data) else data.decode("latin-1").translate(_PRINTED).encode()


def utf8_of(data: bytes) -> str:
    """Decode UTF-8. A byte that belongs to no character becomes \\xNN."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("utf-8", "surrogateescape").translate(_STRAY_BYTES)


def spelled(data: bytes, escape: str) -> bytes:
    """Encode bytes with one of the ESCAPES."""
    if escape == "print":
        return backslashed(data)
    if escape == "base64":
        return base64.b64encode(data)
    if escape == "utf8":
        return utf8_of(data).encode()
    return data


def spelled_key(key: bytes, escape: str) -> bytes:
    """Encode a key. A key of printable ASCII stays as it is."""
    return key if is_plain(key) else spelled(key, escape)


def pieces_of(data: bytes, escape: str, size: int = PIECE_BYTES) -> Iterator[bytes]:
    """Split data so that the encoded pieces join to the whole: no character or base64 group is cut."""
    begin = 0
    while len(data) - begin > size:
        end = begin + size
        if escape == "utf8":
            for cut in range(end, end - 4, -1):
                if data[cut] & 0xC0 != 0x80:
                    end = cut
                    break
        yield data[begin:end]
        begin = end
    yield data[begin:]
