"""Sorted sets: members with scores, ordered by score and then by the member's bytes.

Owns the forms and the switches between them; knows no keys and no clients.

    packed   one listpack: member, score, member, score ... in order; a score that is a whole number is stored
             there as an integer, any other as the text that the server of `limits.compat` prints
    compact  the same listpack, for a few members that Redis would keep in a skiplist; reported as `skiplist`
    large    a PackedTable (member -> score, f64 little-endian) and a ScoreIndex (the order)

Every range is a range of ranks here (0 is the lowest): `cut` turns a score or a member into a rank.

Invariants: exactly one form holds the members; in the large form table and index hold the same pairs; no
score is NaN. A sorted set that became large is reported as large from then on.
"""

import math
from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, write_f64_le
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.decimals import plain_double
from gossamer.base.intrinsics import (
    double_bits,
    lent,
    list_with_room,
    prefetch_object,
    push,
    store_in_item,
    truncated,
    write_number,
)
from gossamer.base.limits import Limits
from gossamer.base.numbers import format_double, format_double_17, format_int, is_integral_double
from gossamer.datatypes import listpack
from gossamer.datatypes.packed_table import TABLE_BYTES, PackedTable, fill_empty, prefetch_bucket
from gossamer.datatypes.radix_order import first_positions, positions_in_order
from gossamer.datatypes.score_index import (
    AFTER_MEMBER,
    AFTER_SCORE,
    BEFORE_MEMBER,
    BEFORE_SCORE,
    ScoreIndex,
    compare_span,
)
from gossamer.datatypes.value import (
    BYTES_OVERHEAD,
    KIND_OBJECT,
    KIND_ZSET_COMPACT,
    KIND_ZSET_LISTPACK,
    OBJECT_BYTES,
    Value,
    all_fit_compact,
    fits_compact,
    has_few_left,
)

__all__: Final = [
    "ADD_GREATER",
    "ADD_IF_ABSENT",
    "ADD_IF_PRESENT",
    "ADD_INCREMENT",
    "ADD_LESS",
    "AFTER_MEMBER",
    "AFTER_SCORE",
    "BEFORE_MEMBER",
    "BEFORE_SCORE",
    "DID_ADD",
    "DID_NOTHING",
    "DID_UPDATE",
    "IS_NAN",
    "LEFT_SAME",
    "NO_SCORE",
    "ZSet",
    "in_order",
    "order_of",
    "packed_score_text",
    "picked",
]

# Options of ZSet.add, which may be combined: NX XX GT LT INCR of ZADD.
ADD_IF_ABSENT: Final = 1
ADD_IF_PRESENT: Final = 2
ADD_GREATER: Final = 4
ADD_LESS: Final = 8
ADD_INCREMENT: Final = 16

# What ZSet.add did.
DID_NOTHING: Final = 0  # a condition did not hold
LEFT_SAME: Final = 1  # the member has that score already
DID_ADD: Final = 2
DID_UPDATE: Final = 3
IS_NAN: Final = 4  # the increment would have given NaN

NO_SCORE: Final = math.nan  # what ZSet.score returns for a missing member; nothing equals it

# The listpack of a sorted set never passes this size, whatever the thresholds say (Redis: 1 GiB).
MAX_LISTPACK_BYTES: Final = 1 << 30

MANY_MEMBERS: Final = 128  # this many members or more are sorted by radix sort

_STRIDE: Final = 8  # a search in a listpack reads the score of every eighth pair first

EMPTY_INDEX: Final = ScoreIndex()  # shared by every packed sorted set; never filled


def packed_score_text(score: float, compat: Compat) -> bytes:
    """A score as the server of that `compat` formats it for a listpack; zero has no sign there."""
    if is_integral_double(score):
        return format_int(truncated(score))
    if not compat.since_72:
        return format_double_17(score)
    return format_double(score, compat)


def packed_score_at(pairs: bytes, position: i64) -> float:
    if listpack.is_integer_at(pairs, position):
        return float(listpack.integer_at(pairs, position))
    score = plain_double(pairs, listpack.string_start(pairs, position), listpack.string_end(pairs, position))
    return score if score == score else float(listpack.element_at(pairs, position))


def score_of_pair(pairs: bytes, position: i64) -> float:
    return packed_score_at(pairs, position + listpack.entry_bytes(pairs, position))


