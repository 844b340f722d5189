"""A double that is written straight into a reply has the text of the general formatter."""

import math
import random
import struct

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, Compat
from gossamer.base.numbers import format_double
from gossamer.base.shortest import few_decimals, shortest_digits
from gossamer.resp.writer import ReplyWriter


def decimals(count: int) -> list[float]:
    rng = random.Random(count)
    return [rng.randrange(1, 10 ** rng.randint(1, 16)) / 10 ** rng.randint(0, 8) for _ in range(count)]


def test_the_shortcut_for_few_places_finds_the_digits_of_grisu2() -> None:
    values = [*decimals(20_000), *[2.0**power for power in range(-12, 42)], 0.001, 1e9, 1e12]
    found = 0
    for value in (*values, *[math.nextafter(each, to) for each in values[-2000:] for to in (0.0, math.inf)]):
        digits, places = few_decimals(value)
        if places > 0:
            found += 1
            assert (digits, -places) == shortest_digits(value), value
    assert found > 8000


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_72], ids=["7.0", "7.2"])
@pytest.mark.parametrize("protocol", [2, 3])
def test_a_reply_has_the_text_of_format_double(compat: Compat, protocol: int) -> None:
    edges = [0.0, math.inf, math.nan, 5e-324, 1e-7, 0.0005, 1e16, 1e17, 1e17 - 16, 2.0**62, 2.0**63, 1e300]
    values = [*edges, *decimals(1500), *struct.unpack("<500d", random.Random(1).randbytes(4000))]
    for value in (*values, *[-each for each in values]):
        reply = ReplyWriter(compat)
        reply.protocol = protocol
        reply.ok()
        reply.double(value)
        text = format_double(value, compat)
        assert compat.since_72 or text == b"%.17g" % value
        expected = b",%s\r\n" % text if protocol == 3 else b"$%d\r\n%s\r\n" % (len(text), text)
        assert reply.out.getvalue() == b"+OK\r\n" + expected
