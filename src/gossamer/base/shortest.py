"""The decimal digits of a double, as the Grisu2 method of Loitsch (2010) finds them.

Redis 7.2 and Valkey print doubles with Grisu2. Its digits always round-trip, but about once in 700 times they are
one digit longer than `repr`'s shortest form, or a different neighbor. Replies must match byte for byte, so this
module implements Grisu2 rather than the ideal.

A positive double is f * 2**e with a 64-bit f. It is multiplied by a cached power of ten so that the product's
exponent lies in [-60, -32]; the digits are then cut off the upper boundary of the rounding interval until
what is left lies within it.

Compiled, numbers from 2**63 up are negative in an i64; `wrapped` gives the same result when interpreted.

Signs, zero, infinities and layout are left to `numbers.format_double`.
"""

import struct
from typing import Final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.decimals import FRACTION_MASK, HIDDEN_BIT
from gossamer.base.intrinsics import double_bits, truncated
from gossamer.base.murmur import wrapped

__all__: Final = ["few_decimals", "shortest_digits"]

_MASK32: Final = 0xFFFFFFFF
_FIRST_POWER: Final = -348
_POWER_STEP: Final = 8
_POWER_COUNT: Final = 87
_LOG10_OF_2: Final = 0.30102999566398114
_EXPONENT_LOW: Final = -60
_EXPONENT_HIGH: Final = -32


def _power_of_ten(power: int) -> tuple[int, int]:
    """10**power as (64-bit significand with its top bit set, binary exponent), rounded to nearest."""
    if power >= 0:
        exact = 10**power
        shift = exact.bit_length() - 64
        if shift <= 0:
            return exact << -shift, shift
        significand = (exact + (1 << (shift - 1))) >> shift
    else:
        divisor = 10**-power
        shift = -(divisor.bit_length() + 63)
        numerator = 1 << -shift
        if numerator // divisor >= 1 << 64:
            shift += 1
            numerator >>= 1
        significand = (2 * numerator + divisor) // (2 * divisor)
    if significand >> 64:
        return significand >> 1, shift + 1
    return significand, shift


_POWERS: Final = b"".join(
    [struct.pack("<Qq", *_power_of_ten(_FIRST_POWER + _POWER_STEP * index)) for index in range(_POWER_COUNT)]
)
_TWOS: Final = struct.pack("<61q", *[2**power for power in range(61)])


def _multiply(left: i64, right: i64) -> i64:
    """The upper 64 bits of the 128-bit product of two unsigned numbers, rounded by the lower ones."""
    left_high: i64 = left >> 32 & _MASK32
    right_high: i64 = right >> 32 & _MASK32
    left &= _MASK32
    right &= _MASK32
    one: i64 = left_high * right
    other: i64 = left * right_high
    carry: i64 = (left * right >> 32 & _MASK32) + (one & _MASK32) + (other & _MASK32) + 0x80000000
    return wrapped(left_high * right_high + (one >> 32 & _MASK32) + (other >> 32 & _MASK32) + (carry >> 32))


def few_decimals(value: float) -> tuple[i64, i64]:
    """Fast path of shortest_digits() for numbers such as 19.99: (digits, decimal places); 0 places if it fails.

    At most one decimal of 15 digits rounds to a double, and Grisu2 finds it unless it is within a few thousandths of
    the rounding interval's end. So a guess is right if its exact distance from `value` is under 0.49 of the spacing.
    """
    if not 0.001 <= value < 1e12:
        return 0, 0
    is_small: bool = value < 1e9
    places: i64 = 6 if is_small else 3
    fives: i64 = 15625 if is_small else 125
    digits = truncated(value * float(fives << places) + 0.5)
    bits = double_bits(value)
    shift: i64 = 1075 - (bits >> 52) - places
    distance = wrapped(
        (bits & FRACTION_MASK | HIDDEN_BIT) * fives - (digits << shift)
    )  # the terms may overflow, but their difference is small
    reach: i64 = fives * 49 // 100
    if distance > reach or distance < -reach:
        return 0, 0
    if digits % 1000 == 0:
        digits //= 1000
        places -= 3
    while places > 0 and digits % 10 == 0:
        digits //= 10
        places -= 1
    return digits, places


