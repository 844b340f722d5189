"""HyperLogLog in Redis's byte format: 16384 registers of six bits, dense or run-length encoded (sparse).

Owns the format, the hash, the estimate (Ertl, "New cardinality estimation algorithms for HyperLogLog
sketches", 2017) and the change from the sparse to the dense form. It works on byte strings, and knows
nothing of keys or replies.

    header, 16 bytes    "HYLL"  encoding  0 0 0  cached cardinality (8 bytes, little-endian; its top bit: stale)
    dense (encoding 0)  12288 bytes, register r in the bits 6r to 6r + 5, low bits first
    sparse (encoding 1) runs of registers:
        00nnnnnn             n + 1 registers are zero
        01nnnnnn nnnnnnnn    n + 1 registers are zero
        1vvvvvnn             n + 1 registers (up to 4) are v + 1 (up to 32)

An empty one is 7f ff after the header: a run of 16384 zeros.

Invariants: sparse runs are merged exactly where Redis merges them, so that equal PFADDs give
equal bytes; a string whose runs do not add up to 16384 registers is refused where that is noticed, and never
read beyond its end.
"""

import math
from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64, u8

from gossamer.base.errors import GossamerError
from gossamer.base.intrinsics import cut, double_bits, load, spliced, store, truncated, write_span
from gossamer.base.murmur import murmur64
from gossamer.base.numbers import INT64_MIN
from gossamer.base.simd import (
    RUN_FIELD_BITS,
    count_registers,
    find_run,
    pack_registers,
    raise_registers,
    skip_bytes,
)

REGISTERS: Final = 16384
HEADER_BYTES: Final = 16
DENSE_BYTES: Final = HEADER_BYTES + REGISTERS * 6 // 8
ENCODING_AT: Final = 4
CARDINALITY_AT: Final = 8
STALE_AT: Final = 15
STALE: Final = 0x80
IS_DENSE: Final = 0
DENSE_HEAD: Final = 0x004C4C5948  # "HYLL" and the encoding
SPARSE_HEAD: Final = 0x014C4C5948
EMPTY: Final = b"HYLL\x01" + bytes(11) + b"\x7f\xff"
EMPTY_DENSE: Final = b"HYLL" + bytes(DENSE_BYTES - 4)

_RUN_FIELD_MASK: Final = (1 << RUN_FIELD_BITS) - 1
_NO_REGISTERS: Final = bytearray(REGISTERS)  # never changed
_NO_COUNTS: Final = bytes(8 * 64)
_HIGHEST_RANK: Final = 51  # the rank of a hash whose 50 remaining bits are all zero
_SPARSE_HIGHEST: Final = 32
_SHORT_RUN: Final = 64  # the most zeros that a run of one byte holds
_VALUE_RUN: Final = 4
_MERGE_STEPS: Final = 5
_REST_MASK: Final = (1 << 50) - 1
_REST_MARK: Final = 1 << 50
_SEED: Final = 0xADC83B19
_TOO_LARGE: Final = 9223372036854775808.0
_ALPHA_INFINITY: Final = 0.721347520444481703680


class CorruptedHyperLogLog(GossamerError):
    """The runs of a sparse HyperLogLog do not add up to 16384 registers."""


# -- hashing ------------------------------------------------------------------------------------------------


def hash64(element: bytes) -> i64:
    """MurmurHash64A with Redis's seed, as a signed number."""
    return murmur64(element, _SEED)


def register_and_rank(element: bytes) -> i64:
    """Which register an element belongs to, and its rank (trailing zero bits + 1): register << 6 | rank."""
    hashed = hash64(element)
    register: i64 = hashed & (REGISTERS - 1)
    rest: i64 = ((hashed >> 14) & _REST_MASK) | _REST_MARK
    rank: i64 = (double_bits(float(rest & -rest)) >> 52) - 1022  # the exponent of the lowest set bit
    return (register << 6) | rank


# -- the whole string -----------------------------------------------------------------------------------------


def is_hyperloglog(head: i64, size: i64) -> bool:
    """Whether a string of that size, with these first five bytes (little-endian), claims to be a HyperLogLog."""
    return (head == SPARSE_HEAD and size >= HEADER_BYTES) or (head == DENSE_HEAD and size == DENSE_BYTES)


