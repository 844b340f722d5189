"""LZF, the compression of RDB strings. It does no I/O and knows nothing else of RDB.

The compressed stream is a sequence of instructions:

    000LLLLL <L+1 bytes>                      copy the next L+1 bytes
    LLLooooo oooooooo             (L in 1-6)  repeat L+2 bytes from `o`+1 bytes back
    111ooooo LLLLLLLL oooooooo                repeat L+9 bytes from `o`+1 bytes back

Three bytes give 264 at most, so a declared length above 88 times the input is refused before any work.

The compressor makes the choices of the library that Redis uses (same hash, same greedy rule, same limits), so
that equal strings give equal DUMP payloads.
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i32_be, read_i64_be
from librt.vecs import vec
from mypy_extensions import i32, i64, u8

from gossamer.base.errors import CorruptError
from gossamer.base.intrinsics import common_length, load, repeat_span, write_number, write_span

_HASH_SLOTS: Final = 65536
_MAX_LITERAL: Final = 32
_SHORT_LITERAL: Final = 4  # a run up to this length and the match after it are written as one number
_MAX_DISTANCE: Final = 8192
_MAX_MATCH: Final = 264
_MAX_RATIO: Final = 88
_STAMP_LIMIT: Final = 0x7FFFFFFF
_INLINE_BYTES: Final = 256  # the capacity of a new BytesWriter
_FILLER: Final = bytes(16384)


def _writer_for(size: i64) -> BytesWriter:
    """An empty writer that has grown to `size`, or to 16 KiB, in one step instead of by doubling."""
    writer = BytesWriter()
    if size > _INLINE_BYTES:
        write_span(writer, _FILLER, 0, min(size, i64(len(_FILLER))))
        writer.truncate(0)
    return writer


def decompress(data: bytes, size: i64, offset: i64 = -1) -> bytes:
    """Decompress `data` to `size` bytes, or raise CorruptError; `offset` is where `data` begins, for errors."""
    count: i64 = len(data)
    if size < 0 or size > count * _MAX_RATIO:
        raise CorruptError("LZF length out of proportion", int(offset))
    writer = _writer_for(size)
    position: i64 = 0
    produced: i64 = 0
    while position < count:
        control: i64 = data[position]
        position += 1
        if control < 32:
            run = control + 1
            if position + run > count or produced + run > size:
                raise CorruptError("LZF literal outside its bounds", int(offset))
            write_span(writer, data, position, position + run)
            position += run
            produced += run
            continue
        match = control >> 5
        if match == 7:
            if position >= count:
                raise CorruptError("LZF instruction cut short", int(offset))
            match += i64(data[position])
            position += 1
        match += 2
        if position >= count:
            raise CorruptError("LZF instruction cut short", int(offset))
        distance = ((control & 31) << 8) + i64(data[position]) + 1
        position += 1
        if distance > produced or produced + match > size:
            raise CorruptError("LZF repetition outside its bounds", int(offset))
        produced += match
        repeat_span(writer, distance, match)
    if produced != size:
        raise CorruptError("LZF data gives another length than declared", int(offset))
    return writer.getvalue()


@final
class Compressor:
    """A compressor with its hash table, kept between calls.

    A slot holds `base + position` of the last occurrence of that hash. `base` grows with every call by the size
    of the input, so slots of earlier inputs are below it and the table needs no clearing.
    """

    def __init__(self) -> None:
        self.table: vec[i32] = vec[i32]()
        self.base: i64 = _STAMP_LIMIT  # so that the first input makes the table

    def compress(self, data: bytes, start: i64, end: i64) -> bytes | None:
        """The compressed form of a range, at least four bytes shorter than the range; None when there is none."""
        size = end - start
        room = size - 4
        if room <= 0 or size >= _STAMP_LIMIT - 1:
            return None
        if self.base + size >= _STAMP_LIMIT:
            self.table = vec[i32]([0] * _HASH_SLOTS)
            self.base = 1
        base = self.base - start
        self.base += size
        table = self.table
        assert len(table) == _HASH_SLOTS  # lets the C compiler drop the check of each index
        writer = _writer_for(size >> 1)
        last = end - 2
        position = start + 1  # no match refers to the first byte, so the table has only later positions
        literal = start  # where the current run of literals begins
        window: i64 = 0  # the bytes from `position` on, the first one highest: one load serves six positions
        window_end: i64 = 0
        while position < last:
            if position >= window_end:
                if position + 8 <= end:
                    window = read_i64_be(data, position)
                    window_end = position + 6
                else:
                    window = i64(read_i32_be(data, position - 1)) << 40
            triple = window >> 40 & 0xFFFFFF
            window <<= 8
            slot = _slot_of(triple)
            reference = i64(table[slot]) - base
            table[slot] = i32(base + position)
            if (
                reference <= start
                or i64(read_i32_be(data, reference - 1)) & 0xFFFFFF != triple
                or position - reference > _MAX_DISTANCE
            ):
                position += 1
                continue
            window_end = 0
            code = 1 + common_length(data, reference + 3, position + 3, _most_matched(end - position) - 3)
            distance = position - reference - 1
            width: i64 = 2
            word = (distance >> 8) + (code << 5) | (distance & 0xFF) << 8
            if code >= 7:
                width = 3
                word = (distance >> 8) + 224 | (code - 7) << 8 | (distance & 0xFF) << 16
            run = position - literal
            if run > _SHORT_LITERAL:
                _write_literals(writer, data, literal, position)
            elif run > 0:
                word = (word << 8 * run | load(data, literal, run)) << 8 | run - 1
                width += run + 1
            write_number(writer, width, word)
            position += code + 2
            literal = position
            if position < last:
                # Only the last two positions of the match are added to the hash table.
                tail = i64(read_i32_be(data, position - 2))
                table[_slot_of(tail >> 8 & 0xFFFFFF)] = i32(base + position - 2)
                table[_slot_of(tail & 0xFFFFFF)] = i32(base + position - 1)
        run = position - literal
        if i64(len(writer)) + run + run // _MAX_LITERAL + 4 > room:
            return None
        _write_literals(writer, data, literal, end)
        return writer.getvalue()


def _write_literals(writer: BytesWriter, data: bytes, start: i64, end: i64) -> None:
    while start < end:
        stop = min(start + _MAX_LITERAL, end)
        writer.append(u8((stop - start - 1) & 0xFF))
        write_span(writer, data, start, stop)
        start = stop


def _slot_of(triple: i64) -> i64:
    """The hash of three bytes, given as a big-endian number."""
    return ((triple >> 8) - triple * 5) & 0xFFFF


def _most_matched(remaining: i64) -> i64:
    """The greatest length of a match that begins `remaining` bytes before the end of the input; at least 3.

    A long match may run to the very end of the input, but a short one (no more than 16 bytes to gain) stops
    two bytes before it: a quirk of liblzf that is kept for identical output.
    """
    limit = remaining - 2
    if limit > 16:
        return max(min(limit, i64(_MAX_MATCH)), i64(19))
    return max(limit, i64(3))
