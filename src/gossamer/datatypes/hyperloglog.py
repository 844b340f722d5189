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
from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64, u8

from gossamer.base.errors import GossamerError
from gossamer.base.intrinsics import load, same_bytes, spliced, store, truncated, write_number, write_span
from gossamer.base.murmur import murmur64
from gossamer.base.numbers import INT64_MIN

REGISTERS: Final = 16384
HEADER_BYTES: Final = 16
DENSE_BYTES: Final = HEADER_BYTES + REGISTERS * 6 // 8
ENCODING_AT: Final = 4
CARDINALITY_AT: Final = 8
STALE_AT: Final = 15
STALE: Final = 0x80
IS_DENSE: Final = 0
IS_SPARSE: Final = 1
EMPTY: Final = b"HYLL\x01" + bytes(11) + b"\x7f\xff"
EMPTY_DENSE: Final = b"HYLL" + bytes(DENSE_BYTES - 4)

_GROUP_BYTES: Final = 6  # eight dense registers, which are read as one number
_TOP_BITS: Final = 0x820820820820  # of each register of a group
_LOW_BITS: Final = 0x7DF7DF7DF7DF
_HIGHEST_RANK: Final = 51  # of a hash whose 50 remaining bits are all zero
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


def place_of(element: bytes) -> i64:
    """Which register an element belongs to, and its rank (trailing zero bits + 1): register << 6 | rank."""
    hashed = hash64(element)
    register: i64 = hashed & (REGISTERS - 1)
    rest: i64 = ((hashed >> 14) & _REST_MASK) | _REST_MARK
    rank: i64 = 1
    while rest & 1 == 0:
        rest >>= 1
        rank += 1
    return (register << 6) | rank


# -- the whole string -----------------------------------------------------------------------------------------


def is_hyperloglog(head: bytes, size: i64) -> bool:
    """Whether a string of that size with these first 16 bytes claims to be a HyperLogLog."""
    if size < HEADER_BYTES or not same_bytes(head, 0, EMPTY, 0, 4):
        return False
    encoding: i64 = head[ENCODING_AT]
    return encoding == IS_SPARSE or (encoding == IS_DENSE and size == DENSE_BYTES)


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


def registers_of(data: bytes) -> bytes:
    """One byte for each register; raises CorruptedHyperLogLog."""
    out = BytesWriter()
    if is_dense(data):
        position: i64 = HEADER_BYTES
        while position < DENSE_BYTES:
            word: i64 = i64(data[position]) | (i64(data[position + 1]) << 8) | (i64(data[position + 2]) << 16)
            out.append(u8(word & 63))
            out.append(u8((word >> 6) & 63))
            out.append(u8((word >> 12) & 63))
            out.append(u8((word >> 18) & 63))
            position += 3
        return out.getvalue()
    position = HEADER_BYTES
    size: i64 = len(data)
    while position < size:
        run: i64 = run_length(data, position)
        if len(out) + run > REGISTERS:
            raise CorruptedHyperLogLog
        first: i64 = data[position]
        value: i64 = 0
        if first & 0x80:
            value = ((first >> 2) & 31) + 1
            while run > 0:
                out.append(u8(value & 63))
                run -= 1
        else:
            out.write(bytes(run))
        position += 2 if first & 0xC0 == 0x40 else 1
    if len(out) != REGISTERS:
        raise CorruptedHyperLogLog
    return out.getvalue()


def dense_of(header: bytes, registers: bytes) -> bytes:
    """The dense form of these registers; all but the encoding is taken from `header`."""
    out = BytesWriter()
    out.write(header[:ENCODING_AT])
    out.append(IS_DENSE)
    out.write(header[ENCODING_AT + 1 : HEADER_BYTES])
    i: i64 = 0
    while i < REGISTERS:
        word: i64 = i64(registers[i]) | (i64(registers[i + 1]) << 6)
        word |= (i64(registers[i + 2]) << 12) | (i64(registers[i + 3]) << 18)
        out.append(u8(word & 0xFF))
        out.append(u8((word >> 8) & 0xFF))
        out.append(u8((word >> 16) & 0xFF))
        i += 4
    return out.getvalue()


