"""SORT and SORT_RO: sort a list, set or sorted set numerically, alphabetically, or by the values of other keys.

Rules that are easily missed:

- A pattern without `*` after BY means no sorting at all. A list or sorted set then keeps its own order
  (backwards with DESC). With STORE, a set is sorted anyway, so that replicas agree.
- Equal weights are ordered by the elements' bytes, except under ALPHA with BY.
- A missing weight counts as 0; under ALPHA it counts as less than any string.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.crc16 import key_slot
from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import find_byte, list_with_room, push, spliced
from gossamer.base.numbers import I64_MAX, NotANumber, format_int, parse_double, parse_int64
from gossamer.commands.arguments import integer_argument
from gossamer.commands.key_positions import sort_keys, sort_ro_keys
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.lists import List
from gossamer.datatypes.radix_order import sorted_with_positions
from gossamer.datatypes.sets import Set
from gossamer.datatypes.value import Value
from gossamer.datatypes.zsets import ZSet, in_order
from gossamer.keyspace.database import Database
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_LIST
from gossamer.resp.errors import SYNTAX, WRONGTYPE

_NO_WEIGHT: Final = b"ERR One or more scores can't be converted into double"
_BY_DENIED: Final = b"ERR BY option of SORT denied due to insufficient ACL permissions."
_GET_DENIED: Final = b"ERR GET option of SORT denied due to insufficient ACL permissions."
_BLANKS: Final = b" \t\n\v\f\r"
_ELEMENT: Final = b"#"
_EXACT_DIGITS: Final = 15
_FEW: Final = 1000  # up to about this many elements are fetched one by one, and fit the CPU's cache
_INSERTION_SORT_MAX: Final = 48


@final
@mypyc_attr(acyclic=True)
class Pattern:
    """The argument of BY or GET: a key with `*` for the element, and after `->` a field of that key."""

    def __init__(self, text: bytes) -> None:
        self.is_element: bool = text == _ELEMENT
        self.star: i64 = find_byte(text, 42)
        self.key: bytes = text
        self.field: bytes | None = None
        for arrow in range(self.star + 1, i64(len(text)) - 2):
            if text[arrow] == 45 and text[arrow + 1] == 62:
                self.key = text[:arrow]
                self.field = text[arrow + 2 :]
                break


@final
@mypyc_attr(acyclic=True)
class SortRequest:
    """The arguments of SORT."""

    def __init__(self) -> None:
        self.alpha: bool = False
        self.descending: bool = False
        self.by: Pattern | None = None
        self.unsorted: bool = False
        self.get: list[Pattern] = []
        self.offset: i64 = 0
        self.count: i64 = -1
        self.store: bytes | None = None
        self.is_repeatable: bool = True  # whether a replica that runs the request gets the same result


def parse_sort(session: Session, argv: list[bytes], may_store: bool) -> SortRequest:
    """Read the arguments; raises CommandError."""
    request = SortRequest()
    n: i64 = len(argv)
    i: i64 = 2
    while i < n:
        word = argv[i].upper()
        left: i64 = n - i - 1
        if word == b"ASC":
            request.descending = False
        elif word == b"DESC":
            request.descending = True
        elif word == b"ALPHA":
            request.alpha = True
        elif word == b"LIMIT" and left >= 2:
            request.offset = integer_argument(argv[i + 1])
            request.count = integer_argument(argv[i + 2])
            i += 2
        elif word == b"STORE" and left >= 1 and may_store:
            i += 1
            request.store = argv[i]
        elif word == b"BY" and left >= 1:
            i += 1
            request.by = Pattern(argv[i])
            if request.by.star < 0:
                request.unsorted = True
            elif leaves_slot(session, argv[1], argv[i]):
                raise CommandError(denied_in_cluster(session, b"BY"))
            elif not session.reads_every_key(argv):
                raise CommandError(_BY_DENIED)
        elif word == b"GET" and left >= 1:
            i += 1
            if leaves_slot(session, argv[1], argv[i]):
                raise CommandError(denied_in_cluster(session, b"GET"))
            if not session.reads_every_key(argv):
                raise CommandError(_GET_DENIED)
            request.get.append(Pattern(argv[i]))
        else:
            raise CommandError(SYNTAX)
        i += 1
    return request


def leaves_slot(session: Session, key: bytes, pattern: bytes) -> bool:
    """Whether, in a node of a cluster, a pattern may name keys outside the slot of the sorted key."""
    if not session.keyspace.is_by_slot():
        return False
    if not session.limits.compat.sort_patterns_in_cluster:
        return True
    start = pattern.find(b"{")
    star = pattern.find(b"*")
    if start >= 0 and (star < 0 or star > start):
        end = pattern.find(b"}", start)
        if end > start + 1:
            star = pattern.find(b"*", start, end)  # a star inside the hash tag would change the slot
    return star >= 0 or key_slot(pattern) != key_slot(key)


def denied_in_cluster(session: Session, option: bytes) -> bytes:
    text = b"ERR " + option + b" option of SORT denied in Cluster mode"
    if session.limits.compat.sort_patterns_in_cluster:
        text += b" when keys formed by the pattern may be in different slots"
    return text + b"."


# -- what other keys hold ------------------------------------------------------------------------------------


def lookup_by_pattern(db: Database, request: SortRequest, pattern: Pattern, element: bytes) -> bytes | None:
    """The string, or the field of a hash, at the key that the pattern names for an element."""
    if pattern.is_element:
        return element
    if pattern.star < 0:
        return None
    key = spliced(pattern.key, pattern.star, pattern.star + 1, element, 0, 0)
    value = db.lookup_read(key)
    field = pattern.field
    if field is None:
        return value if isinstance(value, bytes) else None
    if not isinstance(value, Hash):
        return None
    if value.scheduled_ms != 0 and not db.field_expiry.outlasts_expiry(key, value):
        return None
    if value.hidden_before_ms != 0 and value.hides(field):
        request.is_repeatable = False
    return value.get(field)


def parse_weight(text: bytes, compat: Compat) -> float:
    """Parse a whole text as C's strtod does; older releases read an empty text as 0. Raises CommandError."""
    is_integer, value = parse_int64(text)
    if is_integer and len(text) <= _EXACT_DIGITS:
        return float(value)
    nul: i64 = find_byte(text, 0)
    if nul >= 0:
        text = text[:nul]
    if len(text) == 0 and not compat.sort_refuses_empty_score:
        return 0.0
    if compat.decimal_doubles_only and b"x" in text.lower():
        raise CommandError(_NO_WEIGHT)
    try:
        return parse_double(text if compat.sort_refuses_empty_score else text.lstrip(_BLANKS))
    except NotANumber:
        raise CommandError(_NO_WEIGHT) from None


