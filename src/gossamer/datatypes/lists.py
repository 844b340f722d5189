"""The list value: one listpack while small, a quicklist when large.

Owns the choice between the two forms, the encoding that is reported, and the operations of the list commands;
knows neither keys nor clients.

There are two different thresholds. What a server *reports* (`listpack` or `quicklist`) follows its own rules,
tracked in `grown`. Redis 7.0 knows only quicklists. Later releases convert a listpack that would exceed
`list-max-listpack-size` (the list is then `grown`), and convert back when one node is left that is within half of that
limit. How a list is *stored* is independent of that: it is one listpack (the packed form) up to PACKED_MAX_BYTES, and
a quicklist above, because copying the whole listpack on every push would cost more.

Invariants: a list in the packed form is not `grown`; since 7.2 a list that is not `grown` has at most one
node, and the rules of a quicklist do not limit how full that node is.
"""

from typing import Any, Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.limits import Limits
from gossamer.datatypes import listpack
from gossamer.datatypes.list_nodes import (
    QuicklistNode,
    exceeds,
    limit_bytes,
    limit_count,
    packed_node,
)
from gossamer.datatypes.listpack_replies import write_entry, write_run
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.value import BYTES_OVERHEAD, KIND_LIST_LISTPACK, KIND_OBJECT, OBJECT_BYTES, Value
from gossamer.resp.writer import ReplyWriter