def cut_packed(pairs: bytes, score: float, takes_equal: bool) -> tuple[i64, i64]:
    """The number of pairs below `score` (`takes_equal`: or equal to it), and the position after them.

    Parsing a score costs more than skipping it, so few are parsed. The ends are checked first, because timestamps are
    usually added at the end and removed from the start.
    """
    position = listpack.first(pairs)
    if position < 0 or not is_before(score_of_pair(pairs, position), score, takes_equal):
        return 0, position
    length: i64 = listpack.count(pairs) >> 1
    if is_before(packed_score_at(pairs, listpack.last(pairs)), score, takes_equal):
        return length, -1
    low: i64 = 0  # the pair at `position`, which is before the cut
    high: i64 = length - 1  # a pair that is not before the cut
    while high - low > 1:
        step: i64 = min((high - low) >> 1, i64(_STRIDE))
        ahead = position
        for _ in range(2 * step):
            ahead += listpack.entry_bytes(pairs, ahead)
        if is_before(score_of_pair(pairs, ahead), score, takes_equal):
            low += step
            position = ahead
        else:
            high = low + step
    return high, next_pair(pairs, position)


def compare_packed(pairs: bytes, position: i64, member: bytes) -> i64:
    """Negative, zero or positive as the member at a position sorts before, equal to or after `member`."""
    if listpack.is_integer_at(pairs, position):
        text = format_int(listpack.integer_at(pairs, position))
        return compare_span(text, 0, len(text), member)
    start = listpack.string_start(pairs, position)
    return compare_span(pairs, start, listpack.string_end(pairs, position) - start, member)


