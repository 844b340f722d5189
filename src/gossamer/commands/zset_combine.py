"""Unions, intersections and differences of sorted sets. A plain set may be an input; its members have score 1."""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import NotANumber, to_int64
from gossamer.commands.arguments import double_argument
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.commands.zset_ranges import reply_scored, store_result
from gossamer.datatypes.packed_table import PackedTable, common_keys, keys_in
from gossamer.datatypes.sets import Set
from gossamer.datatypes.zsets import NO_SCORE, ZSet, in_order
from gossamer.resp.errors import NOT_INTEGER, SYNTAX, WRONGTYPE

_NO_WEIGHT: Final = b"ERR weight value is not a float"
_NO_LIMIT: Final = b"ERR LIMIT can't be negative"
_PART_MEMBERS: Final = 16  # members read per batch when LIMIT may end the intersection early
_FEW_SEARCHES: Final = 16

UNION: Final = 0
INTERSECTION: Final = 1
DIFFERENCE: Final = 2

SUM: Final = 0
MINIMUM: Final = 1
MAXIMUM: Final = 2
COUNT: Final = 3  # a sum in which every score counts as 1


@final
@mypyc_attr(acyclic=True)
class Source:
    """One input: a sorted set, a set, or nothing."""

    def __init__(self, zset: ZSet | None, plain: Set | None) -> None:
        self.zset: ZSet | None = zset
        self.plain: Set | None = plain
        self.hashed: dict[bytes, float] | None = None  # a copy of a listpack input, for faster lookups
        self.weight: float = 1.0
        self.length: i64 = 0
        self.table: PackedTable | None = None  # None for a listpack or intset
        if zset is not None:
            self.table = zset.table
            self.length = zset.length()
        elif plain is not None:
            self.table = plain.table
            self.length = plain.length()

    def collect(self, members: list[bytes], scores: list[float]) -> None:
        """Append every member and its score."""
        if self.zset is not None:
            self.zset.collect(0, self.length, members, scores)
        elif self.plain is not None:
            for member in self.plain.members():
                members.append(member)
                scores.append(1.0)

    def collect_members(self, members: list[bytes]) -> None:
        if self.zset is not None:
            self.zset.collect_members(0, self.length, members)
        elif self.plain is not None:
            members.extend(self.plain.members())

    def collect_part(self, done: i64, members: list[bytes], scores: list[float]) -> i64:
        """Append a batch of members and scores from the cursor `done` (first 0); returns the next cursor (0: end)."""
        if self.zset is not None:
            self.zset.collect(done, _PART_MEMBERS, members, scores)
            return done + _PART_MEMBERS if done + _PART_MEMBERS < self.length else i64(0)
        table = self.table
        if table is None:
            self.collect(members, scores)
            return 0
        keys_in(table, done, members)
        while len(scores) < len(members):
            scores.append(1.0)
        return done + 1 if done + 1 < table.bucket_count() else i64(0)

    def is_slow_to_search(self, searches: i64) -> bool:
        """Whether this input is a listpack that is worth copying to a dict for this number of lookups."""
        if self.zset is not None:
            return searches > _FEW_SEARCHES and self.zset.table is None
        return (
            searches > _FEW_SEARCHES
            and self.plain is not None
            and self.plain.table is None
            and not self.plain.is_intset
        )

    def hash_members(self) -> None:
        members: list[bytes] = []
        scores: list[float] = []
        self.collect(members, scores)
        hashed: dict[bytes, float] = {}
        for i in range(len(members)):
            hashed[members[i]] = scores[i]
        self.hashed = hashed

    def score(self, member: bytes) -> float:
        """The score of a member, NO_SCORE where it is not there."""
        if self.hashed is not None:
            return self.hashed.get(member, NO_SCORE)
        if self.zset is not None:
            return self.zset.score(member)
        if self.plain is not None and self.plain.contains(member):
            return 1.0
        return NO_SCORE


def find_source(session: Session, key: bytes) -> Source:
    value = session.db.lookup_read(key)
    if value is None:
        return Source(None, None)
    if isinstance(value, ZSet):
        return Source(value, None)
    if isinstance(value, Set):
        return Source(None, value)
    raise CommandError(WRONGTYPE)


