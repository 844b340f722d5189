"""Fast path for long doubles of ordinary size and their 17-place decimal form, using only 64-bit integers.

A number is a pair (high, low) that represents (high * 2**60 + low) / 2**82, with 0 <= low < 2**60. That holds every
long double from 2**-17 to 2**40 exactly. Outside that range the functions return None, and `numbers.py` does the
work.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.decimals import decimal_text, scan_decimal, ten_to
from gossamer.base.intrinsics import truncated

_PLACES: Final = 17
_FIVES: Final = 762939453125  # 5**17, which has 40 bits, so its product with 20 bits fits an i64
_ONE: Final = 100000000000000000  # 1.0 in units of the 17th decimal place
_STEP_MASK: Final = (1 << 20) - 1
_LOW_MASK: Final = (1 << 60) - 1
_POINT: Final = 22  # fractional bits of `high`
_POINT_MASK: Final = (1 << _POINT) - 1
_WHOLE_LIMIT: Final = 1 << 38  # the sum of two such numbers still fits
# From this value of `high` on, `low` has at least two bits beyond a long double's precision, for rounding.
_LEAST_HIGH: Final = 32
_HIGH_SCALE: Final = 4194304.0  # 2**22
_LOW_SCALE: Final = 1152921504606846976.0  # 2**60
_LEAST_DOUBLE: Final = 1e-9  # above 2**-30, so all 53 bits are within the 82


def plain_sum(left: bytes, right: bytes) -> bytes | None:
    """numbers.add_long_double() of two plain decimals of ordinary size."""
    found, high, low = _read(left)
    other_found, other_high, other_low = _read(right)
    if not (found and other_found):
        return None
    low += other_low
    high += other_high + (low >> 60)
    low &= _LOW_MASK
    negative = high < 0
    if negative:
        high, low = _negated(high, low)
    high, low = _rounded(high, low)
    return _text(negative, high, low)


def format_17_decimals(value: float) -> bytes | None:
    """C's "%.17f" of a double of ordinary size, without trailing zeros and a trailing point."""
    size = abs(value)
    if not _LEAST_DOUBLE <= size < float(_WHOLE_LIMIT):
        return None
    size *= _HIGH_SCALE
    high = truncated(size)
    return _text(value < 0.0, high, truncated((size - float(high)) * _LOW_SCALE))


def is_plain_long_double(data: bytes) -> bool:
    """Whether a text is a plain decimal; all of those are finite long doubles."""
    return scan_decimal(data, 0, len(data))[3] == len(data)


def _read(data: bytes) -> tuple[bool, i64, i64]:
    """Whether a text is a plain decimal of ordinary size, and the long double nearest to it."""
    whole, fraction, places, end = scan_decimal(data, 0, len(data))
    if end != len(data) or places > _PLACES or whole >= _WHOLE_LIMIT:
        return False, 0, 0
    # Long division: fraction * 2**82 / 10**17 is fraction * 2**5 * 2**60 / 5**17.
    rest: i64 = fraction * ten_to(_PLACES - places) << 5
    quotient: i64 = rest // _FIVES
    high: i64 = whole << _POINT | quotient
    if high < _LEAST_HIGH:
        return whole == 0 and fraction == 0, 0, 0
    low: i64 = 0
    for _ in range(3):
        rest = (rest - quotient * _FIVES) << 20
        quotient = rest // _FIVES
        low = low << 20 | quotient
    if rest != quotient * _FIVES:
        low |= 1  # sticky bit: slightly more than a tie is not a tie
    high, low = _rounded(high, low)
    if data[0] == 45:
        high, low = _negated(high, low)
    return True, high, low


def _negated(high: i64, low: i64) -> tuple[i64, i64]:
    return -high + (-low >> 60), -low & _LOW_MASK


def _rounded(high: i64, low: i64) -> tuple[i64, i64]:
    """Round a non-negative number to 64 significant bits, ties to even."""
    excess: i64 = high >> 4  # becomes the mask of the excess bits
    if excess == 0:
        return high, low
    excess |= excess >> 1
    excess |= excess >> 2
    excess |= excess >> 4
    excess |= excess >> 8
    excess |= excess >> 16
    excess |= excess >> 32
    if low & (excess + 1):
        low += 1
    low = (low + (excess >> 1)) & ~excess
    return high + (low >> 60), low & _LOW_MASK


def _text(negative: bool, high: i64, low: i64) -> bytes:
    """Format a sign and magnitude with up to 17 decimal places, ties to even; zero has no sign."""
    # Long multiplication: fraction * 10**17 / 2**82 is fraction * 5**17 / 2**60 / 2**5.
    product: i64 = 0
    dropped: i64 = 0
    for _ in range(3):
        product += (low & _STEP_MASK) * _FIVES
        dropped |= product & _STEP_MASK
        product >>= 20
        low >>= 20
    product += (high & _POINT_MASK) * _FIVES
    if dropped != 0 or product & 32:
        product += 1
    fraction: i64 = (product + 15) >> 5
    whole: i64 = high >> _POINT
    if fraction == _ONE:
        whole += 1
        fraction = 0
    if fraction == 0:
        return decimal_text(negative and whole != 0, whole, 0, 0)
    places: i64 = _PLACES
    while fraction % 10000 == 0:
        fraction //= 10000
        places -= 4
    while fraction % 10 == 0:
        fraction //= 10
        places -= 1
    return decimal_text(negative, whole, fraction, places)