def with_header(header: bytes, dense: bytes) -> bytes:
    """A dense string with all of its header but the encoding taken from `header`."""
    out = BytesWriter()
    write_span(out, header, 0, HEADER_BYTES)
    out[ENCODING_AT] = IS_DENSE
    return spliced(dense, 0, HEADER_BYTES, out, 0, 0)


def group_at(dense: bytes, position: i64) -> i64:
    """The eight registers at an offset. The 8-byte load starts two bytes early, so it never passes the end."""
    return read_i64_le(dense, position - 2) >> 16 & 0xFFFFFFFFFFFF


def larger_group(left: i64, right: i64) -> i64:
    """The register-wise maximum of two groups."""
    differing: i64 = left ^ right
    by_low_bits: i64 = (left | _TOP_BITS) - (right & _LOW_BITS)  # a top bit stays where left is no lower
    left_wins: i64 = (differing & left | ~differing & by_low_bits) & _TOP_BITS
    return right ^ (differing & ((left_wins << 1) - (left_wins >> 5)))


def larger_registers(left: bytes, right: bytes) -> bytes:
    """The register-wise maximum of two dense strings."""
    out = opened(left)  # for its size
    out.truncate(HEADER_BYTES)
    position: i64 = HEADER_BYTES
    while position < DENSE_BYTES:
        write_number(out, _GROUP_BYTES, larger_group(group_at(left, position), group_at(right, position)))
        position += _GROUP_BYTES
    return out.getvalue()


def raise_to_runs(dense: bytearray, sparse: bytes) -> None:
    """Raise the registers of a dense string to those of a sparse one; raises CorruptedHyperLogLog."""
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
                at = word_position(register)
                store(dense, at, 2, raised_word(load(dense, at, 2), register, ((code >> 2) & 31) + 1))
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


@final
class Union:
    """The register-wise maximum of any number of HyperLogLogs."""

    def __init__(self) -> None:
        self.dense: bytes = EMPTY_DENSE
        self.raised: bytearray | None = None  # replaces `dense` while sparse strings are added

    def add(self, data: bytes) -> None:
        """Merge one HyperLogLog into the union; raises CorruptedHyperLogLog."""
        if is_dense(data):
            dense = self.value()
            self.dense = data if dense is EMPTY_DENSE else larger_registers(dense, data)
            return
        raised = self.raised
        if raised is None:
            raised = self.raised = bytearray(self.dense)
        raise_to_runs(raised, data)

    def value(self) -> bytes:
        """The union as a dense string, whose cached cardinality is not valid."""
        raised = self.raised
        if raised is not None:
            self.dense = bytes(raised)
            self.raised = None
        return self.dense


def as_dense(data: bytes) -> bytes:
    """The registers of a string as a dense one; raises CorruptedHyperLogLog."""
    union = Union()
    union.add(data)
    return union.value()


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
    if rank > _SPARSE_HIGHEST:
        return promoted(data, register, rank)
    size: i64 = len(data)
    position: i64 = HEADER_BYTES
    before: i64 = HEADER_BYTES  # the run in front of the one that is changed
    first: i64 = 0  # its first register
    run: i64 = 0
    code: i64 = 0
    old_bytes: i64 = 0
    while position < size:
        code = data[position]
        old_bytes = 1
        if code & 0x80:
            run = (code & 3) + 1
        elif code < 0x40:
            run = code + 1
        elif position + 1 < size:
            run = ((code & 63) << 8 | i64(data[position + 1])) + 1
            old_bytes = 2
        else:
            raise CorruptedHyperLogLog
        first += run
        if register < first:
            break
        before = position
        position += old_bytes
    if position >= size:
        raise CorruptedHyperLogLog
    first -= run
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


