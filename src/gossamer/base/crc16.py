"""The hash slot of a key: CRC16 (XMODEM: polynomial 0x1021, start 0) of its hash tag, modulo 16384.

A hash tag is the text between the first `{` and the first `}` after it, unless that is empty; keys with equal tags
share a slot. A key without a tag is hashed in full.
"""

from binascii import crc_hqx
from typing import Final

from librt.strings import read_i16_le, read_i64_le
from mypy_extensions import i64

from gossamer.base import build

__all__: Final = ["SLOT_COUNT", "hash_tag", "key_slot"]

SLOT_COUNT: Final = 16384
_SLOT_MASK: Final = SLOT_COUNT - 1
_BRACE_OPEN: Final = 123
_BRACE_CLOSE: Final = 125
_COMPILED: Final = build.compiled()
_ONES: Final = 0x0101010101010101  # in every byte of a word

# Slicing-by-8 table: for each byte position of a word, the two-byte checksum contribution of every byte value.
_TABLE: Final = b"".join(
    [
        crc_hqx(bytes([value]) + bytes(7 - bit_index), 0).to_bytes(2, "little")
        for bit_index in range(8)
        for value in range(256)
    ]
)


def hash_tag(key: bytes) -> bytes:
    """The part of `key` that decides its slot: its hash tag, or all of it."""
    size: i64 = len(key)
    start: i64 = 0
    while start < size and key[start] != _BRACE_OPEN:
        start += 1
    if start == size:
        return key
    start += 1
    end: i64 = start
    while end < size and key[end] != _BRACE_CLOSE:
        end += 1
    if end == size or end == start:
        return key
    return key[start:end]


def key_slot(key: bytes) -> i64:
    """The hash slot of `key`, 0 to 16383."""
    if not _COMPILED:  # interpreted, the library call is faster
        return i64(crc_hqx(hash_tag(key), 0)) & _SLOT_MASK
    size: i64 = len(key)
    position: i64 = size & 7
    crc: i64 = 0
    if position > 0:
        # The bytes that do not fill a word come first, padded with leading zeros, which leave a zero checksum
        # unchanged.
        word: i64 = 0
        i: i64 = 0
        while i < position:
            word |= i64(key[i]) << (8 * (8 - position + i))
            i += 1
        if may_have_brace(word):
            return i64(crc_hqx(hash_tag(key), 0)) & _SLOT_MASK
        crc = extend_checksum(0, word)
    while position < size:
        word = read_i64_le(key, position)
        if may_have_brace(word):
            return i64(crc_hqx(hash_tag(key), 0)) & _SLOT_MASK
        crc = extend_checksum(crc, word)
        position += 8
    return crc & _SLOT_MASK


def may_have_brace(word: i64) -> bool:
    """Whether one of eight bytes is `{`; may rarely give a false positive."""
    ones: i64 = _ONES  # a variable: mypyc would box constants derived from it
    others: i64 = word ^ (ones * _BRACE_OPEN)  # zero bytes mark braces
    return (others - ones) & ~others & (ones << 7) != 0


def extend_checksum(crc: i64, word: i64) -> i64:
    """Extend the checksum `crc` by eight bytes."""
    word ^= (crc >> 8) | ((crc & 0xFF) << 8)
    crc = i64(read_i16_le(_TABLE, 2 * (word & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0x200 + 2 * ((word >> 8) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0x400 + 2 * ((word >> 16) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0x600 + 2 * ((word >> 24) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0x800 + 2 * ((word >> 32) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0xA00 + 2 * ((word >> 40) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0xC00 + 2 * ((word >> 48) & 0xFF)))
    crc ^= i64(read_i16_le(_TABLE, 0xE00 + 2 * ((word >> 56) & 0xFF)))
    return crc & 0xFFFF


def pattern_slot(pattern: bytes) -> i64:
    """The slot of every key that matches a glob pattern, or -1 if a wildcard comes before the end of its hash tag."""
    start: i64 = -1
    for index in range(len(pattern)):
        code: i64 = pattern[index]
        if code == 42 or code == 63 or code == 91 or code == 92:  # * ? [ and the backslash
            return -1
        if code == 123 and start < 0:
            start = index
        elif code == 125 and start >= 0:
            return key_slot(pattern[: index + 1]) if index > start + 1 else i64(-1)
    return key_slot(pattern)
