"""The reducers of GROUPBY. They skip rows without a value, and the numeric ones skip what is not a number."""

import math
import operator
from collections.abc import Callable, Iterable, Sequence
from functools import partial, reduce
from typing import Final, NamedTuple

from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.values import MISSING, Value, number_or_none, sort_key

SAMPLE_LIMIT: Final = 1000


class Reducer(NamedTuple):
    names: list[bytes]  # the properties that it reads
    run: Callable[..., Value]  # takes a group's values, one list per property; without properties, its rows


def flattened(values: Sequence[Value]) -> list[Value]:
    if tuple not in map(type, values):
        return list(values)
    return [each for value in values for each in (value if type(value) is tuple else (value,))]


def _present(values: list[Value]) -> list[Value]:
    return [value for value in values if value is not None and value is not MISSING]


def _numbers(values: list[Value]) -> list[float]:
    if set(map(type, values)) == {float}:
        return values
    return [number for number in map(number_or_none, flattened(values)) if number is not None]


def _total(numbers: Iterable[float]) -> float:
    """Adds in order. sum() compensates for rounding, and so gives other results than Redis."""
    return reduce(operator.add, numbers, 0.0)


def _average(values: list[Value]) -> float:
    numbers = _numbers(values)
    return _total(numbers) / len(numbers) if numbers else 0.0


def _deviation(values: list[Value]) -> float:
    numbers = _numbers(values)
    if len(numbers) < 2:
        return 0.0
    mean = _total(numbers) / len(numbers)
    return math.sqrt(_total((number - mean) * (number - mean) for number in numbers) / (len(numbers) - 1))


def _distinct_count(values: list[Value]) -> float:
    return float(len(set(values) - {None, MISSING}))


def _quantile(fraction: float, values: list[Value]) -> float:
    numbers = sorted(_numbers(values))
    return numbers[max(0, math.ceil(fraction * len(numbers)) - 1)] if numbers else 0.0


def _first(values: list[Value]) -> Value:
    return None if values[0] is MISSING else values[0]


def _first_by(descending: bool, values: list[Value], keys: list[Value]) -> Value:
    keyed = [at for at, key in enumerate(keys) if key is not None and key is not MISSING]
    best = (max if descending else min)(keyed or [0], key=lambda at: sort_key(keys[at]))
    return _first([values[best]])


def _sample(size: int, below: Callable[[int], int], values: list[Value]) -> Value:
    pool = _present(flattened(values))
    for at in range(size if size < len(pool) else 0):
        other = at + below(len(pool) - at)
        pool[at], pool[other] = pool[other], pool[at]
    return tuple(pool[:size])


OF_ONE_PROPERTY: Final[dict[bytes, Callable[[list[Value]], Value]]] = {
    b"SUM": lambda values: _total(_numbers(values)),
    b"MIN": lambda values: min(_numbers(values), default=0.0),
    b"MAX": lambda values: max(_numbers(values), default=0.0),
    b"AVG": _average,
    b"STDDEV": _deviation,
    b"COUNT_DISTINCT": _distinct_count,
    b"COUNT_DISTINCTISH": _distinct_count,
    b"TOLIST": lambda values: tuple(dict.fromkeys(_present(flattened(values)))),
    b"FIRST_VALUE": _first,
}


def parse_reducer(name: bytes, words: list[bytes], below: Callable[[int], int]) -> Reducer:
    """Parse one REDUCE clause. `below(n)` draws a random number for RANDOM_SAMPLE."""
    name = name.upper()
    if name == b"COUNT":
        if words:
            raise CommandError(b"Count accepts 0 values only")
        return Reducer([], lambda rows: float(len(rows)))
    if name not in (*OF_ONE_PROPERTY, b"QUANTILE", b"RANDOM_SAMPLE"):
        raise CommandError(b"No such reducer: " + name[:64])
    if not words:
        raise CommandError(b"Missing arguments for " + name)
    names = [words[0].removeprefix(b"@")]
    rest = [word.upper() for word in words[1:]]
    if not rest and name in OF_ONE_PROPERTY:
        return Reducer(names, OF_ONE_PROPERTY[name])
    if (
        name == b"FIRST_VALUE"
        and rest[0] == b"BY"
        and len(rest) > 1
        and rest[2:] in ([], [b"ASC"], [b"DESC"])
    ):
        return Reducer([*names, words[2].removeprefix(b"@")], partial(_first_by, rest[2:] == [b"DESC"]))
    number = number_or_none(rest[0]) if rest else None
    if name == b"QUANTILE" and number is not None and len(rest) <= 2:  # exact: the resolution is ignored
        if not 0 <= number <= 1:
            raise CommandError(b"Percentage must be between 0.0 and 1.0")
        return Reducer(names, partial(_quantile, number))
    if name == b"RANDOM_SAMPLE" and number is not None and number >= 0 and len(rest) == 1:
        if number > SAMPLE_LIMIT:
            raise CommandError(b"Sample size too large")
        return Reducer(names, partial(_sample, int(number), below))
    raise CommandError(b"Bad arguments for " + name)