@final
@mypyc_attr(acyclic=True)
class Combination:
    """The arguments of one command, from numkeys at argv[numkeys_at] on, with its inputs looked up."""

    def __init__(
        self, session: Session, argv: list[bytes], numkeys_at: i64, operation: i64, stores: bool, counts: bool
    ) -> None:
        """Parse the arguments; raises CommandError. `stores` is set for the STORE forms, `counts` for ZINTERCARD."""
        self.operation: i64 = operation
        self.aggregate: i64 = SUM
        self.with_scores: bool = False
        self.limit: i64 = 0
        self.sources: list[Source] = []
        self.members: list[bytes] = []  # the result, in no order
        self.scores: list[float] = []
        size: i64 = len(argv)
        keys: i64 = self.parse_key_count(argv, numkeys_at)
        i: i64 = numkeys_at + 1
        while i <= numkeys_at + keys:
            self.sources.append(find_source(session, argv[i]))
            i += 1
        may_weigh = operation != DIFFERENCE and not counts
        while i < size:
            word = upper(argv[i])
            left: i64 = size - i
            if word == b"WEIGHTS" and may_weigh and left > keys:
                self.parse_weights(session, argv, i + 1)
                i += keys + 1
            elif word == b"AGGREGATE" and may_weigh and left > 1:
                self.aggregate = parse_aggregate(session, argv[i + 1])
                i += 2
            elif word == b"WITHSCORES" and not stores and not counts:
                self.with_scores = True
                i += 1
            elif word == b"LIMIT" and counts and left > 1:
                self.limit = parse_limit(argv[i + 1])
                i += 2
            else:
                raise CommandError(SYNTAX)

    def parse_key_count(self, argv: list[bytes], numkeys_at: i64) -> i64:
        try:
            keys: i64 = to_int64(argv[numkeys_at])
        except NotANumber:
            raise CommandError(NOT_INTEGER) from None
        if keys < 1:
            name = argv[0].lower()
            raise CommandError(b"ERR at least 1 input key is needed for '" + name + b"' command")
        if keys > len(argv) - numkeys_at - 1:
            raise CommandError(SYNTAX)
        return keys

    def parse_weights(self, session: Session, argv: list[bytes], first: i64) -> None:
        i: i64 = first
        for source in self.sources:
            source.weight = double_argument(session, argv[i], _NO_WEIGHT)
            i += 1

    # -- results ------------------------------------------------------------------------------------------

    def compute(self) -> None:
        """Fill `members` and `scores`."""
        if self.operation == UNION:
            self.unite()
        elif self.operation == INTERSECTION:
            self.intersect()
        else:
            self.subtract()

    def smallest_first(self) -> list[Source]:
        """The inputs by ascending size. Scores are aggregated in this order, which affects how sums are rounded."""
        sources = self.sources
        if len(sources) == 2:
            return [sources[1], sources[0]] if sources[1].length < sources[0].length else sources
        order = [(int(sources[i].length), i) for i in range(len(sources))]
        order.sort()
        return [sources[i] for _, i in order]

    def unite(self) -> None:
        positions: dict[bytes, int] = {}
        members = self.members
        scores = self.scores
        for source in self.smallest_first():
            names: list[bytes] = []
            values: list[float] = []
            source.collect(names, values)
            for i in range(len(names)):
                name = names[i]
                value = number(source.weight * (1.0 if self.aggregate == COUNT else values[i]))
                position = positions.setdefault(name, len(members))
                if position < len(members):
                    scores[position] = aggregated(self.aggregate, scores[position], value)
                else:
                    members.append(name)
                    scores.append(value)

    def intersect(self) -> None:
        sources = self.smallest_first()
        names: list[bytes] = []
        values: list[float] = []
        if self.limit == 0:
            for source in sources[1:]:
                if source.is_slow_to_search(sources[0].length):
                    source.hash_members()
            sources[0].collect(names, values)
            self.add_common(sources, names, values)
            return
        done: i64 = 0
        while len(self.members) < self.limit:
            done = sources[0].collect_part(done, names, values)
            self.add_common(sources, names, values)
            if done == 0:
                return
            names.clear()
            values.clear()

    def count_common(self) -> i64:
        """The size of the intersection, up to the limit. Two hash tables are compared bucket by bucket."""
        sources = self.smallest_first()
        small = sources[0].table
        large = sources[-1].table
        if self.limit == 0 and len(sources) == 2 and small is not None and large is not None:
            return len(common_keys(small, large))
        self.intersect()
        return len(self.members)

    def add_common(self, sources: list[Source], names: list[bytes], values: list[float]) -> None:
        """Add those members of the first source that all others have, up to the limit."""
        i: i64 = 0
        while i < len(names):
            name = names[i]
            value = number(sources[0].weight * (1.0 if self.aggregate == COUNT else values[i]))
            j: i64 = 1
            while j < len(sources):
                other = sources[j].score(name)
                if other != other:
                    break
                if self.aggregate == COUNT:
                    other = 1.0
                value = aggregated(self.aggregate, value, other * sources[j].weight)
                j += 1
            if j == len(sources):
                self.members.append(name)
                self.scores.append(value)
                if len(self.members) == self.limit:
                    return
            i += 1

    def subtract(self) -> None:
        """Compute the difference. An input much smaller than the first is read once, not searched for each member."""
        first = self.sources[0]
        removed: list[bytes] = []
        searched: list[Source] = []
        for source in self.sources[1:]:
            if 2 * source.length < first.length or source.is_slow_to_search(first.length):
                source.collect_members(removed)
            else:
                searched.append(source)
        gone = set(removed)
        names: list[bytes] = []
        values: list[float] = []
        first.collect(names, values)
        for i in range(len(names)):
            name = names[i]
            if name not in gone and not is_in_any(searched, name):
                self.members.append(name)
                self.scores.append(values[i])


