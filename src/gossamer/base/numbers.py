"""Numbers as Redis reads and writes them: 64-bit integers, doubles, and the x87 long doubles of INCRBYFLOAT.

Owns each kind's syntax and exact formatting. It knows nothing of replies: invalid text raises `NotANumber`, and the
caller chooses the error message.

Python's `int()` and `float()` accept more (whitespace, underscores, non-ASCII digits), so all text is checked byte
by byte first.
"""

from typing import Final

from librt.strings import BytesWriter, write_i64_le
from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.decimals import (
    MAX_DIGITS,
    ZEROS,
    digit_count,
    eight_digits,
    plain_double,
    ten_to,
    write_parts,
)
from gossamer.base.errors import GossamerError
from gossamer.base.fixed_point import is_plain_long_double, plain_sum
from gossamer.base.intrinsics import double_bits, truncated
from gossamer.base.shortest import few_decimals, shortest_digits

__all__: Final = [
    "INT64_MAX",
    "INT64_MIN",
    "NotANumber",
    "NotAnInteger",
    "NotFinite",
    "add_long_double",
    "decimal_bytes",
    "format_double",
    "format_double_17",
    "format_int",
    "format_int_with",
    "format_long_double",
    "is_infinite_long_double",
    "is_int64",
    "is_integral_double",
    "leading_integer",
    "parse_double",
    "parse_int64",
    "parse_int64_within",
    "parse_long_double",
    "sum_long_double",
    "to_int64",
    "write_decimal",
    "write_shortest",
]

INT64_MAX: Final = 9223372036854775807
I64_MAX: Final = i64(INT64_MAX)  # for the data path: mypyc would box such a large literal
INT64_MIN: Final = -9223372036854775808
LONG_DOUBLE_TEXT_BYTES: Final = 5 * 1024  # text of this length or more is rejected
_SMALL_INTS: Final = 10000
# Cache of formatted small integers, filled on demand: filling it all would cost every server a megabyte.
_SMALL: Final[list[bytes | None]] = [None] * _SMALL_INTS
_HALF_WORD_LIMIT: Final = 100000000  # eight digits fill a 64-bit word
_WORD_LIMIT: Final = 10000000000000000  # sixteen fill two
_INT64_MAX_TENTH: Final = 922337203685477580
# Doubles with an integer value up to here are printed in full, even by releases that otherwise print the shortest form.
_INTEGRAL_LIMIT: Final = 4611686018427387904.0
_INFINITY: Final = float("inf")

_MANTISSA_BITS: Final = 64
_LEAST_EXPONENT: Final = -16445  # exponent of the last bit of a denormal long double
_BIT_LENGTH_LIMIT: Final = 16384  # a long double of this many bits before the point is infinite
_FRACTION_DIGITS: Final = 17
_CHUNK_DIGITS: Final = 4000  # CPython refuses to convert more than 4300 digits at once


class NotANumber(GossamerError):
    """The text is not a number of the kind asked for."""


class NotAnInteger(NotANumber):
    """The text is not a signed 64-bit integer in its one canonical form."""


class NotFinite(GossamerError):
    """A sum is infinite or NaN."""


# Integers: an optional minus, then digits without a leading zero. "-0", "+1" and " 1" are rejected.


def parse_int64(data: bytes) -> tuple[bool, i64]:
    """Whether `data` is the canonical form of a signed 64-bit integer, and that integer (or 0)."""
    return parse_int64_within(data, 0, len(data))