def is_before(entry_score: float, score: float, takes_equal: bool) -> bool:
    return entry_score < score or (takes_equal and entry_score == score)


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class ZSet(Value):
    """The value behind a sorted-set key."""

    def __init__(self, limits: Limits) -> None:
        super().__init__()
        self.limits: Limits = limits
        self.pairs: bytes = listpack.EMPTY  # while packed
        self.table: PackedTable | None = None  # None while packed
        self.index: ScoreIndex = EMPTY_INDEX
        self.compact: bool = False
        self.last_score: float = 0.0  # the score of the member that add() handled last

    @staticmethod
    def from_packed(packed: bytes, limits: Limits) -> ZSet:
        """A sorted set over a valid, ordered listpack from the database, an RDB file or a DUMP payload."""
        value = ZSet(limits)
        value.pairs = packed
        return value

    @staticmethod
    def from_entries(members: list[bytes], scores: list[float], limits: Limits) -> ZSet:
        """A sorted set of distinct members in any order, packed where the thresholds allow it."""
        return ZSet.from_vector(members, vec[float](scores), limits)

    @staticmethod
    def from_vector(members: list[bytes], scores: vec[float], limits: Limits) -> ZSet:
        """from_entries() for scores that are not objects."""
        order = order_of(members, scores)
        value = ZSet(limits)
        value.compact = not value.fits_packed(members)
        few: bool = len(members) <= limits.zset_max_listpack_entries
        if not value.compact or (few and all_fit_compact(len(members), members)):
            value.pairs = encode_pairs(members, scores, order, value)
        else:
            value.fill_large(members, scores, order)
        return value

    # -- the Value interface ------------------------------------------------------------------------------

    def type_name(self) -> bytes:
        return b"zset"

    def encoding(self) -> bytes:
        return b"listpack" if self.table is None and not self.compact else b"skiplist"

    def length(self) -> i64:
        if self.table is None:
            return listpack.count(self.pairs) >> 1
        return self.index.length

    def packed(self) -> bytes | None:
        return self.pairs if self.table is None else None

    def packed_kind(self) -> i64:
        if self.table is not None:
            return KIND_OBJECT
        return KIND_ZSET_COMPACT if self.compact else KIND_ZSET_LISTPACK

    def memory_bytes(self) -> i64:
        table = self.table
        if table is None:
            return OBJECT_BYTES + BYTES_OVERHEAD + len(self.pairs)
        return 3 * OBJECT_BYTES + table.bytes_used + self.index.memory_bytes()

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        if step == 0:
            prefetch_object(self.table, TABLE_BYTES)
            prefetch_object(self.index, OBJECT_BYTES)
        elif len(argv) > 2:
            prefetch_bucket(self.table, step, argv[-1])

    def add_blocks(self, lists: list[list[Any]]) -> None:
        if self.table is not None:
            self.table.add_blocks(lists)
            self.index.add_blocks(lists)

    def detach_lists(self, lists: list[list[Any]]) -> None:
        if self.table is not None:
            self.table.detach_lists(lists)
            self.index.detach_lists(lists)

    def copy(self) -> ZSet:
        """An independent sorted set with the same members."""
        if self.table is None:
            clone = ZSet.from_packed(self.pairs, self.limits)
            clone.compact = self.compact
            return clone
        value = ZSet(self.limits)
        value.table = self.table.copy()
        value.index = self.index.copy()
        return value

    # -- members ------------------------------------------------------------------------------------------

    def score(self, member: bytes) -> float:
        """The score of a member, NO_SCORE (a NaN) when it is not there."""
        table = self.table
        if table is None:
            position = listpack.find(self.pairs, listpack.first(self.pairs), member, 1)
            if position < 0:
                return NO_SCORE
            return packed_score_at(self.pairs, listpack.next_position(self.pairs, position))
        if not table.find(member):
            return NO_SCORE
        return read_f64_le(lent(table.buckets[table.at_bucket]), table.at_payload)

    def rank(self, member: bytes) -> i64:
        """The rank of a member from the lowest score, -1 when it is not there."""
        if self.table is not None:
            score = self.score(member)
            return i64(-1) if score != score else self.index.rank(score, member)
        pairs = self.pairs
        position = listpack.first(pairs)
        rank: i64 = 0
        while position >= 0:
            if listpack.equals_at(pairs, position, member):
                return rank
            position = next_pair(pairs, position)
            rank += 1
        return -1

    def add(self, member: bytes, score: float, options: i64) -> i64:
        """ZADD of one member: returns what it did; `last_score` is the score that the member then has."""
        table = self.table
        position: i64 = -1
        if table is not None:
            if not options & ADD_INCREMENT:
                self.index.prefetch(score)
            found = table.find(member)
        else:
            position = listpack.find(self.pairs, listpack.first(self.pairs), member, 1)
            found = position >= 0
        if not found:
            if options & ADD_IF_PRESENT:
                return DID_NOTHING
            self.last_score = score
            self.insert(member, score)
            return DID_ADD
        if table is not None:
            old = read_f64_le(lent(table.buckets[table.at_bucket]), table.at_payload)
        else:
            old = packed_score_at(self.pairs, listpack.next_position(self.pairs, position))
        self.last_score = old
        if options & ADD_IF_ABSENT:
            return DID_NOTHING
        if options & ADD_INCREMENT:
            score += old
            if score != score:
                return IS_NAN
        if (options & ADD_LESS and score >= old) or (options & ADD_GREATER and score <= old):
            return DID_NOTHING
        self.last_score = score
        if score == old:
            return LEFT_SAME
        if table is not None:
            self.index.move(old, score, member)
            store_in_item(table.buckets, table.at_bucket, table.at_payload, 8, double_bits(score))
        else:
            self.pairs = listpack.delete_at(self.pairs, position, 2)
            self.insert_packed(member, score)
        return DID_UPDATE

    def insert(self, member: bytes, score: float) -> None:
        """Add a member that add() has just not found."""
        table = self.table
        if table is None:
            limits = self.limits
            if len(member) > limits.zset_max_listpack_value:
                self.compact = True
            count = self.length()
            size: i64 = len(self.pairs) + len(member)
            fits: bool = fits_compact(count + 1, size) if self.compact else size <= MAX_LISTPACK_BYTES
            if fits and count < limits.zset_max_listpack_entries:
                self.insert_packed(member, score)
                return
            table = self.become_large()
            table.find(member)
        table.insert(member, 0, score_bytes(score), 0)
        self.index.insert(score, member)

    def remove(self, member: bytes) -> bool:
        """Remove a member; False when it is not there."""
        table = self.table
        if table is None:
            position = listpack.find(self.pairs, listpack.first(self.pairs), member, 1)
            if position < 0:
                return False
            self.pairs = listpack.delete_at(self.pairs, position, 2)
            return True
        if not table.find(member):
            return False
        self.index.remove(read_f64_le(lent(table.buckets[table.at_bucket]), table.at_payload), member)
        table.remove_found()
        return True

    # -- ranges of ranks ----------------------------------------------------------------------------------

    def cut(self, kind: i64, score: float, member: bytes) -> i64:
        """How many members come before a range boundary (a "cut"); `kind` is BEFORE_ or AFTER_, SCORE or MEMBER."""
        if self.table is not None:
            return self.index.cut(kind, score, member)
        pairs = self.pairs
        if kind <= AFTER_SCORE:
            return cut_packed(pairs, score, kind == AFTER_SCORE)[0]
        position = listpack.first(pairs)
        rank: i64 = 0
        while position >= 0:
            if compare_packed(pairs, position, member) >= (1 if kind == AFTER_MEMBER else 0):
                break
            position = next_pair(pairs, position)
            rank += 1
        return rank

    def collect_members(self, start: i64, count: i64, members: list[bytes]) -> None:
        """Append the members of up to `count` ranks from `start` on."""
        if count <= 0:
            return
        if self.table is not None:
            self.index.collect_members(start, count, members)
            return
        pairs = self.pairs
        position = listpack.seek(pairs, 2 * start)
        while position >= 0 and count > 0:
            members.append(listpack.element_at(pairs, position))
            position = next_pair(pairs, position)
            count -= 1

    def collect(self, start: i64, count: i64, members: list[bytes], scores: list[float]) -> None:
        """Append members and scores of up to `count` ranks from `start` on."""
        if count <= 0:
            return
        if self.table is not None:
            self.index.collect_members(start, count, members)
            self.index.collect_scores(start, count, scores)
            return
        pairs = self.pairs
        position = listpack.seek(pairs, 2 * start)
        while position >= 0 and count > 0:
            members.append(listpack.element_at(pairs, position))
            position += listpack.entry_bytes(pairs, position)
            scores.append(packed_score_at(pairs, position))
            position = listpack.next_position(pairs, position)
            count -= 1

    def entries(self) -> tuple[list[bytes], vec[float]]:
        """All members and their scores, in order."""
        if self.table is not None:
            return self.index.entries()
        pairs = self.pairs
        size = self.length()
        members = list_with_room(size)
        scores = vec[float]([0.0] * size)
        position: i64 = listpack.HEADER_BYTES
        for i in range(size):
            push(members, listpack.element_at(pairs, position))
            position += listpack.entry_bytes(pairs, position)
            scores[i] = packed_score_at(pairs, position)
            position += listpack.entry_bytes(pairs, position)
        return members, scores

    def pop_range(self, start: i64, count: i64, members: list[bytes], scores: list[float]) -> None:
        """Remove up to `count` ranks from `start` on; append what was there, from the lowest."""
        table = self.table
        if table is None:
            self.collect(start, count, members, scores)
            self.drop(start, count)
            return
        taken: i64 = len(members)
        self.index.pop_range(start, count, members, scores)
        while taken < len(members):
            table.remove(members[taken])
            taken += 1

    def drop(self, start: i64, count: i64) -> None:
        """pop_range() for a caller that does not need the members."""
        if self.table is None:
            self.pairs = listpack.delete_at(self.pairs, listpack.seek(self.pairs, 2 * start), 2 * count)
        else:
            self.pop_range(start, count, [], [])

    # -- the two forms ------------------------------------------------------------------------------------

    def fits_packed(self, members: list[bytes]) -> bool:
        limits = self.limits
        if len(members) > limits.zset_max_listpack_entries:
            return False
        total: i64 = 0
        for member in members:
            if len(member) > limits.zset_max_listpack_value:
                return False
            total += len(member)
        return total <= MAX_LISTPACK_BYTES

    def score_text(self, score: float) -> bytes:
        if self.compact and score == 0.0 and math.copysign(1.0, score) < 0.0:
            return b"-0"  # a compact set must behave like the large form, which keeps the sign
        return packed_score_text(score, self.limits.compat)

    def insert_packed(self, member: bytes, score: float) -> None:
        pairs = self.pairs
        position = cut_packed(pairs, score, False)[1]
        while position >= 0 and score_of_pair(pairs, position) == score:
            if compare_packed(pairs, position, member) >= 0:
                break
            position = next_pair(pairs, position)
        pair = BytesWriter()
        self.write_pair(pair, member, score)
        if position < 0:
            position = len(pairs) - 1
        self.pairs = listpack.with_entries(pairs, position, pair, 2)

    def write_pair(self, out: BytesWriter, member: bytes, score: float) -> None:
        listpack.write_element(out, member)
        if score != 0.0 and is_integral_double(score):
            listpack.write_integer(out, truncated(score))
        else:
            listpack.write_element(out, self.score_text(score))

    def expect(self, count: i64, longest: i64) -> bool:
        """Prepare for up to `count` new members of up to `longest` bytes; True where the set became large.

        Since 7.2 a count above the listpack limit converts the set; in Valkey 8.0 an overlong member does too.
        """
        limits = self.limits
        if self.table is not None or not limits.compat.since_72:
            return False
        if count <= limits.zset_max_listpack_entries:
            if not limits.compat.zset_presizes_by_length or longest <= limits.zset_max_listpack_value:
                return False
        self.become_large()
        return True

    def return_to_compact(self) -> bool:
        if self.table is None or not has_few_left(self.length(), self.limits.zset_max_listpack_entries):
            return False
        members, scores = self.entries()
        self.compact = True
        self.pairs = encode_pairs(members, scores, first_positions(len(members)), self)
        self.table = None
        self.index = EMPTY_INDEX
        return True

    def become_large(self) -> PackedTable:
        """Convert to the large form if necessary; returns its table."""
        if self.table is not None:
            return self.table
        members, scores = self.entries()
        return self.fill_large(members, scores, first_positions(len(members)))

    def fill_large(self, members: list[bytes], scores: vec[float], order: vec[i64]) -> PackedTable:
        """Become large with these members; `order` is their order_of()."""
        table = PackedTable(0)
        out = BytesWriter()
        for score in scores:
            write_f64_le(out, score)
        if not fill_empty(table, members, out.getvalue()):
            # A listpack that RESTORE did not check deeply has a member twice. Its lowest score counts.
            firsts: dict[bytes, float] = {}
            for position in order:
                firsts.setdefault(members[position], scores[position])
            return self.fill_large(
                list(firsts), vec[float](list(firsts.values())), first_positions(len(firsts))
            )
        self.table = table
        self.index = ScoreIndex()
        self.index.fill(members, scores, order)
        self.pairs = listpack.EMPTY
        return table