# -- the order -----------------------------------------------------------------------------------------------


def sorted_elements(db: Database, elements: list[bytes], request: SortRequest) -> list[bytes]:
    """All elements in the order asked for."""
    by = request.by
    if request.alpha:
        if by is None:
            elements.sort(reverse=request.descending)
            return elements
        return sorted_by_words(db, elements, request, by)
    if by is None:
        integers = sorted_integers(elements, request.descending)
        if integers is not None:
            return integers
    syntax = REDIS_72 if db.state.is_replaying() else db.state.limits.compat  # 7.2 accepts the most forms
    weights: list[float] = []
    for element in elements:
        weight = element if by is None else lookup_by_pattern(db, request, by, element)
        weights.append(0.0 if weight is None else parse_weight(weight, syntax))
    elements = in_order(elements, weights)[0]
    if request.descending:
        elements.reverse()
    return elements


def least_integers(elements: list[bytes], wanted: i64, descending: bool) -> list[bytes] | None:
    """The first `wanted` elements in numeric order; None unless all are integers that sorted_integers() accepts.

    Only the numbers are kept, since their text can be rebuilt. `kept` may grow well beyond `wanted`, so that it rarely
    has to be sorted and cut.
    """
    kept: list[int] = []
    bound: i64 = I64_MAX  # no number from here on is among the first `wanted`
    room: i64 = 2 * wanted + 8
    for element in elements:
        found, value = parse_int64(element)
        if not found or len(element) > _EXACT_DIGITS:
            return None
        if descending:
            value = -value
        if value < bound:
            kept.append(value)
            if len(kept) >= room:
                kept.sort()
                del kept[wanted:]
                bound = i64(kept[-1])
    kept.sort()
    return [format_int(-number if descending else number) for number in kept[:wanted]]


