"""The tree of a parsed query."""

import math
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.datatypes.geo import LATITUDE_MAX, LONGITUDE_MAX
from gossamer.modules.search.arguments import number_or_nan

EMPTY: Final = 0  # only stop words: left out of its parent
ALL: Final = 1
TERM: Final = 2
PREFIX: Final = 3
SUFFIX: Final = 4
INFIX: Final = 5
WILDCARD: Final = 6
FUZZY: Final = 7
PHRASE: Final = 8
AND: Final = 9
OR: Final = 10
NOT: Final = 11
OPTIONAL: Final = 12
TAGS: Final = 13
RANGE: Final = 14
CIRCLE: Final = 15
SHAPE: Final = 16
MISSING: Final = 17
VECTOR_RANGE: Final = 18
KNN: Final = 19

METRES: Final = {b"m": 1.0, b"km": 1000.0, b"mi": 1609.34, b"ft": 0.3048}


@final
class QueryNode:
    def __init__(self, kind: i64, text: bytes) -> None:
        self.kind: i64 = kind
        self.text: bytes = text  # a word or pattern; for kinds >= TAGS, the name of a field
        self.localized: bytes = text  # `text`, case-folded by the rules of the query's language
        self.children: list[QueryNode] = []
        self.scope: list[bytes] | None = None  # the TEXT fields that it is restricted to
        self.numbers: list[
            float
        ] = []  # RANGE: inclusive bounds; CIRCLE: centre and radius; VECTOR_RANGE: radius
        self.words: list[
            bytes
        ] = []  # RANGE: bounds as given; CIRCLE: unit; SHAPE: operator and shape; vectors: parameter and value
        self.count: i64 = 0  # FUZZY: distance; KNN: neighbours
        self.attributes: dict[bytes, bytes] = {}  # for the vector index
        self.alias: bytes = b""  # the name under which the vector distance is returned
        self.negated: bool = False  # under NOT, a word is not expanded to stems, synonyms or phonetic codes
        self.weight: float = 1.0
        self.slop: i64 = -1
        self.in_order: bool | None = None
        self.phonetic: bool | None = None

    def is_plain(self) -> bool:
        return self.scope is None and self.weight == 1.0 and self.slop < 0 and self.in_order is None

    def set_attribute(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        valid = True
        if name == b"weight":
            self.weight = number_or_nan(value)
            valid = 0.0 <= self.weight < math.inf
        elif name == b"slop":
            valid, self.slop = parse_int64(value)
            valid = valid and self.slop >= -1
        elif name == b"inorder" or name == b"phonetic":
            enabled = value.lower() in (b"true", b"1")
            valid = enabled or value.lower() in (b"false", b"0")
            if name == b"inorder":
                self.in_order = enabled
            else:
                self.set_phonetic(enabled)
        elif self.kind < VECTOR_RANGE:
            raise CommandError(b"Invalid attribute " + name)
        elif name == b"shard_k_ratio" and self.kind == KNN:
            valid = 0.0 < number_or_nan(value) <= 1.0  # every shard is asked for all neighbours anyway
        elif name == b"as" or name == b"yield_distance_as":
            if self.alias:
                raise CommandError(b"Distance field was specified twice for vector query: " + value)
            self.alias = value
        elif name.upper() in self.attributes:
            raise CommandError(b"Parameter was specified twice: " + name.upper())
        else:
            self.attributes[name.upper()] = value
        if not valid:
            raise CommandError(b"Invalid value (" + value + b") for `" + name + b"`")

    def set_phonetic(self, enabled: bool) -> None:
        if self.phonetic is None:
            self.phonetic = enabled
            for child in self.children:
                child.set_phonetic(enabled)


def joined(kind: i64, left: QueryNode, right: QueryNode) -> QueryNode:
    """The intersection or union of two nodes."""
    if left.kind == EMPTY:
        return right
    if right.kind == EMPTY:
        return left
    node = left if left.kind == kind and left.is_plain() else wrapped(kind, left)
    node.children.append(right)
    return node


def wrapped(kind: i64, child: QueryNode) -> QueryNode:
    if child.kind == EMPTY:
        return child
    node = QueryNode(kind, b"")
    node.children.append(child)
    return node


def _bound(text: bytes, inward: float, error_message: bytes) -> float:
    """Parse a bound. An exclusive one moves to the next float towards `inward` (+inf for a lower bound, else -inf)."""
    exclusive = text.startswith(b"(")
    value = number_or_nan(text[1:] if exclusive else text)
    if math.isnan(value):
        raise CommandError(error_message + text[:64])
    if not exclusive:
        return value
    return math.nan if value == inward else math.nextafter(value, inward)


def range_node(field: bytes, low: bytes, high: bytes) -> QueryNode:
    node = QueryNode(RANGE, field)
    node.words = [low, high]
    node.numbers = [
        _bound(low, math.inf, b"Bad lower range: "),
        _bound(high, -math.inf, b"Bad upper range: "),
    ]
    return node


def is_valid_coordinate(longitude: float, latitude: float) -> bool:
    return abs(longitude) <= LONGITUDE_MAX and abs(latitude) <= LATITUDE_MAX


def circle_node(field: bytes, words: list[bytes]) -> QueryNode:
    """A GEO filter from longitude, latitude, radius and unit."""
    node = QueryNode(CIRCLE, field)
    node.numbers = [number_or_nan(word) for word in words[:3]]
    node.words = [words[3].lower()]
    if node.words[0] not in METRES:
        raise CommandError(b"Invalid GeoFilter unit")
    if not is_valid_coordinate(node.numbers[0], node.numbers[1]):
        raise CommandError(b"Invalid GeoFilter lat/lon")
    if not node.numbers[2] > 0.0:
        raise CommandError(b"Invalid GeoFilter radius")
    return node
