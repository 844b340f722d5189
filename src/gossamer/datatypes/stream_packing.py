"""A small stream as one byte string, so that it costs no objects between commands.

last id | first id | largest deleted id | node id | entries added i64 | the only node
"""

from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le

from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.stream_nodes import live_count
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import COMPACT_MAX_BYTES

_HEAD_BYTES: Final = 4 * ID_BYTES + 8


def pack_stream(stream: Stream) -> bytes | None:
    """None unless the stream has one small node, no groups and no producers."""
    if len(stream.nodes) != 1 or stream.groups or stream.producers is not None:
        return None
    node = stream.node(0)
    if len(node) > COMPACT_MAX_BYTES or live_count(node) != stream.entry_count:
        return None
    head = BytesWriter()
    head.write(stream.last_id)
    head.write(stream.first_id)
    head.write(stream.max_deleted_id)
    head.write(stream.node_ids[0])
    write_i64_le(head, stream.entries_added)
    return head.getvalue() + node


def unpack_stream(packed: bytes) -> Stream:
    stream = Stream()
    stream.last_id = packed[:ID_BYTES]
    stream.top_id = b""
    stream.first_id = packed[ID_BYTES : 2 * ID_BYTES]
    stream.max_deleted_id = packed[2 * ID_BYTES : 3 * ID_BYTES]
    stream.entries_added = read_i64_le(packed, 4 * ID_BYTES)
    stream.append_node(packed[3 * ID_BYTES : 4 * ID_BYTES], packed[_HEAD_BYTES:])
    stream.entry_count = live_count(stream.nodes[0])
    return stream
