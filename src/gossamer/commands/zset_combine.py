"""Unions, intersections and differences of sorted sets. A plain set may be an input; its members have score 1."""

from typing import Final, final

from librt.strings import BytesWriter, read_f64_le
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import hash_of, lent, list_with_room, push, upper
from gossamer.base.numbers import NotANumber, to_int64
from gossamer.commands.arguments import double_argument
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.commands.zset_ranges import reply_scored, store_result
from gossamer.datatypes.packed_table import (
    PackedTable,
    common_keys,
    have_similar_sizes,
    keys_by_presence,
    keys_in,
    prefetch_buckets,
)
from gossamer.datatypes.sets import Set
from gossamer.datatypes.zsets import NO_SCORE, ZSet, order_of, picked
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

    def entries(self) -> tuple[list[bytes], vec[float]]:
        """Every member and its score."""
        if self.zset is not None:
            return self.zset.entries()
        members: list[bytes] = [] if self.plain is None else self.plain.members()
        return members, vec[float]([1.0] * len(members))

    def collect_members(self, members: list[bytes]) -> None:
        if self.zset is not None:
            self.zset.collect_members(0, self.length, members)
        elif self.plain is not None:
            members.extend(self.plain.members())

    def collect_part(self, done: i64, members: list[bytes]) -> i64:
        """Append a batch of members from the cursor `done` (first 0); returns the next cursor (0: end)."""
        if self.zset is not None:
            self.zset.collect_members(done, _PART_MEMBERS, members)
            return done + _PART_MEMBERS if done + _PART_MEMBERS < self.length else i64(0)
        table = self.table
        if table is None:
            self.collect_members(members)
            return 0
        keys_in(table, done, members)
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
        members, scores = self.entries()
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

    def scores_of(self, members: list[bytes]) -> vec[float]:
        """score() of each member."""
        size: i64 = len(members)
        if self.hashed is None and self.is_slow_to_search(size):
            self.hash_members()
        scores = vec[float]([0.0] * size)
        prefetched: i64 = 0
        for i in range(size):
            if i == prefetched:
                prefetched = prefetch_buckets(self.table, members, i, 1)
            scores[i] = self.score(lent(members[i]))
        return scores


def find_source(session: Session, key: bytes) -> Source:
    value = session.db.lookup_read(key)
    if value is None:
        return Source(None, None)
    if isinstance(value, ZSet):
        return Source(value, None)
    if isinstance(value, Set):
        if value.scheduled_ms != 0 and not session.db.field_expiry.outlasts_expiry(key, value):
            return Source(None, None)
        if value.expiring() > 0 and not session.state.is_replaying():
            raise CommandError(b"ERR a set with expiring members cannot be an input of a sorted set command")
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
        self.scores: vec[float] = vec[float]()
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

    def weighted(self, source: Source, score: float) -> float:
        return source.weight * (1.0 if self.aggregate == COUNT else score)

    def unite(self) -> None:
        most: i64 = 0
        for source in self.sources:
            most = max(most, source.length)
        members = list_with_room(most)
        scores = vec[float]()
        slots = vec[i64]()
        for source in self.smallest_first():
            names, values = source.entries()
            needed: i64 = len(members) + len(names)
            if needed > len(scores):
                scores = resized(scores, 2 * max(needed - len(names), most))
                slots = slots_of(members, len(scores))
            for i in range(i64(len(names))):
                value = number(self.weighted(source, values[i]))
                slot = slot_for(slots, members, lent(names[i]))
                position = slots[slot]
                if position >= 0:
                    scores[position] = aggregated(self.aggregate, scores[position], value)
                else:
                    slots[slot] = len(members)
                    scores[len(members)] = value
                    push(members, names[i])
        self.members = members
        self.scores = resized(scores, len(members))

    def intersect(self) -> None:
        sources = self.smallest_first()
        first = sources[0]
        done: i64 = 2 if len(sources) > 1 and can_compare_buckets(first, sources[1]) else 1
        if done == 2:
            members, scores = self.intersect_tables(first, sources[1])
        else:
            members, scores = first.entries()
            for i in range(i64(len(members))):
                scores[i] = number(self.weighted(first, scores[i]))
        for source in sources[done:]:
            others = source.scores_of(members)
            common = list_with_room(len(members))
            for i in range(i64(len(members))):
                other = others[i]
                if other == other:
                    scores[len(common)] = aggregated(self.aggregate, scores[i], self.weighted(source, other))
                    push(common, members[i])
            members = common
        self.members = members
        self.scores = resized(scores, len(members))

    def intersect_tables(self, first: Source, second: Source) -> tuple[list[bytes], vec[float]]:
        """The intersection of two large sorted sets. It copies no member that only one of them has, and hashes none."""
        assert first.table is not None and second.table is not None
        words = BytesWriter()
        members = keys_by_presence(first.table, second.table, True, first.length, words)
        pairs = words.getvalue()
        scores = vec[float]([0.0] * len(members))
        for i in range(i64(len(members))):
            own = number(self.weighted(first, read_f64_le(pairs, 16 * i)))
            scores[i] = aggregated(self.aggregate, own, self.weighted(second, read_f64_le(pairs, 16 * i + 8)))
        return members, scores

    def count_common(self) -> i64:
        """The size of the intersection, up to the limit. Two hash tables are compared bucket by bucket."""
        sources = self.smallest_first()
        members: list[bytes] = []
        if self.limit == 0:
            small = sources[0].table
            large = sources[1].table if len(sources) > 1 else None
            if small is not None and large is not None:
                return count_in_all(common_keys(small, large), sources, 2)
            sources[0].collect_members(members)
            return count_in_all(members, sources, 1)
        count: i64 = 0
        done: i64 = 0
        while count < self.limit:
            members.clear()
            done = sources[0].collect_part(done, members)
            count += count_in_all(members, sources, 1)
            if done == 0:
                break
        return min(count, self.limit)

    def subtract(self) -> None:
        """Compute the difference. An input much smaller than the first is read once, not searched for each member."""
        members, scores = self.sources[0].entries()
        removed: list[bytes] = []
        for source in self.sources[1:]:
            if 2 * source.length < len(members):
                source.collect_members(removed)
            else:
                members = without_found(members, scores, source.scores_of(members))
        if removed:
            gone = set(removed)
            found = vec[float]([0.0] * len(members))
            for i in range(i64(len(members))):
                if members[i] not in gone:
                    found[i] = NO_SCORE
            members = without_found(members, scores, found)
        self.members = members
        self.scores = resized(scores, len(members))