def is_dense(head: bytes) -> bool:
    return i64(head[ENCODING_AT]) == IS_DENSE


def marked_stale(data: bytes) -> bytes:
    """The string with its cached cardinality marked as stale."""
    if i64(data[STALE_AT]) & STALE:
        return data
    return spliced(data, STALE_AT, HEADER_BYTES, number_bytes(1, i64(data[STALE_AT]) | STALE), 0, 0)


def number_bytes(width: i64, number: i64) -> bytes:
    """The low bytes of a number, little-endian. An estimate can be negative."""
    out = BytesWriter()
    write_i64_le(out, number)
    out.truncate(width)
    return out.getvalue()


def no_registers() -> bytearray:
    """One byte for each register, all zero: the union of no HyperLogLogs."""
    return bytearray(_NO_REGISTERS)


def unite(registers: bytearray, data: bytes) -> None:
    """Merge a HyperLogLog string into `registers`, keeping the maximum of each; raises CorruptedHyperLogLog."""
    if is_dense(data):
        raise_registers(registers, data, HEADER_BYTES)
    else:
        raise_to_runs(registers, data)


def registers_of(data: bytes) -> bytearray:
    """One byte for each register; raises CorruptedHyperLogLog."""
    registers = no_registers()
    unite(registers, data)
    return registers


def dense_of(header: bytes, registers: bytes | bytearray) -> bytes:
    """The dense form of these registers; all but the encoding is taken from `header`."""
    out = BytesWriter()
    write_span(out, header, 0, HEADER_BYTES)
    out[ENCODING_AT] = IS_DENSE
    return pack_registers(out.getvalue(), registers)


def raise_to_runs(registers: bytearray, sparse: bytes) -> None:
    """Raise the registers to those of a sparse string; raises CorruptedHyperLogLog."""
    register: i64 = 0
    position: i64 = HEADER_BYTES
    size: i64 = len(sparse)
    while position < size:
        code: i64 = sparse[position]
        position += 1
        if code & 0x80:
            end: i64 = register + (code & 3) + 1
            if end > REGISTERS:
                raise CorruptedHyperLogLog
            while register < end:
                store(registers, register, 1, max(load(registers, register, 1), ((code >> 2) & 31) + 1))
                register += 1
        elif code < 0x40:
            register += code + 1
        elif position < size:
            register += ((code & 63) << 8 | i64(sparse[position])) + 1
            position += 1
        else:
            raise CorruptedHyperLogLog
    if register != REGISTERS:
        raise CorruptedHyperLogLog


def opened(data: bytes) -> BytesWriter:
    """A mutable copy of a dense string, for dense_raise()."""
    dense = BytesWriter()
    dense.write(data)
    return dense


def word_position(register: i64) -> i64:
    """The offset of two bytes of a dense string that contain a register."""
    return min(HEADER_BYTES + (register * 6 >> 3), i64(DENSE_BYTES - 2))


def raised_word(word: i64, register: i64, rank: i64) -> i64:
    """`word`, the two bytes at word_position() as a little-endian number, with the register raised to `rank`."""
    shift: i64 = register * 6 - 8 * (word_position(register) - HEADER_BYTES)
    return word + (max(rank - (word >> shift & 63), i64(0)) << shift)


def dense_raise(data: BytesWriter, register: i64, rank: i64) -> bool:
    """Raise a register of a dense string to `rank` in place; False where it is as high already."""
    position = word_position(register)
    word: i64 = i64(data[position]) | i64(data[position + 1]) << 8
    raised = raised_word(word, register, rank)
    data[position] = u8(raised & 0xFF)
    data[position + 1] = u8(raised >> 8)
    return raised != word


def mark_stale(data: BytesWriter) -> None:
    """Mark the cached cardinality as stale."""
    data[STALE_AT] = u8(i64(data[STALE_AT]) | STALE)


# -- the sparse form ------------------------------------------------------------------------------------------