def sorted_integers(elements: list[bytes], descending: bool) -> list[bytes] | None:
    """Sort the elements numerically; None unless all are canonical integers that a double represents exactly."""
    size: i64 = len(elements)
    numbers = vec[i64]([0] * size)
    sign: i64 = -1 if descending else 1
    for i in range(size):
        element = elements[i]
        found, value = parse_int64(element)
        if not found or len(element) > _EXACT_DIGITS:
            return None
        numbers[i] = sign * value
    if size < _FEW:
        if size <= _INSERTION_SORT_MAX:
            order = insertion_order(numbers)
        else:
            order = sorted_with_positions(numbers)[1]
        ordered = list_with_room(size)
        for i in range(size):
            push(ordered, elements[order[i]])
        return ordered
    # Formatting the numbers again is cheaper than fetching the old strings from all over memory.
    numbers = sorted_with_positions(numbers)[0]
    for i in range(size):
        elements[i] = format_int(sign * numbers[i])
    return elements


def insertion_order(numbers: vec[i64]) -> vec[i64]:
    """The positions of a few numbers from the lowest up."""
    size: i64 = len(numbers)
    order = vec[i64]([0] * size)
    for i in range(size):
        number: i64 = numbers[i]
        at: i64 = i
        while at > 0 and numbers[order[at - 1]] > number:
            order[at] = order[at - 1]
            at -= 1
        order[at] = i
    return order


def sorted_by_words(db: Database, elements: list[bytes], request: SortRequest, by: Pattern) -> list[bytes]:
    """Sort the elements by the strings that the pattern `by` looks up (ALPHA); ties keep their order."""
    by_word: dict[bytes, list[bytes]] = {}
    without: list[bytes] = []
    for element in elements:
        word = lookup_by_pattern(db, request, by, element)
        if word is None:
            without.append(element)
        elif word in by_word:
            by_word[word].append(element)
        else:
            by_word[word] = [element]
    words = list(by_word)
    if len(words) + min(len(without), 1) < len(elements):
        request.is_repeatable = False  # ties depend on hash table order, or on an unstable sort
    words.sort(reverse=request.descending)
    result: list[bytes] = []
    for word in words:
        result += by_word[word]
    return result + without if request.descending else without + result


def elements_of(value: Value) -> list[bytes]:
    """The elements of a list, set or sorted set in its own order."""
    if isinstance(value, List):
        return value.elements()
    if isinstance(value, Set):
        return value.members()
    return elements_between(value, 0, value.length())


def elements_between(value: Value, start: i64, count: i64) -> list[bytes]:
    """`count` elements of a list or sorted set in its own order, without looking at all others."""
    if isinstance(value, ZSet):
        members: list[bytes] = []
        value.collect_members(start, count, members)
        return members
    assert isinstance(value, List)
    if count > _FEW:
        return value.elements()[start : start + count]
    found: list[bytes] = []
    for position in range(start, start + count):
        found.append(value.get(position))
    return found


