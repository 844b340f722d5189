"""The nodes of a stream: neighbouring entries in one listpack, with the id of the first of them.

Owns the layout of a node: reading it entry by entry, checking a loaded one, marking entries as deleted, and
the node at the end that is still being filled. Knows no streams.

    node:    listpack | id
    listpack: master entry, then entries
    master:  count | deleted | number of fields | field ... | 0
    entry:   flags | ms - master's ms | seq - master's seq | [number of fields] | [field] value ... | back count

    flags    1 deleted    2 the fields are the master's, in its order: only values follow
    back count: how many listpack elements the entry has before this one

1-1 {a: x} and 1-2 {a: y} are the elements  2 0 1 a 0 | 2 0 0 x 4 | 2 0 1 y 4  and the id 1-1.

Invariants: `count` and `deleted` of a node count its entries without and with flag 1; live entries ascend by
id. Differences are taken modulo 2^64.
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_be, read_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CorruptError
from gossamer.base.intrinsics import (
    big_endian_pair,
    compare_spans,
    cut,
    lent,
    splice_item,
    spliced,
    write_number,
)
from gossamer.datatypes import listpack
from gossamer.datatypes.stream_ids import (
    ID_BYTES,
    make_id,
    signed64,
    unsigned64,
)

ENTRY_DELETED: Final = 1
ENTRY_SAME_FIELDS: Final = 2
INLINE_BYTES: Final = 256  # size of the buffer embedded in a BytesWriter object

_DELETED_ELEMENT: Final = b"\x01\x01"
_DELETED_SAME_ELEMENT: Final = b"\x03\x01"
_TWO_TO_64: Final = 1 << 64
_UNBOXED_MAX: Final = (1 << 61) - 1
# An entry's first six bytes, under the mask, if its flags are known and both parts of its id take one byte.
_SHORT_HEAD: Final = 0x0100_0100_0100
_SHORT_HEAD_MASK: Final = 0xFF80_FF80_FFFC


def difference(value: int, base: int) -> i64:
    """value - base as 64 bits."""
    return signed64((value - base) % _TWO_TO_64)


@final
@mypyc_attr(acyclic=True)
class NodeCursor:
    """Iterates over the entries of a valid node.

    After `read(pos)`: `at` is the entry's position, `flags` its flags, (`milliseconds`, `sequence`) its id,
    `pairs` how many fields it has, `values_at` the position of its first field or value (always
    a value if the fields are the master's).
    """

    def __init__(self) -> None:
        self.node: bytes = b""
        self.end: i64 = 0
        self.base_milliseconds: int = 0
        self.base_sequence: int = 0
        self.field_count: i64 = 0
        self.fields_at: i64 = 0
        self.first_at: i64 = 0
        self.at: i64 = 0
        self.flags: i64 = 0
        self.milliseconds: int = 0
        self.sequence: int = 0
        self.pairs: i64 = 0
        self.values_at: i64 = 0
        self.next_at: i64 = -1  # where the next entry is, once that was found

    def open(self, node: bytes) -> None:
        """Position the cursor before the first entry of a node."""
        self.node = node
        self.end = len(node) - ID_BYTES - 1
        self.base_milliseconds = unsigned64(read_i64_be(node, self.end + 1))
        self.base_sequence = unsigned64(read_i64_be(node, self.end + 9))
        pos: i64 = listpack.HEADER_BYTES
        pos += listpack.entry_bytes(node, pos)
        pos += listpack.entry_bytes(node, pos)
        self.field_count = listpack.integer_at(node, pos)
        pos += listpack.entry_bytes(node, pos)
        self.fields_at = pos
        pos = self.skip(pos, self.field_count)
        self.first_at = pos + listpack.entry_bytes(node, pos)

    def skip(self, pos: i64, count: i64) -> i64:
        """The position `count` elements after `pos`."""
        node = self.node
        while count > 0:
            pos += listpack.entry_bytes(node, pos)
            count -= 1
        return pos

    def read(self, pos: i64) -> None:
        """Move to the entry at `pos`, which is before `end`."""
        node = self.node
        self.at = pos
        flags: i64 = listpack.integer_at(node, pos)
        self.flags = flags
        pos += listpack.entry_bytes(node, pos)
        milliseconds: int = self.base_milliseconds + int(listpack.integer_at(node, pos))
        pos += listpack.entry_bytes(node, pos)
        sequence: int = self.base_sequence + int(listpack.integer_at(node, pos))
        pos += listpack.entry_bytes(node, pos)
        if milliseconds < 0 or milliseconds > _UNBOXED_MAX:
            milliseconds %= _TWO_TO_64
        if sequence < 0 or sequence > _UNBOXED_MAX:
            sequence %= _TWO_TO_64
        self.milliseconds = milliseconds
        self.sequence = sequence
        if flags & ENTRY_SAME_FIELDS:
            self.pairs = self.field_count
        else:
            self.pairs = listpack.integer_at(node, pos)
            pos += listpack.entry_bytes(node, pos)
        self.values_at = pos
        self.next_at = -1

    def stream_id(self) -> bytes:
        return make_id(self.milliseconds, self.sequence)

    def after(self) -> i64:
        """Where the next entry is; `end` after the last one."""
        if self.next_at < 0:
            elements: i64 = self.pairs if self.flags & ENTRY_SAME_FIELDS else 2 * self.pairs
            self.next_at = self.skip(self.values_at, elements + 1)
        return self.next_at

    def is_below(self, milliseconds: int, sequence: int) -> bool:
        """Whether the entry's id is below (milliseconds, sequence)."""
        if self.milliseconds != milliseconds:
            return self.milliseconds < milliseconds
        return self.sequence < sequence

    def is_above(self, milliseconds: int, sequence: int) -> bool:
        if self.milliseconds != milliseconds:
            return self.milliseconds > milliseconds
        return self.sequence > sequence

    def before(self, pos: i64) -> i64:
        """Where the entry before the one at `pos` is (or before `end`); -1 before the first."""
        if pos <= self.first_at:
            return -1
        node = self.node
        pos = listpack.previous_position(node, pos)
        back: i64 = listpack.integer_at(node, pos)
        while back > 0:
            pos = listpack.previous_position(node, pos)
            back -= 1
        return pos

    def flat(self) -> list[bytes]:
        """Field, value, field, value ... of the entry."""
        node = self.node
        result: list[bytes] = []
        pos: i64 = self.values_at
        if self.flags & ENTRY_SAME_FIELDS:
            field: i64 = self.fields_at
            n: i64 = self.pairs
            while n > 0:
                result.append(listpack.element_at(node, field))
                result.append(listpack.element_at(node, pos))
                field += listpack.entry_bytes(node, field)
                pos += listpack.entry_bytes(node, pos)
                n -= 1
            return result
        elements: i64 = 2 * self.pairs
        while elements > 0:
            result.append(listpack.element_at(node, pos))
            pos += listpack.entry_bytes(node, pos)
            elements -= 1
        return result


def live_count(node: bytes) -> i64:
    """How many entries of the node are not deleted."""
    return listpack.integer_at(node, listpack.HEADER_BYTES)


def id_of(node: bytes) -> bytes:
    return cut(node, len(node) - ID_BYTES, len(node))


def listpack_of(node: bytes) -> bytes:
    return cut(node, 0, len(node) - ID_BYTES)


def begins_above(node: bytes, stream_id: bytes) -> bool:
    """Whether id_of(node) > stream_id, without allocating."""
    return compare_spans(node, len(node) - ID_BYTES, stream_id, 0, ID_BYTES) > 0


def empty_listpack(argv: list[bytes], start: i64) -> bytes:
    """A listpack with only a master entry, whose fields come from the field, value pairs in argv[start:]."""
    count: i64 = (len(argv) - start) >> 1
    writer = BytesWriter()
    writer.write(b"\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01")
    listpack.write_integer(writer, count)
    for i in range(count):
        listpack.write_element(writer, argv[start + 2 * i])
    listpack.write_integer(writer, 0)
    return listpack.finish(writer, count + 4)


def _write_counts(out: BytesWriter, node: bytes, added: i64, deleted: i64, elements: i64) -> i64:
    """Write a node's header and counts, adjusted by `added` and `deleted`; returns where the old counts end."""
    pos: i64 = listpack.HEADER_BYTES
    live: i64 = listpack.integer_at(node, pos) + added - deleted
    pos += listpack.entry_bytes(node, pos)
    deleted += listpack.integer_at(node, pos)
    pos += listpack.entry_bytes(node, pos)
    head: i64 = listpack.HEADER_BYTES + listpack.integer_bytes(live) + listpack.integer_bytes(deleted) + 2
    write_number(out, 4, head + len(node) - ID_BYTES - pos)
    write_number(out, 2, min(listpack.header_count(node) + elements, i64(listpack.COUNT_UNKNOWN)))
    listpack.write_integer(out, live)
    listpack.write_integer(out, deleted)
    return pos


def _recount(nodes: list[bytes], index: i64, added: i64, deleted: i64, elements: i64) -> None:
    out = BytesWriter()
    end = _write_counts(out, lent(nodes[index]), added, deleted, elements)
    splice_item(nodes, index, 0, end, out)


def mark_deleted(nodes: list[bytes], index: i64, positions: list[i64]) -> None:
    """Mark the live entries at these ascending positions as deleted: in place, unless the node is shared."""
    i: i64 = len(positions)
    while i > 0:  # from the end, because a loaded node may have flags in a longer encoding
        i -= 1
        pos = positions[i]
        same: bool = listpack.integer_at(lent(nodes[index]), pos) & ENTRY_SAME_FIELDS != 0
        end: i64 = pos + listpack.entry_bytes(lent(nodes[index]), pos)
        splice_item(nodes, index, pos, end, _DELETED_SAME_ELEMENT if same else _DELETED_ELEMENT)
    _recount(nodes, index, 0, len(positions), 0)


@final
@mypyc_attr(acyclic=True)
class OpenNode:
    """An append buffer for the last node of a stream; seal() copies its entries into the node."""

    def __init__(self, node: bytes) -> None:
        self.milliseconds: int = unsigned64(read_i64_be(node, len(node) - ID_BYTES))
        self.sequence: int = unsigned64(read_i64_be(node, len(node) - 8))
        pos: i64 = listpack.HEADER_BYTES
        self.live: i64 = listpack.integer_at(node, pos)  # live entries, including the added ones
        pos += listpack.entry_bytes(node, pos)
        self.deleted: i64 = listpack.integer_at(node, pos)
        pos += listpack.entry_bytes(node, pos)
        self.kept_bytes: i64 = len(node) - ID_BYTES - pos  # size of the listpack after its counts
        self.added: i64 = 0
        self.elements: i64 = 0  # listpack elements in `body`
        self.body: BytesWriter = BytesWriter()
        fields: list[bytes] = []
        count: i64 = listpack.integer_at(node, pos)
        while count > 0:
            pos += listpack.entry_bytes(node, pos)
            fields.append(listpack.element_at(node, pos))
            count -= 1
        self.fields: list[bytes] = fields

    def size(self) -> i64:
        """Bytes of the node's listpack with the added entries."""
        counts: i64 = listpack.integer_bytes(self.live) + listpack.integer_bytes(self.deleted) + 2
        return listpack.HEADER_BYTES + counts + self.kept_bytes + len(self.body)

    def has_fields(self, argv: list[bytes], start: i64) -> bool:
        """Whether the fields from argv[start] on are the master's, in its order."""
        fields = self.fields
        n: i64 = len(fields)
        if i64(len(argv)) - start != 2 * n:
            return False
        i: i64 = 0
        while i < n:
            if fields[i] != argv[start + 2 * i]:
                return False
            i += 1
        return True

    def append(self, milliseconds: int, sequence: int, argv: list[bytes], start: i64) -> None:
        """Add an entry whose fields and values start at argv[start]."""
        body = self.body
        size: i64 = len(argv)
        same: bool = self.has_fields(argv, start)
        listpack.write_integer(body, ENTRY_SAME_FIELDS if same else 0)
        listpack.write_integer(body, difference_of(milliseconds, self.milliseconds))
        listpack.write_integer(body, difference_of(sequence, self.sequence))
        i: i64 = start
        added: i64 = 3
        if same:
            i += 1
            while i < size:
                listpack.write_element(body, argv[i])
                added += 1
                i += 2
        else:
            listpack.write_integer(body, (size - start) >> 1)
            added += 1 + size - start
            while i < size:
                listpack.write_element(body, argv[i])
                i += 1
        listpack.write_integer(body, added)
        self.live += 1
        self.added += 1
        self.elements += added + 1

    def seal(self, nodes: list[bytes], index: i64) -> None:
        """Put the added entries into the node."""
        end: i64 = len(lent(nodes[index])) - ID_BYTES - 1
        splice_item(nodes, index, end, end, self.body)
        _recount(nodes, index, self.added, 0, self.elements)

    def to_walk(self, node: bytes) -> bytes:
        """A copy of the node with the added entries, only to be walked: its header and counts are the old ones."""
        end: i64 = len(node) - ID_BYTES - 1
        return spliced(node, end, end, self.body, 0, 0)

    def buffer_bytes(self) -> i64:
        """The allocated size of `body`, which grows by doubling."""
        size: i64 = INLINE_BYTES
        while size < len(self.body):
            size *= 2
        return size


def difference_of(value: int, base: int) -> i64:
    """value - base as 64 bits, without boxing where both are small."""
    if value <= _UNBOXED_MAX and base <= _UNBOXED_MAX:
        return i64(value) - i64(base)
    return difference(value, base)


# -- checking loaded nodes -------------------------------------------------------------------------------
# These functions also check each listpack entry that they pass, so a position is that of an element or of the
# terminator. `offset` is where the listpack begins in its file, for errors.


def _corrupt(reason: str, offset: i64, pos: i64) -> CorruptError:
    return CorruptError(reason, int(offset + pos) if offset >= 0 else -1)


def _integer(node: bytes, pos: i64, offset: i64) -> tuple[i64, i64]:
    """The number that must be at `pos`, and the position after it."""
    byte: i64 = node[pos]
    if byte < 0x80 and node[pos + 1] == 1:
        return byte, pos + 2
    return _wide_integer(node, pos, offset)


def _wide_integer(node: bytes, pos: i64, offset: i64) -> tuple[i64, i64]:
    following = _after_element(node, pos, offset)
    if not listpack.is_integer_at(node, pos):
        raise _corrupt("Stream node has a string where a number belongs", offset, pos)
    return listpack.integer_at(node, pos), following


def _count(node: bytes, pos: i64, offset: i64) -> tuple[i64, i64]:
    """Like _integer(), for a count of elements: it is corrupt if it exceeds the bytes that remain."""
    value, pos = _integer(node, pos, offset)
    if value < 0 or value >= i64(len(node)) - pos:
        raise _corrupt("Stream node states an impossible count", offset, pos)
    return value, pos


def _after_element(node: bytes, pos: i64, offset: i64) -> i64:
    """The position after the element that must be at `pos`."""
    if node[pos] == 0xFF:
        raise _corrupt("Stream node ends inside an entry", offset, pos)
    return listpack.validate_entry(node, pos, offset)


def _top_bit() -> i64:
    """-2^63. Flipping this bit turns an unsigned number into a signed one with the same order."""
    quarter: i64 = -0x2000_0000_0000_0000  # mypyc would box the whole number
    return quarter * 4


def _sum(base: i64, step: i64) -> i64:
    """base + step, modulo 2^64."""
    lowest = _top_bit()
    if step >= 0:
        return base + step if base <= ~lowest - step else (base + lowest) + (step + lowest)
    return base + step if base >= lowest - step else (base - lowest) + (step - lowest)


@final
@mypyc_attr(acyclic=True)
class NodeStats:
    """What check_node found: how many entries are live, the ids of the first and the last of them."""

    def __init__(self, live: i64, first_id: bytes, last_id: bytes) -> None:
        self.live: i64 = live
        self.first_id: bytes = first_id
        self.last_id: bytes = last_id


def check_node(node_id: bytes, node: bytes, offset: i64) -> NodeStats:
    """Raise CorruptError unless a node and its listpack are valid; both ids are empty without live entries."""
    listpack.validate_frame(node, offset)
    try:
        return _check_entries(node_id, node, offset)
    except CorruptError:
        listpack.validate(node, offset)  # if the listpack is damaged, that is the cause to report
        raise


def _check_entries(node_id: bytes, node: bytes, offset: i64) -> NodeStats:
    end: i64 = len(node) - 1
    pos: i64 = listpack.HEADER_BYTES
    if end <= pos:
        raise _corrupt("Stream node is empty", offset, pos)
    declared_live, pos = _count(node, pos, offset)
    declared_deleted, pos = _count(node, pos, offset)
    field_count, pos = _count(node, pos, offset)
    for _field in range(field_count):
        pos = _after_element(node, pos, offset)
    master_end, pos = _integer(node, pos, offset)
    if master_end != 0:
        raise _corrupt("Stream node has no end of its master entry", offset, pos)
    top = _top_bit()
    base_milliseconds = read_i64_be(node_id, 0) ^ top
    base_sequence = read_i64_be(node_id, 8) ^ top
    last_milliseconds = base_milliseconds  # the first live entry may have the node's id
    last_sequence = base_sequence
    first_id = b""
    live: i64 = 0
    deleted: i64 = 0
    walked: i64 = 4 + field_count
    while pos < end:
        head: i64 = read_i64_le(node, pos) if pos + 8 <= end else i64(0)
        if head & _SHORT_HEAD_MASK == _SHORT_HEAD:
            flags = head & 0x7F
            milliseconds_step = head >> 16 & 0x7F
            sequence_step = head >> 32 & 0x7F
            pos += 6
        else:
            flags, pos = _integer(node, pos, offset)
            if flags & ~(ENTRY_DELETED | ENTRY_SAME_FIELDS):
                raise _corrupt("Stream entry has unknown flags", offset, pos)
            milliseconds_step, pos = _integer(node, pos, offset)
            sequence_step, pos = _integer(node, pos, offset)
        if flags & ENTRY_DELETED:
            deleted += 1
        else:
            milliseconds = _sum(base_milliseconds, milliseconds_step)
            sequence = _sum(base_sequence, sequence_step)
            if milliseconds <= last_milliseconds and (
                milliseconds < last_milliseconds
                or sequence < last_sequence
                or (sequence == last_sequence and live > 0)
            ):
                raise _corrupt("Stream entries are out of order", offset, pos)
            if live == 0:
                first_id = big_endian_pair(milliseconds ^ top, sequence ^ top)
            last_milliseconds = milliseconds
            last_sequence = sequence
            live += 1
        words: i64 = field_count
        elements: i64 = 3 + words
        if not flags & ENTRY_SAME_FIELDS:
            pairs, pos = _count(node, pos, offset)
            words = 2 * pairs
            elements = 4 + words
        while words > 0:
            byte: i64 = node[pos]
            text: i64 = byte - 0x7F  # the size of encoding and data, if this is a short string
            number: i64 = byte - 0xF1 + 3  # likewise for an integer of two to four bytes
            if 1 <= text <= 64 and pos + text < end and i64(node[pos + text]) == text:
                pos += text + 1
            elif 3 <= number <= 5 and pos + number < end and i64(node[pos + number]) == number:
                pos += number + 1
            else:
                pos = _after_element(node, pos, offset)
            words -= 1
        walked += elements + 1
        if elements < 0x80 and i64(node[pos]) == elements and node[pos + 1] == 1:
            pos += 2
            continue
        declared_elements, pos = _integer(node, pos, offset)
        if declared_elements != elements:
            raise _corrupt("Stream entry states a wrong number of elements", offset, pos)
    listpack.validate_count(node, walked, offset)
    if live + deleted == 0:
        raise _corrupt("Stream node has no entries", offset, pos)
    if live != declared_live or deleted != declared_deleted:
        raise _corrupt("Stream node states another count than it has", offset, pos)
    last_id = big_endian_pair(last_milliseconds ^ top, last_sequence ^ top) if live > 0 else b""
    return NodeStats(live, first_id, last_id)