def parse_int64_within(data: bytes, start: i64, stop: i64) -> tuple[bool, i64]:
    """parse_int64() of data[start:stop], without creating the slice."""
    size: i64 = stop - start
    if size == 0 or size > 20:
        return False, 0
    code: i64 = data[start]
    if size == 1:
        if code < 48 or code > 57:
            return False, 0
        return True, code - 48
    position: i64 = 0
    if code == 45:
        code = data[start + 1]
        position = 1
    if code < 49 or code > 57:
        return False, 0
    digits: i64 = size - position
    if digits > 19:
        return False, 0
    if digits == 19:
        stop -= 1
    value: i64 = code - 48
    index: i64 = start + position + 1
    while index < stop:
        code = data[index]
        if code < 48 or code > 57:
            return False, 0
        value = value * 10 + (code - 48)
        index += 1
    if position == 1:
        value = -value
    if digits < 19:
        return True, value
    code = data[stop]
    if code < 48 or code > 57:
        return False, 0
    if position == 1:
        if value < -_INT64_MAX_TENTH or (value == -_INT64_MAX_TENTH and code > 56):
            return False, 0
        return True, value * 10 - (code - 48)
    if value > _INT64_MAX_TENTH or (value == _INT64_MAX_TENTH and code > 55):
        return False, 0
    return True, value * 10 + (code - 48)


def is_int64(data: bytes) -> bool:
    """Like parse_int64() without the value, in half the time."""
    size: i64 = len(data)
    if size == 0 or size > 20:
        return False
    first: i64 = data[0]
    if size == 1:
        return 48 <= first <= 57
    position: i64 = 0
    if first == 45:
        first = data[1]
        position = 1
    if first < 49 or first > 57:
        return False
    digits: i64 = size - position
    if digits > 19:
        return False
    index: i64 = position
    while index < size:
        code: i64 = data[index]
        if code < 48 or code > 57:
            return False
        index += 1
    if digits < 19:
        return True
    head: i64 = 0
    index = position
    while index < size - 1:
        head = head * 10 + (data[index] - 48)
        index += 1
    if head != _INT64_MAX_TENTH:
        return head < _INT64_MAX_TENTH
    last: i64 = data[size - 1]
    return last <= 55 + position


def to_int64(data: bytes) -> i64:
    """Parse a signed 64-bit integer; raises NotAnInteger."""
    found, value = parse_int64(data)
    if not found:
        raise NotAnInteger
    return value


def format_int(value: i64) -> bytes:
    """The decimal text of `value`."""
    if 0 <= value < _SMALL_INTS:
        small = _SMALL[value]
        if small is None:
            small = b"%d" % value
            _SMALL[value] = small
        return small
    if value <= -_WORD_LIMIT or value >= _WORD_LIMIT:
        return str(value).encode()
    return format_int_with(BytesWriter(), value)


def format_int_with(scratch: BytesWriter, value: i64) -> bytes:
    """format_int() with a scratch writer, because creating one costs more than formatting."""
    if 0 <= value < _SMALL_INTS:
        return format_int(value)
    scratch.truncate(0)
    write_decimal(scratch, value)
    return scratch.getvalue()


def decimal_bytes(value: i64) -> i64:
    """Length of the decimal text of `value`."""
    if value <= -_WORD_LIMIT or value >= _WORD_LIMIT:
        return len(format_int(value))
    size: i64 = 1
    if value < 0:
        value = -value
        size = 2
    bound: i64 = 10
    while bound <= value:
        bound *= 10
        size += 1
    return size


def write_decimal(out: BytesWriter, value: i64) -> None:
    """Append the decimal text of `value`, without a temporary object."""
    if value <= -_WORD_LIMIT or value >= _WORD_LIMIT:
        out.write(format_int(value))
        return
    if value < 0:
        out.append(45)
        value = -value
    if value >= _HALF_WORD_LIMIT:
        upper: i64 = value // _HALF_WORD_LIMIT
        _write_digits(out, upper)
        write_i64_le(out, eight_digits(value - upper * _HALF_WORD_LIMIT) | ZEROS)
    else:
        _write_digits(out, value)


def _write_digits(out: BytesWriter, value: i64) -> None:
    """Write up to eight digits in one store, then truncate the excess."""
    word: i64 = eight_digits(value)
    unused: i64 = 0
    while unused < 7 and word & 0xFF == 0:
        word >>= 8
        unused += 1
    write_i64_le(out, word | ZEROS)
    out.truncate(len(out) - unused)


# Doubles: text that strtod consumes entirely (decimal, hexadecimal, infinity), without leading whitespace.


