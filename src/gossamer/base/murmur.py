"""MurmurHash2 in 32 and 64 bits, on which the stored formats of HyperLogLogs and the probabilistic types depend."""

from typing import Final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.intrinsics import load

MULTIPLIER_64: Final = -0x395B586CA42E166B  # c6a4a7935bd1e995 as a signed number
MULTIPLIER_32: Final = 0x5BD1E995
_MASK32: Final = 0xFFFFFFFF
_SIGN32: Final = 1 << 31


def wrapped(value: i64) -> i64:
    """The low 64 bits of a sum, product or shift, as a signed number."""
    # Compiled, the value has only 64 bits and the C compiler removes the next lines; interpreted, it has more.
    # Using a comparison instead of the XOR with the sign bit would prevent that optimization.
    upper: i64 = (((value >> 32) & _MASK32) ^ _SIGN32) - _SIGN32
    return (upper << 32) | (value & _MASK32)


def unsigned_remainder(hashed: i64, divisor: i64) -> i64:
    """The remainder of a hash that is read as an unsigned number. The divisor is below 2**62."""
    half: i64 = (hashed >> 1) & i64(0x7FFFFFFFFFFFFFFF)
    rest: i64 = (half % divisor) * 2 + (hashed & 1)
    return rest - divisor if rest >= divisor else rest


def _multiplied(value: i64) -> i64:
    return wrapped(value * MULTIPLIER_64)


def murmur64(element: bytes, seed: i64) -> i64:
    """MurmurHash64A, as a signed number."""
    size: i64 = len(element)
    hashed: i64 = _multiplied(size) ^ seed
    position: i64 = 0
    word: i64
    while size - position >= 8:
        word = _multiplied(read_i64_le(element, position))
        word ^= (word >> 47) & 0x1FFFF
        hashed = _multiplied(hashed ^ _multiplied(word))
        position += 8
    if position < size:
        word = 0
        i: i64 = size - 1
        while i >= position:
            word = (word << 8) | i64(element[i])
            i -= 1
        hashed = _multiplied(hashed ^ word)
    hashed ^= (hashed >> 47) & 0x1FFFF
    hashed = _multiplied(hashed)
    return hashed ^ ((hashed >> 47) & 0x1FFFF)


def murmur32(element: bytes, seed: i64) -> i64:
    """MurmurHash2, as an unsigned number."""
    size: i64 = len(element)
    hashed: i64 = (seed ^ size) & _MASK32
    position: i64 = 0
    while size - position >= 4:
        word: i64 = load(element, position, 4) * MULTIPLIER_32 & _MASK32
        hashed = (hashed * MULTIPLIER_32 ^ (word ^ word >> 24) * MULTIPLIER_32) & _MASK32
        position += 4
    if position < size:
        hashed = (hashed ^ load(element, position, size - position)) * MULTIPLIER_32 & _MASK32
    hashed = (hashed ^ hashed >> 13) * MULTIPLIER_32 & _MASK32
    return hashed ^ hashed >> 15
