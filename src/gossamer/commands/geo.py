"""Geo commands. Positions are members of sorted sets, with a geohash as the score (datatypes/geo.py).

GEOADD is a ZADD with computed scores, and AOF and replicas get it as ZADD. GEORADIUS and its variants are
GEOSEARCH under older names.
"""

from typing import Final, final

from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.decimals import decimal_text
from gossamer.base.errors import CommandError
from gossamer.base.fixed_point import format_17_decimals
from gossamer.base.intrinsics import truncated, upper
from gossamer.base.numbers import format_int, parse_int64
from gossamer.commands.arguments import double_argument, integer_argument
from gossamer.commands.key_positions import georadius_keys, georadiusbymember_keys
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.commands.zsets import zadd
from gossamer.datatypes import listpack
from gossamer.datatypes.geo import (
    LATITUDE_MAX,
    LONGITUDE_MAX,
    CellRanges,
    Shape,
    bits_of,
    distance,
    encode,
    geohash_text,
    latitude_of,
    longitude_of,
)
from gossamer.datatypes.partial_sort import sort_all, sort_first
from gossamer.datatypes.radix_order import first_positions
from gossamer.datatypes.score_cursor import ScoreCursor
from gossamer.datatypes.zsets import ZSet, cut_packed, next_pair, score_of_pair
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_ZSET
from gossamer.resp.errors import NOT_FLOAT, SYNTAX, quoted
from gossamer.resp.writer import ReplyWriter

_NO_RADIUS: Final = b"ERR need numeric radius"
_NO_WIDTH: Final = b"ERR need numeric width"
_NO_HEIGHT: Final = b"ERR need numeric height"
_NEGATIVE_RADIUS: Final = b"ERR radius cannot be negative"
_NEGATIVE_SIDE: Final = b"ERR height or width cannot be negative"
_NO_UNIT: Final = b"ERR unsupported unit provided. please use M, KM, FT, MI"
_NO_MEMBER: Final = b"ERR could not decode requested zset member"
_COUNT_NOT_POSITIVE: Final = b"ERR COUNT must be > 0"
_ANY_WITHOUT_COUNT: Final = b"ERR the ANY argument requires COUNT argument"
_NOT_WITH_STORE: Final = b" is not compatible with WITHDIST, WITHHASH and WITHCOORD options"


def parse_coordinates(session: Session, longitude: bytes, latitude: bytes) -> tuple[float, float]:
    """A longitude and latitude; raises CommandError."""
    x = double_argument(session, longitude, NOT_FLOAT)
    y = double_argument(session, latitude, NOT_FLOAT)
    if not (-LONGITUDE_MAX <= x <= LONGITUDE_MAX and -LATITUDE_MAX <= y <= LATITUDE_MAX):
        raise CommandError(b"ERR invalid longitude,latitude pair %f,%f" % (x, y))
    return x, y


