"""The stored form of a stream in a database with many streams: byte strings in place of its objects.

The objects of a stream with a group take about 2 KB, which a forked child has to copy. A PackedStream is only two
lists of byte strings ("blocks"): a head with the counters followed by the groups, and the nodes. A short stream is
stored as all its blocks joined into one.

A command gets a Stream that shares the list of nodes, and unpacks only the groups that the command names. The command
must store the stream after any change, or the head would be outdated.

    joined:  head | group ... | node ... | padding
    block:   begins with its size as u32; the size of a node excludes its id
    head:    size | number of groups u32 | last id | first id | largest deleted id | entries added i64 |
             entries i64 | bytes of the nodes i64 | 1 if the last entry has the last id, else 0

stream_groups.py has the layout of groups. These forms are never saved.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import (
    cut,
    lent,
    load,
    prefetch_item,
    prefetch_object,
    prefetch_slot,
    prefetch_span,
    same_bytes,
    splice_item,
    store_in_item,
    write_number,
)
from gossamer.datatypes.stream_groups import (
    SIZE_BYTES,
    ConsumerGroup,
    has_name,
    name_at,
    packed_pending_count,
    unpack_group,
)
from gossamer.datatypes.stream_ids import ID_BYTES, ID_MIN
from gossamer.datatypes.streams import COPIED_NODE_MAX_BYTES, NODE_OVERHEAD_BYTES, Stream
from gossamer.datatypes.value import BYTES_OVERHEAD, LIST_HEAD_BYTES, OBJECT_BYTES, Value, heap_bytes

# A write copies all of a joined stream. Above this size, joining would save less than 5% of the memory.
JOINED_MAX_BYTES: Final = 5120
# From this size on, a joined stream is padded to a multiple of the step, so that most writes are in place.
PADDED_FROM_BYTES: Final = 1024
PADDING_STEP_BYTES: Final = 512
# Above this size, packing a stream with a few dozen consumers would save less than 5% of the memory.
PACKED_MAX_BYTES: Final = 256 * 1024
# Limits for packing, because a command searches the groups one by one and copies the group that it names.
GROUPS_MAX: Final = 256
GROUP_MAX_BYTES: Final = 8 * 1024
SHRUNK_MAX_BYTES: Final = 32 * 1024  # maximum size of an unpacked stream that is packed again
PACKED_BYTES: Final = 3 * OBJECT_BYTES + 32

_PADDING: Final = bytes(PADDING_STEP_BYTES)
_PREFETCHED_BYTES: Final = 256  # bytes prefetched from a block whose size is not known yet
_PREFETCHED_NODE_BYTES: Final = 4096  # bytes prefetched from the last node, which XADD copies
_IDS_AT: Final = 2 * SIZE_BYTES
_ADDED_AT: Final = _IDS_AT + 3 * ID_BYTES
_COUNT_AT: Final = _ADDED_AT + 8
_NODES_BYTES_AT: Final = _COUNT_AT + 8
_HEAD_BYTES: Final = _NODES_BYTES_AT + 9


@final
@mypyc_attr(acyclic=True)
class PackedStream(Value):
    """A stream as the database stores it; commands never see it. `blocks` has the head, then the groups."""

    def __init__(self, blocks: list[bytes], nodes: list[bytes]) -> None:
        super().__init__()
        self.blocks: list[bytes] = blocks
        self.nodes: list[bytes] = nodes

    def type_name(self) -> bytes:
        return b"stream"

    def encoding(self) -> bytes:
        return b"stream"

    def length(self) -> i64:
        return load(self.blocks[0], _COUNT_AT, 8)

    def needs_deletion(self) -> bool:
        return False

    def nodes_bytes(self) -> i64:
        return load(self.blocks[0], _NODES_BYTES_AT, 8)

    def memory_bytes(self) -> i64:
        total: i64 = PACKED_BYTES + self.nodes_bytes() + i64(len(self.nodes)) * NODE_OVERHEAD_BYTES
        for i in range(i64(len(self.blocks))):
            total += heap_bytes(len(lent(self.blocks[i]))) + 8
        return total

    def joined_bytes(self) -> i64:
        """Its size as join_stream() joins it; -1 if it is too long for that."""
        size: i64 = self.nodes_bytes()
        index: i64 = 0
        while index < len(self.blocks) and size <= JOINED_MAX_BYTES:
            size += len(lent(self.blocks[index]))
            index += 1
        if size > JOINED_MAX_BYTES:
            return -1
        return size if size < PADDED_FROM_BYTES else (size + PADDING_STEP_BYTES - 1) & -PADDING_STEP_BYTES

    def copy(self) -> PackedStream:
        return PackedStream(self.blocks[:], self.nodes[:])

    def free_effort(self) -> i64:
        pieces: i64 = len(self.nodes)
        for i in range(1, i64(len(self.blocks))):
            pieces += 1 + packed_pending_count(lent(self.blocks[i]))
        return pieces

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        if step == 0:
            prefetch_object(self.blocks, LIST_HEAD_BYTES)
            prefetch_object(self.nodes, LIST_HEAD_BYTES)
            return
        last: i64 = len(self.nodes) - 1
        if step == 1:
            prefetch_slot(self.blocks, 0)
            prefetch_slot(self.nodes, last)
        elif step == 2:
            prefetch_item(self.blocks, 0, BYTES_OVERHEAD + _HEAD_BYTES)
            prefetch_item(self.blocks, 1, _PREFETCHED_BYTES)
            prefetch_item(self.nodes, last, _PREFETCHED_BYTES)
        elif last >= 0:
            prefetch_span(self.nodes[last], _PREFETCHED_BYTES, _PREFETCHED_NODE_BYTES)

    def add_blocks(self, lists: list[list[Any]]) -> None:
        lists.append(self.blocks)
        lists.append(self.nodes)

    def group_index(self, name: bytes) -> i64:
        """The index of a group in `blocks`; 0 if there is none of that name."""
        index: i64 = len(self.blocks) - 1
        while index > 0 and not has_name(lent(self.blocks[index]), 0, name):
            index -= 1
        return index

    def opened(self, may_have_child: bool) -> Stream:
        """The stream without its groups, which named_group() or unpack_groups() add."""
        stream = Stream(self.nodes)
        stream.copies_nodes = may_have_child
        stream.origin = self
        stream.lacks_groups = len(self.blocks) > 1
        _read_head(lent(self.blocks[0]), stream)
        return stream

    def unpacked(self) -> Stream:
        """The whole stream."""
        stream = self.opened(self.ref >= 0)
        unpack_groups(stream)
        return stream


def _read_head(head: bytes, stream: Stream) -> None:
    stream.last_id = cut(head, _IDS_AT, _IDS_AT + ID_BYTES)
    stream.first_id = cut(head, _IDS_AT + ID_BYTES, _IDS_AT + 2 * ID_BYTES)
    if not same_bytes(head, _IDS_AT + 2 * ID_BYTES, ID_MIN, 0, ID_BYTES):
        stream.max_deleted_id = cut(head, _IDS_AT + 2 * ID_BYTES, _ADDED_AT)
    stream.entries_added = read_i64_le(head, _ADDED_AT)
    stream.entry_count = read_i64_le(head, _COUNT_AT)
    stream.nodes_bytes = read_i64_le(head, _NODES_BYTES_AT)
    stream.top_id = stream.last_id if head[_HEAD_BYTES - 1] else b""


def _write_head(stream: Stream, blocks: list[bytes]) -> None:
    out = BytesWriter()
    write_number(out, SIZE_BYTES, _HEAD_BYTES)
    write_number(out, SIZE_BYTES, len(blocks) - 1)
    out.write(stream.last_id)
    out.write(stream.first_id)
    out.write(stream.max_deleted_id)
    write_i64_le(out, stream.entries_added)
    write_i64_le(out, stream.entry_count)
    write_i64_le(out, stream.nodes_bytes)
    write_number(out, 1, i64(stream.top_id == stream.last_id))
    splice_item(blocks, 0, 0, len(lent(blocks[0])), out)


def _origin_of(stream: Stream) -> PackedStream:
    origin = stream.origin
    assert isinstance(origin, PackedStream)
    return origin


def named_group(stream: Stream, name: bytes) -> ConsumerGroup | None:
    """A group of a partly unpacked stream. The group's consumers may still be packed."""
    group = stream.groups.get(name)
    if group is None and stream.lacks_groups:
        origin = _origin_of(stream)
        index = origin.group_index(name)
        if index > 0:
            group = unpack_group(lent(origin.blocks[index]), stream.tally)
            stream.put_group(name, group)
    return group


