"""Entries of a listpack as bulk strings of a reply, without an object per element.

Owns the one loop behind LRANGE, HGETALL, SMEMBERS, ZRANGE ... of values stored as listpacks. Knows the listpack format
and RESP, and nothing else.
"""

from typing import Final

from librt.strings import BytesWriter, write_i16_le, write_i32_le
from mypy_extensions import i32, i64

from gossamer.base.decimals import ZEROS, eight_digits
from gossamer.base.intrinsics import double_bits, write_number, write_span
from gossamer.base.numbers import decimal_bytes, format_int, write_decimal
from gossamer.datatypes import listpack

_CRLF: Final = 0x0A0D  # as a little-endian i16
_HEAD: Final = 0x0A0D3024  # "$0\r\n" as a little-endian i32; a length below 10 is added to its second byte
_HEAD_START: Final = (
    0x0D303024  # "$00\r", likewise with the tens in the second byte and the ones in the third
)


def write_head(out: BytesWriter, size: i64) -> None:
    """`$<size>\\r\\n`."""
    if size < 10:
        write_i32_le(out, i32(_HEAD + (size << 8)))
    elif size < 100:
        tens: i64 = size // 10
        write_i32_le(out, i32(_HEAD_START + (tens << 8) + ((size - tens * 10) << 16)))
        out.append(10)
    else:
        out.append(36)
        out.write(format_int(size))
        write_i16_le(out, _CRLF)


def write_bulk(out: BytesWriter, element: bytes) -> None:
    write_head(out, len(element))
    out.write(element)
    write_i16_le(out, _CRLF)


def write_integer_bulk(out: BytesWriter, value: i64) -> None:
    """An integer as a bulk string."""
    if 0 <= value < 100000000:
        digits = eight_digits(value)
        count: i64 = 1
        if (
            value > 0
        ):  # `digits` has one digit per byte, leading zeros lowest: its lowest set bit shows how many to skip
            count = 8 - (((double_bits(float(digits & -digits)) >> 52) - 1023) >> 3)
        write_number(out, 4, _HEAD + (count << 8))
        write_number(out, count, (digits | ZEROS) >> 8 * (8 - count))
        write_number(out, 2, _CRLF)
        return
    write_head(out, decimal_bytes(value))
    write_decimal(out, value)
    write_i16_le(out, _CRLF)


def write_bulk_span(out: BytesWriter, data: bytes, start: i64, stop: i64) -> None:
    """A range as one bulk string."""
    write_head(out, stop - start)
    write_span(out, data, start, stop)
    write_i16_le(out, _CRLF)


def write_entry(out: BytesWriter, lp: bytes, pos: i64) -> i64:
    """The entry at `pos` as one bulk string; returns the position after it."""
    byte: i64 = lp[pos]
    if byte & 0xC0 == 0x80:
        stop: i64 = pos + 1 + (byte & 0x3F)
        write_bulk_span(out, lp, pos + 1, stop)
        return stop + 1
    if listpack.is_integer_at(lp, pos):
        write_integer_bulk(out, listpack.integer_at(lp, pos))
    else:
        write_bulk_span(out, lp, listpack.string_start(lp, pos), listpack.string_end(lp, pos))
    return pos + listpack.entry_bytes(lp, pos)


def write_run(out: BytesWriter, lp: bytes, pos: i64, n: i64) -> i64:
    """Up to `n` entries from `pos` on, forwards, as bulk strings; returns how many there were."""
    end: i64 = len(lp) - 1
    written: i64 = 0
    while written < n and pos < end:
        pos = write_entry(out, lp, pos)
        written += 1
    return written