def run_length(data: bytes, position: i64) -> i64:
    """How many registers the run at `position` has; raises CorruptedHyperLogLog where it is cut off."""
    first: i64 = data[position]
    if first & 0x80:
        return (first & 3) + 1
    if first & 0x40:
        if position + 1 >= len(data):
            raise CorruptedHyperLogLog
        return (((first & 63) << 8) | i64(data[position + 1])) + 1
    return (first & 63) + 1


def write_zeros(out: BytesWriter, run: i64) -> None:
    run -= 1
    if run >= _SHORT_RUN:
        out.append(u8(0x40 | (run >> 8)))
        out.append(u8(run & 0xFF))
    else:
        out.append(u8(run & 0xFF))


def write_value(out: BytesWriter, value: i64, run: i64) -> None:
    out.append(u8(0x80 | ((value - 1) << 2) | (run - 1)))


def sparse_raise(data: bytes, register: i64, rank: i64, limit_bytes: i64) -> bytes:
    """The string with a register raised to `rank`, `data` itself where it is as high already.

    The result is dense where a run cannot hold the rank, or where the sparse form would be longer than
    limit_bytes. Raises CorruptedHyperLogLog.
    """
    before, position, first = locate(data, HEADER_BYTES, 0, register)
    return raised_in_run(data, before, position, first, register, rank, limit_bytes)


def locate(data: bytes, start: i64, start_register: i64, register: i64) -> tuple[i64, i64, i64]:
    """Find a register's run from `start` on; returns (previous run's offset, its own offset, its first register)."""
    found = find_run(data, start, register - start_register)
    position: i64 = start + (found >> RUN_FIELD_BITS & _RUN_FIELD_MASK)
    return start + (found >> 2 * RUN_FIELD_BITS), position, start_register + (found & _RUN_FIELD_MASK)


def raised_in_run(
    data: bytes, before: i64, position: i64, first: i64, register: i64, rank: i64, limit_bytes: i64
) -> bytes:
    """sparse_raise() with the result of locate()."""
    if rank > _SPARSE_HIGHEST:
        return promoted(data, register, rank)
    size: i64 = len(data)
    if position >= size:
        raise CorruptedHyperLogLog
    run = run_length(data, position)
    code: i64 = data[position]
    old_bytes: i64 = 2 if code & 0xC0 == 0x40 else 1
    value: i64 = 0
    if code & 0x80:
        value = ((code >> 2) & 31) + 1
        if value >= rank:
            return data
    runs = BytesWriter()
    left: i64 = register - first
    right: i64 = first + run - 1 - register
    if left > 0:
        write_run(runs, value, left)
    write_value(runs, rank, 1)
    if right > 0:
        write_run(runs, value, right)
    new_bytes: i64 = len(runs)
    if new_bytes > old_bytes and size + new_bytes - old_bytes > limit_bytes:
        return promoted(data, register, rank)
    return merged(marked_stale(spliced(data, position, position + old_bytes, runs, 0, 0)), before)


def sparse_raised_to(data: bytes, union: bytearray, limit_bytes: i64) -> bytes:
    """Raise each register of a valid sparse string to its value in `union`, which must already include the string."""
    start: i64 = (
        HEADER_BYTES  # a search resumes one run before the last match: merging runs never moves that offset
    )
    start_register: i64 = 0
    register = skip_bytes(union, 0, REGISTERS, 0)
    while register < REGISTERS:
        before, position, first = locate(data, start, start_register, register)
        if position == start:  # the run before it is unknown
            before, position, first = locate(data, HEADER_BYTES, 0, register)
        start = before
        start_register = first - run_length(data, before) if before < position else first
        data = raised_in_run(data, before, position, first, register, load(union, register, 1), limit_bytes)
        if is_dense(data):
            return dense_of(data, union)
        register = skip_bytes(union, register + 1, REGISTERS, 0)
    return data


def write_run(out: BytesWriter, value: i64, run: i64) -> None:
    """A run of zeros or, with a value, of that value."""
    if value == 0:
        write_zeros(out, run)
    else:
        write_value(out, value, run)


