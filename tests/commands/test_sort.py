"""SORT by number: integers use a fast path, which gives the same order."""

import random

import pytest

from gossamer.commands import lists, sort
from support.in_process.caller import Caller

WHOLE = [b"10", b"9", b"-3", b"9", b"0", b"999999999999999", b"-12", b"100"]


@pytest.mark.parametrize(
    "others", [[], [b"9.0"], [b"+9", b"1e1"], [b"-0", b"007"], [b"9007199254740993", b"9007199254740992"]]
)
@pytest.mark.parametrize("descending", [False, True])
def test_elements_are_ordered_by_number_and_then_by_their_bytes(
    others: list[bytes], descending: bool
) -> None:
    elements = WHOLE + others
    random.Random(1).shuffle(elements)
    caller = Caller((lists.COMMANDS, sort.COMMANDS))
    caller.call("RPUSH", "l", *elements)
    expected = sorted(elements, key=lambda text: (float(text), text), reverse=descending)
    assert caller.line("SORT l DESC" if descending else "SORT l") == expected


@pytest.mark.slow
@pytest.mark.parametrize("others", [[], [b"3.5"]])
@pytest.mark.parametrize("options", ["", " DESC", " BY nosort", " BY nosort DESC"])
def test_limit_returns_a_slice_of_the_full_result(others: list[bytes], options: str) -> None:
    numbers = random.Random(2)
    elements = [b"%d" % numbers.randrange(-3000, 3000) for _ in range(5000)] + others
    caller = Caller((lists.COMMANDS, sort.COMMANDS))
    caller.call("RPUSH", "l", *elements)
    whole = caller.line("SORT l" + options)
    assert isinstance(whole, list) and len(whole) == len(elements)
    for start, count in [
        (0, 1),
        (0, 10),
        (7, 100),
        (900, 300),
        (0, 3000),
        (4990, 100),
        (5001, 5),
        (3, 0),
        (20, -1),
    ]:
        window = caller.line(f"SORT l{options} LIMIT {start} {count}")
        assert window == whole[start:] if count < 0 else window == whole[start : start + count]


@pytest.mark.parametrize("order", ["ASC", "DESC"])
def test_many_integers_of_every_length_keep_their_texts(order: str) -> None:
    numbers = random.Random(3)
    elements = [b"%d" % numbers.randrange(1 - 10**digits, 10**digits) for digits in [*range(15)] * 100]
    caller = Caller((lists.COMMANDS, sort.COMMANDS))
    caller.call("RPUSH", "l", *elements)
    assert caller.line(f"SORT l {order}") == sorted(elements, key=int, reverse=order == "DESC")
    assert caller.line("LRANGE l 0 -1") == elements


@pytest.mark.parametrize("size", [1, 2, 48, 49, 999, 1000])
def test_integers_are_sorted_alike_at_every_size(size: int) -> None:
    rng = random.Random(size)
    numbers = [rng.randrange(-bound, bound) for bound in rng.choices((5, 200, 10**14), k=size)]
    caller = Caller((lists.COMMANDS, sort.COMMANDS))
    caller.call("RPUSH", "l", *[b"%d" % number for number in numbers])
    expected = [b"%d" % number for number in sorted(numbers)]
    assert caller.line("SORT l") == expected
    assert caller.line("SORT l DESC") == expected[::-1]
