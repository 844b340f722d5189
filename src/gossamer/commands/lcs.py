"""LCS: the longest common subsequence of two strings.

Row i of the dynamic programming matrix is a bit vector: bit j is set if the LCS length grows from column j
to j + 1. A whole row follows from the one before by a few operations for each machine word (Hyyrö, "Bit-parallel
LCS-length computation revisited", 2004), so the matrix takes one bit per cell, where Redis takes 32.
Backtracking needs no lengths: where the two bytes differ, it goes up if the bit is set, else left.
"""

from typing import Final, final

from librt.strings import BytesWriter
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import write_number, write_span
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.resp.errors import SYNTAX
from gossamer.resp.writer import ReplyWriter

_NOT_STRINGS: Final = b"ERR The specified keys must contain string values"
_LENGTH_AND_INDEXES: Final = b"ERR If you want both the length and indexes, please just use IDX."
_TOO_LARGE: Final = b"ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
_CELL_BYTES: Final = 4  # per cell of Redis's matrix, on which the size limit is based
_WORD_BYTES: Final = 7  # one byte less than an i64, so that a sum has room for its carry
_WORD_MASK: Final = i64(0xFFFFFFFFFFFFFF)


@final
@mypyc_attr(acyclic=True)
class Match:
    """One range that both strings have in common: positions of its first bytes, and its length."""

    def __init__(self, first: i64, second: i64, length: i64) -> None:
        self.first: i64 = first
        self.second: i64 = second
        self.length: i64 = length


def growth_rows(first: bytes, second: bytes) -> bytes:
    """The matrix as bit vectors: a row per byte of `first`, with a bit per byte of `second`, in whole bytes."""
    size: i64 = len(second)
    width: i64 = (size + 7) // 8
    words: i64 = (width + _WORD_BYTES - 1) // _WORD_BYTES
    # For each byte value in `first`, `marks` holds a bit mask of its positions in `second`, at offset starts[value].
    # The first `words` items of `marks` are the current row, which has a zero bit where the length grows.
    starts = vec[i64]([0] * 256)
    end: i64 = words
    for i in range(i64(len(first))):
        code: i64 = first[i]
        if starts[code] == 0:
            starts[code] = end
            end += words
    marks = vec[i64]([0] * end)
    bit: i64 = 1
    word: i64 = 0
    for i in range(size):
        code = second[i]
        if starts[code] != 0:
            marks[starts[code] + word] |= bit
        bit += bit
        if bit > _WORD_MASK:
            bit = 1
            word += 1
    for word in range(words):
        marks[word] = _WORD_MASK
    out = BytesWriter()
    for i in range(i64(len(first))):
        code = first[i]
        start: i64 = starts[code]
        carry: i64 = 0
        for word in range(words):
            row: i64 = marks[word]
            hits: i64 = row & marks[start + word]
            total: i64 = row + hits + carry
            carry = total >> 8 * _WORD_BYTES
            row = (total | (row - hits)) & _WORD_MASK
            marks[word] = row
            write_number(out, _WORD_BYTES, row ^ _WORD_MASK)
        out.truncate((i + 1) * width)
    return out.getvalue()


def lcs_length(rows: bytes, second: bytes) -> i64:
    """The length of the common subsequence: the number of set bits in the last row."""
    width: i64 = (i64(len(second)) + 7) // 8
    if not rows:
        return 0
    return int.from_bytes(rows[i64(len(rows)) - width :], "little").bit_count()


def lcs_matches(rows: bytes, first: bytes, second: bytes) -> list[Match]:
    """The common ranges from the last to the first, as Redis's backtracking through the matrix finds them."""
    width: i64 = (i64(len(second)) + 7) // 8
    matches: list[Match] = []
    i: i64 = len(first)
    j: i64 = len(second)
    length: i64 = 0  # length of the current range, which begins at (i, j)
    while i > 0 and j > 0:
        if first[i - 1] == second[j - 1]:
            i -= 1
            j -= 1
            length += 1
            continue
        if length > 0:
            matches.append(Match(i, j, length))
            length = 0
        bit: i64 = i64(rows[(i - 1) * width + ((j - 1) >> 3)]) >> ((j - 1) & 7)
        if bit & 1:
            i -= 1
        else:
            j -= 1
    if length > 0:
        matches.append(Match(i, j, length))
    return matches


def reply_matches(reply: ReplyWriter, matches: list[Match], total: i64, with_length: bool) -> None:
    reply.map(2)
    reply.bulk(b"matches")
    reply.array(len(matches))
    for match in matches:
        reply.array(3 if with_length else 2)
        reply.array(2)
        reply.integer(match.first)
        reply.integer(match.first + match.length - 1)
        reply.array(2)
        reply.integer(match.second)
        reply.integer(match.second + match.length - 1)
        if with_length:
            reply.integer(match.length)
    reply.bulk(b"len")
    reply.integer(total)


def string_or_empty(session: Session, key: bytes) -> bytes:
    value = session.db.lookup_read(key)
    if value is None:
        return b""
    if isinstance(value, bytes):
        return value
    raise CommandError(_NOT_STRINGS)


def lcs(session: Session, argv: list[bytes]) -> None:
    """LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]"""
    first = string_or_empty(session, argv[1])
    second = string_or_empty(session, argv[2])
    wants_length: bool = False
    wants_indexes: bool = False
    with_length: bool = False
    minimum: i64 = 0
    n: i64 = len(argv)
    i: i64 = 3
    while i < n:
        word = argv[i].upper()
        if word == b"IDX":
            wants_indexes = True
        elif word == b"LEN":
            wants_length = True
        elif word == b"WITHMATCHLEN":
            with_length = True
        elif word == b"MINMATCHLEN" and i + 1 < n:
            i += 1
            minimum = integer_argument(argv[i])
        else:
            raise CommandError(SYNTAX)
        i += 1
    if wants_length and wants_indexes:
        raise CommandError(_LENGTH_AND_INDEXES)
    cells: i64 = (i64(len(first)) + 1) * (i64(len(second)) + 1)
    if cells > session.limits.proto_max_bulk_len_bytes // _CELL_BYTES:
        raise CommandError(_TOO_LARGE)
    rows = growth_rows(first, second)
    if wants_length:
        session.reply.integer(lcs_length(rows, second))
        return
    matches = lcs_matches(rows, first, second)
    if wants_indexes:
        long_enough = [match for match in matches if match.length >= minimum]
        reply_matches(session.reply, long_enough, lcs_length(rows, second), with_length)
        return
    common = BytesWriter()
    for match in reversed(matches):
        write_span(common, first, match.first, match.first + match.length)
    session.reply.bulk(common.getvalue())
