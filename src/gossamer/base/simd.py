"""Intrinsics that work on whole bitmaps, HyperLogLogs and integer sets with vector instructions.

As in intrinsics.py, whose rules for callers apply, the body of each function is its definition and runs in interpreted
mode. Compiled modules call the function of the same name in simd.h. Each knows only the layout of its operands.
"""

import operator
import struct
from functools import reduce
from typing import Final

from mypy_extensions import i64

# The operations of combine_bits(), named as in BITOP. simd.h has the same numbers.
BITS_AND: Final = 0
BITS_OR: Final = 1
BITS_XOR: Final = 2
BITS_NOT: Final = 3  # of one source
BITS_DIFF: Final = 4  # in the first source and in no other
BITS_DIFF1: Final = 5  # not in the first source, but in another
BITS_ANDOR: Final = 6  # in the first source and in another
BITS_ONE: Final = 7  # in exactly one source

# The operations of merge_integers().
INTEGERS_COMMON: Final = 0
INTEGERS_EITHER: Final = 1
INTEGERS_ONLY_LEFT: Final = 2

RUN_FIELD_BITS: Final = 20  # of each number in the result of find_run()


# -- bitmaps ----------------------------------------------------------------------------------------------


def count_set_bits(data: bytes | bytearray, start: i64, end: i64) -> i64:
    """The number of set bits in a range."""
    return int.from_bytes(data[start:end], "little").bit_count()


def skip_bytes(data: bytes | bytearray, start: i64, end: i64, byte: i64) -> i64:
    """The position of the first byte in a range that differs from `byte`; `end` if there is none."""
    while start < end:
        part = data[start : min(start + 1024, end)]
        if part.count(byte) < len(part):
            return start + len(part) - len(part.lstrip(bytes([byte])))
        start += len(part)
    return end


def combine_bits(operation: i64, sources: list[bytes | bytearray]) -> bytes:
    """The result of a bitwise operation. Shorter sources are padded with zeros to the length of the longest."""
    size = max(map(len, sources))
    first = int.from_bytes(sources[0], "little")
    others = (int.from_bytes(source, "little") for source in sources[1:])
    if operation == BITS_NOT:
        result = first ^ (1 << 8 * size) - 1
    elif operation == BITS_ONE:
        repeated = 0
        for other in others:
            repeated |= first & other
            first |= other
        result = first & ~repeated
    elif operation <= BITS_XOR:
        result = reduce((operator.and_, operator.or_, operator.xor)[operation], others, first)
    else:
        rest = reduce(operator.or_, others, 0)
        both = first & rest
        result = both if operation == BITS_ANDOR else both ^ (first if operation == BITS_DIFF else rest)
    return result.to_bytes(size, "little")


# -- HyperLogLog registers: a byte each, below 64, or packed four in three bytes, low bits first ----------


def raise_registers(registers: bytearray, data: bytes | bytearray, at: i64) -> None:
    """Merge the packed registers at data[at:] into `registers` by maximum. Their number is a multiple of four."""
    groups = len(registers) // 4
    spread = bytearray(4 * groups)
    for byte in range(3):
        spread[byte::4] = data[at + byte : at + 3 * groups : 3]
    # All registers at once, as the bytes of one integer.
    words = int.from_bytes(spread, "little")
    lowest = int.from_bytes(b"\x3f\0\0\0" * groups, "little")
    new = sum(words << 2 * lane & lowest << 8 * lane for lane in range(4))
    old = int.from_bytes(registers, "little")
    tops = int.from_bytes(b"\x80" * 4 * groups, "little")
    stays = ((old | tops) - new & tops) >> 7
    registers[:] = (new ^ (old ^ new) & stays * 255).to_bytes(4 * groups, "little")


def pack_registers(head: bytes, registers: bytes | bytearray) -> bytes:
    """`head`, followed by the packed registers. Their number is a multiple of four."""
    words = int.from_bytes(registers, "little")
    lowest = int.from_bytes(b"\x3f\0\0\0" * (len(registers) // 4), "little")
    joined = sum((words & lowest << 8 * lane) >> 2 * lane for lane in range(4))
    packed = bytearray(joined.to_bytes(len(registers), "little"))
    del packed[3::4]
    return head + packed


def count_registers(registers: bytes | bytearray) -> bytes:
    """How many registers have each value from 0 to 63, as numbers of eight bytes."""
    return struct.pack("<64q", *[registers.count(value) if value in registers else 0 for value in range(64)])


def find_run(data: bytes, start: i64, wanted: i64) -> i64:
    """Find register `wanted` (below 65536) in the runs of a sparse HyperLogLog (datatypes/hyperloglog.py).

    Stops at the run that holds it, at a run that is cut off, or at the end. Returns three numbers packed into one,
    RUN_FIELD_BITS each, highest first: the offset of the preceding run (0 if there is none), the offset reached, and
    the number of registers before that offset. All count from `start`, where the search begins.
    """
    before = position = start
    first = 0
    size = len(data)
    while position < size:
        code = data[position]
        is_long = code & 0xC0 == 0x40
        if position + is_long == size:
            break
        extra = (code & 63) << 8 | data[position + 1] if is_long else code & (3 if code & 0x80 else 63)
        if first + extra >= wanted:
            break
        first += extra + 1
        before = position
        position += 1 + is_long
    return ((before - start) << RUN_FIELD_BITS | position - start) << RUN_FIELD_BITS | first


# -- integer sets -----------------------------------------------------------------------------------------


def merge_integers(operation: i64, left: bytes, right: bytes, limit: i64) -> bytes:
    """The intersection, union or difference of two intsets (datatypes/intset.py), in the least width that holds it.

    A `limit` other than 0 keeps only that many of the lowest numbers; a union takes no limit.
    """
    formats = {2: "h", 4: "i", 8: "q"}
    one, other = (
        set(struct.unpack(f"<{(len(data) - 8) // data[0]}{formats[data[0]]}", data[8:]))
        for data in (left, right)
    )
    numbers = sorted((operator.and_, operator.or_, operator.sub)[operation](one, other))[: limit or None]
    magnitude = max(~numbers[0], numbers[-1]) if numbers else 0
    width = 2 if magnitude < 1 << 15 else 4 if magnitude < 1 << 31 else 8
    return struct.pack(f"<II{len(numbers)}{formats[width]}", width, len(numbers), *numbers)