def merged(data: bytes, position: i64) -> bytes:
    """The string with adjacent runs of the same value joined. Only a few runs from `position` on are examined."""
    steps: i64 = _MERGE_STEPS
    while steps > 0 and position < len(data):
        steps -= 1
        code: i64 = data[position]
        if code & 0xC0 == 0x40:
            position += 2
            continue
        if code & 0x80 and position + 1 < len(data):
            following: i64 = data[position + 1]
            run: i64 = (code & 3) + (following & 3) + 2
            if following & 0x80 and (code ^ following) & 0x7C == 0 and run <= _VALUE_RUN:
                data = spliced(data, position, position + 2, number_bytes(1, code & 0xFC | run - 1), 0, 0)
                continue
        position += 1
    return data


def promoted(data: bytes, register: i64, rank: i64) -> bytes:
    """The dense form of a sparse string with a register raised."""
    dense = opened(dense_of(data, registers_of(data)))
    if dense_raise(dense, register, rank):
        mark_stale(dense)
    return dense.getvalue()


def describe_runs(data: bytes) -> bytes:
    """The runs of a sparse string as text: z:n and Z:n for zeros (one-byte and two-byte runs), v:value,n."""
    words: list[bytes] = []
    size: i64 = len(data)
    position: i64 = HEADER_BYTES
    while position < size:
        code: i64 = data[position]
        run: i64 = run_length(data, position)
        if code & 0x80:
            words.append(b"v:%d,%d" % (((code >> 2) & 31) + 1, run))
        elif code & 0x40:
            words.append(b"Z:%d" % run)
            position += 1
        else:
            words.append(b"z:%d" % run)
        position += 1
    return b" ".join(words)


# -- the estimate ---------------------------------------------------------------------------------------------


def sparse_histogram(data: bytes) -> bytes:
    """count_registers() for a sparse string; raises CorruptedHyperLogLog."""
    counts = bytearray(_NO_COUNTS)
    others: i64 = 0
    zeros: i64 = 0
    position: i64 = HEADER_BYTES
    size: i64 = len(data)
    while position < size:
        code: i64 = data[position]
        position += 1
        if code & 0x80:
            at: i64 = 8 * (((code >> 2) & 31) + 1)
            store(counts, at, 8, load(counts, at, 8) + (code & 3) + 1)
            others += (code & 3) + 1
        elif code < 0x40:
            zeros += code + 1
        elif position < size:
            zeros += ((code & 63) << 8 | i64(data[position])) + 1
            position += 1
        else:
            raise CorruptedHyperLogLog
    if zeros + others != REGISTERS:
        raise CorruptedHyperLogLog
    store(counts, 0, 8, zeros)
    return cut(counts, 0, len(counts))


def estimate(data: bytes) -> i64:
    """The cardinality of a string; INT64_MIN where hostile registers give one beyond 64 bits.

    Raises CorruptedHyperLogLog.
    """
    return estimate_from(count_registers(registers_of(data)) if is_dense(data) else sparse_histogram(data))


def estimate_from(histogram: bytes) -> i64:
    """estimate() from the result of count_registers()."""
    count: float = float(REGISTERS)
    total: float = count * tau((count - float(read_i64_le(histogram, 8 * _HIGHEST_RANK))) / count)
    rank: i64 = _HIGHEST_RANK - 1
    while total == 0.0 and rank >= 1 and read_i64_le(histogram, 8 * rank) == 0:
        rank -= 1
    while rank >= 1:
        total += float(read_i64_le(histogram, 8 * rank))
        total *= 0.5
        rank -= 1
    total += count * sigma(float(read_i64_le(histogram, 0)) / count)
    if total == 0.0:
        return INT64_MIN
    value: float = _ALPHA_INFINITY * count * count / total
    if not value < _TOO_LARGE:
        return INT64_MIN
    whole: i64 = truncated(value)
    return whole + 1 if value - float(whole) >= 0.5 else whole


def tau(x: float) -> float:
    if x == 0.0 or x == 1.0:
        return 0.0
    weight: float = 1.0
    total: float = 1.0 - x
    while True:
        x = math.sqrt(x)
        before: float = total
        weight *= 0.5
        total -= (1.0 - x) * (1.0 - x) * weight
        if before == total:
            return total / 3.0


def sigma(x: float) -> float:
    if x == 1.0:
        return math.inf
    weight: float = 1.0
    total: float = x
    while True:
        x *= x
        before: float = total
        total += x * weight
        weight += weight
        if before == total:
            return total