def parse_vertices(session: Session, arguments: list[bytes]) -> list[tuple[float, float]]:
    """Parse a vertex count followed by that many longitude, latitude pairs; raises CommandError."""
    is_integer, count = parse_int64(arguments[0])
    if not is_integer or not -0x80000000 <= count <= 0x7FFFFFFF:
        raise CommandError(b"ERR invalid number of vertices")
    if count < 3 or 2 * count >= len(arguments):
        raise CommandError(b"ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    return [parse_coordinates(session, arguments[2 * i + 1], arguments[2 * i + 2]) for i in range(count)]


def parse_unit(argument: bytes) -> float:
    """The length of a unit in metres; raises CommandError."""
    unit = upper(argument)
    if unit == b"M":
        return 1.0
    if unit == b"KM":
        return 1000.0
    if unit == b"FT":
        return 0.3048
    if unit == b"MI":
        return 1609.34
    raise CommandError(_NO_UNIT)


def distance_text(value: float, compat: Compat) -> bytes:
    """A distance with four decimals; since 7.2 it is rounded in floating point, not by printf."""
    if not compat.since_72 or not 0.0 <= value < 1e14:
        return b"%.4f" % value
    scaled: float = value * 10000.0
    whole = truncated(scaled)
    if scaled - float(whole) >= 0.5:
        whole += 1
    return decimal_text(False, whole // 10000, whole % 10000, 4)


def reply_coordinate(reply: ReplyWriter, value: float) -> None:
    """A coordinate as the release formats it: in the shortest form, or with up to 17 decimals."""
    if reply.compat.geo_shortest_coordinates:
        reply.double(value)
        return
    text = format_17_decimals(value)
    reply.double_text(text if text is not None else (b"%.17f" % value).rstrip(b"0").rstrip(b"."))


def reply_coordinates(reply: ReplyWriter, bits: i64) -> None:
    reply.array(2)
    reply_coordinate(reply, longitude_of(bits))
    reply_coordinate(reply, latitude_of(bits))


# -- members --------------------------------------------------------------------------------------------------


def geoadd(session: Session, argv: list[bytes]) -> None:
    """GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]"""
    size: i64 = len(argv)
    first: i64 = 2
    nx = False
    xx = False
    while first < size:
        if len(argv[first]) != 2:
            break
        word = upper(argv[first])
        if word == b"NX":
            nx = True
        elif word == b"XX":
            xx = True
        elif word != b"CH":
            break
        first += 1
    if (size - first) % 3 != 0 or (nx and xx):
        raise CommandError(SYNTAX)
    as_zadd = [b"zadd", *argv[1:first]]
    i: i64 = first
    while i < size:
        longitude, latitude = parse_coordinates(session, argv[i], argv[i + 1])
        as_zadd.append(format_int(encode(longitude, latitude)))
        as_zadd.append(argv[i + 2])
        i += 3
    before: i64 = session.state.dirty
    zadd(session, as_zadd)
    if session.state.dirty != before:
        session.propagate(as_zadd)


def geopos(session: Session, argv: list[bytes]) -> None:
    """GEOPOS key [member ...]"""
    zset = session.db.lookup_zset(argv[1], False)
    reply = session.reply
    reply.array(len(argv) - 2)
    for member in argv[2:]:
        score = zset.score(member) if zset is not None else 0.0
        if zset is None or score != score:
            reply.null_array()
        else:
            reply_coordinates(reply, bits_of(score))


def geohash(session: Session, argv: list[bytes]) -> None:
    """GEOHASH key [member ...]"""
    zset = session.db.lookup_zset(argv[1], False)
    reply = session.reply
    reply.array(len(argv) - 2)
    for member in argv[2:]:
        score = zset.score(member) if zset is not None else 0.0
        if zset is None or score != score:
            reply.null()
        else:
            reply.bulk(geohash_text(score))


def geodist(session: Session, argv: list[bytes]) -> None:
    """GEODIST key member1 member2 [M | KM | FT | MI]"""
    size: i64 = len(argv)
    unit_m: float = 1.0
    if size == 5:
        unit_m = parse_unit(argv[4])
    elif size > 5:
        raise CommandError(SYNTAX)
    reply = session.reply
    zset = session.db.lookup_zset(argv[1], False)
    if zset is None:
        reply.null()
        return
    score = zset.score(argv[2])
    other = zset.score(argv[3])
    if score != score or other != other:
        reply.null()
        return
    one = bits_of(score)
    two = bits_of(other)
    metres = distance(longitude_of(one), latitude_of(one), longitude_of(two), latitude_of(two))
    reply.bulk(distance_text(metres / unit_m, session.limits.compat))


# -- searching ------------------------------------------------------------------------------------------------


@final
@mypyc_attr(acyclic=True)
class Found:
    """The members inside a shape, in the order in which they were found."""

    def __init__(self) -> None:
        self.members: list[bytes] = []
        self.scores: vec[float] = vec[float]()
        self.distances_m: vec[float] = vec[float]()

    def add(self, member: bytes, score: float, distance_m: float) -> None:
        self.members.append(member)
        self.scores = append(self.scores, score)
        self.distances_m = append(self.distances_m, distance_m)

    def search(self, zset: ZSet, shape: Shape, limit: i64) -> None:
        """Collect the members of a sorted set inside the shape, at most `limit` if that is above 0."""
        shape.prepare()
        cover = CellRanges(shape)
        i: i64 = 0
        while i < len(cover.lows):
            if limit > 0 and len(self.members) >= limit:
                break
            low = cover.lows[i]
            high = cover.highs[i]
            if zset.table is None:
                self.search_packed(zset, low, high, shape, limit)
            else:
                self.search_large(ScoreCursor(zset.index, low), high, shape, limit)
            i += 1

    def search_large(self, cursor: ScoreCursor, high: float, shape: Shape, limit: i64) -> None:
        """Search the members of a large sorted set, from the cursor up to the score `high`."""
        while cursor.next_near(shape, high):
            if shape.holds(cursor.score):
                self.add(cursor.member(), cursor.score, shape.distance_m)
                if limit > 0 and len(self.members) >= limit:
                    return

    def search_packed(self, zset: ZSet, low: float, high: float, shape: Shape, limit: i64) -> None:
        """Search the members of a small sorted set between two scores."""
        pairs = zset.pairs
        position = cut_packed(pairs, low, False)[1]
        while position >= 0:
            score = score_of_pair(pairs, position)
            if score >= high:
                return
            if shape.is_near(score) and shape.holds(score):
                self.add(listpack.element_at(pairs, position), score, shape.distance_m)
                if limit > 0 and len(self.members) >= limit:
                    return
            position = next_pair(pairs, position)

    def in_order(self, sort: i64, count: i64) -> vec[i64]:
        """The positions of up to `count` results by distance (sort -1: farthest first; 0: as found)."""
        size: i64 = len(self.members)
        order = first_positions(size)
        if sort != 0:
            keys = self.distances_m if sort > 0 else vec[float]([-metres for metres in self.distances_m])
            if 0 < count < size:
                sort_first(keys, order, count)
            else:
                sort_all(keys, order, first_positions(size), 0, size)
        return order[:count] if 0 < count < size else order


_RADIUS: Final = 0  # GEORADIUS
_RADIUS_MEMBER: Final = 1  # GEORADIUSBYMEMBER
_SEARCH: Final = 2  # GEOSEARCH, GEOSEARCHSTORE


@final
@mypyc_attr(acyclic=True)
class Search:
    """The arguments of a search. As in Redis and Valkey, the source key is looked up before parsing."""

    def __init__(self, session: Session, kind: i64, may_store: bool, zset: ZSet | None) -> None:
        self.has_polygons: bool = session.limits.compat.geo_polygons or session.state.is_replaying()
        self.session: Session = session
        self.kind: i64 = kind
        self.may_store: bool = may_store
        self.zset: ZSet | None = zset
        self.shape: Shape = Shape()
        self.has_center: bool = False
        self.from_member: bool = False
        self.has_shape: bool = False
        self.with_distance: bool = False
        self.with_hash: bool = False
        self.with_coordinates: bool = False
        self.any: bool = False
        self.sort: i64 = 0
        self.count: i64 = 0
        self.store_key: bytes | None = None
        self.stores_distance: bool = False

    def set_member(self, member: bytes) -> None:
        """Centre the search on a member; does nothing if the source key does not exist."""
        if self.zset is None:
            return
        score = self.zset.score(member)
        if score != score:
            raise CommandError(
                b"ERR member " + quoted(member) + b" does not exist"
                if self.session.limits.compat.names_missing_geo_member
                else _NO_MEMBER
            )
        bits = bits_of(score)
        self.shape.longitude = longitude_of(bits)
        self.shape.latitude = latitude_of(bits)

    def set_center(self, longitude: bytes, latitude: bytes) -> None:
        self.shape.longitude, self.shape.latitude = parse_coordinates(self.session, longitude, latitude)

    def set_radius(self, radius: bytes, unit: bytes) -> None:
        self.shape.radius = double_argument(self.session, radius, _NO_RADIUS)
        if self.shape.radius < 0.0:
            raise CommandError(_NEGATIVE_RADIUS)
        self.shape.unit_m = parse_unit(unit)
        self.shape.is_box = False

    def set_box(self, width: bytes, height: bytes, unit: bytes) -> None:
        self.shape.width = double_argument(self.session, width, _NO_WIDTH)
        self.shape.height = double_argument(self.session, height, _NO_HEIGHT)
        if self.shape.width < 0.0 or self.shape.height < 0.0:
            raise CommandError(_NEGATIVE_SIDE)
        self.shape.unit_m = parse_unit(unit)
        self.shape.is_box = True

    def parse(self, argv: list[bytes], first: i64) -> None:
        """Parse the options from argv[first] on; raises CommandError."""
        size: i64 = len(argv)
        i: i64 = first
        while i < size:
            word = upper(argv[i])
            following: i64 = size - i - 1
            if word == b"WITHDIST":
                self.with_distance = True
            elif word == b"WITHHASH":
                self.with_hash = True
            elif word == b"WITHCOORD":
                self.with_coordinates = True
            elif word == b"ANY":
                self.any = True
            elif word == b"ASC":
                self.sort = 1
            elif word == b"DESC":
                self.sort = -1
            elif word == b"COUNT" and following >= 1:
                self.count = integer_argument(argv[i + 1])
                if self.count <= 0:
                    raise CommandError(_COUNT_NOT_POSITIVE)
                i += 1
            else:
                taken: i64 = 0
                if self.kind == _SEARCH:
                    taken = self.parse_search_option(argv, i, word, following)
                elif self.may_store and following >= 1 and (word == b"STORE" or word == b"STOREDIST"):
                    self.store_key = argv[i + 1]
                    self.stores_distance = word == b"STOREDIST"
                    taken = 2
                if taken == 0:
                    raise CommandError(SYNTAX)
                i += taken - 1
            i += 1

    def parse_search_option(self, argv: list[bytes], at: i64, word: bytes, following: i64) -> i64:
        """Parse an option specific to GEOSEARCH and GEOSEARCHSTORE; returns the arguments consumed (0: invalid)."""
        is_shape_known: bool = self.has_shape
        if word == b"STOREDIST" and self.store_key is not None:
            self.stores_distance = True
            return 1
        if word == b"BYPOLYGON" and following >= 2 and self.has_polygons:
            if not self.shape.vertices and (self.has_center or is_shape_known):
                return 0
            self.shape.set_polygon(parse_vertices(self.session, argv[at + 1 :]))
            self.has_center = self.has_shape = True
            return 2 + 2 * len(self.shape.vertices)
        if self.shape.vertices:
            return 0
        if word == b"FROMMEMBER" and following >= 1 and (not self.has_center or self.from_member):
            self.set_member(argv[at + 1])
            self.has_center = True
            self.from_member = True
            return 2
        if word == b"FROMLONLAT" and following >= 2 and not self.from_member:
            self.set_center(argv[at + 1], argv[at + 2])
            self.has_center = True
            return 3
        if word == b"BYRADIUS" and following >= 2 and not (is_shape_known and self.shape.is_box):
            self.set_radius(argv[at + 1], argv[at + 2])
            self.has_shape = True
            return 3
        if word == b"BYBOX" and following >= 3 and not (is_shape_known and not self.shape.is_box):
            self.set_box(argv[at + 1], argv[at + 2], argv[at + 3])
            self.has_shape = True
            return 4
        return 0

    def check(self, name: bytes) -> None:
        """Raise where options contradict each other."""
        if self.store_key is not None and (self.with_distance or self.with_hash or self.with_coordinates):
            what = b"GEOSEARCHSTORE" if self.kind == _SEARCH else b"STORE option in GEORADIUS"
            raise CommandError(b"ERR " + what + _NOT_WITH_STORE)
        if not self.has_center:
            raise CommandError(b"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + name)
        if not self.has_shape:
            shapes = b"BYRADIUS, BYBOX and BYPOLYGON" if self.has_polygons else b"BYRADIUS and BYBOX"
            raise CommandError(b"ERR exactly one of " + shapes + b" can be specified for " + name)
        if self.any and self.count == 0:
            raise CommandError(_ANY_WITHOUT_COUNT)


def georadius(session: Session, argv: list[bytes]) -> None:
    """GEORADIUS key longitude latitude radius unit [WITHCOORD] ... [STORE key | STOREDIST key]"""
    radius_around_point(session, argv, True)


def georadius_ro(session: Session, argv: list[bytes]) -> None:
    """GEORADIUS_RO key longitude latitude radius unit [WITHCOORD] ..."""
    radius_around_point(session, argv, False)


def radius_around_point(session: Session, argv: list[bytes], may_store: bool) -> None:
    search = Search(session, _RADIUS, may_store, session.db.lookup_zset(argv[1], False))
    search.set_center(argv[2], argv[3])
    search.set_radius(argv[4], argv[5])
    run_radius(session, argv, search, 6)


def georadiusbymember(session: Session, argv: list[bytes]) -> None:
    """GEORADIUSBYMEMBER key member radius unit [WITHCOORD] ... [STORE key | STOREDIST key]"""
    radius_around_member(session, argv, True)


def georadiusbymember_ro(session: Session, argv: list[bytes]) -> None:
    """GEORADIUSBYMEMBER_RO key member radius unit [WITHCOORD] ..."""
    radius_around_member(session, argv, False)


def radius_around_member(session: Session, argv: list[bytes], may_store: bool) -> None:
    zset = session.db.lookup_zset(argv[1], False)
    search = Search(session, _RADIUS_MEMBER, may_store, zset)
    if zset is not None:
        search.set_member(argv[2])
        search.set_radius(argv[3], argv[4])
    run_radius(session, argv, search, 5)


def run_radius(session: Session, argv: list[bytes], search: Search, first: i64) -> None:
    search.has_center = True
    search.has_shape = True
    search.parse(argv, first)
    search.check(argv[0])
    answer_search(session, search, b"georadiusstore")


def geosearch(session: Session, argv: list[bytes]) -> None:
    """GEOSEARCH key FROMMEMBER member | FROMLONLAT x y BYRADIUS radius unit | BYBOX width height unit ..."""
    search = Search(session, _SEARCH, False, session.db.lookup_zset(argv[1], False))
    search.parse(argv, 2)
    search.check(argv[0])
    answer_search(session, search, b"")


def geosearchstore(session: Session, argv: list[bytes]) -> None:
    """GEOSEARCHSTORE destination source FROMMEMBER ... BYRADIUS ... [STOREDIST]"""
    search = Search(session, _SEARCH, True, session.db.lookup_zset(argv[2], False))
    search.store_key = argv[1]
    search.parse(argv, 3)
    search.check(argv[0])
    answer_search(session, search, b"geosearchstore")


def answer_search(session: Session, search: Search, event: bytes) -> None:
    found = Found()
    order = vec[i64]()
    if search.zset is not None:
        found.search(search.zset, search.shape, search.count if search.any else i64(0))
        sort: i64 = search.sort
        if search.count > 0 and sort == 0 and not search.any:
            sort = 1
        order = found.in_order(sort, search.count)
    if search.store_key is None:
        reply_found(session, search, found, order)
    else:
        store_found(session, search, found, order, search.store_key, event)


def reply_found(session: Session, search: Search, found: Found, order: vec[i64]) -> None:
    reply = session.reply
    compat: Compat = session.limits.compat
    width: i64 = 1
    if search.with_distance:
        width += 1
    if search.with_hash:
        width += 1
    if search.with_coordinates:
        width += 1
    if width == 1:
        reply.array(len(order))
        for at in order:
            reply.bulk(found.members[at])
        return
    reply.array(len(order))
    for at in order:
        reply.array(width)
        reply.bulk(found.members[at])
        if search.with_distance:
            reply.bulk(distance_text(found.distances_m[at] / search.shape.unit_m, compat))
        bits = bits_of(found.scores[at])
        if search.with_hash:
            reply.integer(bits)
        if search.with_coordinates:
            reply_coordinates(reply, bits)


def store_found(
    session: Session, search: Search, found: Found, order: vec[i64], key: bytes, event: bytes
) -> None:
    """Store the results at `key`, or delete it if there are none; reply with their count."""
    members: list[bytes] = []
    scores: list[float] = []
    for at in order:
        members.append(found.members[at])
        if search.stores_distance:
            scores.append(found.distances_m[at] / search.shape.unit_m)
        else:
            scores.append(found.scores[at])
    if len(members) > 0:
        session.put(key, ZSet.from_entries(members, scores, session.limits), NOTIFY_ZSET, event, len(members))
    elif session.db.delete_any(key):
        session.changed(key, NOTIFY_GENERIC, b"del")
    session.reply.integer(len(members))


_READ: Final = (KeySpec("RO access", index=1),)
_ADD: Final = (KeySpec("RW update", index=1),)
_STORE: Final = (KeySpec("OW update", index=1), KeySpec("RO access", index=2))
_RADIUS_KEYS: Final = (
    KeySpec("RO access", index=1),
    KeySpec("OW update", keyword=b"STORE", start_from=6),
    KeySpec("OW update", keyword=b"STOREDIST", start_from=6),
)
_RADIUS_MEMBER_KEYS: Final = (
    KeySpec("RO access", index=1),
    KeySpec("OW update", keyword=b"STORE", start_from=5),
    KeySpec("OW update", keyword=b"STOREDIST", start_from=5),
)

COMMANDS: Final = (
    Command(b"geoadd", geoadd, -5, "write denyoom", "geo", _ADD),
    Command(b"geopos", geopos, -2, "readonly", "geo", _READ),
    Command(b"geodist", geodist, -4, "readonly", "geo", _READ),
    Command(b"geohash", geohash, -2, "readonly", "geo", _READ),
    Command(b"geosearch", geosearch, -7, "readonly", "geo", _READ),
    Command(b"geosearchstore", geosearchstore, -8, "write denyoom", "geo", _STORE),
    Command(
        b"georadius", georadius, -6, "write denyoom", "geo", _RADIUS_KEYS, key_finder=georadius_keys
    ),
    Command(b"georadius_ro", georadius_ro, -6, "readonly", "geo", _READ),
    Command(
        b"georadiusbymember", georadiusbymember, -5, "write denyoom", "geo", _RADIUS_MEMBER_KEYS,
        key_finder=georadiusbymember_keys,
    ),
    Command(b"georadiusbymember_ro", georadiusbymember_ro, -5, "readonly", "geo", _READ),
)  # fmt: skip
