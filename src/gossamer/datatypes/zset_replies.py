"""Ranges of a sorted set as elements of a reply, without an object per member.

Shares the layouts of zsets.py and score_index.py. The caller writes the array's header.
"""

from typing import Final

from librt.strings import read_f64_le
from mypy_extensions import i64

from gossamer.base.intrinsics import lent, write_span
from gossamer.datatypes import listpack
from gossamer.datatypes.listpack_replies import write_entry
from gossamer.datatypes.score_index import LONG_HEAD, LONG_LENGTH, SHORT_HEAD, ScoreIndex, entry_end
from gossamer.datatypes.zsets import ZSet, packed_score_at
from gossamer.resp.writer import ReplyWriter

# What is written for each member.
MEMBERS: Final = 0
FLAT_PAIRS: Final = 1  # the member, then its score
NESTED_PAIRS: Final = 2  # an array of both


def begin_array(reply: ReplyWriter, count: i64, with_scores: bool) -> i64:
    """Write the header for `count` members; returns the `form` for write_ranks(). RESP3 nests the pairs."""
    if with_scores and reply.protocol == 2:
        reply.array(2 * count)
        return FLAT_PAIRS
    reply.array(count)
    return NESTED_PAIRS if with_scores else MEMBERS


def write_ranks(reply: ReplyWriter, zset: ZSet, start: i64, count: i64, reverse: bool, form: i64) -> None:
    """Write `count` members, at least one, from rank `start` on; with `reverse`, the highest of them first."""
    if zset.table is None:
        _write_packed(reply, zset.pairs, start, count, reverse, form)
    elif reverse:
        _write_downwards(reply, zset.index, start + count - 1, count, form)
    else:
        _write_upwards(reply, zset.index, start, count, form)


def _write_packed(reply: ReplyWriter, pairs: bytes, start: i64, count: i64, reverse: bool, form: i64) -> None:
    position = listpack.seek(pairs, 2 * (start + count - 1 if reverse else start))
    while count > 0:
        if form == NESTED_PAIRS:
            reply.array(2)
        score_at = write_entry(reply.out, pairs, position)
        if form != MEMBERS:
            reply.double(packed_score_at(pairs, score_at))
        count -= 1
        if reverse:
            position = listpack.previous_position(pairs, listpack.previous_position(pairs, position))
        else:
            position = score_at + listpack.entry_bytes(pairs, score_at)


def _write_upwards(reply: ReplyWriter, index: ScoreIndex, rank: i64, count: i64, form: i64) -> None:
    number, at, skipped = index.locate_rank(rank)
    while count > 0 and not reply.is_discarding:
        page = index.pages[number]
        taken: i64 = min(count, i64(page.counts[at]) - skipped)
        _write_part(reply, lent(page.chunks[at]), skipped, taken, False, form)
        count -= taken
        skipped = 0
        at += 1
        if at == len(page.chunks):
            number += 1
            at = 0


def _write_downwards(reply: ReplyWriter, index: ScoreIndex, rank: i64, count: i64, form: i64) -> None:
    number, at, last = index.locate_rank(rank)
    while not reply.is_discarding:
        page = index.pages[number]
        taken: i64 = min(count, last + 1)
        _write_part(reply, lent(page.chunks[at]), last + 1 - taken, taken, True, form)
        count -= taken
        if count == 0:
            return
        if at == 0:
            number -= 1
            at = len(index.pages[number].chunks)
        at -= 1
        last = i64(index.pages[number].counts[at]) - 1


def _write_part(reply: ReplyWriter, chunk: bytes, skipped: i64, count: i64, reverse: bool, form: i64) -> None:
    position: i64 = 0
    for _ in range(skipped):
        position = entry_end(chunk, position)
    if reverse:
        _write_reversed(reply, chunk, position, count, form)
        return
    for _ in range(count):
        position = _write_member(reply, chunk, position, form)


def _write_reversed(reply: ReplyWriter, chunk: bytes, position: i64, count: i64, form: i64) -> None:
    """Write entries in reverse. They can be read only forwards, so this recurses; a chunk has few entries."""
    if count > 1:
        _write_reversed(reply, chunk, entry_end(chunk, position), count - 1, form)
    _write_member(reply, chunk, position, form)


def _write_member(reply: ReplyWriter, chunk: bytes, position: i64, form: i64) -> i64:
    """Write the entry at a position; returns its end."""
    end = entry_end(chunk, position)
    start: i64 = position + LONG_HEAD if chunk[position + 8] == LONG_LENGTH else position + SHORT_HEAD
    if form == NESTED_PAIRS:
        reply.array(2)
    if reply.begin_bulk(end - start):
        write_span(reply.out, chunk, start, end)
        reply.end_bulk()
    if form != MEMBERS:
        reply.double(read_f64_le(chunk, position))
    return end
