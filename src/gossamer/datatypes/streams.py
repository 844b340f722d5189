"""Streams: entries in listpack nodes, and the consumer groups that read them.

Owns the order of nodes and which one an entry goes to (by Redis's rules, so that RDB and DUMP agree to the
byte), ranges, deleting and trimming, and the counters of a stream. See stream_nodes.py for the layout of a
node, and stream_groups.py for groups. Knows no keys and no clients.

    the id of nodes[i] < every live entry of it after the first < the id of nodes[i + 1]

The last node may be open (`open_node`): new entries go to a buffer, so the node is not copied. Code that reads
`nodes` must call `settle()` first, which flushes that buffer, or use `node()`.

Invariants: nodes ascend by id; `entry_count` is the sum of the nodes' live counts; no live entry is above
`last_id`; the memory of every group in `groups` is counted in `tally`.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import detached, lent
from gossamer.base.limits import Limits
from gossamer.datatypes.pending_rows import Tally
from gossamer.datatypes.stream_groups import (
    CONSUMER_BYTES,
    ENTRIES_READ_UNKNOWN,
    GROUP_BYTES,
    RELEASED_BYTES,
    ConsumerGroup,
)
from gossamer.datatypes.stream_ids import (
    ID_BYTES,
    ID_MAX,
    ID_MIN,
    NUMBER_MAX,
    id_milliseconds,
    id_sequence,
    signed64,
)
from gossamer.datatypes.stream_nodes import (
    ENTRY_DELETED,
    NodeCursor,
    OpenNode,
    begins_above,
    empty_listpack,
    id_of,
    listpack_of,
    live_count,
    mark_deleted,
)
from gossamer.datatypes.stream_producers import Producers
from gossamer.datatypes.stream_radix import radix_nodes, radix_share
from gossamer.datatypes.stream_replies import write_entry
from gossamer.datatypes.value import BYTES_OVERHEAD, OBJECT_BYTES, Value
from gossamer.resp.writer import ReplyWriter

NODE_BYTES_MAX: Final = 1 << 30  # maximum size of a node, and of the fields and values of one entry
NODE_OVERHEAD_BYTES: Final = BYTES_OVERHEAD + 16
OPEN_NODE_BYTES: Final = 2 * OBJECT_BYTES + 560
COPIED_NODE_MAX_BYTES: Final = 16384
RECOUNTED_NODES: Final = 8  # dropping more nodes than this at once makes radix_tree_nodes() count anew
STEPS_FROM_END: Final = 8
STREAM_BYTES: Final = 4 * OBJECT_BYTES + 2 * 64 + 3 * (BYTES_OVERHEAD + ID_BYTES)

_INT64_MAX: Final = i64(0x7FFFFFFFFFFFFFFF)
_TWO_TO_64: Final = 1 << 64


def plus_one(count: i64) -> i64:
    """count + 1 in 64 bits: the counters of streams wrap around."""
    return count + 1 if count != _INT64_MAX else -_INT64_MAX - 1


@final
class StreamEntry:
    """One entry: its id, and field, value, field, value ..."""

    def __init__(self, stream_id: bytes, flat: list[bytes]) -> None:
        self.stream_id: bytes = stream_id
        self.flat: list[bytes] = flat


@final
@mypyc_attr(acyclic=True)
class Stream(Value):
    """The value behind a stream key."""

    def __init__(self, nodes: list[bytes] | None = None) -> None:
        super().__init__()
        self.nodes: list[bytes] = [] if nodes is None else nodes
        self.copies_nodes: bool = True  # node() returns copies, as a forked child may share the pages
        self.open_node: OpenNode | None = None
        self.entry_count: i64 = 0
        self.last_id: bytes = ID_MIN
        self.top_id: bytes = ID_MIN  # ID of the last live entry; empty if unknown
        self.first_id: bytes = ID_MIN
        self.max_deleted_id: bytes = ID_MIN
        self.entries_added: i64 = 0  # unsigned in Redis; the same 64 bits, read as signed
        self.groups: dict[bytes, ConsumerGroup] = {}
        self.nodes_bytes: i64 = 0
        self.tally: Tally = Tally()
        self.producers: Producers | None = None  # None until it is used
        self.origin: Value | None = None  # the PackedStream that it was unpacked from (stream_packing.py)
        self.radix_nodes: i64 = 0  # see radix_tree_nodes(); 0: not counted
        self.lacks_groups: bool = False  # partly unpacked: `groups` has only those requested from `origin`

    def type_name(self) -> bytes:
        return b"stream"

    def encoding(self) -> bytes:
        return b"stream"

    def length(self) -> i64:
        return self.entry_count

    def needs_deletion(self) -> bool:
        return False

    def memory_bytes(self) -> i64:
        total: i64 = STREAM_BYTES + self.nodes_bytes + self.tally.bytes
        total += len(self.nodes) * NODE_OVERHEAD_BYTES
        if self.producers is not None:
            total += self.producers.size_bytes
        open_node = self.open_node
        if open_node is not None:
            total += OPEN_NODE_BYTES + open_node.buffer_bytes()
        return total

    def copy(self) -> Stream:
        """An independent stream with the same content."""
        self.settle()
        stream = Stream(self.nodes[:])
        stream.entry_count = self.entry_count
        stream.last_id = self.last_id
        stream.top_id = self.top_id
        stream.first_id = self.first_id
        stream.max_deleted_id = self.max_deleted_id
        stream.entries_added = self.entries_added
        stream.nodes_bytes = self.nodes_bytes
        stream.producers = None if self.producers is None else self.producers.copy()
        for name, group in self.groups.items():
            stream.put_group(name, group.copy(stream.tally))
        return stream

    def free_effort(self) -> i64:
        pieces: i64 = len(self.nodes)
        for group in self.groups.values():
            pieces += 1 + group.pending.count
        return pieces

    def add_blocks(self, lists: list[list[Any]]) -> None:
        lists.append(self.nodes)
        lists.append([self.open_node])
        for group in self.groups.values():
            lists.append(group.pending.chunks)

    def detach_lists(self, lists: list[list[Any]]) -> None:
        lists.append(self.nodes)
        lists.append([self.groups])
        self.nodes = []
        self.open_node = None
        self.groups = {}

    # -- nodes --------------------------------------------------------------------------------------------

    def settle(self) -> None:
        """Bring `nodes` up to date, and close the open node."""
        open_node = self.open_node
        self.open_node = None
        if open_node is not None and open_node.added > 0:
            last: i64 = len(self.nodes) - 1
            self.nodes_bytes -= len(lent(self.nodes[last]))
            open_node.seal(self.nodes, last)
            self.nodes_bytes += len(lent(self.nodes[last]))

    def node(self, index: i64) -> bytes:
        """A node for a NodeCursor to read. Unlike settle(), this writes to no page that a forked child shares."""
        open_node = self.open_node
        if open_node is not None and index == len(self.nodes) - 1:
            if open_node.size() <= COPIED_NODE_MAX_BYTES:
                return open_node.to_walk(lent(self.nodes[index]))
            self.settle()
        return detached(self.nodes[index]) if self.copies_nodes else self.nodes[index]

    def node_id(self, index: i64) -> bytes:
        return id_of(lent(self.nodes[index]))

    def node_listpack(self, index: i64) -> bytes:
        """A node as RDB has it; like node(), this changes nothing."""
        if self.open_node is None or index < len(self.nodes) - 1:
            return listpack_of(lent(self.nodes[index]))
        last = [detached(self.nodes[index])]
        self.open_node.seal(last, 0)
        return listpack_of(last[0])

    def settle_node(self, index: i64) -> None:
        if index == len(self.nodes) - 1:
            self.settle()

    def delete_in_node(self, index: i64, positions: list[i64]) -> None:
        """Mark entries of a settled node as deleted; they are counted by the caller."""
        self.nodes_bytes -= len(lent(self.nodes[index]))
        mark_deleted(self.nodes, index, positions)
        self.nodes_bytes += len(lent(self.nodes[index]))

    def append_node(self, node_id: bytes, content: bytes) -> None:
        """Add a listpack after all others; its entries are counted by the caller."""
        self.settle()
        self.nodes.append(content + node_id)
        self.nodes_bytes += len(content) + ID_BYTES
        if self.radix_nodes > 0:
            self.radix_nodes += radix_share(self.nodes, len(self.nodes) - 1)

    def drop_nodes(self, start: i64, stop: i64) -> None:
        """Remove the settled nodes[start:stop]; their entries are counted by the caller."""
        if self.radix_nodes > 0 and stop - start <= RECOUNTED_NODES:
            for _ in range(stop - start):
                self.radix_nodes -= radix_share(self.nodes, start)
                self.nodes_bytes -= len(self.nodes.pop(start))
            return
        self.radix_nodes = 0
        i: i64 = start
        while i < stop:
            self.nodes_bytes -= len(self.nodes[i])
            i += 1
        del self.nodes[start:stop]

    def radix_tree_nodes(self) -> i64:
        """The size of the radix tree that Redis would have. It is kept up to date from the first call on."""
        if self.radix_nodes == 0:
            self.radix_nodes = radix_nodes([self.node_id(i) for i in range(len(self.nodes))])
        return self.radix_nodes

    def node_of(self, stream_id: bytes) -> i64:
        """Index of the node in which an entry of that id would be, -1 if it is below all."""
        low: i64 = 0
        high: i64 = len(self.nodes)
        middle: i64 = high - 1  # try the last node first: most readers want the newest entries
        while low < high:
            if begins_above(lent(self.nodes[middle]), stream_id):
                high = middle
            else:
                low = middle + 1
            middle = (low + high) >> 1
        return low - 1

    # -- adding -------------------------------------------------------------------------------------------

    def append(
        self, stream_id: bytes, argv: list[bytes], start: i64, content_bytes: i64, limits: Limits
    ) -> None:
        """Add an entry above all others; its fields and values, content_bytes in sum, start at argv[start]."""
        node = self.node_to_fill(content_bytes, limits)
        if node is None:
            self.append_node(stream_id, empty_listpack(argv, start))
            node = OpenNode(self.nodes[-1])
            self.open_node = node
        node.append(id_milliseconds(stream_id), id_sequence(stream_id), argv, start)
        self.entry_count += 1
        self.entries_added = plus_one(self.entries_added)
        self.last_id = stream_id
        self.top_id = stream_id
        if self.entry_count == 1:
            self.first_id = stream_id

    def node_to_fill(self, content_bytes: i64, limits: Limits) -> OpenNode | None:
        """The last node, open, unless it is full."""
        node = self.open_node
        if node is None:
            last: i64 = i64(len(self.nodes)) - 1
            if last < 0:
                return None
            node = OpenNode(self.nodes[last])
            self.open_node = node
        max_bytes: i64 = limits.stream_node_max_bytes
        if max_bytes == 0 or max_bytes > NODE_BYTES_MAX:
            max_bytes = NODE_BYTES_MAX
        if node.size() + content_bytes >= max_bytes:
            return None
        max_entries: i64 = limits.stream_node_max_entries
        if max_entries > 0 and node.live + node.deleted >= max_entries:
            return None
        return node

    # -- reading ------------------------------------------------------------------------------------------

    def write_range(
        self,
        out: BytesWriter,
        start: bytes,
        stop: bytes,
        count: i64,
        backward: bool,
        ids: list[bytes] | None,
        reply: ReplyWriter | None = None,
    ) -> i64:
        """Append up to `count` (0: all) entries from start to stop, both included, as replies; returns the count.

        `ids` collects their ids. If `reply` is given, `out` stops growing when `reply` would not accept it.
        """
        walk = StreamWalk(self, start, stop, backward)
        cursor = walk.cursor
        written: i64 = 0
        while walk.next():
            if ids is not None:
                ids.append(cursor.stream_id())
            if reply is None or reply.accepts(len(out)):
                write_entry(out, cursor)
            written += 1
            if written == count:
                break
        return written

    def entries(self) -> list[StreamEntry]:
        """All entries, in order."""
        result: list[StreamEntry] = []
        walk = StreamWalk(self, ID_MIN, ID_MAX, False)
        while walk.next():
            result.append(StreamEntry(walk.cursor.stream_id(), walk.cursor.flat()))
        return result

    def contains(self, stream_id: bytes) -> bool:
        return StreamWalk(self, stream_id, stream_id, False).next()

    def first_entry_id(self) -> bytes:
        """The id of the first entry, ID_MIN without one."""
        walk = StreamWalk(self, ID_MIN, ID_MAX, False)
        return walk.cursor.stream_id() if walk.next() else ID_MIN

    def last_entry_id(self) -> bytes:
        """The id of the last entry, ID_MIN without one."""
        if self.top_id == b"":
            walk = StreamWalk(self, ID_MIN, ID_MAX, True)
            self.top_id = walk.cursor.stream_id() if walk.next() else ID_MIN
        return self.top_id

    def first_kept_id(self) -> bytes:
        """The id of the first entry that is still held, even if it is deleted; ID_MAX where none is."""
        return self.node_id(0) if self.nodes else ID_MAX

    # -- removing -----------------------------------------------------------------------------------------

    def delete(self, stream_id: bytes) -> bool:
        """Delete one entry; the caller must call renew_first_id() when that was the first one."""
        walk = StreamWalk(self, stream_id, stream_id, False)
        if not walk.next():
            return False
        index: i64 = walk.index
        self.settle_node(index)  # may move the entry, if the node's count needs more bytes
        if live_count(lent(self.nodes[index])) == 1:
            self.drop_nodes(index, index + 1)
        else:
            moved: i64 = len(lent(self.nodes[index])) - len(walk.cursor.node)
            self.delete_in_node(index, [walk.cursor.at + moved])
        self.entry_count -= 1
        self.top_id = b""
        if stream_id > self.max_deleted_id:
            self.max_deleted_id = stream_id
        return True

    def renew_first_id(self) -> None:
        """Find the first entry again after the old one was deleted."""
        self.first_id = ID_MIN if self.entry_count == 0 else self.first_entry_id()

    def trim_to_length(self, most: i64, approximately: bool, limit: i64) -> i64:
        """Remove the oldest entries until `most` remain, but no more than `limit` (0: no limit); returns the count.

        With `approximately`, only whole nodes are removed.
        """
        if self.entry_count <= most:
            return 0
        return self.trim(most, None, approximately, limit)

    def trim_below(self, min_id: bytes, approximately: bool, limit: i64) -> i64:
        """Like trim_to_length(), but remove the entries whose ids are below min_id."""
        return self.trim(0, min_id, approximately, limit)

    def trim(self, most: i64, min_id: bytes | None, approximately: bool, limit: i64) -> i64:
        cursor = NodeCursor()
        removed: i64 = 0
        index: i64 = 0
        n: i64 = len(self.nodes)
        while index < n and (min_id is not None or self.entry_count > most):
            self.settle_node(index)
            live: i64 = live_count(lent(self.nodes[index]))
            if limit > 0 and removed + live > limit:
                break
            whole: bool = self.entry_count - live >= most
            if min_id is not None:
                cursor.open(self.nodes[index])
                cursor.read(cursor.before(cursor.end))
                whole = cursor.stream_id() < min_id
            if not whole:
                if not approximately:
                    cursor.open(self.nodes[index])
                    removed += self.trim_node(index, cursor, most, min_id)
                break
            self.entry_count -= live
            removed += live
            index += 1
            self.first_id = ID_MIN
        if index > 0:
            self.drop_nodes(0, index)
        if self.entry_count == 0:
            self.top_id = ID_MIN
            self.first_id = ID_MIN
        elif self.first_id == ID_MIN:
            self.renew_first_id()
        return removed

    def trim_node(self, index: i64, cursor: NodeCursor, most: i64, min_id: bytes | None) -> i64:
        """Remove the oldest entries of nodes[index], on which the cursor must have been opened.

        Sets the stream's first id, to ID_MIN if the node has no live entry left.
        """
        positions: list[i64] = []
        pos: i64 = cursor.first_at
        while pos < cursor.end:
            cursor.read(pos)
            if min_id is None:
                if self.entry_count <= most:
                    break
            elif cursor.stream_id() >= min_id:
                break
            if cursor.flags & ENTRY_DELETED == 0:
                positions.append(pos)
                self.entry_count -= 1
            pos = cursor.after()
        while pos < cursor.end:
            cursor.read(pos)
            if cursor.flags & ENTRY_DELETED == 0:
                break
            pos = cursor.after()
        if positions:
            self.first_id = cursor.stream_id() if pos < cursor.end else ID_MIN
            cursor.node = b""  # drop this reference, so that the node can be changed in place
            self.delete_in_node(index, positions)
        return len(positions)

    def open_settled(self, index: i64, cursor: NodeCursor) -> i64:
        """Put a cursor before a node whose entries may be trimmed; returns how many of them are live."""
        self.settle_node(index)
        cursor.open(self.nodes[index])
        return live_count(cursor.node)

    def trim_entries(self, index: i64, positions: list[i64], may_drop_node: bool) -> bool:
        """Remove entries of a node from open_settled(); False if the node was dropped. Call renew_first_id() next."""
        live: i64 = live_count(self.nodes[index])
        self.entry_count -= len(positions)
        self.top_id = b""
        if may_drop_node and live == len(positions):
            self.drop_nodes(index, index + 1)
            return False
        if positions:
            self.delete_in_node(index, positions)
        return True

    # -- groups -------------------------------------------------------------------------------------------

    def add_group(self, name: bytes, last_id: bytes, entries_read: i64) -> ConsumerGroup:
        """A new group under a name that is free."""
        group = ConsumerGroup(last_id, entries_read, self.tally)
        self.put_group(name, group)
        return group

    def put_group(self, name: bytes, group: ConsumerGroup) -> None:
        self.groups[name] = group
        self.tally.bytes += GROUP_BYTES + len(name)

    def remove_group(self, name: bytes) -> None:
        group = self.groups.pop(name)
        for consumer in list(group.consumers.values()):
            consumer.pending.clear()
            self.tally.bytes -= CONSUMER_BYTES + len(consumer.name)
        group.pending.clear()
        self.tally.bytes -= RELEASED_BYTES * len(group.released)
        self.tally.bytes -= GROUP_BYTES + len(name)

    def estimate_entries_read(self, stream_id: bytes) -> i64:
        """How many entries were added up to and including `stream_id`, or ENTRIES_READ_UNKNOWN."""
        if self.entries_added == 0:
            return 0
        if self.entry_count == 0 and stream_id <= self.last_id:
            return self.entries_added
        if stream_id != ID_MIN and stream_id < self.max_deleted_id:
            return ENTRIES_READ_UNKNOWN
        if stream_id == self.last_id:
            return self.entries_added
        if stream_id > self.last_id:
            return ENTRIES_READ_UNKNOWN
        if self.max_deleted_id == ID_MIN or self.max_deleted_id < self.first_id:
            if stream_id < self.first_id:
                return difference(self.entries_added, self.entry_count)
            if stream_id == self.first_id:
                return plus_one(difference(self.entries_added, self.entry_count))
        return ENTRIES_READ_UNKNOWN

    def may_have_gap_from(self, stream_id: bytes) -> bool:
        """Whether an entry at or above stream_id was deleted, judging by `max_deleted_id`."""
        if self.entry_count == 0 or self.max_deleted_id == ID_MIN:
            return False
        return stream_id <= self.max_deleted_id


def difference(count: i64, other: i64) -> i64:
    """count - other in 64 bits; `other` is a number of entries."""
    if count >= 0:
        return count - other
    return signed64((int(count) - int(other)) % _TWO_TO_64)


@final
@mypyc_attr(acyclic=True)
class StreamWalk:
    """Iterates over the entries from start to stop, both included, that are not deleted, in either direction.

    After next() `cursor` is on one of them, in the node of number `index`. The stream must not change
    meanwhile.
    """

    def __init__(self, stream: Stream, start: bytes, stop: bytes, backward: bool) -> None:
        self.stream: Stream = stream
        self.cursor: NodeCursor = NodeCursor()
        self.nodes: list[bytes] = stream.nodes
        self.backward: bool = backward
        self.start_milliseconds: int = id_milliseconds(start)
        self.start_sequence: int = id_sequence(start)
        is_open: bool = stop == ID_MAX  # decoding ID_MAX would allocate two large integers
        self.stop_milliseconds: int = NUMBER_MAX if is_open else id_milliseconds(stop)
        self.stop_sequence: int = NUMBER_MAX if is_open else id_sequence(stop)
        self.bounded: bool = (start != ID_MIN) if backward else not is_open
        self.outside: bool = True  # the near end of the range is not reached yet
        self.has_started: bool = False  # the cursor is on an entry that next() returned
        self.index: i64
        if start > stop:
            self.index = i64(-1) if backward else i64(len(self.nodes))
        elif backward:
            self.index = stream.node_of(stop) + 1
        else:
            self.index = max(stream.node_of(start), 0) - 1

    def next(self) -> bool:
        """Go to the next entry; False where there is none."""
        return self.next_backward() if self.backward else self.next_forward()

    def next_forward(self) -> bool:
        cursor = self.cursor
        pos: i64 = cursor.after() if self.has_started else cursor.end
        n: i64 = len(self.nodes)
        while True:
            if pos >= cursor.end:
                self.index += 1
                if self.index >= n:
                    self.index = n
                    return False
                cursor.open(self.stream.node(self.index))
                pos = self.begin_near_end() if self.outside else cursor.first_at
                continue
            cursor.read(pos)
            if cursor.flags & ENTRY_DELETED == 0:
                if not self.outside or not cursor.is_below(self.start_milliseconds, self.start_sequence):
                    break
            pos = cursor.after()
        self.outside = False
        self.has_started = True
        return not self.bounded or not cursor.is_above(self.stop_milliseconds, self.stop_sequence)

    def begin_near_end(self) -> i64:
        """The position to start from in the first node. The last few entries are tried first.

        A client that follows a stream wants only its last entries: do not read the whole node for them.
        """
        cursor = self.cursor
        cursor.read(cursor.first_at)
        if not cursor.is_below(self.start_milliseconds, self.start_sequence):
            return cursor.first_at
        pos: i64 = cursor.end
        steps: i64 = STEPS_FROM_END
        while steps > 0:
            previous: i64 = cursor.before(pos)
            if previous < 0:
                break
            cursor.read(previous)
            if cursor.flags & ENTRY_DELETED == 0:
                if cursor.is_below(self.start_milliseconds, self.start_sequence):
                    return pos
            pos = previous
            steps -= 1
        return cursor.first_at

    def next_backward(self) -> bool:
        cursor = self.cursor
        pos: i64 = cursor.before(cursor.at) if self.has_started else i64(-1)
        while True:
            if pos < 0:
                self.index -= 1
                if self.index < 0:
                    self.index = -1
                    return False
                cursor.open(self.stream.node(self.index))
                pos = cursor.before(cursor.end)
                continue
            cursor.read(pos)
            if cursor.flags & ENTRY_DELETED == 0:
                if not self.outside or not cursor.is_above(self.stop_milliseconds, self.stop_sequence):
                    break
            pos = cursor.before(pos)
        self.outside = False
        self.has_started = True
        return not self.bounded or not cursor.is_below(self.start_milliseconds, self.start_sequence)


@final
@mypyc_attr(acyclic=True)
class EntryFinder:
    """Looks up entries by id. For ascending ids in one node, each search continues where the last one ended.

    The stream's entries must not change meanwhile.
    """

    def __init__(self, stream: Stream) -> None:
        self.stream: Stream = stream
        self.walk: StreamWalk | None = None  # on the first entry that is not below `wanted`
        self.wanted: bytes = ID_MIN

    def find(self, stream_id: bytes) -> NodeCursor | None:
        """A cursor on the entry, valid until the next call."""
        milliseconds = id_milliseconds(stream_id)
        sequence = id_sequence(stream_id)
        walk = self.walk
        if walk is None or stream_id < self.wanted or self.stream.node_of(stream_id) > walk.index:
            walk = StreamWalk(self.stream, stream_id, ID_MAX, False)
            found = walk.next()
        else:
            found = True
            while found and walk.cursor.is_below(milliseconds, sequence):
                found = walk.next()
        self.walk = walk if found else None
        self.wanted = stream_id
        return walk.cursor if found and not walk.cursor.is_above(milliseconds, sequence) else None
