"""The two forms of a listpack entry's back-length. They differ for entries of 2^14 - 1, 2^21 - 1 and 2^28 - 1 bytes.

    a string of 16,378 bytes ends in    00 ff ff    LONG: most releases, and every listpack in memory
                                           7f ff    SHORT: Redis 8.8 and 8.10, Valkey since 9.1

The back-length is the length that is stored after an entry. An entry of one of these three sizes is called ambiguous
here. Redis and Valkey load the wrong form for their release without an error, and crash when a command reads the entry.

The functions accept unchecked bytes: they stop at corrupt data, which `listpack.validate` reports.
"""

from typing import Final

from librt.strings import BytesWriter, read_i32_le
from mypy_extensions import i64

from gossamer.datatypes import listpack

UNKNOWN: Final = 0
LONG: Final = 1
SHORT: Final = 2

LEAST_BYTES: Final = 16392  # minimum size of a listpack with an ambiguous entry
DESCRIPTION: Final = "a field or value of exactly 16378, 2097146 or 268435450 bytes"

_HEAD: Final = b"\xf0\xfa"  # the first bytes of every ambiguous entry


def form_of_release(is_valkey: bool, version: bytes) -> i64:
    """The form of a release such as b"8.8.0"; UNKNOWN if the version is invalid or too imprecise to decide."""
    parts = version.split(b".")[:2]
    if not all([part.isdigit() and len(part) < 4 for part in parts]):
        return UNKNOWN
    major = int(parts[0])
    minor = int(parts[1]) if len(parts) > 1 else -1
    if major != (9 if is_valkey else 8):
        return SHORT if is_valkey and major > 9 else LONG
    if minor < 0:
        return UNKNOWN
    if is_valkey:
        return SHORT if minor >= 1 else LONG
    return SHORT if 7 <= minor <= 10 else LONG  # an odd minor version is a release candidate of the next


def form_of_server(info: dict[bytes, bytes]) -> i64:
    """The form for a server with these fields of INFO. Every release of Gossamer reads the long one."""
    if b"gossamer_version" in info:
        return LONG
    is_valkey = b"valkey_version" in info
    return form_of_release(is_valkey, info.get(b"valkey_version" if is_valkey else b"redis_version", b""))


def is_ambiguous_element(size: i64) -> bool:
    return size == 16378 or size == 2097146 or size == 268435450


def _short_bytes(size: i64) -> i64:
    """The size of the SHORT back-length after an ambiguous element."""
    return 2 if size == 16378 else (3 if size == 2097146 else i64(4))


def _back_lengths(lp: bytes) -> list[int]:
    """The offsets of the ambiguous back-lengths, in either form."""
    found: list[int] = []
    if len(lp) < LEAST_BYTES or lp.find(_HEAD) < 0:
        return found
    end: i64 = len(lp) - 1
    position: i64 = listpack.HEADER_BYTES
    while position + 5 < end:
        size: i64 = i64(read_i32_le(lp, position + 1)) if lp[position] == 0xF0 else i64(0)
        if not is_ambiguous_element(size):
            position += listpack.entry_bytes(lp, position)
            continue
        position += 5 + size
        if position >= end or (lp[position] != 0 and lp[position] != 0x7F):
            break
        found.append(int(position))
        position += _short_bytes(size) + (1 if lp[position] == 0 else 0)
    return found


def is_ambiguous(lp: bytes) -> bool:
    return len(lp) >= LEAST_BYTES and len(_back_lengths(lp)) > 0


def in_form(lp: bytes, form: i64) -> bytes:
    """The listpack with all its back-lengths LONG, or SHORT."""
    if len(lp) < LEAST_BYTES or i64(read_i32_le(lp, 0)) & 0xFFFFFFFF != len(lp):
        return lp
    out = BytesWriter()
    kept: i64 = 4
    for each in _back_lengths(lp):
        position: i64 = each
        is_long: bool = lp[position] == 0
        if is_long == (form == LONG) or (is_long and lp[position + 1] != 0xFF):
            continue
        out.write(lp[kept:position])
        out.write(b"\x7f" if is_long else b"\x00\xff")
        kept = position + (2 if is_long else 1)
    if kept == 4:
        return lp
    out.write(lp[kept:])
    return (int(len(out)) + 4).to_bytes(4, "little") + out.getvalue()
