"""The large form of a list: a sequence of listpack nodes, with a few unpacked elements at either end.

Owns where elements are held and when nodes are filled, split, merged and dropped (by Redis's rules, so that
DUMP and encodings agree); knows nothing of keys and clients.

    front (newest last) | nodes: sealed listpacks ... | back (newest last)

    list order:  front[-1] ... front[0], nodes[first] ... nodes[-1], back[0] ... back[-1]

A node is a sealed listpack, or one element that is too large to share a node, held as it is ("raw"). The few
elements at either end are "open": held unpacked in a Python list, so that pushing and popping cost no copy;
they belong to the first and to the last node, whose `count` and `size` include them. When an end has
max_unpacked() elements, the inner three quarters are packed ("sealed") into its node at once; when it is empty,
up to half of that maximum are unpacked from its node.

With `limits.compressor`, a node is compressed when enough others lie between it and either end, or by compress_ends().
A read leaves it so. A change decompresses it, and compresses it again unless it is near an end. A listpack with an
ambiguous entry (back_lengths.py) is not compressed, so a snapshot need not look for one in a frame.

Invariants: no node is empty, except for a moment inside a method; `length` is the sum of the nodes' counts;
nothing is open at an end whose node is raw or compressed; `nodes[:first]` is room for new first nodes.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.codec import Codec, NodeCompressor
from gossamer.base.intrinsics import detached, heap_copy, lent, prefetch_item, write_number
from gossamer.base.limits import Limits
from gossamer.datatypes import listpack
from gossamer.datatypes.back_lengths import is_ambiguous
from gossamer.datatypes.list_nodes import (
    ENTRY_OVERHEAD_BYTES,
    LISTPACK_OVERHEAD_BYTES,
    NODE_BYTES,
    OPEN_ELEMENT_BYTES,
    OPEN_MAX,
    QUICKLIST_BYTES,
    SAFETY_LIMIT_BYTES,
    ZIPLIST_OVERHEAD_BYTES,
    QuicklistNode,
    copies,
    limit_bytes,
    limit_count,
    max_unpacked,
    packed_node,
    raw_node,
)
from gossamer.datatypes.listpack_replies import write_bulk, write_run
from gossamer.resp.writer import ReplyWriter

PREFETCHED_BYTES: Final = 192  # bytes prefetched from an open element, with the header of its object
_ROOM: Final = QuicklistNode(b"", 0, 0, False)  # fills nodes[:first]; never read


@final
@mypyc_attr(acyclic=True)
class Quicklist:
    """Elements in nodes. Indexes are counted from the first element and must be in range."""

    def __init__(self, limits: Limits) -> None:
        self.limits: Limits = limits
        # As in Redis, a list keeps the node limits that were in effect when it was created.
        max_bytes: i64 = limit_bytes(limits)
        self.max_bytes: i64 = max_bytes if max_bytes >= 0 else i64(SAFETY_LIMIT_BYTES)
        self.max_count: i64 = limit_count(limits)
        self.nodes: list[QuicklistNode] = []
        self.first: i64 = 0
        self.front: list[bytes] = []
        self.back: list[bytes] = []
        self.length: i64 = 0
        self.nodes_bytes: i64 = 0  # without compression
        self.saved_bytes: i64 = 0  # by compression
        self.shifted: i64 = 0  # how far the nodes have moved in `nodes`, as the room before them changed

    def node_count(self) -> i64:
        return len(self.nodes) - self.first

    def memory_bytes(self) -> i64:
        """Resident bytes; an open element's content counts in its node's size."""
        open_elements: i64 = len(self.front) + len(self.back)
        return (
            QUICKLIST_BYTES
            + self.nodes_bytes
            - self.saved_bytes
            + NODE_BYTES * self.node_count()
            + OPEN_ELEMENT_BYTES * open_elements
        )

    # -- nodes --------------------------------------------------------------------------------------------

    def allows(self, node: QuicklistNode, size: i64) -> bool:
        """Whether one more element of that size may go into the node."""
        if node.raw or node.size + size + ENTRY_OVERHEAD_BYTES > self.max_bytes:
            return False
        return self.max_count < 0 or node.count < self.max_count

    def needs_own_node(self, size: i64) -> bool:
        """Whether DEBUG QUICKLIST-PACKED-THRESHOLD always gives an element of that size its own node."""
        threshold: i64 = self.limits.list_packed_threshold_bytes
        return threshold != 0 and size >= threshold

    def splits_for(self, size: i64) -> bool:
        """Whether an element of that size that is inserted mid-list gets a raw node of its own."""
        if self.limits.list_packed_threshold_bytes != 0:
            return self.needs_own_node(size)
        return self.limits.compat.plain_list_nodes and size > self.max_bytes

    def add_first_node(self, node: QuicklistNode) -> None:
        if self.first == 0:
            room: i64 = max(8, len(self.nodes) // 2)
            self.nodes[0:0] = [_ROOM] * int(room)
            self.first = room
            self.shifted += room
        self.first -= 1
        self.nodes[self.first] = node
        self.record_added(node)
        self.compress_next_inner(True)

    def add_last_node(self, node: QuicklistNode) -> None:
        self.nodes.append(node)
        self.record_added(node)
        self.compress_next_inner(False)

    def add_node(self, at: i64, node: QuicklistNode) -> None:
        """Put a node at `nodes[at]`."""
        if at == self.first:
            self.add_first_node(node)
        else:
            self.nodes.insert(at, node)
            self.record_added(node)

    def record_added(self, node: QuicklistNode) -> None:
        self.length += node.count
        self.nodes_bytes += node.size

    def drop_nodes(self, start: i64, stop: i64) -> None:
        """Remove `nodes[start:stop]`, which have no open elements."""
        at: i64 = start
        while at < stop:
            node = self.nodes[at]
            self.length -= node.count
            self.nodes_bytes -= node.size
            if node.codec is not None:
                self.saved_bytes -= node.size - i64(len(node.data))
            at += 1
        if start == self.first and stop < len(self.nodes):
            at = start
            while at < stop:
                self.nodes[at] = _ROOM
                at += 1
            self.first = stop
            if self.first > 64 and self.first * 2 > len(self.nodes):
                del self.nodes[: self.first]
                self.shifted -= self.first
                self.first = 0
        else:
            del self.nodes[start:stop]

    def put_data(self, at: i64, lp: bytes, count: i64) -> None:
        """Give the node at `at`, which has no open elements, another content; an empty one drops the node."""
        node = self.nodes[at]
        if node.codec is not None:
            self.saved_bytes -= node.size - i64(len(node.data))
            node.codec = None
        self.length += count - node.count
        self.nodes_bytes += len(lp) - node.size
        node.data = lp
        node.raw = False
        node.count = count
        node.size = len(lp)
        if count == 0:
            self.drop_nodes(at, at + 1)

    def seal_front(self, keep: i64) -> None:
        """Move all but the outermost `keep` open elements of the front into the first node."""
        front = self.front
        stop: i64 = len(front) - keep
        if stop <= 0:
            return
        moved = front[:stop]
        moved.reverse()
        node = self.nodes[self.first]
        node.data = listpack.insert_at(node.data, listpack.first(node.data), moved)
        del front[:stop]

    def seal_back(self, keep: i64) -> None:
        """Move all but the outermost `keep` open elements of the back into the last node."""
        back = self.back
        stop: i64 = len(back) - keep
        if stop <= 0:
            return
        node = self.nodes[len(self.nodes) - 1]
        node.data = listpack.append_many(node.data, back if keep == 0 else back[:stop])
        del back[:stop]

    def settle(self) -> None:
        """Seal everything: every element is then in its node."""
        self.seal_front(0)
        self.seal_back(0)

    def fill(self, elements: list[bytes]) -> None:
        """Give an empty list the nodes that push_back() of each element would create."""
        out = BytesWriter()
        node = QuicklistNode(b"", 0, 0, False)  # count and size of the node being built in `out`
        for element in elements:
            size: i64 = len(element)
            alone: bool = self.needs_own_node(size) or size > self.max_bytes
            if node.count > 0 and (alone or not self.allows(node, size)):
                self.add_last_node(packed_node(listpack.finish(out, node.count)))
                node.count = 0
            if alone:
                self.add_last_node(raw_node(element))
                continue
            if node.count == 0:
                out.truncate(0)
                write_number(out, listpack.HEADER_BYTES, 0)
            listpack.write_element(out, element)
            node.count += 1
            node.size = len(out) + 1
        if node.count > 0:
            self.add_last_node(packed_node(listpack.finish(out, node.count)))

    # -- compression --------------------------------------------------------------------------------------

    def set_form(self, node: QuicklistNode, data: bytes, codec: Codec | None) -> None:
        """Store the same content in another form: as a frame of that codec, or uncompressed."""
        self.saved_bytes += i64(len(node.data)) - i64(len(data))
        node.data = data if codec is None else heap_copy(data)  # a library's result has spare room
        node.codec = codec

    def expanded(self, at: i64) -> QuicklistNode:
        """The node at `at`, no longer compressed."""
        node = self.nodes[at]
        if node.codec is not None:
            self.set_form(node, node.content(), None)
        return node

    def compress_inner(self, start: i64, stop: i64) -> None:
        """Compress those of `nodes[start:stop]` that are far enough from the ends. The range may exceed the list."""
        compressor = self.limits.compressor
        if compressor is None or compressor.depth == 0:
            return
        depth: i64 = compressor.depth
        for at in range(max(start, self.first + depth), min(stop, i64(len(self.nodes)) - depth)):
            self.compress_node(self.nodes[at], compressor)

    def compress_node(self, node: QuicklistNode, compressor: NodeCompressor) -> None:
        if node.codec is None and node.size == len(node.data) and (node.raw or not is_ambiguous(node.data)):
            frame = compressor.compress(node.data)
            if frame is not None:
                self.set_form(node, frame, compressor.codec)

    def ends_bytes(self) -> i64:
        """The size of what compress_ends() would compress."""
        if self.node_count() == 0:
            return 0
        first = self.nodes[self.first]
        last = self.nodes[len(self.nodes) - 1]
        size: i64 = first.size if first.codec is None else i64(0)
        return size + last.size if last.codec is None and last is not first else size

    def compress_ends(self, compressor: NodeCompressor) -> None:
        """For a list that is not in use. The next push or pop expands its node."""
        self.settle()
        if self.node_count() > 0:
            self.compress_node(self.nodes[self.first], compressor)
        if self.node_count() > 1:
            self.compress_node(self.nodes[len(self.nodes) - 1], compressor)

    def compress_next_inner(self, at_front: bool) -> None:
        """Compress the node that a new one has moved away from that end."""
        compressor = self.limits.compressor
        if compressor is not None:
            at: i64 = self.first + compressor.depth if at_front else len(self.nodes) - 1 - compressor.depth
            self.compress_inner(at, at + 1)

    def compress_around(self, at: i64) -> None:
        """After a change at `at`, which may have split and merged the neighbours."""
        if self.limits.compressor is not None:
            self.compress_inner(at - 3, at + 4)
            self.compress_next_inner(True)
            self.compress_next_inner(False)

    def read(self, node: QuicklistNode) -> bytes:
        """The content of a compressed node, for a command that is likely to be repeated."""
        compressor = self.limits.compressor
        assert compressor is not None and node.codec is not None
        return compressor.read_node(node, node.codec, node.data, node.size)

    # -- the ends -----------------------------------------------------------------------------------------

    def push_front(self, element: bytes, limits_apply: bool) -> None:
        """Add a first element. If `limits_apply` is false, the size limits of a node are ignored."""
        size: i64 = len(element)
        alone: bool = limits_apply and self.needs_own_node(size)
        if (
            alone
            or self.node_count() == 0
            or (limits_apply and not self.allows(self.nodes[self.first], size))
        ):
            self.seal_front(0)
            if alone or (limits_apply and size > self.max_bytes):
                self.add_first_node(raw_node(element))
                return
            self.add_first_node(packed_node(listpack.EMPTY))
        node = self.nodes[self.first]
        if node.codec is not None:
            self.expanded(self.first)
        entry: i64 = listpack.encoded_size(element)
        node.count += 1
        node.size += entry
        self.nodes_bytes += entry
        self.length += 1
        self.front.append(element)
        open_max: i64 = max_unpacked(self.length, self.nodes_bytes)
        if len(self.front) >= open_max:
            self.seal_front(open_max // 4)

    def push_back(self, element: bytes, limits_apply: bool) -> None:
        """Add a last element. If `limits_apply` is false, the size limits of a node are ignored."""
        size: i64 = len(element)
        alone: bool = limits_apply and self.needs_own_node(size)
        if (
            alone
            or self.node_count() == 0
            or (limits_apply and not self.allows(self.nodes[len(self.nodes) - 1], size))
        ):
            self.seal_back(0)
            if alone or (limits_apply and size > self.max_bytes):
                self.add_last_node(raw_node(element))
                return
            self.add_last_node(packed_node(listpack.EMPTY))
        node = self.nodes[len(self.nodes) - 1]
        if node.codec is not None:
            self.expanded(len(self.nodes) - 1)
        entry: i64 = listpack.encoded_size(element)
        node.count += 1
        node.size += entry
        self.nodes_bytes += entry
        self.length += 1
        self.back.append(element)
        open_max: i64 = max_unpacked(self.length, self.nodes_bytes)
        if len(self.back) >= open_max:
            self.seal_back(open_max // 4)

    def pop_front(self) -> bytes:
        """Remove the first element."""
        node = self.nodes[self.first]
        if node.raw:
            self.drop_nodes(self.first, self.first + 1)
            return node.data if node.codec is None else node.content()
        if len(self.front) == 0:
            self.open_front(self.expanded(self.first))
        element = self.front.pop()
        self.record_popped(node, element)
        if node.count == 0:
            self.drop_nodes(self.first, self.first + 1)
        return element

    def pop_back(self) -> bytes:
        """Remove the last element."""
        last: i64 = len(self.nodes) - 1
        node = self.nodes[last]
        if node.raw:
            self.drop_nodes(last, last + 1)
            return node.data if node.codec is None else node.content()
        if len(self.back) == 0:
            self.open_back(self.expanded(last))
        element = self.back.pop()
        self.record_popped(node, element)
        if node.count == 0:
            self.drop_nodes(last, last + 1)
        return element

    def record_popped(self, node: QuicklistNode, element: bytes) -> None:
        entry: i64 = listpack.encoded_size(element)
        node.count -= 1
        node.size -= entry
        self.nodes_bytes -= entry
        self.length -= 1

    def open_front(self, node: QuicklistNode) -> None:
        """Fill the empty front from the first node, or from the back if the node has nothing else."""
        lp = node.data
        end: i64 = len(lp) - 1
        if end == listpack.HEADER_BYTES:
            half: i64 = (len(self.back) + 1) // 2
            self.front = self.back[:half]
            self.front.reverse()
            del self.back[:half]
            return
        taken: list[bytes] = []
        pos: i64 = listpack.HEADER_BYTES
        n: i64 = 0
        most: i64 = max_unpacked(self.length, self.nodes_bytes) // 2
        while n < most and pos < end:
            taken.append(listpack.element_at(lp, pos))
            pos += listpack.entry_bytes(lp, pos)
            n += 1
        node.data = listpack.delete_at(lp, listpack.HEADER_BYTES, n)
        self.record_opened(node, len(lp) - len(node.data), taken)
        taken.reverse()
        self.front = taken

    def open_back(self, node: QuicklistNode) -> None:
        """Fill the empty back from the last node, or from the front if the node has nothing else."""
        lp = node.data
        if len(lp) - 1 == listpack.HEADER_BYTES:
            half: i64 = (len(self.front) + 1) // 2
            self.back = self.front[:half]
            self.back.reverse()
            del self.front[:half]
            return
        taken: list[bytes] = []
        pos: i64 = len(lp) - 1
        n: i64 = 0
        most: i64 = max_unpacked(self.length, self.nodes_bytes) // 2
        while n < most and pos > listpack.HEADER_BYTES:
            pos = listpack.previous_position(lp, pos)
            taken.append(listpack.element_at(lp, pos))
            n += 1
        node.data = listpack.delete_at(lp, pos, n)
        self.record_opened(node, len(lp) - len(node.data), taken)
        taken.reverse()
        self.back = taken

    def record_opened(self, node: QuicklistNode, entries_bytes: i64, taken: list[bytes]) -> None:
        """Correct the node's size if the unpacked entries were loaded in another encoding than this server writes."""
        for element in taken:
            entries_bytes -= listpack.encoded_size(element)
        node.size -= entries_bytes
        self.nodes_bytes -= entries_bytes

    # -- reading ------------------------------------------------------------------------------------------

    def locate(self, index: i64) -> tuple[i64, i64]:
        """The node that holds the element at `index` (as a position in `nodes`) and its index in there."""
        at: i64
        if index < self.length >> 1:
            at = self.first
            while index >= self.nodes[at].count:
                index -= self.nodes[at].count
                at += 1
            return at, index
        at = len(self.nodes) - 1
        index = self.length - index
        while index > self.nodes[at].count:
            index -= self.nodes[at].count
            at -= 1
        return at, self.nodes[at].count - index

    def get(self, index: i64) -> bytes:
        fronts: i64 = len(self.front)
        if index < fronts:
            return detached(self.front[fronts - 1 - index])
        back_start: i64 = self.length - len(self.back)
        if index >= back_start:
            return detached(self.back[index - back_start])
        at, offset = self.locate(index)
        node = self.nodes[at]
        if node.codec is not None:
            data = self.read(node)
            return data if node.raw else listpack.element_at(data, listpack.seek(data, offset))
        if node.raw:
            return detached(node.data)
        if at == self.first:
            offset -= fronts
        return listpack.element_at(lent(node.data), listpack.seek(lent(node.data), offset))

    def write_range(self, reply: ReplyWriter, start: i64, n: i64) -> None:
        """The `n` elements from `start` on as bulk strings, without an array header."""
        out = reply.out
        fronts: i64 = len(self.front)
        for ahead in range(start, min(fronts, start + n)):  # open elements are scattered over the heap
            prefetch_item(self.front, fronts - 1 - ahead, PREFETCHED_BYTES)
        while start < fronts and n > 0:
            if not reply.accepts(0):
                return
            write_bulk(out, lent(self.front[fronts - 1 - start]))
            start += 1
            n -= 1
        back_start: i64 = self.length - len(self.back)
        sealed: i64 = min(n, back_start - start)
        if sealed > 0:
            n -= sealed
            at, offset = self.locate(start)
            if at == self.first:
                offset -= fronts
            while sealed > 0:
                node = self.nodes[at]
                if not reply.accepts(node.size if node.raw else i64(0)):
                    return
                if node.codec is None:
                    sealed -= write_from_node(out, lent(node.data), node.raw, offset, sealed)
                else:
                    sealed -= write_from_node(out, self.read(node), node.raw, offset, sealed)
                offset = 0
                at += 1
            start = back_start
        for ahead in range(start, start + n):
            prefetch_item(self.back, ahead - back_start, PREFETCHED_BYTES)
        while n > 0 and reply.accepts(0):
            write_bulk(out, lent(self.back[start - back_start]))
            start += 1
            n -= 1

    def elements(self) -> list[bytes]:
        """All elements in order."""
        result = copies(self.front)
        result.reverse()
        at: i64 = self.first
        while at < len(self.nodes):
            node = self.nodes[at]
            if node.raw:
                result.append(node.content())
            elif node.codec is not None:
                result.extend(listpack.entries(node.content()))
            else:
                result.extend(listpack.entries(lent(node.data)))
            at += 1
        result.extend(copies(self.back))
        return result

    def whole_node(self, at: i64) -> QuicklistNode:
        """An uncompressed copy of the node at `at`, with its open elements in it."""
        node = self.nodes[at]
        data = node.content()
        if at == self.first and self.front:
            data = listpack.insert_at(data, listpack.first(data), copies(self.front)[::-1])
        if at == len(self.nodes) - 1 and self.back:
            data = listpack.append_many(data, copies(self.back))
        return QuicklistNode(data, node.count, node.size, node.raw)

    def copy(self) -> Quicklist:
        """An independent list of the same elements."""
        self.settle()
        result = Quicklist(self.limits)
        at: i64 = self.first
        while at < len(self.nodes):
            node = self.nodes[at]
            copy = QuicklistNode(node.data, node.count, node.size, node.raw)
            copy.codec = node.codec
            result.nodes.append(copy)
            result.record_added(copy)
            at += 1
        result.saved_bytes = self.saved_bytes
        return result

    # -- changing the middle ------------------------------------------------------------------------------

    def delete_range(self, start: i64, n: i64) -> None:
        """Remove `n` elements from `start` on."""
        if n <= OPEN_MAX and (start == 0 or start + n == self.length):
            at_front: bool = start == 0
            while n > 0:
                if at_front:
                    self.pop_front()
                else:
                    self.pop_back()
                n -= 1
            return
        self.settle()
        at, offset = self.locate(start)
        if offset > 0:
            node = self.expanded(at)
            removed: i64 = min(n, node.count - offset)
            lp = listpack.delete_at(node.data, listpack.seek(node.data, offset), removed)
            self.put_data(at, lp, node.count - removed)
            n -= removed
            at += 1
        stop: i64 = at
        while stop < len(self.nodes) and n >= self.nodes[stop].count:
            n -= self.nodes[stop].count
            stop += 1
        if n > 0:
            node = self.expanded(stop)
            lp = listpack.delete_at(node.data, listpack.HEADER_BYTES, n)
            self.put_data(stop, lp, node.count - n)
        if stop > at:
            self.drop_nodes(at, stop)
        self.compress_inner(at - 1, at + 1)

    def insert(self, index: i64, element: bytes, after: bool, limits_apply: bool) -> None:
        """Add an element beside the one at `index`. A node's size limits are ignored unless `limits_apply`."""
        self.settle()
        at, offset = self.locate(index)
        self.insert_beside(at, offset, element, after, limits_apply)
        self.compress_around(at)

    def insert_beside(self, at: i64, offset: i64, element: bytes, after: bool, limits_apply: bool) -> None:
        node = self.nodes[at]
        size: i64 = len(element)
        # The index in the node before which the new element goes.
        before: i64 = offset + 1 if after else offset
        if not limits_apply or (self.allows(node, size) and not self.needs_own_node(size)):
            self.insert_into(at, before, element)
            return
        at_edge: bool = before == (node.count if after else i64(0))
        neighbour: i64 = at + 1 if after else at - 1
        if self.splits_for(size):
            if not at_edge:
                self.split(at, before)
            self.add_node(at + 1 if after or not at_edge else at, raw_node(element))
        elif not at_edge:
            self.split(at, before)
            if after:
                self.insert_into(at + 1, 0, element)
                self.merge_around(at)
            else:
                self.insert_into(at, before, element)
                self.merge_around(at + 1)
        elif self.first <= neighbour < len(self.nodes) and self.allows(self.nodes[neighbour], size):
            self.insert_into(neighbour, i64(0) if after else self.nodes[neighbour].count, element)
        else:
            fresh = raw_node(element)
            if size <= self.max_bytes:
                fresh = packed_node(listpack.encode([element]))
            self.add_node(at + 1 if after else at, fresh)

    def insert_into(self, at: i64, offset: i64, element: bytes) -> None:
        node = self.expanded(at)
        pos: i64 = listpack.seek(node.data, offset) if offset < node.count else i64(-1)
        self.put_data(at, listpack.insert_at(node.data, pos, [element]), node.count + 1)

    def split(self, at: i64, offset: i64) -> None:
        """Divide a node in two, the second beginning at what was `offset`."""
        node = self.expanded(at)
        lp = node.data
        pos: i64 = listpack.seek(lp, offset)
        total: i64 = node.count
        self.put_data(at, listpack.delete_at(lp, pos, total - offset), offset)
        second = listpack.delete_at(lp, listpack.HEADER_BYTES, offset)
        self.add_node(at + 1, QuicklistNode(second, total - offset, len(second), False))

    def merge_around(self, at: i64) -> None:
        """Merge small neighbours: the two before `at`, the two after it, then `at` with either side."""
        if self.merge(at - 2):
            at -= 1
        self.merge(at + 1)
        if self.merge(at - 1):
            at -= 1
        self.merge(at)

    def merge(self, at: i64) -> bool:
        """Join the nodes at `at` and `at` + 1, if both are there and fit into one."""
        if at < self.first or at + 1 >= len(self.nodes):
            return False
        node = self.nodes[at]
        other = self.nodes[at + 1]
        # Redis 7.0 still subtracts the overhead of a ziplist.
        overhead: i64 = LISTPACK_OVERHEAD_BYTES if self.limits.compat.since_72 else ZIPLIST_OVERHEAD_BYTES
        size: i64 = node.size + other.size - overhead
        count: i64 = node.count + other.count
        if node.raw or other.raw or size > self.max_bytes or 0 <= self.max_count < count:
            return False
        lp = listpack.concatenate(self.expanded(at).data, self.expanded(at + 1).data)
        self.drop_nodes(at + 1, at + 2)
        self.put_data(at, lp, count)
        return True

    def replace(self, index: i64, element: bytes, limits_apply: bool) -> None:
        """Replace the element at `index`."""
        self.settle()
        at, offset = self.locate(index)
        node = self.expanded(at)
        large: bool = limits_apply and (len(element) > self.max_bytes or self.needs_own_node(len(element)))
        splits: bool = self.limits.compat.plain_list_nodes or self.limits.list_packed_threshold_bytes != 0
        if node.raw and large:
            self.nodes_bytes += len(element) - node.size
            node.data = element
            node.size = len(element)
        elif node.raw and splits:
            self.insert_beside(at, offset, element, True, limits_apply)
            self.drop_nodes(at, at + 1)
        elif node.raw:
            self.put_data(at, listpack.encode([element]), 1)
        elif large and splits:
            if offset < node.count - 1:
                self.split(at, offset + 1)
            self.add_node(at + 1, raw_node(element))
            lp = listpack.delete_at(node.data, listpack.last(node.data), 1)
            self.put_data(at, lp, node.count - 1)
            if node.count > 0:
                self.merge_around(at + 1)
        else:
            lp = listpack.replace_at(node.data, listpack.seek(node.data, offset), element)
            self.put_data(at, lp, node.count)
        self.compress_around(at)


def write_from_node(out: BytesWriter, data: bytes, raw: bool, offset: i64, most: i64) -> i64:
    """Write a node's elements from `offset` on as bulk strings; returns their number."""
    if raw:
        write_bulk(out, data)
        return 1
    return write_run(out, data, listpack.seek(data, offset), most)
