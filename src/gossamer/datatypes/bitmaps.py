"""Strings as arrays of bits and of small integers: what BITPOS and BITFIELD compute.

Owns the arithmetic only; it knows bytes, no keys and no replies. Bit 0 is the highest bit of the first byte.
The loops over long strings, also those of BITCOUNT and BITOP, are in base/simd.py.

A field of BITFIELD is `bits` wide (1 to 64 with a sign, 1 to 63 without) and begins at any bit:

    bit      0       8       16
    bytes    ........ ....XXXX XXXXX...      9 bits at offset 12
"""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64, u8

from gossamer.base.intrinsics import load
from gossamer.base.simd import skip_bytes

__all__: Final = ["NOT_FOUND", "field_in", "find_bit", "fitted", "piece_with_field"]

NOT_FOUND: Final = -1

_FIRST_ONE: Final = bytes([8 - byte.bit_length() for byte in range(256)])  # 8: none


def find_bit(data: bytes | bytearray, start: i64, stop: i64, bit: i64) -> i64:
    """The position in `data` of the first bit equal to `bit` in the bytes from start to before stop."""
    skipped: i64 = 0 if bit == 1 else 0xFF
    position = skip_bytes(data, start, stop, skipped)
    if position == stop:
        return NOT_FOUND
    return 8 * position + i64(_FIRST_ONE[load(data, position, 1) ^ skipped])


# -- fields: values go up to 64 bits, so they are plain ints ------------------------------------------------


def big_endian(piece: bytes) -> int:
    """Like int.from_bytes(), but avoids a slow method lookup in compiled code."""
    whole = 0
    for i in range(len(piece)):
        whole = whole << 8 | piece[i]
    return whole


def field_in(piece: bytes, offset: i64, bits: i64, signed: bool) -> int:
    """The field at bit `offset` of `piece`, which ends with the byte in which the field ends."""
    after: i64 = 8 * len(piece) - offset - bits
    value = (big_endian(piece) >> int(after)) & ((1 << int(bits)) - 1)
    if signed and value >> int(bits - 1):
        value -= 1 << int(bits)
    return value


def piece_with_field(piece: bytes, offset: i64, bits: i64, value: int) -> bytes:
    """`piece`, as field_in expects it, with the low `bits` of `value` in the field."""
    after = int(8 * len(piece) - offset - bits)
    mask = (1 << int(bits)) - 1
    whole = big_endian(piece)
    whole = whole & ~(mask << after) | (value & mask) << after
    out = BytesWriter()
    shift: i64 = 8 * len(piece)
    while shift > 0:
        shift -= 8
        out.append(u8(whole >> int(shift) & 0xFF))
    return out.getvalue()


def fitted(value: int, bits: i64, signed: bool, saturates: bool) -> int:
    """`value` if a field can hold it; else the nearest one (`saturates`), or `value` wrapped around."""
    high = (1 << int(bits - 1 if signed else bits)) - 1
    low = -high - 1 if signed else 0
    if low <= value <= high:
        return value
    if saturates:
        return high if value > high else low
    value &= (1 << int(bits)) - 1
    return value - (1 << int(bits)) if signed and value > high else value
