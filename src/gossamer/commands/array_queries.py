"""ARSCAN, ARGREP and AROP: queries over the elements in a range of an array. Unset indexes are skipped at no cost."""

from collections.abc import Callable
from typing import Final, final

from librt.strings import read_i32_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.glob import match
from gossamer.base.intrinsics import detached, lent, prefetch_item, same_bytes
from gossamer.base.numbers import (
    INT64_MAX,
    NotANumber,
    format_int,
    has_number_syntax,
    is_infinite_long_double,
    parse_int64,
    parse_long_double,
    sum_long_double,
)
from gossamer.base.regex import compile_search
from gossamer.commands.arguments import integer_argument
from gossamer.commands.arrays import index_argument, lookup_array, reply_index
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.arrays import PREFETCH_BYTES, PREFETCH_DISTANCE, Array, ArrayWalk
from gossamer.resp.errors import SYNTAX, wrong_arity

_PREDICATES_MAX: Final = 250
_SEARCHED_BY_LOOP_BYTES: Final = 128
_SMALL_INTEGER: Final = i64(1 << 61)  # the sum of two smaller integers cannot overflow
_LAST: Final = -1  # what `+` stands for
_TWO_TO_63: Final = 1 << 63


@final
class Predicate:
    """One condition of ARGREP; `kind` is exact, match, glob or re."""

    def __init__(self, kind: bytes, text: bytes, nocase: bool) -> None:
        self.is_glob: bool = kind == b"glob"
        self.is_exact: bool = kind == b"exact"
        self.text: bytes = text.lower() if nocase and kind != b"glob" else text
        self.nocase: bool = nocase
        self.search: Callable[[bytes], object] | None = (
            compile_search(text, nocase) if kind == b"re" else None
        )

    def holds(self, value: bytes) -> bool:
        search = self.search
        if search is not None:
            return search(detached(value)) is not None
        if self.is_glob:
            return match(self.text, value, self.nocase)
        return self.has_text(detached(value).lower()) if self.nocase else self.has_text(value)

    def has_text(self, value: bytes) -> bool:
        return is_equal(value, self.text) if self.is_exact else contains(value, self.text)


def is_equal(value: bytes, text: bytes) -> bool:
    size: i64 = len(text)
    if len(value) != size:
        return False
    return size == 0 or (value[size - 1] == text[size - 1] and same_bytes(value, 0, text, 0, size))


def contains(value: bytes, text: bytes) -> bool:
    size: i64 = len(text)
    if size == 0 or len(value) > _SEARCHED_BY_LOOP_BYTES:
        return detached(value).find(text) >= 0
    for at in range(i64(len(value)) - size + 1):
        if (
            value[at] == text[0]
            and value[at + size - 1] == text[size - 1]
            and same_bytes(value, at, text, 0, size)
        ):
            return True
    return False


@final
@mypyc_attr(acyclic=True)
class Found:
    """A selected element: its index, and where it is stored."""

    def __init__(self, index: int, elements: list[bytes], position: i64) -> None:
        self.index: int = index
        self.elements: list[bytes] = elements
        self.position: i64 = position


@final
class Query:
    """The filter and the reply options of ARSCAN or ARGREP."""

    def __init__(self) -> None:
        self.predicates: list[Predicate] = []
        self.needs_all: bool = False
        self.limit: i64 = INT64_MAX
        self.with_values: bool = False

    def set_limit(self, argument: bytes) -> None:
        self.limit = integer_argument(argument)
        if self.limit <= 0:
            raise CommandError(b"ERR LIMIT must be positive")

    def selects(self, value: bytes) -> bool:
        for predicate in self.predicates:
            if predicate.holds(value) != self.needs_all:
                return not self.needs_all
        return self.needs_all or not self.predicates

    def reply(self, session: Session, walk: ArrayWalk) -> None:
        reply = session.reply
        found: list[Found] = []
        while len(found) < self.limit and walk.advance():
            if self.selects(lent(walk.elements[walk.position])):
                found.append(Found(walk.current_index(), walk.elements, walk.position))
        reply.array(len(found))
        for each in found:
            if self.with_values:
                reply.array(2)
            reply_index(session, each.index)
            if self.with_values:
                reply.bulk(lent(each.elements[each.position]))


def arscan(session: Session, argv: list[bytes]) -> None:
    """ARSCAN key start end [LIMIT limit]"""
    first = index_argument(argv[2])
    last = index_argument(argv[3])
    if len(argv) == 4:
        reply_pairs(session, lookup_array(session, argv[1], False), first, last)
        return
    if len(argv) != 6:
        raise CommandError(wrong_arity(b"arscan"))
    if argv[4].lower() != b"limit":
        raise CommandError(SYNTAX)
    query = Query()
    query.with_values = True
    query.set_limit(argv[5])
    query.reply(session, ArrayWalk(lookup_array(session, argv[1], False), first, last))


