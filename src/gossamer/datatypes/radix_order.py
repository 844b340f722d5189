"""Radix sort for many numbers: no comparisons, so no branch mispredictions.

Knows numbers only. The bits of doubles, read as integers, have the order of the doubles, once the sign is
handled. They are sorted one byte at a time, the lowest first. Bytes that are the same in all numbers (most of
them, if scores are integers) cost nothing.
"""

from typing import Final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits

_DIGITS: Final = 256
_BELOW_SIGN: Final = 1 << 61  # shifted left by 2 to give the sign bit, a constant that mypyc would box


def first_positions(size: i64) -> vec[i64]:
    """The numbers from 0 to before `size`."""
    positions = vec[i64]([0] * size)
    i: i64 = 0
    while i < size:
        positions[i] = i
        i += 1
    return positions


def positions_in_order(numbers: vec[float]) -> vec[i64]:
    """The positions of the numbers from the lowest up; equal ones (also 0.0 and -0.0) stay in order."""
    size: i64 = len(numbers)
    keys = vec[i64]([0] * size)
    below_sign: i64 = _BELOW_SIGN
    i: i64 = 0
    while i < size:
        key: i64 = double_bits(numbers[i])
        # Without the highest bit, which is the sign, the bits are the magnitude.
        keys[i] = -(key + (below_sign << 2)) if key < 0 else key
        i += 1
    return sorted_with_positions(keys)[1]


def sorted_with_positions(keys: vec[i64]) -> tuple[vec[i64], vec[i64]]:
    """The keys from the lowest up, and their original positions. `keys` is overwritten."""
    size: i64 = len(keys)
    order = first_positions(size)
    next_keys = vec[i64]([0] * size)
    next_order = vec[i64]([0] * size)
    differing: i64 = 0  # bits that are not the same in all keys
    i: i64 = 0
    while i < size:
        differing |= keys[i] ^ keys[0]
        i += 1
    shift: i64 = 0
    while shift < 64:
        if (differing >> shift) & 0xFF != 0:
            flip: i64 = 0x80 if shift == 56 else 0  # the top byte is signed, so 0x80 must sort first
            starts = starts_of(keys, shift, flip)
            i = 0
            while i < size:
                key = keys[i]
                digit: i64 = ((key >> shift) & 0xFF) ^ flip
                at: i64 = starts[digit]
                starts[digit] = at + 1
                next_keys[at] = key
                next_order[at] = order[i]
                i += 1
            sorted_keys = next_keys
            next_keys = keys
            keys = sorted_keys
            sorted_order = next_order
            next_order = order
            order = sorted_order
        shift += 8
    return keys, order


def starts_of(keys: vec[i64], shift: i64, flip: i64) -> vec[i64]:
    """Where the keys of each digit begin when they are ordered by that digit alone."""
    starts = vec[i64]([0] * _DIGITS)
    size: i64 = len(keys)
    i: i64 = 0
    while i < size:
        starts[((keys[i] >> shift) & 0xFF) ^ flip] += 1
        i += 1
    before: i64 = 0
    i = 0
    while i < _DIGITS:
        count: i64 = starts[i]
        starts[i] = before
        before += count
        i += 1
    return starts
