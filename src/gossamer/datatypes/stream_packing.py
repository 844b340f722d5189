"""A small stream as one byte string, so that it costs no objects between commands.

last id | first id | largest deleted id | entries added i64 | number of nodes i64 | node ... | groups

    node    id | size i64 | listpack

This form is never saved.
"""

import marshal
from typing import Any, Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64

from gossamer.datatypes.stream_groups import ConsumerGroup
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.stream_nodes import live_count
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import COMPACT_MAX_BYTES

_HEAD_BYTES: Final = 3 * ID_BYTES + 16
_NODE_HEAD_BYTES: Final = ID_BYTES + 8
# Groups take long to unpack, so a stream with large ones, or a busy one, becomes an object and stays one.
GROUPS_MAX_BYTES: Final = 8192
GROUPED_MAX_ADDED: Final = 128
# Each command copies all nodes, so a busy stream with more than one becomes an object too.
NODES_MAX: Final = 8
SEVERAL_NODES_MAX_ADDED: Final = 512


def pack_stream(stream: Stream) -> bytes | None:
    """None unless the stream has a few small nodes, small groups, and nothing that needs a newer RDB version."""
    count: i64 = len(stream.nodes)
    if count > NODES_MAX or (count > 1 and stream.entries_added > SEVERAL_NODES_MAX_ADDED):
        return None
    if stream.producers is not None or stream.tally.bytes > GROUPS_MAX_BYTES:
        return None
    groups = b""
    if stream.groups:
        if stream.entries_added > GROUPED_MAX_ADDED or any(
            [bool(group.released) for group in stream.groups.values()]
        ):
            return None
        groups = marshal.dumps([group_fields(name, group) for name, group in stream.groups.items()], 2)
    out = BytesWriter()
    out.write(stream.last_id)
    out.write(stream.first_id)
    out.write(stream.max_deleted_id)
    write_i64_le(out, stream.entries_added)
    write_i64_le(out, count)
    size: i64 = 0
    live: i64 = 0
    for index in range(count):
        node = stream.node(index)
        size += len(node)
        if size > COMPACT_MAX_BYTES:
            return None
        live += live_count(node)
        out.write(stream.node_ids[index])
        write_i64_le(out, len(node))
        out.write(node)
    if live != stream.entry_count:
        return None
    out.write(groups)
    return out.getvalue()


def unpack_stream(packed: bytes) -> Stream:
    stream = Stream()
    stream.last_id = packed[:ID_BYTES]
    stream.top_id = b""
    stream.first_id = packed[ID_BYTES : 2 * ID_BYTES]
    stream.max_deleted_id = packed[2 * ID_BYTES : 3 * ID_BYTES]
    stream.entries_added = read_i64_le(packed, 3 * ID_BYTES)
    left: i64 = read_i64_le(packed, 3 * ID_BYTES + 8)
    end: i64 = _HEAD_BYTES
    while left > 0:
        node_id = packed[end : end + ID_BYTES]
        start: i64 = end + _NODE_HEAD_BYTES
        end = start + read_i64_le(packed, end + ID_BYTES)
        node = packed[start:end]
        stream.append_node(node_id, node)
        stream.entry_count += live_count(node)
        left -= 1
    if end < len(packed):
        for fields in marshal.loads(packed[end:]):
            restore_group(stream, fields)
    return stream


def group_fields(name: bytes, group: ConsumerGroup) -> Any:
    consumers = [
        (each.name, each.number, each.seen_time_ms, each.active_time_ms, each.pending.chunks)
        for each in group.consumers.values()
    ]
    return name, group.last_id, group.entries_read, group.next_number, group.pending.chunks, consumers


def restore_group(stream: Stream, fields: Any) -> None:
    name, last_id, entries_read, next_number, chunks, consumers = fields
    group = stream.add_group(name, last_id, entries_read)
    group.pending.fill(chunks)
    for name, number, seen_time_ms, active_time_ms, chunks in consumers:
        group.next_number = number
        group.add_consumer(name, seen_time_ms, active_time_ms).pending.fill(chunks)
    group.next_number = next_number