def unpack_groups(stream: Stream) -> None:
    """Give a stream all groups and consumers that it lacks, in the order of their creation."""
    if not stream.lacks_groups:
        return
    blocks = _origin_of(stream).blocks
    groups: dict[bytes, ConsumerGroup] = {}
    for i in range(1, i64(len(blocks))):
        name = name_at(lent(blocks[i]), 0)
        group = stream.groups.get(name)
        if group is None:
            group = unpack_group(lent(blocks[i]), stream.tally)
            stream.put_group(name, group)
        group.unpack_consumers()
        groups[name] = group
    stream.groups = groups
    stream.lacks_groups = False


def to_hold(stream: Stream) -> Stream:
    """The stream, fully unpacked and independent of its packed form."""
    unpack_groups(stream)
    stream.origin = None
    stream.copies_nodes = True
    return stream


def pack_stream(stream: Stream) -> Value:
    """Pack a stream into its original PackedStream or a new one; returns the stream itself if that is impossible."""
    stream.settle()
    if not _may_pack(stream):
        return to_hold(stream)
    if stream.origin is None:
        stream.origin = PackedStream([b""], stream.nodes)
    origin = _origin_of(stream)
    blocks = origin.blocks
    if not stream.lacks_groups and len(blocks) > 1:
        del blocks[1:]
    for name, group in stream.groups.items():
        out = BytesWriter()
        group.pack(out, name)
        if len(out) > GROUP_MAX_BYTES:
            return to_hold(stream)
        index: i64 = origin.group_index(name) if stream.lacks_groups else i64(len(blocks))
        if index == len(blocks):
            blocks.append(b"")
        splice_item(blocks, index, 0, len(lent(blocks[index])), out)
        store_in_item(blocks, index, 0, SIZE_BYTES, len(out))
    _write_head(stream, blocks)
    return origin