def chosen_elements(session: Session, key: bytes, request: SortRequest) -> list[bytes]:
    """The elements that the request asks for, in order, before GET."""
    value = session.db.lookup_collection(key, False)
    if value is None:
        return []
    if not (isinstance(value, List) or isinstance(value, Set) or isinstance(value, ZSet)):
        raise CommandError(WRONGTYPE)
    if isinstance(value, ZSet) and value.encoding() == b"listpack":
        value.become_large()  # Redis converts it to a skiplist for sorting, and does not convert it back
        session.db.store(key, value)
    if isinstance(value, Set) and value.scheduled_ms != 0:
        if not session.db.field_expiry.outlasts_expiry(key, value):
            return []
        if value.may_hide():
            request.is_repeatable = False
    length: i64 = value.live_length() if isinstance(value, Set) else value.length()
    start: i64 = request.offset if request.offset > 0 else i64(0)
    count: i64 = length - start if start < length else i64(0)
    if 0 <= request.count < count:
        count = request.count
    if request.unsorted and not isinstance(value, Set):
        if not request.descending:
            return elements_between(value, start, count)
        backwards = elements_between(value, length - start - count, count)
        backwards.reverse()
        return backwards
    elements = elements_of(value)
    if request.unsorted:
        if request.store is not None or session.is_script():
            elements.sort(reverse=request.descending)
    else:
        if request.by is None and not request.alpha and 0 < count and start + count < length // 4:
            least = least_integers(elements, start + count, request.descending)
            if least is not None:
                return least[start:]
        elements = sorted_elements(session.db, elements, request)
    return elements if count == length else elements[start : start + count]


# -- the commands --------------------------------------------------------------------------------------------


def sort_key(session: Session, argv: list[bytes], may_store: bool) -> None:
    request = parse_sort(session, argv, may_store)
    elements = chosen_elements(session, argv[1], request)
    if request.store is not None:
        store_result(session, request.store, elements, request)
        return
    reply = session.reply
    if not request.get:
        reply.bulk_array(elements)
        return
    reply.array(i64(len(elements)) * i64(len(request.get)))
    for element in elements:
        for pattern in request.get:
            reply.bulk_or_null(lookup_by_pattern(session.db, request, pattern, element))


def store_result(session: Session, key: bytes, elements: list[bytes], request: SortRequest) -> None:
    """Store the result as a list, with an empty string for each missing value, and reply with its length."""
    db = session.db
    if request.get:
        looked_up: list[bytes] = []
        for element in elements:
            for pattern in request.get:
                found = lookup_by_pattern(db, request, pattern, element)
                looked_up.append(b"" if found is None else found)
        elements = looked_up
    if elements:
        session.put(
            key, List.from_elements(elements, session.limits), NOTIFY_LIST, b"sortstore", len(elements)
        )
    elif db.delete_any(key):
        session.changed(key, NOTIFY_GENERIC, b"del")
    else:
        session.reply.integer(0)
        return
    if not request.is_repeatable:
        session.propagate([b"DEL", key])
        for start in range(0, len(elements), _FEW):
            session.propagate([b"RPUSH", key, *elements[start : start + _FEW]])
    session.reply.integer(len(elements))


def sort(session: Session, argv: list[bytes]) -> None:
    """SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE key]"""
    sort_key(session, argv, True)


def sort_ro(session: Session, argv: list[bytes]) -> None:
    """SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]"""
    sort_key(session, argv, False)


_BY_NOTE: Final = (
    b"For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from the content"
    b" of the key we sort"
)
_STORE_NOTE: Final = (
    b"For the optional STORE keyword. It is marked 'unknown' because the keyword can appear anywhere in the"
    b" argument array"
)
_SOURCE: Final = KeySpec("RO access", index=1)
_BY: Final = KeySpec("RO access", unknown_begin=True, unknown_find=True, notes=_BY_NOTE)
_STORE: Final = KeySpec("OW update", unknown_begin=True, unknown_find=True, notes=_STORE_NOTE)
_CATEGORIES: Final = "set sortedset list dangerous"

COMMANDS: Final = (
    Command(b"sort", sort, -2, "write denyoom", _CATEGORIES, (_SOURCE, _BY, _STORE), key_finder=sort_keys),
    Command(b"sort_ro", sort_ro, -2, "readonly", _CATEGORIES, (_SOURCE, _BY), key_finder=sort_ro_keys),
)