def reply_pairs(session: Session, array: Array, first: int, last: int) -> None:
    """Reply with the index and the value of every element in a range."""
    reply = session.reply
    reply.array(ArrayWalk(array, first, last).count())
    walk = ArrayWalk(array, first, last)
    while walk.advance():
        reply.array(2)
        reply_index(session, walk.current_index())
        reply.bulk(lent(walk.elements[walk.position]))


def parse_query(argv: list[bytes]) -> Query:
    query = Query()
    terms: list[tuple[bytes, bytes]] = []
    nocase = False
    i = 4
    while i < len(argv):
        word = argv[i].lower()
        has_more = i + 1 < len(argv)
        if word in (b"exact", b"match", b"glob", b"re") and has_more:
            if len(terms) == _PREDICATES_MAX:
                raise CommandError(b"ERR too many predicates, maximum is %d" % _PREDICATES_MAX)
            i += 1
            terms.append((word, argv[i]))
        elif word == b"limit" and has_more:
            i += 1
            query.set_limit(argv[i])
        elif word == b"and" or word == b"or":
            query.needs_all = word == b"and"
        elif word == b"withvalues":
            query.with_values = True
        elif word == b"nocase":
            nocase = True
        else:
            raise CommandError(SYNTAX)
        i += 1
    if not terms:
        raise CommandError(SYNTAX)
    query.predicates = [Predicate(kind, text, nocase) for kind, text in terms]
    return query


def bound_argument(argument: bytes) -> int:
    if argument == b"-":
        return 0
    return _LAST if argument == b"+" else index_argument(argument)


def argrep(session: Session, argv: list[bytes]) -> None:
    """ARGREP key start end (EXACT | MATCH | GLOB | RE) text ... [AND | OR] [LIMIT limit] [WITHVALUES] [NOCASE]"""
    first = bound_argument(argv[2])
    last = bound_argument(argv[3])
    query = parse_query(argv)
    array = lookup_array(session, argv[1], False)
    top = array.end() - 1 if first == _LAST or last == _LAST else 0
    query.reply(session, ArrayWalk(array, top if first == _LAST else first, top if last == _LAST else last))


def arop(session: Session, argv: list[bytes]) -> None:
    """AROP key start end SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED"""
    first = index_argument(argv[2])
    last = index_argument(argv[3])
    operation = argv[4].lower()
    if operation == b"match":
        if len(argv) != 6:
            raise CommandError(b"ERR MATCH requires a value argument")
    elif operation not in (b"sum", b"min", b"max", b"and", b"or", b"xor", b"used"):
        raise CommandError(b"ERR unknown operation")
    elif len(argv) != 5:
        raise CommandError(wrong_arity(b"arop"))
    walk = ArrayWalk(lookup_array(session, argv[1], False), min(first, last), max(first, last))
    if operation == b"match" or operation == b"used":
        session.reply.integer(walk.count() if operation == b"used" else count_equal(walk, argv[5]))
    elif operation in (b"sum", b"min", b"max"):
        session.reply.bulk_or_null(aggregate(walk, operation))
    else:
        bits = combine_bits(walk, operation)
        if bits is None:
            session.reply.null()
        else:
            session.reply.integer(bits)


def count_equal(walk: ArrayWalk, text: bytes) -> i64:
    count: i64 = 0
    while walk.advance():
        if is_equal(lent(walk.elements[walk.position]), text):
            count += 1
    return count


def long_double_of(text: bytes) -> tuple[bool, int, int]:
    """Parse an element into (whether it is a number, significand, binary exponent)."""
    is_integer, number = parse_int64(text)
    if is_integer:
        return True, int(number), 0
    if not has_number_syntax(text):
        return False, 0, 0
    try:
        significand, exponent = parse_long_double(text)
    except NotANumber:
        return False, 0, 0
    return True, significand, exponent


def combine_bits(walk: ArrayWalk, operation: bytes) -> int | None:
    """AND, OR or XOR of the numbers that fit 64 bits once their fractions are cut off."""
    result: i64 = -1 if operation == b"and" else 0
    found = False
    is_and, is_or = operation == b"and", operation == b"or"
    while walk.advance():
        is_number, number = parse_int64(lent(walk.elements[walk.position]))
        if not is_number:
            is_number, number = integer_part(detached(walk.elements[walk.position]))
        if is_number:
            found = True
            if is_and:
                result &= number
            else:
                result = result | number if is_or else result ^ number
    return int(result) if found else None


def integer_part(text: bytes) -> tuple[bool, i64]:
    """Whether an element is a number whose integer part fits 64 bits, and that part."""
    is_number, significand, exponent = long_double_of(text)
    number = abs(significand) << exponent if exponent >= 0 else abs(significand) >> -exponent
    if significand < 0:
        number = -number
    if is_number and -_TWO_TO_63 <= number < _TWO_TO_63:
        return True, i64(number)
    return False, 0


