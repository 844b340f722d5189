"""Sorted sets in RDB.

    ZSET            count | ( member | score as text ) ...      to version 7
    ZSET_2          count | ( member | score f64 ) ...          since version 8, from the highest score
    ZSET_ZIPLIST    one string: a ziplist of member, score ...  to 6.2
    ZSET_LISTPACK   one string: a listpack of the same          since 7.0

A score as text is a byte with its length and the digits, or one byte alone: 253 nan, 254 inf, 255 -inf.
"""

from collections.abc import Iterable, Iterator
from typing import Final, cast, final

from librt.strings import read_i64_le
from librt.vecs import append, vec
from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.digests import Digest
from gossamer.base.intrinsics import lent, list_with_room, push
from gossamer.base.limits import Limits
from gossamer.base.numbers import NotANumber, format_double_17, format_double_shortest, parse_double
from gossamer.datatypes import listpack
from gossamer.datatypes.back_lengths import is_ambiguous
from gossamer.datatypes.score_index import MAX_CHUNK_ENTRIES, entry_end, member_start
from gossamer.datatypes.value import Value
from gossamer.datatypes.zsets import ZSet
from gossamer.rdb.format import (
    SCORE_NAN,
    SCORE_NEGATIVE_INFINITY,
    SCORE_POSITIVE_INFINITY,
    TYPE_ZSET,
    TYPE_ZSET_2,
    TYPE_ZSET_LISTPACK,
    TYPE_ZSET_ZIPLIST,
    VERSION_WITH_LISTPACKS,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output, run_steps
from gossamer.rdb.packed.legacy import ziplist_entries
from gossamer.rdb.packed.plain import write_as_ziplist
from gossamer.rdb.packed.sanitize import ORDERED, UNORDERED, checked_count, zset_order
from gossamer.rdb.value_type import Form, ValueType, in_batches

_DUPLICATE: Final = "Sorted set has a member twice"
_BAD_SCORE: Final = "Sorted set has a score that is no number"
_INFINITY: Final = float("inf")
_WRITE_CHUNK: Final = 256


def read_zset(source: Input, value_type: i64, limits: Limits) -> ZSet:
    if value_type == TYPE_ZSET_2 or value_type == TYPE_ZSET:
        return _read_plain(source, value_type, limits)
    offset = source.offset()
    packed = source.listpack() if value_type == TYPE_ZSET_LISTPACK else source.string()
    if value_type != TYPE_ZSET_LISTPACK:
        # Scores keep their text, which preserves the sign of zero.
        packed = listpack.encode(ziplist_entries(packed, offset))
    count = checked_count(packed, offset)
    if count & 1:
        raise source.fail_at("Sorted set has a member without a score", offset)
    is_converted: bool = value_type != TYPE_ZSET_LISTPACK or count >> 1 > limits.zset_max_listpack_entries
    if source.has_duplicates(packed, 2, is_converted):
        raise source.fail_at(_DUPLICATE, offset)
    order = zset_order(packed)
    if order == ORDERED:
        value = ZSet.from_packed(packed, limits)
        if value.length() > limits.zset_max_listpack_entries:
            value.become_large()
        return value
    if order != UNORDERED:
        raise source.fail_at(_BAD_SCORE, offset)
    flat = listpack.entries(packed)
    scores = vec[float]()
    for text in flat[1::2]:
        scores = append(scores, _parse_score(source, text))
    return _from_entries(source, flat[::2], scores, limits)


def _from_entries(source: Input, members: list[bytes], scores: vec[float], limits: Limits) -> ZSet:
    value = ZSet.from_vector(members, scores, limits)
    table = value.table  # it holds each member once
    if (i64(len(set(members))) if table is None else table.count) != len(members):
        raise source.fail(_DUPLICATE)
    return value


def _read_plain(source: Input, value_type: i64, limits: Limits) -> ZSet:
    binary = value_type == TYPE_ZSET_2
    count = source.count(9 if binary else 2)
    members = list_with_room(source.preallocation_count(count))
    scores = vec[float](capacity=source.preallocation_count(count))
    while len(members) < count:
        push(members, source.string())
        score = source.double() if binary else _read_score_text(source)
        if score != score:
            raise source.fail(_BAD_SCORE)
        scores = append(scores, score)
    members.reverse()  # into ascending order, which needs no sorting
    for low in range(count >> 1):
        high = count - 1 - low
        scores[low], scores[high] = scores[high], scores[low]
    return _from_entries(source, members, scores, limits)


def _read_score_text(source: Input) -> float:
    size = source.byte()
    if size == SCORE_POSITIVE_INFINITY:
        return _INFINITY
    if size == SCORE_NEGATIVE_INFINITY:
        return -_INFINITY
    if size == SCORE_NAN:
        raise source.fail(_BAD_SCORE)
    return _parse_score(source, source.read_exactly(size))


def _parse_score(source: Input, text: bytes) -> float:
    try:
        return parse_double(text)
    except NotANumber:
        raise source.fail(_BAD_SCORE) from None


def zset_type(value: ZSet, version: i64) -> i64:
    """The form in which a sorted set is written."""
    return TYPE_ZSET_2 if value.packed() is None or value.compact else packed_zset_type(value.pairs, version)


def packed_zset_type(packed: bytes, version: i64) -> i64:
    if version < VERSION_WITH_LISTPACKS:
        return TYPE_ZSET_ZIPLIST
    return TYPE_ZSET_2 if is_ambiguous(packed) else TYPE_ZSET_LISTPACK


def write_zset_listpack(output: Output, packed: bytes) -> None:
    """Write a listpack sorted set in a form that the output's RDB version supports."""
    type_byte = packed_zset_type(packed, output.version)
    if type_byte == TYPE_ZSET_LISTPACK:
        output.string(packed)
    elif type_byte == TYPE_ZSET_ZIPLIST:
        write_as_ziplist(output, packed)
    else:
        flat = listpack.entries(packed)
        output.length(len(flat) // 2)
        while flat:
            score = parse_double(flat.pop())
            output.string(flat.pop())
            output.double(score)


def write_zset(output: Output, value: ZSet) -> None:
    """Write the value, without its type byte; highest score first, as Redis does."""
    if value.table is None and not value.compact:
        write_zset_listpack(output, value.pairs)
        return
    if value.table is not None:
        run_steps(_index_steps(output, value))
        return
    output.length(value.length())
    members, scores = value.entries()
    for index in range(i64(len(members)) - 1, -1, -1):
        output.string(members[index])
        output.double(scores[index])


def _index_steps(output: Output, value: ZSet) -> Iterator[None]:
    output.length(value.length())
    pages = value.index.pages
    for number in range(len(pages) - 1, -1, -1):
        _write_chunks(output, pages[number].chunks)
        yield None


def _write_chunks(output: Output, chunks: list[bytes]) -> None:
    starts = vec[i64]([0] * MAX_CHUNK_ENTRIES)
    for at in range(i64(len(chunks)) - 1, -1, -1):
        _write_chunk(output, lent(chunks[at]), starts)
        output.flush_if_large()


def _write_chunk(output: Output, chunk: bytes, starts: vec[i64]) -> None:
    """Write a chunk of datatypes/score_index.py from its last entry. `starts` is scratch space."""
    count: i64 = 0
    end: i64 = 0
    while end < len(chunk):
        starts[count] = end
        end = entry_end(chunk, end)
        count += 1
    while count > 0:
        count -= 1
        start = starts[count]
        output.span(chunk, member_start(chunk, start), end)
        output.int64(read_i64_le(chunk, start))  # the bits of the score
        end = start


def _scored_members(value: ZSet) -> Iterator[tuple[bytes, float]]:
    for start in range(0, int(value.length()), _WRITE_CHUNK):
        members: list[bytes] = []
        scores: list[float] = []
        value.collect(start, _WRITE_CHUNK, members, scores)
        yield from zip(members, scores, strict=True)


def _scores_and_members(value: ZSet) -> Iterator[list[bytes]]:
    for member, score in _scored_members(value):
        yield [format_double_17(score), member]


@final
class ZSetType(ValueType):
    def __init__(self) -> None:
        forms = [
            Form(TYPE_ZSET, "skiplist of version 1"),
            Form(TYPE_ZSET_2, "skiplist"),
            Form(TYPE_ZSET_ZIPLIST, "ziplist"),
            Form(TYPE_ZSET_LISTPACK, "listpack", VERSION_WITH_LISTPACKS),
        ]
        super().__init__(b"zset", 3, "ZCARD", "members", forms)
        self.report_name = b"sortedset"

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        return read_zset(source, type_byte, limits)

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        if type_byte != TYPE_ZSET and type_byte != TYPE_ZSET_2:
            source.skip_string()
            return
        members = source.count(2)
        while members > 0:
            source.skip_string()
            size: i64 = 8 if type_byte == TYPE_ZSET_2 else source.byte()
            if size < SCORE_NAN:
                source.skip(size)
            members -= 1

    def type_byte(self, value: Value, version: i64) -> i64:
        return zset_type(cast(ZSet, value), version)

    def write(self, output: Output, value: Value) -> None:
        write_zset(output, cast(ZSet, value))

    def write_in_steps(self, output: Output, value: Value) -> Iterable[None]:
        zset = cast(ZSet, value)
        return super().write_in_steps(output, value) if zset.table is None else _index_steps(output, zset)

    def commands(self, key: bytes, value: Value) -> Iterable[list[bytes]]:
        return in_batches(b"ZADD", key, _scores_and_members(cast(ZSet, value)), 2)

    def digest(self, value: Value, digest: Digest, compat: Compat) -> None:
        score_text = format_double_shortest if compat.since_72 else format_double_17
        for member, score in _scored_members(cast(ZSet, value)):
            digest.combine_pairs([member, score_text(score)])