def parse_double(data: bytes) -> float:
    """Parse a double, rounding to nearest even; raises NotANumber (also if out of range, and for nan)."""
    value = plain_double(data, 0, len(data))
    if value == value:
        return value
    shape = _number_shape(data)
    if shape == _DECIMAL:
        value = float(data)
        if value - value != 0.0 or (value == 0.0 and _has_significand(data)):
            raise NotANumber
        return value
    if shape == _INFINITE:
        return -_INFINITY if data[0] == 45 else _INFINITY
    if shape == _HEXADECIMAL:
        return _parse_hexadecimal(data)
    raise NotANumber


_NO_NUMBER: Final = 0
_DECIMAL: Final = 1
_HEXADECIMAL: Final = 2
_INFINITE: Final = 3


def _number_shape(data: bytes) -> i64:
    """Which of strtod's syntaxes the whole of `data` matches."""
    size: i64 = len(data)
    index: i64 = 0
    if size > 0 and (data[0] == 43 or data[0] == 45):
        index = 1
    if index >= size:
        return _NO_NUMBER
    if data[index] | 32 == 105:
        if size - index == 3:  # "inf", the usual range bound: check without allocating
            return _INFINITE if data[index + 1] | 32 == 110 and data[index + 2] | 32 == 102 else _NO_NUMBER
        return _INFINITE if data[index:].lower() == b"infinity" else _NO_NUMBER
    hexadecimal = index + 1 < size and data[index] == 48 and data[index + 1] | 32 == 120
    if hexadecimal:
        index += 2
    digits: i64 = 0
    points: i64 = 0
    while index < size:
        code: i64 = data[index]
        if 48 <= code <= 57 or (hexadecimal and 97 <= code | 32 <= 102):
            digits += 1
        elif code == 46 and points == 0:
            points = 1
        else:
            break
        index += 1
    if digits == 0:
        return _NO_NUMBER
    if index < size:
        if data[index] | 32 != (112 if hexadecimal else 101):
            return _NO_NUMBER
        index += 1
        if index < size and (data[index] == 43 or data[index] == 45):
            index += 1
        if index >= size:
            return _NO_NUMBER
        while index < size:
            if data[index] < 48 or data[index] > 57:
                return _NO_NUMBER
            index += 1
    return _HEXADECIMAL if hexadecimal else _DECIMAL


def has_number_syntax(data: bytes) -> bool:
    """Whether strtod reads the whole of `data`, whatever its range. Cheaper than the exception of a parser."""
    return _number_shape(data) != _NO_NUMBER


def _has_significand(data: bytes) -> bool:
    """Whether a decimal has a non-zero digit before its exponent."""
    for code in data:
        if 49 <= code <= 57:
            return True
        if code | 32 == 101:
            return False
    return False


def _parse_hexadecimal(data: bytes) -> float:
    try:
        value = float.fromhex(data.decode("ascii"))
    except OverflowError:
        raise NotANumber from None
    if value == 0.0 and _rational(data)[1] != 0:
        raise NotANumber
    return value


def is_integral_double(value: float) -> bool:
    """Whether Redis prints `value` as an integer with all its digits, and stores it so in a listpack."""
    if not -_INTEGRAL_LIMIT <= value <= _INTEGRAL_LIMIT:
        return False
    return value == float(truncated(value))


def format_double_17(value: float) -> bytes:
    """Seventeen significant digits, trailing zeros dropped (C's "%.17g"): Redis 7.0's format for doubles."""
    if value != 0.0 and -1e17 < value < 1e17 and value == float(truncated(value)):
        return format_int(truncated(value))
    return b"%.17g" % value


def format_double(value: float, compat: Compat) -> bytes:
    """A double in the emulated release's format: 17 digits for 7.0, the shortest form for later ones."""
    if value == 0.0:
        return b"-0" if double_bits(value) < 0 else b"0"
    if not compat.since_72:
        return format_double_17(value)
    if -_INTEGRAL_LIMIT <= value <= _INTEGRAL_LIMIT and value == float(truncated(value)):
        return format_int(truncated(value))
    return format_double_shortest(value)