def in_order(members: list[bytes], scores: list[float]) -> tuple[list[bytes], list[float]]:
    """Members and their scores as a sorted set orders them: by score, and by bytes where scores are equal."""
    order = order_of(members, vec[float](scores))
    return picked(members, order), picked(scores, order)


def order_of(members: list[bytes], keys: vec[float]) -> vec[i64]:
    """The positions of the members in the order of in_order()."""
    size: i64 = len(members)
    i: i64 = 1
    while i < size and precedes(members, keys, i - 1, i):
        i += 1
    if i >= size:
        return first_positions(size)
    order = positions_in_order(keys) if size >= MANY_MEMBERS else first_positions(size)
    spare = first_positions(size)
    if size < MANY_MEMBERS:
        merge_sort(members, keys, order, spare, 0, size)
    else:
        start: i64 = 0
        while start < size:
            end: i64 = start + 1
            while end < size and keys[order[end]] == keys[order[start]]:
                end += 1
            if end - start > 1:
                merge_sort(members, keys, order, spare, start, end)
            start = end
    return order


def precedes(members: list[bytes], scores: vec[float], one: i64, other: i64) -> bool:
    if scores[one] != scores[other]:
        return scores[one] < scores[other]
    return lent(members[one]) < lent(members[other])


def merge_sort(
    members: list[bytes], scores: vec[float], order: vec[i64], spare: vec[i64], start: i64, stop: i64
) -> None:
    """Sort a range of `order`, which has positions of members. Parts that are in order cost one comparison each."""
    middle: i64 = (start + stop) >> 1
    if middle - start > 1:
        merge_sort(members, scores, order, spare, start, middle)
    if stop - middle > 1:
        merge_sort(members, scores, order, spare, middle, stop)
    if precedes(members, scores, order[middle - 1], order[middle]):
        return
    left: i64 = start
    while left < middle:
        spare[left] = order[left]
        left += 1
    left = start
    right: i64 = middle
    while left < middle:
        if right < stop and precedes(members, scores, order[right], spare[left]):
            order[start] = order[right]
            right += 1
        else:
            order[start] = spare[left]
            left += 1
        start += 1


def picked(items: list[Any], order: vec[i64]) -> list[Any]:
    """The items in the given order. They are typed Any so that compiled code reuses the float objects."""
    return [items[position] for position in order]


def score_bytes(score: float) -> bytes:
    out = BytesWriter()
    write_f64_le(out, score)
    return out.getvalue()


def next_pair(pairs: bytes, position: i64) -> i64:
    position += listpack.entry_bytes(pairs, position)
    position += listpack.entry_bytes(pairs, position)
    return position if position < len(pairs) - 1 else i64(-1)


def encode_pairs(members: list[bytes], scores: vec[float], order: vec[i64], zset: ZSet) -> bytes:
    out = BytesWriter()
    write_number(out, listpack.HEADER_BYTES, 0)
    for i in order:
        zset.write_pair(out, members[i], scores[i])
    return listpack.finish(out, 2 * len(order))
