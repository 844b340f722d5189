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

from librt.strings import BytesWriter, read_i32_be
from librt.vecs import vec
from mypy_extensions import i32, i64, u8

from gossamer.base.errors import CorruptError
from gossamer.base.intrinsics import common_length, repeat_span, write_number, write_span

_HASH_SLOTS: Final = 65536
_MAX_LITERAL: Final = 32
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

    def compress(self, data: bytes) -> bytes | None:
        """The compressed form, at least four bytes shorter than `data`; None when there is none."""
        size: i64 = len(data)
        room = size - 4
        if room <= 0:
            return None
        if size >= _STAMP_LIMIT - 1:
            return None
        if self.base + size >= _STAMP_LIMIT:
            self.table = vec[i32]([0] * _HASH_SLOTS)
            self.base = 1
        base = self.base
        self.base = base + size
        table = self.table
        writer = _writer_for(size >> 1)
        position: i64 = 0
        last = size - 2
        triple: i64 = i64(data[0]) << 8 | i64(data[1])  # the latest bytes, big-endian
        literal: i64 = 0  # where the current run of literals begins
        while position < last:
            stop = min(literal + _MAX_LITERAL, last)
            reference: i64 = 0
            while position < stop:
                triple = (triple & 0xFFFF) << 8 | i64(data[position + 2])
                slot = _slot_of(triple)
                reference = i64(table[slot]) - base
                table[slot] = i32(base + position)
                if reference > 0 and position - reference <= _MAX_DISTANCE:
                    if i64(read_i32_be(data, reference)) >> 8 & 0xFFFFFF == triple:
                        break
                position += 1
            run = position - literal
            if position == last and run < _MAX_LITERAL:
                break
            if run > 0:
                writer.append(u8(run - 1))
                write_span(writer, data, literal, position)
            literal = position
            if i64(len(writer)) + (i64(4) if position < stop else i64(0)) >= room:
                return None
            if position == stop:
                continue
            distance = position - reference - 1
            code = 1 + common_length(data, reference + 3, position + 3, _most_matched(size - position) - 3)
            if code < 7:
                write_number(writer, 2, (distance >> 8) + (code << 5) | (distance & 0xFF) << 8)
            else:
                write_number(writer, 3, (distance >> 8) + 224 | (code - 7) << 8 | (distance & 0xFF) << 16)
            position += code + 2
            literal = position
            if position < last:
                # Only the last two positions of the match are added to the hash table.
                tail = i64(read_i32_be(data, position - 2))
                triple = tail & 0xFFFFFF
                table[_slot_of(tail >> 8 & 0xFFFFFF)] = i32(base + position - 2)
                table[_slot_of(triple)] = i32(base + position - 1)
        if i64(len(writer)) + position - literal + 4 > room:
            return None
        while literal < size:
            stop = min(literal + _MAX_LITERAL, size)
            writer.append(u8(stop - literal - 1))
            write_span(writer, data, literal, stop)
            literal = stop
        return writer.getvalue()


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