def short_number(text: bytes) -> i64:
    """The value of a canonical integer from 0 to 99,999,999; -1 for any other text."""
    size: i64 = len(text)
    if size > 8:
        return -1
    if size < 4:
        number: i64 = 0
        for at in range(size):
            digit: i64 = i64(text[at]) - 48
            if not 0 <= digit <= 9:
                return -1
            number = number * 10 + digit
        return number if size == 1 or (size > 1 and text[0] != 48) else i64(-1)
    # The first and the last four digits, which may overlap, one in each byte.
    head: i64 = i64(read_i32_le(text, 0)) ^ 0x30303030
    tail: i64 = i64(read_i32_le(text, size - 4)) ^ 0x30303030
    bits: i64 = head | tail | (head + 0x06060606) | (tail + 0x06060606)
    if bits & 0x0F0F0F0F != bits or head & 0xFF == 0:
        return -1
    word: i64 = tail << 32 | head << (64 - 8 * size)
    word = (word * 10 + (word >> 8)) & 0x00FF00FF00FF00FF
    word = (word * 100 + (word >> 16)) & 0x0000FFFF0000FFFF
    return (word & 0xFFFF) * 10000 + (word >> 32)


def sum_short_numbers(walk: ArrayWalk) -> i64:
    """Advance an ascending walk while short_number() accepts the elements; returns their sum.

    It stays within the current slice, the block of indexes that is stored together (datatypes/arrays.py).
    """
    if walk.part.count != len(walk.elements):  # it has gaps
        return 0
    elements = walk.elements
    at: i64 = walk.position
    last: i64 = at + walk.positions_left
    total: i64 = 0
    while at < last:
        prefetch_item(elements, at + 1 + PREFETCH_DISTANCE, PREFETCH_BYTES)
        number = short_number(lent(elements[at + 1]))
        if number < 0:
            break
        total += number
        at += 1
    walk.position = at
    walk.positions_left = last - at
    return total


def aggregate_integers(walk: ArrayWalk, operation: bytes) -> tuple[bool, i64, bool]:
    """Aggregate the leading elements while they and the result are small integers, for which i64 is exact.

    Returns (whether any were aggregated, their result, whether the walk stopped early, at an unaggregated element).
    """
    is_sum, is_min = operation == b"sum", operation == b"min"
    found = False
    result: i64 = 0
    while walk.advance():
        is_integer, number = parse_int64(lent(walk.elements[walk.position]))
        if not (
            is_integer
            and -_SMALL_INTEGER < number < _SMALL_INTEGER
            and -_SMALL_INTEGER < result < _SMALL_INTEGER
        ):
            return found, result, True
        if is_sum:
            result += number + sum_short_numbers(walk)
        elif not found or (number < result) == is_min:
            result = number
        found = True
    return found, result, False


def aggregate(walk: ArrayWalk, operation: bytes) -> bytes | None:
    """SUM, MIN or MAX of the numbers, in long double arithmetic."""
    found, leading, has_more = aggregate_integers(walk, operation)
    result = (int(leading), 0)
    is_negative_zero = False
    direction = 1 if operation == b"min" else -1
    infinities: set[bytes] = set()
    while has_more:
        value = detached(walk.elements[walk.position])
        has_more = walk.advance()
        is_number, significand, exponent = long_double_of(value)
        if not is_number:
            continue
        if exponent > 0 and is_infinite_long_double(value):
            infinities.add(b"inf" if significand > 0 else b"-inf")
            continue
        if operation == b"sum":
            result = sum_long_double(result, (significand, exponent))
        elif not found or sum_long_double(result, (-significand, exponent))[0] * direction > 0:
            is_negative_zero = significand == 0 and value.startswith(b"-")
            result = (significand, exponent)
        found = True
    extreme = b"-inf" if operation == b"min" else b"inf"
    if extreme in infinities:
        return b"nan" if operation == b"sum" and len(infinities) == 2 else extreme
    if infinities and (operation == b"sum" or not found):
        return infinities.pop()
    if is_negative_zero:
        return b"-0"
    return format_17_digits(result[0], result[1]) if found else None


def format_17_digits(significand: int, exponent: int) -> bytes:
    """A long double as C's %.17Lg prints it."""
    if exponent == 0 and abs(significand) < 10**17:
        return format_int(significand)
    import decimal

    context = decimal.Context(prec=17)
    number = context.normalize(context.divide(significand << max(exponent, 0), pow(2, max(-exponent, 0))))
    power = number.adjusted()
    if -4 <= power < 17:
        return format(number, "f").encode()
    return (format(context.scaleb(number, -power), "f") + "e" + format(power, "+03d")).encode()


_READ: Final = (KeySpec("RO access", 1),)

COMMANDS: Final = (
    Command(b"arscan", arscan, -4, "readonly", "array", _READ, newer=True),
    Command(b"argrep", argrep, -6, "readonly", "array", _READ, newer=True),
    Command(b"arop", arop, -5, "readonly", "array", _READ, newer=True),
)