def _may_pack(stream: Stream) -> bool:
    """Whether the stream can be packed. One that needs a newer RDB version (producers, released entries) cannot,
    because a snapshot checks only unpacked streams for those features.
    """
    if stream.producers is not None or len(stream.groups) > GROUPS_MAX:
        return False
    for group in stream.groups.values():
        if len(group.released) > 0:
            return False
    last: i64 = len(stream.nodes) - 1
    if last >= 0 and len(lent(stream.nodes[last])) > COPIED_NODE_MAX_BYTES:
        return False
    return stream.nodes_bytes <= PACKED_MAX_BYTES and stream.tally.bytes <= PACKED_MAX_BYTES


def has_shrunk(stream: Stream) -> bool:
    """Whether an unpacked stream is small enough that its object overhead matters, and it could be packed."""
    return stream.accounted < SHRUNK_MAX_BYTES and stream.tally.bytes < GROUP_MAX_BYTES and _may_pack(stream)


def join_stream(packed: PackedStream) -> bytes | None:
    """The blocks joined; None if they are too long."""
    padding = packed.joined_bytes()
    if padding < 0:
        return None
    pieces = packed.blocks + packed.nodes
    for piece in pieces:
        padding -= len(piece)
    if padding > 0:
        pieces.append(cut(_PADDING, 0, padding))
    return b"".join(pieces)


def split_stream(joined: bytes) -> PackedStream:
    """The reverse of join_stream()."""
    blocks: list[bytes] = []
    nodes: list[bytes] = []
    groups: i64 = load(joined, SIZE_BYTES, SIZE_BYTES)
    at: i64 = 0
    while len(blocks) <= groups:
        end: i64 = at + load(joined, at, SIZE_BYTES)
        blocks.append(cut(joined, at, end))
        at = end
    stop: i64 = at + read_i64_le(joined, _NODES_BYTES_AT)
    while at < stop:
        end = at + load(joined, at, SIZE_BYTES) + ID_BYTES
        nodes.append(cut(joined, at, end))
        at = end
    return PackedStream(blocks, nodes)
