"""A small stream as one byte string, so that it costs no objects between commands.

last id | first id | largest deleted id | node id | entries added i64 | size of the node i64 | the only node | groups

This form is never saved.
"""

import marshal
from typing import Any, Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le

from gossamer.datatypes.stream_groups import ConsumerGroup
from gossamer.datatypes.stream_ids import ID_BYTES, ID_MIN
from gossamer.datatypes.stream_nodes import live_count
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import COMPACT_MAX_BYTES

_HEAD_BYTES: Final = 4 * ID_BYTES + 16
# Groups take long to unpack, so a stream with large ones, or a busy one, becomes an object and stays one.
GROUPS_MAX_BYTES: Final = 8192
GROUPED_MAX_ADDED: Final = 128


def pack_stream(stream: Stream) -> bytes | None:
    """None unless the stream has at most one small node, small groups, and nothing that needs a newer RDB version."""
    if len(stream.nodes) > 1 or stream.producers is not None or stream.tally.bytes > GROUPS_MAX_BYTES:
        return None
    groups = b""
    if stream.groups:
        if stream.entries_added > GROUPED_MAX_ADDED or any(
            [bool(group.released) for group in stream.groups.values()]
        ):
            return None
        groups = marshal.dumps([group_fields(name, group) for name, group in stream.groups.items()], 2)
    node = stream.node(0) if stream.nodes else b""
    if len(node) > COMPACT_MAX_BYTES or (live_count(node) if node else 0) != stream.entry_count:
        return None
    head = BytesWriter()
    head.write(stream.last_id)
    head.write(stream.first_id)
    head.write(stream.max_deleted_id)
    head.write(stream.node_ids[0] if node else ID_MIN)
    write_i64_le(head, stream.entries_added)
    write_i64_le(head, len(node))
    return head.getvalue() + node + groups


def unpack_stream(packed: bytes) -> Stream:
    stream = Stream()
    stream.last_id = packed[:ID_BYTES]
    stream.top_id = b""
    stream.first_id = packed[ID_BYTES : 2 * ID_BYTES]
    stream.max_deleted_id = packed[2 * ID_BYTES : 3 * ID_BYTES]
    stream.entries_added = read_i64_le(packed, 4 * ID_BYTES)
    end = _HEAD_BYTES + read_i64_le(packed, 4 * ID_BYTES + 8)
    if end > _HEAD_BYTES:
        stream.append_node(packed[3 * ID_BYTES : 4 * ID_BYTES], packed[_HEAD_BYTES:end])
        stream.entry_count = live_count(stream.nodes[0])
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