def format_double_shortest(value: float) -> bytes:
    """A double's shortest form, with an exponent if that is shorter, even for whole numbers."""
    if value - value != 0.0:
        if value != value:
            return b"nan"
        return b"inf" if value > 0.0 else b"-inf"
    if value == 0.0:
        return b"-0" if double_bits(value) < 0 else b"0"
    out = BytesWriter()
    digits, places = few_decimals(abs(value))
    if places > 0:
        _write_with_point(out, value < 0.0, digits, places)
    else:
        write_shortest(out, value)
    return out.getvalue()


def write_shortest(out: BytesWriter, value: float) -> None:
    """Append the shortest form of a finite number other than zero."""
    digits, exponent = shortest_digits(abs(value))
    count = digit_count(digits)
    first_exponent = exponent + count - 1  # exponent of the first digit
    if exponent >= 0 and first_exponent < count + 7:
        write_parts(out, value < 0.0, digits, 0, 0)
        out.write(b"0" * exponent)
    elif exponent < 0 and (exponent > -7 or -4 < first_exponent < 4):
        _write_with_point(out, value < 0.0, digits, -exponent)
    else:
        _write_with_point(out, value < 0.0, digits, count - 1)
        out.write(b"e+" if first_exponent > 0 else b"e")
        write_decimal(out, first_exponent)


def _write_with_point(out: BytesWriter, negative: bool, digits: i64, places: i64) -> None:
    scale = ten_to(min(places, i64(MAX_DIGITS)))
    whole: i64 = digits // scale
    write_parts(out, negative, whole, digits - whole * scale, places)


# Long doubles: 64-bit significand, nearest even, as on x86. A number is the exact significand * 2**exponent.


def is_infinite_long_double(data: bytes) -> bool:
    """Whether `data` is an infinity; raises NotANumber if it is not a long double at all."""
    if is_plain_long_double(data):
        return False
    if len(data) < LONG_DOUBLE_TEXT_BYTES and _number_shape(data) == _INFINITE:
        return True
    _parse_long_double(data)
    return False


def add_long_double(left: bytes, right: bytes) -> bytes:
    """The text of the sum of two long doubles: seventeen places after the point, trailing zeros dropped.

    Raises NotANumber if either is not a long double, NotFinite if the sum is not finite.
    """
    text = plain_sum(left, right)
    if text is not None:
        return text
    left_infinite = is_infinite_long_double(left)
    if is_infinite_long_double(right) or left_infinite:
        raise NotFinite
    return format_long_double(sum_long_double(_parse_long_double(left), _parse_long_double(right)))


def parse_long_double(data: bytes) -> tuple[int, int]:
    """Significand and exponent; an infinity is returned as a number too large for a long double. Raises NotANumber."""
    if is_infinite_long_double(data):
        return -1 if data.startswith(b"-") else 1, _BIT_LENGTH_LIMIT + 2
    return _parse_long_double(data)


def sum_long_double(left: tuple[int, int], right: tuple[int, int]) -> tuple[int, int]:
    """The rounded sum, which may be too large for a long double."""
    exponent = min(left[1], right[1])
    total = (left[0] << (left[1] - exponent)) + (right[0] << (right[1] - exponent))
    return _round_significand(total, exponent, 0)


def format_long_double(value: tuple[int, int]) -> bytes:
    """Seventeen places after the point, trailing zeros dropped; raises NotFinite."""
    if _is_too_large(value[0], value[1]):
        raise NotFinite
    return _format_long_double(value[0], value[1])


def _parse_long_double(data: bytes) -> tuple[int, int]:
    if len(data) >= LONG_DOUBLE_TEXT_BYTES:
        raise NotANumber
    shape = _number_shape(data)
    if shape != _DECIMAL and shape != _HEXADECIMAL:
        raise NotANumber
    base, significand, scale = _rational(data)
    if significand == 0:
        return 0, 0
    # Far outside the range, skip computing the power; a rough magnitude is enough there.
    magnitude = scale + (len(data) if base == 10 else significand.bit_length())
    if scale > 40000 or magnitude < -40000:
        raise NotANumber
    if base == 2:
        significand, exponent = _round_significand(significand, scale, 0)
    elif scale >= 0:
        significand, exponent = _round_significand(significand * 10**scale, 0, 0)
    else:
        divisor = 10**-scale
        shift = max(0, _MANTISSA_BITS + 2 + divisor.bit_length() - abs(significand).bit_length())
        quotient, remainder = divmod(abs(significand) << shift, divisor)
        quotient, exponent = _round_significand(quotient, -shift, 1 if remainder else 0)
        significand = quotient if significand > 0 else -quotient
    if significand == 0 or _is_too_large(significand, exponent):
        raise NotANumber
    return significand, exponent