def can_compare_buckets(small: Source, large: Source) -> bool:
    if small.zset is None or large.zset is None or small.table is None or large.table is None:
        return False
    return have_similar_sizes(small.table, large.table)


def without_found(members: list[bytes], scores: vec[float], found: vec[float]) -> list[bytes]:
    """The members for which `found` has NO_SCORE. Their scores move to the same indexes of `scores`."""
    kept = list_with_room(len(members))
    for i in range(i64(len(members))):
        if found[i] != found[i]:
            scores[len(kept)] = scores[i]
            push(kept, members[i])
    return kept


def count_in_all(members: list[bytes], sources: list[Source], first: i64) -> i64:
    """How many of the members are in all inputs from `first` on."""
    for at in range(first, i64(len(sources))):
        scores = sources[at].scores_of(members)
        members = [members[i] for i in range(i64(len(members))) if scores[i] == scores[i]]
    return len(members)


def resized(scores: vec[float], size: i64) -> vec[float]:
    """A copy that is cut, or filled up with zeros."""
    result = vec[float]([0.0] * size)
    for i in range(min(size, i64(len(scores)))):
        result[i] = scores[i]
    return result


def slots_of(members: list[bytes], room: i64) -> vec[i64]:
    """An open-addressed table of the members' indexes (-1: free), which `room` members fill at most half.

    A dict would make an object of each index, and grow in many steps.
    """
    size: i64 = 2
    while size < 2 * room:
        size *= 2
    slots = vec[i64]([-1] * size)
    for i in range(i64(len(members))):
        slots[slot_for(slots, members, lent(members[i]))] = i
    return slots


def slot_for(slots: vec[i64], members: list[bytes], member: bytes) -> i64:
    """The slot with the member's index, or the free one where that belongs."""
    hashed = hash_of(member)
    mask: i64 = len(slots) - 1
    slot = hashed & mask
    while slots[slot] >= 0:
        if hash_of(members[slots[slot]]) == hashed and members[slots[slot]] == member:
            break
        slot = (slot + 1) & mask
    return slot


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
    order = order_of(combination.members, combination.scores)
    members = picked(combination.members, order)
    if combination.with_scores:
        reply_scored(session.reply, members, [combination.scores[i] for i in order])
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
