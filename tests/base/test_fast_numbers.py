"""The 64-bit fast paths for parsing, adding and printing numbers match exact arithmetic."""

import math
import random
import struct
from collections.abc import Iterator
from fractions import Fraction

from gossamer.base import numbers
from gossamer.base.decimals import plain_double
from gossamer.base.fixed_point import format_17_decimals, plain_sum
from gossamer.base.shortest import shortest_digits

COUNT = 3000


def digits(rng: random.Random, count: int) -> str:
    return "".join(rng.choices(rng.choice(["0123456789", "0123456789", "09", "0001", "05"]), k=count))


def rounded_text(number: Fraction, places: int, nudge: int) -> bytes:
    whole, fraction = divmod(abs(round(number * 10**places) + nudge), 10**places)
    return b"%d.%0*d" % (whole, places, fraction)


def decimals(rng: random.Random, count: int, bits: int) -> Iterator[bytes]:
    """Of any length, and next to powers of two and to the middle between numbers of so many bits."""
    for _ in range(count):
        sign = rng.choice([b"", b"", b"-"])
        yield sign + f"{digits(rng, rng.randrange(1, 14))}.{digits(rng, rng.randrange(20))}".encode()
        yield sign + digits(rng, rng.randrange(1, 21)).encode()
        yield sign + b"%.2f" % (rng.random() * 10 ** rng.randrange(7))
        power = rng.randrange(-20, 58 if bits == 53 else 41)
        steps = rng.choice([rng.getrandbits(bits), rng.randrange(-20, 20)])
        number = (1 + Fraction(steps, 2**bits)) * Fraction(2) ** power
        places = max(1, 18 - len(str(int(number)))) if bits == 53 else 17
        yield sign + rounded_text(number, places, rng.randrange(-1, 2))


def doubles(rng: random.Random, count: int) -> Iterator[float]:
    """Finite and above zero."""
    for _ in range(count):
        yield struct.unpack("<d", struct.pack("<q", rng.randrange(1, 0x7FF << 52)))[0]
        yield math.ldexp(rng.getrandbits(rng.randrange(1, 54)) + 1, rng.choice([-1074, -60, -30, -18, 0]))
        yield 1.7e9 + rng.random() * 1e8
        yield rng.randrange(1, 10 ** rng.randrange(1, 17)) / 10 ** rng.randrange(22)
        yield math.nextafter(2.0 ** rng.randrange(-1070, 1024), rng.choice([0, math.inf]))


def test_plain_decimals_are_read_as_the_nearest_double() -> None:
    taken = 0
    for text in decimals(random.Random(1), COUNT, 53):
        value = plain_double(b"7" + text + b"7", 1, len(text) + 1)
        taken += value == value
        assert value != value or value.hex() == float(text).hex(), text
        assert numbers.parse_double(text).hex() == float(text).hex(), text
    assert taken > 2 * COUNT


def test_small_exponents_are_read_too() -> None:
    rng = random.Random(5)
    for text in decimals(rng, COUNT, 53):
        text += b"e%+d" % rng.randrange(-20, 20)
        assert numbers.parse_double(text).hex() == float(text).hex(), text
    assert plain_double(b"1.7667000001234567e+9", 0, 21) == 1766700000.1234567
    for text in (b"1e", b"1e+", b"1.5e+1x", b"1.5e--1", b"e+1", b"1f-1", b"1e-" + b"9" * 18):
        assert math.isnan(plain_double(text, 0, len(text)))
    assert plain_sum(b"1.5e-1", b"1") is None


def test_other_formats_fall_back_to_the_general_parser() -> None:
    for text in (
        b"",
        b"-",
        b".",
        b"-.",
        b"--1",
        b"+1",
        b"1.2.3",
        b"1e3",
        b"1.5e3",
        b"1 ",
        b"1/",
        b"1.:",
        b"inf",
    ):
        assert math.isnan(plain_double(text, 0, len(text)))
        assert plain_sum(text, b"1") is None
        assert plain_sum(b"1", text) is None


def exact_sum(left: bytes, right: bytes) -> bytes:
    total = numbers.sum_long_double(numbers.parse_long_double(left), numbers.parse_long_double(right))
    return numbers.format_long_double(total)


def test_plain_sums_match_long_doubles() -> None:
    rng = random.Random(2)
    texts = list(decimals(rng, COUNT // 3, 64))
    taken = 0
    total = b"0"
    for text in texts:
        nearly_opposite = (b"-" + text[:-1] + b"3").replace(b"--", b"")
        for other in (rng.choice(texts), nearly_opposite, b"0", total):
            exact = exact_sum(text, other)
            quick = plain_sum(text, other)
            taken += quick is not None
            assert quick in (None, exact), (text, other)
        total = quick or b"0"
    assert taken > len(texts)


def test_seventeen_decimals_match_printf() -> None:
    for value in doubles(random.Random(3), COUNT):
        for signed in (value, -value):
            if 1e-9 <= value < 1e11:
                assert format_17_decimals(signed) == (b"%.17f" % signed).rstrip(b"0").rstrip(b".")
    assert format_17_decimals(0.0) is format_17_decimals(math.inf) is format_17_decimals(math.nan) is None


def cached_power(decimal: int) -> tuple[int, int]:
    binary = math.floor(decimal * math.log2(10)) - 63
    return round(Fraction(10) ** decimal / Fraction(2) ** binary), binary


POWERS = {decimal: cached_power(decimal) for decimal in range(-348, 348, 8)}


def grisu2(value: float) -> tuple[int, int]:
    """The method in unbounded integers."""
    exponent = max(math.frexp(value)[1] - 53, -1074)
    fraction = int(math.ldexp(value, -exponent))
    shift = 64 - fraction.bit_length()
    exponent -= shift
    decimal = (int(-(exponent + 87) * 0.30102999566398114) + 348) // 8 * 8 - 348
    while not 32 <= (point := -(exponent + POWERS[decimal][1] + 64)) <= 60:
        decimal += 8 if point > 60 else -8
    lower, middle, upper = (
        (((4 * fraction + offset) << (shift - 2)) * POWERS[decimal][0] + 2**63) >> 64
        for offset in (-1 if fraction == 2**52 else -2, 0, 2)
    )
    lower, upper, unit, place = lower + 1, upper - 1, 10**9 << point, 9
    while upper % unit > upper - lower or (place < 0 and upper % unit == upper - lower):
        place -= 1
        if place >= 0:
            unit //= 10
        else:
            lower, middle, upper = 10 * lower, 10 * middle, 10 * upper
    found = upper - upper % unit
    while found - unit >= lower and abs(found - unit - middle) < abs(found - middle):
        found -= unit
    return found // unit, place - decimal


def test_shortest_digits_match_grisu2() -> None:
    powers = [2.0**power for power in range(-1074, 1024)]
    for value in [*doubles(random.Random(4), COUNT), *powers, 1.7976931348623157e308]:
        assert shortest_digits(value) == grisu2(value), value
        assert float(numbers.format_double_shortest(-value)) == -value