def is_in_any(sources: list[Source], member: bytes) -> bool:
    for source in sources:
        score = source.score(member)
        if score == score:
            return True
    return False


def number(value: float) -> float:
    """The value, but 0 for NaN (an infinite score with weight 0)."""
    return value if value == value else 0.0


def aggregated(how: i64, old: float, value: float) -> float:
    if how == SUM or how == COUNT:
        return number(old + value)
    if how == MINIMUM:
        return value if value < old else old
    return value if value > old else old


def parse_aggregate(session: Session, argument: bytes) -> i64:
    word = upper(argument)
    if word == b"SUM":
        return SUM
    if word == b"MIN":
        return MINIMUM
    if word == b"MAX":
        return MAXIMUM
    if word == b"COUNT" and (session.limits.compat.aggregate_count or session.state.is_replaying()):
        return COUNT
    raise CommandError(SYNTAX)


def parse_limit(argument: bytes) -> i64:
    try:
        limit: i64 = to_int64(argument)
    except NotANumber:
        raise CommandError(_NO_LIMIT) from None
    if limit < 0:
        raise CommandError(_NO_LIMIT)
    return limit


# -- the commands -----------------------------------------------------------------------------------------


def zunion(session: Session, argv: list[bytes]) -> None:
    """ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"""
    reply_combination(session, argv, UNION)


def zinter(session: Session, argv: list[bytes]) -> None:
    """ZINTER numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"""
    reply_combination(session, argv, INTERSECTION)


def zdiff(session: Session, argv: list[bytes]) -> None:
    """ZDIFF numkeys key [key ...] [WITHSCORES]"""
    reply_combination(session, argv, DIFFERENCE)


def reply_combination(session: Session, argv: list[bytes], operation: i64) -> None:
    combination = Combination(session, argv, 1, operation, False, False)
    combination.compute()
    members, scores = in_order(combination.members, combination.scores)
    if combination.with_scores:
        reply_scored(session.reply, members, scores)
    else:
        session.reply.bulk_array(members)


def zunionstore(session: Session, argv: list[bytes]) -> None:
    """ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"""
    store_combination(session, argv, UNION, b"zunionstore")


def zinterstore(session: Session, argv: list[bytes]) -> None:
    """ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"""
    store_combination(session, argv, INTERSECTION, b"zinterstore")


def zdiffstore(session: Session, argv: list[bytes]) -> None:
    """ZDIFFSTORE destination numkeys key [key ...]"""
    store_combination(session, argv, DIFFERENCE, b"zdiffstore")


def store_combination(session: Session, argv: list[bytes], operation: i64, event: bytes) -> None:
    combination = Combination(session, argv, 2, operation, True, False)
    combination.compute()
    store_result(session, argv[1], combination.members, combination.scores, event)


def zintercard(session: Session, argv: list[bytes]) -> None:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]"""
    combination = Combination(session, argv, 1, INTERSECTION, False, True)
    session.reply.integer(combination.count_common())


_READ_COUNTED: Final = (KeySpec("RO access", 1, count_at=0, first=1),)
_STORE_COUNTED: Final = (KeySpec("OW update", 1), KeySpec("RO access", 2, count_at=0, first=1))

COMMANDS: Final = (
    Command(b"zunion", zunion, -3, "readonly", "sortedset", _READ_COUNTED),
    Command(b"zinter", zinter, -3, "readonly", "sortedset", _READ_COUNTED),
    Command(b"zdiff", zdiff, -3, "readonly", "sortedset", _READ_COUNTED),
    Command(b"zunionstore", zunionstore, -4, "write denyoom", "sortedset", _STORE_COUNTED),
    Command(b"zinterstore", zinterstore, -4, "write denyoom", "sortedset", _STORE_COUNTED),
    Command(b"zdiffstore", zdiffstore, -4, "write denyoom", "sortedset", _STORE_COUNTED),
    Command(b"zintercard", zintercard, -3, "readonly", "sortedset", _READ_COUNTED),
)
