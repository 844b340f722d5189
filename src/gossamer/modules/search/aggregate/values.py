"""The values of expressions and rows: float, bytes, a tuple of values, None (NULL), or MISSING (no such field)."""

import math
from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import NotANumber, parse_double
from gossamer.modules.shards import encoding

type Value = Any

MISSING: Final = encoding.MISSING
WORK_LIMIT: Final = 4_000_000
WORK_PER_DOCUMENT: Final = 100
BYTES_PER_WORK: Final = 32


class Budget:
    """Bounds the time and memory of one query. A unit is one operation on one row, or 32 bytes of a string."""

    def __init__(self, documents: int) -> None:
        self.left = WORK_LIMIT + documents * WORK_PER_DOCUMENT

    def spend(self, units: int) -> None:
        self.left -= units
        if self.left < 0:
            raise CommandError(
                b"Aggregation exceeds the work limit: use fewer steps or produce smaller values"
            )


def weight(value: Value) -> int:
    """The size of a value in units of Budget."""
    if type(value) is bytes:
        return 1 + len(value) // BYTES_PER_WORK
    return 1 + sum(map(weight, value)) if type(value) is tuple else 1


def number_or_none(value: Value) -> float | None:
    if type(value) is float:
        return value
    if type(value) is not bytes:
        return None
    try:
        return parse_double(value)
    except NotANumber:
        return None


def to_number(value: Value) -> float:
    number = number_or_none(value)
    if number is None:
        raise CommandError(b"Could not convert value to a number")
    return number


def to_integer(value: Value) -> int:
    number = to_number(value)
    if not math.isfinite(number):
        raise CommandError(b"Could not convert value to an integer")
    return int(number)


def to_text(value: Value) -> bytes:
    if type(value) is float:
        return b"%d" % value if value.is_integer() and abs(value) < 2**63 else b"%.12g" % value
    return value if type(value) is bytes else b""


def sort_key(value: Value) -> tuple[int, Value]:
    """A total order: NULL, numbers, NaN, strings, arrays."""
    if type(value) is float:
        return (1, value) if value == value else (2, 0)
    if type(value) is bytes:
        return 3, value
    return (4, tuple(map(sort_key, value))) if type(value) is tuple else (0, 0)