PACKED_MAX_BYTES: Final = 8192  # the default limit of a node
ENTRY_OVERHEAD_MAX_BYTES: Final = 10


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class List(Value):
    """A list. Indexes count from 0 and must be in range; commands resolve negative ones."""

    def __init__(self, limits: Limits, packed: bytes) -> None:
        self.ref = -1
        self.accounted = 0
        self.limits: Limits = limits
        self.lp: bytes = packed  # the elements, while `quicklist` is None
        self.quicklist: Quicklist | None = None
        self.grown: bool = False
        self.accounted_saving: i64 = 0  # the saved_bytes() that the database has counted

    @staticmethod
    def create(limits: Limits) -> List:
        return List(limits, listpack.EMPTY)

    @staticmethod
    def from_packed(packed: bytes, limits: Limits) -> List:
        """A list over the bytes that packed() gave."""
        return List(limits, packed)

    @staticmethod
    def from_loaded(quicklist: Quicklist) -> List:
        """A list of nodes that were loaded."""
        result = List(quicklist.limits, listpack.EMPTY)
        result.quicklist = quicklist
        result.convert_loaded()
        return result

    @staticmethod
    def from_elements(elements: list[bytes], limits: Limits) -> List:
        """A list of these elements, with the nodes that pushing them one by one would create."""
        quicklist = Quicklist(limits)
        quicklist.fill(elements)
        return List.from_loaded(quicklist)

    # -- what every value has -----------------------------------------------------------------------------

    def type_name(self) -> bytes:
        return b"list"

    def encoding(self) -> bytes:
        if self.grown or not self.limits.compat.since_72:
            return b"quicklist"
        return b"listpack"

    def free_effort(self) -> i64:
        return 0  # a list with many nodes is large enough to be freed lazily anyway

    def length(self) -> i64:
        quicklist = self.quicklist
        return listpack.count(self.lp) if quicklist is None else quicklist.length

    def packed(self) -> bytes | None:
        return self.lp if self.quicklist is None else None

    def packed_kind(self) -> i64:
        return KIND_LIST_LISTPACK if self.quicklist is None else KIND_OBJECT

    def memory_bytes(self) -> i64:
        quicklist = self.quicklist
        if quicklist is None:
            return OBJECT_BYTES + BYTES_OVERHEAD + len(self.lp)
        return OBJECT_BYTES + quicklist.memory_bytes()

    def saved_bytes(self) -> i64:
        """What the compression of its nodes saves."""
        return i64(0) if self.quicklist is None else self.quicklist.saved_bytes

    def add_blocks(self, lists: list[list[Any]]) -> None:
        if self.quicklist is not None:
            lists.append(self.quicklist.nodes)

    def copy(self) -> List:
        """An independent list of the same elements."""
        result = List(self.limits, self.lp)
        quicklist = self.quicklist
        if quicklist is not None:
            result.quicklist = quicklist.copy()
            result.grown = self.grown
        return result

    # -- forms --------------------------------------------------------------------------------------------

    def limits_apply(self) -> bool:
        """Whether the quicklist's size limits apply to the nodes."""
        return self.grown or not self.limits.compat.since_72

    def open(self) -> Quicklist:
        """Change to the large form."""
        quicklist = self.quicklist
        if quicklist is None:
            quicklist = Quicklist(self.limits)
            if len(self.lp) > listpack.HEADER_BYTES + 1:
                quicklist.add_last_node(packed_node(self.lp))
            self.quicklist = quicklist
            self.lp = listpack.EMPTY
        return quicklist

    def prepare_growth(self, added_bytes: i64, added: i64) -> Quicklist | None:
        """Choose the form before elements of `added_bytes` are added; None: they may go into the listpack."""
        quicklist = self.quicklist
        if self.grown:
            return quicklist
        size: i64
        count: i64
        if quicklist is None:
            size = len(self.lp)
            count = listpack.count(self.lp)
        else:
            size = quicklist.nodes_bytes
            count = quicklist.length
        max_bytes: i64 = size + added_bytes + ENTRY_OVERHEAD_MAX_BYTES * added
        if self.limits.compat.since_72:
            if exceeds(self.limits, size + added_bytes, count + added):
                self.grown = True
                return self.open()
        elif exceeds(self.limits, max_bytes, count + added):
            return self.open()
        if max_bytes > PACKED_MAX_BYTES:
            return self.open()
        return quicklist

    def shrink(self) -> None:
        """Choose the form after elements were removed; does nothing to an empty list."""
        quicklist = self.quicklist
        if quicklist is None or quicklist.node_count() != 1:
            return
        node = quicklist.nodes[quicklist.first]
        if node.raw:
            return
        if self.grown:
            if not self.fits_listpack(node, 2):
                return
            self.grown = False
        if node.size <= PACKED_MAX_BYTES // 2:
            quicklist.settle()
            self.lp = quicklist.expanded(quicklist.first).data
            self.quicklist = None

    def fits_listpack(self, node: QuicklistNode, divisor: i64) -> bool:
        """Whether the only node is within the limit divided by `divisor`, and so is reported as a listpack."""
        max_bytes: i64 = limit_bytes(self.limits)
        if max_bytes >= 0:
            return node.size <= max_bytes // divisor
        return node.count <= limit_count(self.limits) // divisor

    def convert_loaded(self) -> None:
        """Choose the form of a list that was just loaded into nodes."""
        quicklist = self.quicklist
        assert quicklist is not None
        self.grown = self.limits.compat.since_72
        if quicklist.node_count() != 1:
            return
        node = quicklist.nodes[quicklist.first]
        if not node.raw and self.fits_listpack(node, 1):
            self.grown = False
            if node.size <= PACKED_MAX_BYTES:
                quicklist.settle()
                self.lp = quicklist.expanded(quicklist.first).data
                self.quicklist = None

    # -- the ends -----------------------------------------------------------------------------------------

    def push(self, argv: list[bytes], start: i64, at_front: bool) -> None:
        """Push the elements argv[start:], one after another."""
        total: i64 = len(argv)
        added_bytes: i64 = 0
        index: i64 = start
        while index < total:
            added_bytes += len(argv[index])
            index += 1
        quicklist = self.prepare_growth(added_bytes, total - start)
        if quicklist is not None:
            limits_apply: bool = self.limits_apply()
            index = start
            while index < total:
                if at_front:
                    quicklist.push_front(argv[index], limits_apply)
                else:
                    quicklist.push_back(argv[index], limits_apply)
                index += 1
        elif total - start == 1:
            element = argv[start]
            self.lp = listpack.prepend(self.lp, element) if at_front else listpack.append(self.lp, element)
        else:
            elements = argv[start:]
            if at_front:
                elements.reverse()
                self.lp = listpack.insert_at(self.lp, listpack.first(self.lp), elements)
            else:
                self.lp = listpack.append_many(self.lp, elements)

    def pop(self, at_front: bool) -> bytes:
        """Remove the first or last element of a list that is not empty; shrink() must follow the last pop."""
        quicklist = self.quicklist
        if quicklist is not None:
            return quicklist.pop_front() if at_front else quicklist.pop_back()
        lp = self.lp
        pos: i64 = listpack.first(lp) if at_front else listpack.last(lp)
        self.lp = listpack.delete_at(lp, pos, 1)
        return listpack.element_at(lp, pos)

    def pop_into(self, reply: ReplyWriter, at_front: bool, count: i64) -> None:
        """pop() `count` elements and write them as bulk strings. A packed list is copied only once."""
        if self.quicklist is not None:
            for _ in range(count):
                reply.bulk(self.pop(at_front))
            return
        lp = self.lp
        pos: i64 = listpack.HEADER_BYTES
        if at_front:
            write_run(reply.out, lp, pos, count)
        else:
            pos = len(lp) - 1
            for _ in range(count):
                pos = listpack.previous_position(lp, pos)
                write_entry(reply.out, lp, pos)
        self.lp = listpack.delete_at(lp, pos, count)

    # -- reading ------------------------------------------------------------------------------------------

    def get(self, index: i64) -> bytes:
        quicklist = self.quicklist
        if quicklist is not None:
            return quicklist.get(index)
        return listpack.element_at(self.lp, listpack.seek(self.lp, index))

    def write_range(self, reply: ReplyWriter, start: i64, n: i64) -> None:
        """The `n` elements from `start` on as bulk strings, without an array header."""
        quicklist = self.quicklist
        if quicklist is not None:
            quicklist.write_range(reply, start, n)
        elif n > 0:
            write_run(reply.out, self.lp, listpack.seek(self.lp, start), n)

    def elements(self) -> list[bytes]:
        """All elements in order."""
        quicklist = self.quicklist
        return listpack.entries(self.lp) if quicklist is None else quicklist.elements()

    def has_plain_nodes(self) -> bool:
        """Whether RDB saves an oversized element as a PLAIN node, rather than in a listpack of its own."""
        return self.limits.compat.plain_list_nodes or self.limits.list_packed_threshold_bytes != 0

    def positions(self, element: bytes, rank: i64, limit: i64, max_compared: i64) -> list[int]:
        """Indexes of elements equal to `element`.

        The search starts with the `rank`th match (negative: from the end) and stops after `limit` matches or
        `max_compared` comparisons (0: no limit).
        """
        result: list[int] = []
        backwards: bool = rank < 0
        to_skip: i64 = -rank - 1 if backwards else rank - 1
        quicklist = self.quicklist
        nodes: i64 = i64(1) if quicklist is None else quicklist.node_count()
        total: i64 = self.length()
        compared: i64 = 0
        done: i64 = 0
        while done < nodes:
            at: i64 = nodes - 1 - done if backwards else done
            node = packed_node(self.lp) if quicklist is None else quicklist.whole_node(quicklist.first + at)
            done += 1
            data = node.data
            pos: i64 = 0
            if not node.raw:
                pos = listpack.last(data) if backwards else listpack.first(data)
            while pos >= 0:
                if node.raw:
                    equal = data == element
                    pos = -1
                else:
                    equal = listpack.equals_at(data, pos, element)
                    pos = (
                        listpack.previous_position(data, pos)
                        if backwards
                        else listpack.next_position(data, pos)
                    )
                if equal:
                    if to_skip > 0:
                        to_skip -= 1
                    else:
                        result.append(total - 1 - compared if backwards else compared)
                        if len(result) == limit:
                            return result
                compared += 1
                if compared == max_compared:
                    return result
        return result

    # -- changing -----------------------------------------------------------------------------------------

    def set(self, index: i64, element: bytes) -> None:
        """Replace the element at `index`; prepare_growth() must be called before."""
        quicklist = self.quicklist
        if quicklist is None:
            self.lp = listpack.replace_at(self.lp, listpack.seek(self.lp, index), element)
        else:
            quicklist.replace(index, element, self.limits_apply())
        self.shrink()

    def insert(self, pivot: bytes, element: bytes, after: bool) -> bool:
        """Insert beside the first element equal to `pivot`; False where there is none."""
        quicklist = self.prepare_growth(len(element), 1)
        if quicklist is None:
            lp = self.lp
            pos: i64 = listpack.find(lp, listpack.first(lp), pivot, 0)
            if pos >= 0:
                self.lp = listpack.insert_at(lp, listpack.next_position(lp, pos) if after else pos, [element])
            return pos >= 0
        found = self.positions(pivot, 1, 1, 0)
        if found:
            quicklist.insert(found[0], element, after, self.limits_apply())
        return len(found) > 0

    def delete_range(self, start: i64, n: i64) -> None:
        """Remove `n` elements from `start` on; shrink() must follow."""
        if n <= 0:
            return
        quicklist = self.quicklist
        if quicklist is not None:
            quicklist.delete_range(start, n)
        else:
            self.lp = listpack.delete_at(self.lp, listpack.seek(self.lp, start), n)

    def remove(self, element: bytes, limit: i64) -> i64:
        """Remove elements equal to `element`: the first `limit`, the last -`limit`, or all (0); returns the count."""
        backwards: bool = limit < 0
        left: i64 = -limit if backwards else limit
        if left == 0:
            left = self.length()
        quicklist = self.quicklist
        before: i64 = self.length()
        if quicklist is None:
            self.lp = _remove_equal(self.lp, element, left, backwards)
            return before - self.length()
        quicklist.settle()
        skipped: i64 = 0  # nodes that stay, counted from the end where the search began
        while left > 0 and skipped < quicklist.node_count():
            at: i64 = len(quicklist.nodes) - 1 - skipped if backwards else quicklist.first + skipped
            node = quicklist.nodes[at]
            count: i64 = node.count
            kept: i64 = count
            if node.raw:
                if node.size == len(element) and node.content() == element:
                    quicklist.drop_nodes(at, at + 1)
                    kept = 0
            else:
                data = node.data if node.codec is None else node.content()
                lp = _remove_equal(data, element, left, backwards)
                if lp is not data:
                    kept = listpack.count(lp)
                    quicklist.put_data(at, lp, kept)
                    quicklist.compress_inner(at, at + 1)
            left -= count - kept
            if kept > 0:
                skipped += 1
        return before - quicklist.length


def _remove_equal(lp: bytes, element: bytes, limit: i64, backwards: bool) -> bytes:
    skip: i64 = 0
    if backwards:
        matches: i64 = 0
        pos: i64 = listpack.find(lp, listpack.first(lp), element, 0)
        while pos >= 0:
            matches += 1
            pos = listpack.find(lp, listpack.next_position(lp, pos), element, 0)
        skip = max(0, matches - limit)
    return listpack.remove_equal(lp, element, skip, limit)