def _rational(data: bytes) -> tuple[int, int, int]:
    """A decimal or hexadecimal text as (base, significand, exponent): significand * base**exponent."""
    text = data.decode("ascii").lower()
    negative = text.startswith("-")
    text = text.lstrip("+-")
    hexadecimal = text.startswith("0x")
    if hexadecimal:
        text = text[2:]
    digits, _, power = text.partition("p" if hexadecimal else "e")
    whole, _, fraction = digits.partition(".")
    exponent = 0
    if power:
        # Twenty exponent digits are already far out of range, so ignore the rest.
        magnitude = power.lstrip("+-").lstrip("0")[:20] or "0"
        exponent = -int(magnitude) if power.startswith("-") else int(magnitude)
    if hexadecimal:
        significand = int(whole + fraction, 16)
        exponent -= 4 * len(fraction)
    else:
        significand = _long_int(whole + fraction)
        exponent -= len(fraction)
    return (2 if hexadecimal else 10), (-significand if negative else significand), exponent


def _long_int(digits: str) -> int:
    value = 0
    for start in range(0, len(digits), _CHUNK_DIGITS):
        chunk = digits[start : start + _CHUNK_DIGITS]
        value = value * 10 ** len(chunk) + int(chunk)
    return value


def _round_significand(significand: int, exponent: int, below: int) -> tuple[int, int]:
    """The nearest long double (ties to even); `below` is 1 if non-zero bits were cut off `significand`."""
    magnitude = abs(significand)
    excess = max(magnitude.bit_length() - _MANTISSA_BITS, _LEAST_EXPONENT - exponent)
    if excess <= 0:
        return significand, exponent
    kept = magnitude >> excess
    rest = magnitude - (kept << excess)
    half = 1 << (excess - 1)
    if rest > half or (rest == half and (below or kept & 1)):
        kept += 1
    return (kept if significand >= 0 else -kept), exponent + excess


def _is_too_large(significand: int, exponent: int) -> bool:
    return significand != 0 and significand.bit_length() + exponent > _BIT_LENGTH_LIMIT


def _format_long_double(significand: int, exponent: int) -> bytes:
    scaled = abs(significand) * 10**_FRACTION_DIGITS
    if exponent >= 0:
        scaled <<= exponent
    else:
        whole = scaled >> -exponent
        rest = scaled - (whole << -exponent)
        half = 1 << (-exponent - 1)
        scaled = whole + 1 if rest > half or (rest == half and whole & 1) else whole
    if scaled == 0:
        return b"0"
    text = _long_text(scaled).rjust(_FRACTION_DIGITS + 1, "0")
    whole_text = text[:-_FRACTION_DIGITS]
    fraction_text = text[-_FRACTION_DIGITS:].rstrip("0")
    if fraction_text:
        whole_text += "." + fraction_text
    return (("-" if significand < 0 else "") + whole_text).encode()


def _long_text(value: int) -> str:
    if value.bit_length() <= 3 * _CHUNK_DIGITS:
        return str(value)
    upper, lower = divmod(value, 10**_CHUNK_DIGITS)
    if upper == 0:
        return str(lower)
    return _long_text(upper) + str(lower).rjust(_CHUNK_DIGITS, "0")


def leading_integer(word: bytes) -> i64:
    """Parse a leading integer as C's atoi does."""
    sign: i64 = -1 if word[:1] == b"-" else 1
    value: i64 = 0
    for c in word[1 if word[:1] in (b"-", b"+") else 0 :]:
        if not 48 <= c <= 57 or value > 1 << 31:
            break
        value = value * 10 + c - 48
    return sign * value
