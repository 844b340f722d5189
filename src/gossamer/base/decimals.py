"""Plain decimals such as -19.99, read and written in 64-bit arithmetic.

Nearly every number that a client sends has this form. Others, and those with too many digits, are left to `numbers.py`.
"""

import math
import struct
from typing import Final

from librt.strings import BytesWriter, read_i64_le
from mypy_extensions import i64

from gossamer.base.intrinsics import double_bits, double_of_bits, write_number
from gossamer.base.murmur import wrapped

MAX_DIGITS: Final = 18
ZEROS: Final = 0x3030303030303030  # "0" in every byte of a word
NOT_PLAIN: Final = math.nan  # NaN: unequal to everything
FRACTION_MASK: Final = (1 << 52) - 1  # the fraction bits of a double
HIDDEN_BIT: Final = 1 << 52
_EXACT_LIMIT: Final = 1 << 53  # every integer up to here is a double
_TENS: Final = struct.pack("<19q", *[10**power for power in range(MAX_DIGITS + 1)])


def ten_to(power: i64) -> i64:
    """10**power, up to MAX_DIGITS."""
    return read_i64_le(_TENS, 8 * power)


# -- reading --------------------------------------------------------------------------------------------------


def scan_decimal(data: bytes, start: i64, stop: i64) -> tuple[i64, i64, i64, i64]:
    """Parse a decimal at the start of a range. Returns (integer part, fraction, decimal places, end).

    The form is an optional minus (skipped), digits, a point and digits, up to MAX_DIGITS on each side. Only the digits
    before the point are required; without them the end is -1.
    """
    if start < stop and data[start] == 45:
        start += 1
    whole, at = _scan_digits(data, start, stop)
    if at == start:
        return 0, 0, 0, -1
    if at == stop or data[at] != 46:
        return whole, 0, 0, at
    fraction, end = _scan_digits(data, at + 1, stop)
    return whole, fraction, end - at - 1, end


def _scan_digits(data: bytes, at: i64, stop: i64) -> tuple[i64, i64]:
    """Parse up to MAX_DIGITS digits; returns their value and their end."""
    stop = min(stop, at + MAX_DIGITS)
    value: i64 = 0
    while at < stop:
        digit: i64 = i64(data[at]) - 48
        if digit < 0 or digit > 9:
            break
        value = value * 10 + digit
        at += 1
    return value, at


def _scan_exponent(data: bytes, at: i64, stop: i64) -> tuple[bool, i64]:
    """Whether a range is an exponent with a sign, such as e+9, and its value."""
    if stop - at < 3 or data[at] != 101 or (data[at + 1] != 43 and data[at + 1] != 45):
        return False, 0
    value, end = _scan_digits(data, at + 2, stop)
    return end == stop, -value if data[at + 1] == 45 else value


def plain_double(data: bytes, start: i64, stop: i64) -> float:
    """The double nearest to the decimal in a range; NOT_PLAIN if the general parser is needed.

    It may have a small exponent: a listpack holds a time in seconds as 1.7667000001234567e+9.
    """
    whole, fraction, places, end = scan_decimal(data, start, stop)
    if end < 0 or whole >= ten_to(MAX_DIGITS - places):
        return NOT_PLAIN
    digits: i64 = whole * ten_to(places) + fraction
    if end < stop:
        found, exponent = _scan_exponent(data, end, stop)
        places -= exponent
        if not found or places < 0 or places > MAX_DIGITS:
            return NOT_PLAIN
    value = float(digits)
    if places > 0:
        # Dividing two exact doubles rounds only once, so the result is correct.
        value = value / float(ten_to(places)) if digits <= _EXACT_LIMIT else _nearest_quotient(digits, places)
    return -value if data[start] == 45 else value


def _nearest_quotient(digits: i64, places: i64) -> float:
    """digits / 10**places, or NOT_PLAIN: an estimate, corrected by its exact remainder.

    The divisor is taken as 5**places, which is odd: no quotient lies halfway between two doubles.
    """
    divisor: i64 = ten_to(places) >> places
    bits = double_bits(float(digits) / float(divisor))
    shift: i64 = 1075 - (bits >> 52)
    fraction: i64 = bits & FRACTION_MASK
    # Near a power of two the spacing of doubles changes, so leave those numbers to the general parser.
    if shift < 0 or fraction < 4 or fraction > FRACTION_MASK - 4:
        return NOT_PLAIN
    # Both operands may overflow 64 bits, but their difference fits.
    remainder = wrapped((digits << shift) - (fraction | HIDDEN_BIT) * divisor)
    while 2 * remainder > divisor:
        remainder -= divisor
        bits += 1
    while 2 * remainder < -divisor:
        remainder += divisor
        bits -= 1
    return double_of_bits(bits - (places << 52))


# -- writing --------------------------------------------------------------------------------------------------


def eight_digits(value: i64) -> i64:
    """The eight decimal digits of `value`, one per byte, with the last digit in the highest byte.

    The digits are split in half three times, all parts in parallel. Each division is a multiplication and a shift.
    """
    high: i64 = value // 10000
    word: i64 = high | (value - high * 10000) << 32
    high = (word * 10486) >> 20 & 0x0000007F0000007F  # divide each half by 100
    word = high | (word - high * 100) << 16
    high = (word * 103) >> 10 & 0x000F000F000F000F  # divide each quarter by 10
    return high | (word - high * 10) << 8


def digit_count(value: i64) -> i64:
    """The number of digits of a non-negative number."""
    count: i64 = 9 if value >= 100000000 else 1
    while count <= MAX_DIGITS and value >= ten_to(count):
        count += 1
    return count


def write_padded(out: BytesWriter, value: i64, width: i64) -> None:
    """Append a number, zero-padded to `width` digits. Requires width >= 1 and 0 <= value < 10**width."""
    if width > 8:
        upper: i64 = value // 100000000
        write_padded(out, upper, width - 8)
        value -= upper * 100000000
        width = 8
    write_number(out, width, (eight_digits(value) | ZEROS) >> 8 * (8 - width))


def write_parts(out: BytesWriter, negative: bool, whole: i64, fraction: i64, places: i64) -> None:
    """Append a decimal; if `places` is 0, it has no point."""
    if negative:
        out.append(45)
    write_padded(out, whole, digit_count(whole))
    if places > 0:
        out.append(46)
        write_padded(out, fraction, places)


def decimal_text(negative: bool, whole: i64, fraction: i64, places: i64) -> bytes:
    """What write_parts() appends."""
    out = BytesWriter()
    write_parts(out, negative, whole, fraction, places)
    return out.getvalue()