def sparse_raised_to(data: bytes, union: bytes, limit_bytes: i64) -> bytes:
    """A sparse string with its registers raised to those of `union`, a dense string that includes it."""
    own = as_dense(data)
    position: i64 = HEADER_BYTES
    while position < DENSE_BYTES:
        ranks = group_at(union, position)
        differing: i64 = ranks ^ group_at(own, position)
        register: i64 = (position - HEADER_BYTES) // _GROUP_BYTES * 8
        while differing != 0:
            if differing & 63 and ranks & 63:
                data = sparse_raise(data, register, ranks & 63, limit_bytes)
                if is_dense(data):
                    return with_header(data, union)
            differing >>= 6
            ranks >>= 6
            register += 1
        position += _GROUP_BYTES
    return data


def write_run(out: BytesWriter, value: i64, run: i64) -> None:
    """A run of zeros or, with a value, of that value."""
    if value == 0:
        write_zeros(out, run)
    else:
        write_value(out, value, run)


def merged(data: bytes, position: i64) -> bytes:
    """The string with equal neighbours joined, among the next few runs from `position` on."""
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
                joined = BytesWriter()
                joined.write(data[:position])
                joined.append(u8((code & 0xFC) | (run - 1)))
                joined.write(data[position + 2 :])
                data = joined.getvalue()
                continue
        position += 1
    return data


def promoted(data: bytes, register: i64, rank: i64) -> bytes:
    """The dense form of a sparse string with a register raised."""
    dense = opened(with_header(data, as_dense(data)))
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


def dense_histogram(data: bytes) -> vec[i64]:
    """How many registers hold each value from 0 to 63."""
    # Four separate histograms let the CPU overlap the increments; those of one counter would be serialized.
    counts: vec[i64] = vec[i64]([0] * 256)
    empty_groups: i64 = 0
    position: i64 = HEADER_BYTES
    while position < DENSE_BYTES:
        group = group_at(data, position)
        position += _GROUP_BYTES
        if group == 0:
            empty_groups += 1
            continue
        counts[group & 63] += 1
        counts[64 + (group >> 6 & 63)] += 1
        counts[128 + (group >> 12 & 63)] += 1
        counts[192 + (group >> 18 & 63)] += 1
        counts[group >> 24 & 63] += 1
        counts[64 + (group >> 30 & 63)] += 1
        counts[128 + (group >> 36 & 63)] += 1
        counts[192 + (group >> 42 & 63)] += 1
    counts[0] += 8 * empty_groups
    value: i64 = 0
    while value < 64:
        counts[value] += counts[64 + value] + counts[128 + value] + counts[192 + value]
        value += 1
    return counts


def sparse_histogram(data: bytes) -> vec[i64]:
    """dense_histogram() for a sparse string; raises CorruptedHyperLogLog."""
    counts: vec[i64] = vec[i64]([0] * 64)
    others: i64 = 0
    zeros: i64 = 0
    position: i64 = HEADER_BYTES
    size: i64 = len(data)
    while position < size:
        code: i64 = data[position]
        position += 1
        if code & 0x80:
            counts[((code >> 2) & 31) + 1] += (code & 3) + 1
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
    counts[0] = zeros
    return counts


def estimate(data: bytes) -> i64:
    """The cardinality of a string; INT64_MIN where hostile registers give one beyond 64 bits.

    Raises CorruptedHyperLogLog.
    """
    histogram = dense_histogram(data) if is_dense(data) else sparse_histogram(data)
    count: float = float(REGISTERS)
    total: float = count * tau((count - float(histogram[_HIGHEST_RANK])) / count)
    rank: i64 = _HIGHEST_RANK - 1
    while total == 0.0 and rank >= 1 and histogram[rank] == 0:
        rank -= 1
    while rank >= 1:
        total += float(histogram[rank])
        total *= 0.5
        rank -= 1
    total += count * sigma(float(histogram[0]) / count)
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
