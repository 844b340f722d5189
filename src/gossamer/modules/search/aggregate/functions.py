"""The operators and functions of expressions."""

import math
import operator
import re
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from gossamer.base.errors import CommandError
from gossamer.datatypes.geo import distance
from gossamer.modules.search.aggregate import dates
from gossamer.modules.search.aggregate.values import (
    Value,
    number_or_none,
    sort_key,
    to_integer,
    to_number,
    to_text,
)

STRING_LIMIT: Final = 16 << 20
SPLIT_LIMIT: Final = 65536
PLACEHOLDER: Final = re.compile(rb"%(.?)", re.DOTALL)

Operator = Callable[[Value, Value], float]


def _arithmetic(function: Callable[[float, float], float]) -> Operator:
    def calculate(left: Value, right: Value) -> float:
        if type(left) is not float or type(right) is not float:
            left, right = to_number(left), to_number(right)
        try:
            return function(left, right)
        except ArithmeticError, ValueError:
            return math.nan

    return calculate


def _power(base: float, exponent: float) -> float:
    try:
        return math.inf if base == 0 and exponent < 0 else math.pow(base, exponent)
    except OverflowError:
        return -math.inf if base < 0 and exponent % 2 else math.inf


def _comparison(holds: Callable[[Value, Value], bool]) -> Operator:
    def compare(left: Value, right: Value) -> float:
        kind = type(left)
        if kind is type(right) and (kind is float or kind is bytes):
            return 1.0 if holds(left, right) else 0.0
        if {kind, type(right)} == {float, bytes}:
            numbers = number_or_none(left), number_or_none(right)
            if None not in numbers:
                return float(holds(*numbers))
            if holds not in (operator.eq, operator.ne):
                text = left if kind is bytes else right
                raise CommandError(b"Error converting string '%b' to number" % text[:64])
        return float(holds(sort_key(left), sort_key(right)))

    return compare


OPERATORS: Final[dict[bytes, Operator]] = {
    b"+": _arithmetic(operator.add),
    b"-": _arithmetic(operator.sub),
    b"*": _arithmetic(operator.mul),
    b"/": _arithmetic(operator.truediv),
    b"%": _arithmetic(lambda left, right: math.fmod(int(left), int(right))),
    b"^": _arithmetic(_power),
    b"==": _comparison(operator.eq),
    b"!=": _comparison(operator.ne),
    b"<": _comparison(operator.lt),
    b"<=": _comparison(operator.le),
    b">": _comparison(operator.gt),
    b">=": _comparison(operator.ge),
}


def _numeric(function: Callable[[float], float], value: Value) -> float:
    number = number_or_none(value)
    if number is None:
        return math.nan
    try:
        return float(function(number))
    except OverflowError:
        return math.copysign(math.inf, number)
    except ValueError:
        return -math.inf if number == 0 else math.nan


def _recase(change: Callable[[str], str], value: Value) -> bytes | None:
    if type(value) is not bytes:
        return None
    return change(value.decode(errors="surrogateescape")).encode(errors="surrogateescape")


def _substr(text: bytes, offset: Value, count: Value) -> bytes:
    return text[to_integer(offset) :][: to_integer(count)]


def _format(form: bytes, *values: Value) -> bytes:
    texts = [b"(null)" if value is None else to_text(value) for value in reversed(values)]
    if len(form) + sum(map(len, texts)) > STRING_LIMIT:
        raise CommandError(b"The result of format exceeds %d bytes" % STRING_LIMIT)

    def fill(found: re.Match[bytes]) -> bytes:
        if found[1] == b"%":
            return b"%"
        if found[1] != b"s":
            raise CommandError(b"Unknown format specifier passed")
        if not texts:
            raise CommandError(b"Not enough arguments for format")
        return texts.pop()

    return PLACEHOLDER.sub(fill, form)


def _split(text: bytes, separators: bytes = b",", strip: bytes = b" ") -> tuple[bytes, ...]:
    first = separators[:1]
    text = text.translate(bytes.maketrans(separators, first * len(separators)))
    parts = text.split(first, SPLIT_LIMIT) if first else [text]
    if len(parts) > SPLIT_LIMIT:
        raise CommandError(b"The result of split exceeds %d elements" % SPLIT_LIMIT)
    strip = bytes(set(strip))
    return tuple(stripped for part in parts if (stripped := part.strip(strip)))


def _contains(text: bytes, part: bytes) -> float:
    """The number of occurrences of `part`, which may overlap."""
    if len(part) < 2:
        return float(text.count(part))
    count, at = 0, text.find(part)
    while at >= 0:
        count += 1
        if count * len(part) > 64 * len(text):
            raise CommandError(b"contains: too many overlapping matches")
        at = text.find(part, at + 1)
    return float(count)


def _to_number(value: Value) -> float:
    number = number_or_none(value)
    if number is None:
        raise CommandError(b"to_number: cannot convert string '%b'" % to_text(value)[:64])
    return number


def _geodistance(*coordinates: Value) -> float:
    """The distance in meters. Each of the two points is "longitude,latitude" or two numbers."""
    parts: list[Value] = []
    for coordinate in coordinates:
        parts += coordinate.replace(b",", b" ").split(None, 2) if type(coordinate) is bytes else [coordinate]
    degrees = [number for number in map(number_or_none, parts) if number is not None and abs(number) <= 180]
    if len(parts) != 4 or len(degrees) != 4 or abs(degrees[1]) > 90 or abs(degrees[3]) > 90:
        raise CommandError(b"Invalid geo string")
    return round(distance(*degrees), 2)


class Function(NamedTuple):
    run: Callable[..., Value]
    fewest: int = 1
    most: int = 1
    strings: tuple[int, ...] = ()  # the arguments that must be strings


FUNCTIONS: Final = {
    b"abs": Function(partial(_numeric, math.fabs)),
    **{
        name.encode(): Function(partial(_numeric, getattr(math, name)))
        for name in ("ceil", "floor", "exp", "log", "log2", "sqrt")
    },
    b"lower": Function(partial(_recase, str.lower)),
    b"upper": Function(partial(_recase, str.upper)),
    b"strlen": Function(lambda text: float(len(text)), 1, 1, (0,)),
    b"startswith": Function(lambda text, start: float(text.startswith(start)), 2, 2, (0, 1)),
    b"contains": Function(_contains, 2, 2, (0, 1)),
    b"substr": Function(_substr, 3, 3, (0,)),
    b"format": Function(_format, 1, 1024, (0,)),
    b"split": Function(_split, 1, 3, (0, 1, 2)),
    b"to_number": Function(_to_number),
    b"to_str": Function(to_text),
    b"geodistance": Function(_geodistance, 2, 4),
    b"timefmt": Function(dates.timefmt, 1, 2, (1,)),
    b"parsetime": Function(dates.parsetime, 2, 2, (0, 1)),
    **{name: Function(partial(dates.date_part, part)) for name, part in dates.PARTS.items()},
}