def shortest_digits(value: float) -> tuple[i64, i64]:
    """Digits d and exponent k with `value` nearest to d * 10**k; `value` is finite and above zero."""
    bits = double_bits(value)
    fraction: i64 = bits & FRACTION_MASK
    exponent: i64 = -1074
    if bits >= HIDDEN_BIT:
        fraction |= HIDDEN_BIT
        exponent = (bits >> 52) - 1075
    shift: i64 = 11
    while fraction << (shift - 11) < HIDDEN_BIT:  # only a denormal number has fewer bits
        shift += 1
    exponent -= shift

    # The interval of all reals that round to `value`; below a power of two the steps are half as wide.
    middle = wrapped(fraction << shift)
    upper = wrapped((2 * fraction + 1) << (shift - 1))
    lower = wrapped((2 * fraction - 1) << (shift - 1))
    if fraction == HIDDEN_BIT:
        lower = wrapped((4 * fraction - 1) << (shift - 2))

    index: i64 = (truncated(float(-(exponent + _POWER_COUNT)) * _LOG10_OF_2) - _FIRST_POWER) // _POWER_STEP
    while True:
        scaled_exponent: i64 = exponent + read_i64_le(_POWERS, 16 * index + 8) + 64
        if scaled_exponent < _EXPONENT_LOW:
            index += 1
        elif scaled_exponent > _EXPONENT_HIGH:
            index -= 1
        else:
            break
    power = read_i64_le(_POWERS, 16 * index)

    # One unit inward on both sides makes up for the rounding of the products.
    upper = wrapped(_multiply(upper, power) - 1)
    delta = wrapped(upper - _multiply(lower, power) - 1)
    digits, digit_exponent = _cut_digits(
        upper, delta, wrapped(upper - _multiply(middle, power)), -scaled_exponent
    )
    return digits, digit_exponent - (_FIRST_POWER + _POWER_STEP * index)


def _cut_digits(upper: i64, delta: i64, distance: i64, point: i64) -> tuple[i64, i64]:
    """Digits of a number from upper - delta to upper, as near to upper - distance as the last digit allows.

    These three are fixed-point numbers with `point` fractional bits. Also returns the last digit's power of ten.
    """
    unit = read_i64_le(_TWOS, 8 * point)
    digits: i64 = (upper >> 32 & _MASK32) >> (point - 32)
    rest: i64 = upper & (unit - 1)
    digit_exponent: i64 = 0
    if rest <= delta:  # the integer part suffices: drop the digits that the interval allows
        slack: i64 = (delta - rest) >> point
        dropped: i64 = 0
        scale: i64 = 1
        while dropped + digits % 10 * scale <= slack:
            dropped += digits % 10 * scale
            digits //= 10
            scale *= 10
            digit_exponent += 1
        if scale > slack:  # the last digit cannot be lowered
            return digits, digit_exponent
        return _step_back(digits, delta, (dropped << point) + rest, scale << point, distance), digit_exponent
    while True:
        # Times ten, as times five with the point one bit lower: that stays within 63 bits.
        rest *= 5
        delta *= 5
        distance *= 5
        point -= 1
        unit >>= 1
        digits = digits * 10 + (rest >> point)
        rest &= unit - 1
        digit_exponent -= 1
        if rest < delta:
            return _step_back(digits, delta, rest, unit, distance), digit_exponent


def _step_back(digits: i64, delta: i64, remainder: i64, unit: i64, distance: i64) -> i64:
    """Lower the last digit while that stays in the interval and comes nearer to the middle."""
    while (
        remainder < distance
        and delta - remainder >= unit
        and (remainder + unit < distance or distance - remainder > remainder + unit - distance)
    ):
        digits -= 1
        remainder += unit
    return digits
