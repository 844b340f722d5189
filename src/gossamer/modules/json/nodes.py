"""A node is a stored JSON value: canonical text (see scanning.py), or a branch whose children are nodes.

A document is stored as text. When a path first enters one that is longer than LEAF_BYTES, divided() turns its large
containers into branches, so that the cost of a path does not grow with the document. Small containers stay text.
Functions that change a node return the node that replaces it; a branch is changed in place. Member names are passed
as JSON strings, with their quotes.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import cut, spliced, write_span
from gossamer.datatypes.value import resident_bytes
from gossamer.modules.json.scanning import (
    BRACE_BIT,
    CLOSE_ARRAY,
    CLOSE_OBJECT,
    COMMA,
    OPEN_ARRAY,
    OPEN_OBJECT,
    QUOTE,
    container_end,
    count_children,
    element_start,
    member_start,
    string_end,
    value_at,
    value_end,
)

LEAF_BYTES: Final = 2048
# Above Python's small-object size, so that an ArrayBranch's pages reuse the memory of texts that were split.
_PAGE_BYTES: Final = 640
_PAGE_ELEMENTS: Final = 32

# Resident bytes: of an empty branch, and of the list slots, dictionary entry and integer that each item needs.
_BRANCH_BYTES: Final = 400
_MEMBER_BYTES: Final = 84
_PAGE_SLOT_BYTES: Final = 48

# Kinds of value. Each constant is the first byte of a typical value of that kind.
OBJECT: Final = OPEN_OBJECT
ARRAY: Final = OPEN_ARRAY
STRING: Final = QUOTE
NUMBER: Final = 48
BOOLEAN: Final = 116
NULL: Final = 110


@mypyc_attr(acyclic=True)
class Branch:
    """A large array or object, stored as separate children instead of one text."""

    def __init__(self) -> None:
        self.size: i64 = _BRANCH_BYTES  # resident bytes, with all descendants
        self.charged: i64 = 0  # the part of its parent's `size` that is currently counted for this branch

    def write(self, out: BytesWriter) -> None:
        raise NotImplementedError


type Node = bytes | Branch


@final
@mypyc_attr(acyclic=True)
class ObjectBranch(Branch):
    def __init__(self) -> None:
        super().__init__()
        self.names: list[bytes] = []
        self.values: list[Node] = []
        self.positions: dict[bytes, int] = {}

    def put(self, name: bytes, node: Node) -> None:
        position = self.positions.get(name)
        if position is None:
            self.positions[name] = len(self.names)
            self.names.append(name)
            self.values.append(node)
            self.size += _MEMBER_BYTES + resident_bytes(len(name))
        else:
            self.size -= _charged(self.values[position])
            self.values[position] = node
        self.size += _charge(node)

    def remove(self, name: bytes) -> None:
        position = self.positions.pop(name)
        self.size -= _MEMBER_BYTES + resident_bytes(len(name)) + _charged(self.values[position])
        last_name = self.names.pop()
        last = self.values.pop()
        count = len(self.names)
        if position < count:
            self.names[position] = last_name
            self.values[position] = last
            self.positions[last_name] = position
        if self.positions.__sizeof__() > 256 * (count + 4):  # a dictionary never shrinks by itself
            self.positions = dict(self.positions.items())

    def write(self, out: BytesWriter) -> None:
        out.append(OPEN_OBJECT)
        for position in range(len(self.names)):
            if position:
                out.append(COMMA)
            out.write(self.names[position])
            out.append(58)
            write_node(out, self.values[position])
        out.append(CLOSE_OBJECT)


@final
@mypyc_attr(acyclic=True)
class ArrayBranch(Branch):
    """A large array, in pages. A page is either a short run of elements as array text, or one branch element."""

    def __init__(self) -> None:
        super().__init__()
        self.pages: list[Node] = []
        # The index of each page's first element, followed by the length. All are offset by starts[0].
        self.starts: list[int] = [0]

    def start(self, page: i64) -> i64:
        return self.starts[page] - self.starts[0]

    def length(self) -> i64:
        return self.start(len(self.pages))

    def page_of(self, index: i64) -> i64:
        low: i64 = 0
        high: i64 = len(self.pages) - 1
        while low < high:
            middle = (low + high + 1) >> 1
            if self.start(middle) <= index:
                low = middle
            else:
                high = middle - 1
        return low

    def get(self, index: i64) -> Node | None:
        if index >= self.length():
            return None
        number = self.page_of(index)
        page = self.pages[number]
        return element(page, index - self.start(number)) if isinstance(page, bytes) else page

    def put(self, index: i64, node: Node) -> None:
        number = self.page_of(index)
        page = self.pages[number]
        if isinstance(page, bytes) and isinstance(node, bytes) and len(page) + len(node) <= LEAF_BYTES:
            changed = with_element(page, index - self.start(number), node)
            self.size += size_of(changed) - size_of(page)
            self.pages[number] = changed
        else:
            self.splice(index, index + 1, [node])

    def unpack(self, first: i64, stop: i64) -> list[Node]:
        nodes: list[Node] = []
        for page in self.pages[first:stop]:
            if isinstance(page, bytes):
                _split(page, nodes)
            else:
                nodes.append(page)
        return nodes

    def splice(self, start: i64, stop: i64, added: list[Node]) -> None:
        growth: i64 = len(added) - (stop - start)
        first = self.page_of(start)
        # The next page is packed too, so that repeated insertions and removals leave no trail of short pages.
        end: i64 = min(self.page_of(stop) + 2, len(self.pages))
        base = self.start(first)
        nodes = self.unpack(first, end)
        nodes[start - base : stop - base] = added
        for page in self.pages[first:end]:
            self.size -= _PAGE_SLOT_BYTES + _charged(page)
        if first < len(self.pages) - end:  # renumber the shorter side
            self._shift(0, first + 1, -growth)
        else:
            self._shift(end + 1, len(self.starts), growth)
        ends: list[int] = []
        pages = _pack(nodes, self.starts[first], ends)
        for page in pages:
            self.size += _PAGE_SLOT_BYTES + _charge(page)
        self.pages[first:end] = pages
        self.starts[first + 1 : end + 1] = ends

    def _shift(self, first: i64, stop: i64, distance: i64) -> None:
        while distance != 0 and first < stop:
            self.starts[first] += distance
            first += 1

    def write(self, out: BytesWriter) -> None:
        out.append(OPEN_ARRAY)
        for number, page in enumerate(self.pages):
            if number:
                out.append(COMMA)
            if isinstance(page, bytes):
                write_span(out, page, 1, len(page) - 1)
            else:
                page.write(out)
        out.append(CLOSE_ARRAY)


def _pack(nodes: list[Node], base: i64, ends: list[int]) -> list[Node]:
    pages: list[Node] = []
    count: i64 = len(nodes)
    at: i64 = 0
    while at < count:
        first = at
        size: i64 = 0
        while at < count and at - first < _PAGE_ELEMENTS:
            node = nodes[at]
            if not isinstance(node, bytes) or (at > first and size + len(node) > _PAGE_BYTES):
                break
            size += len(node)
            at += 1
        if at == first:
            pages.append(nodes[at])
            at += 1
        else:
            pages.append(array_text(nodes[first:at]))
        ends.append(base + at)
    return pages


def _split(text: bytes, parts: list[Node]) -> None:
    last: i64 = len(text) - 1
    at: i64 = 1
    while at < last:
        end = value_end(text, at)
        parts.append(cut(text, at, end))
        at = end + 1


def size_of(node: Node) -> i64:
    return resident_bytes(len(node)) if isinstance(node, bytes) else node.size


def _charged(node: Node) -> i64:
    return resident_bytes(len(node)) if isinstance(node, bytes) else node.charged


def _charge(node: Node) -> i64:
    if not isinstance(node, bytes):
        node.charged = node.size
    return size_of(node)


# -- text to nodes and back -------------------------------------------------------------------------------


def divided(node: Node) -> Node:
    """Split a container whose text is longer than LEAF_BYTES into a branch. Other nodes are returned unchanged."""
    if isinstance(node, bytes) and len(node) > LEAF_BYTES and is_container(node):
        return _read_branch(node, 0)[0]
    return node


def _read_node(text: bytes, start: i64) -> tuple[Node, i64]:
    code: i64 = text[start]
    end = (
        container_end(text, start, start + LEAF_BYTES)
        if code | BRACE_BIT == OPEN_OBJECT
        else value_end(text, start)
    )
    if end < 0:
        return _read_branch(text, start)
    return cut(text, start, end), end


def _read_branch(text: bytes, start: i64) -> tuple[Node, i64]:
    code: i64 = text[start + 1]
    at = start + 1 if code | BRACE_BIT == CLOSE_OBJECT else start
    if text[start] == OPEN_OBJECT:
        branch = ObjectBranch()
        while text[at] != CLOSE_OBJECT:
            end = string_end(text, at + 1)
            name = cut(text, at + 1, end)
            node, at = _read_node(text, end + 1)
            branch.put(name, node)
        return branch, at + 1
    array = ArrayBranch()
    while text[at] != CLOSE_ARRAY:
        nodes: list[Node] = []
        while text[at] != CLOSE_ARRAY and len(nodes) < 4096:  # in batches, which bounds the temporary memory
            node, at = _read_node(text, at + 1)
            nodes.append(node)
        array.splice(array.length(), array.length(), nodes)
    return array, at + 1


def write_node(out: BytesWriter, node: Node) -> None:
    if isinstance(node, bytes):
        out.write(node)
    else:
        node.write(out)


def text_of(node: Node) -> bytes:
    if isinstance(node, bytes):
        return node
    out = BytesWriter()
    node.write(out)
    return out.getvalue()


def array_text(nodes: list[Node]) -> bytes:
    out = BytesWriter()
    out.append(OPEN_ARRAY)
    for node in nodes:
        if len(out) > 1:
            out.append(COMMA)
        write_node(out, node)
    out.append(CLOSE_ARRAY)
    return out.getvalue()


# -- reading ----------------------------------------------------------------------------------------------


def kind_of(node: Node) -> i64:
    if not isinstance(node, bytes):
        return OBJECT if isinstance(node, ObjectBranch) else ARRAY
    code: i64 = node[0]
    if 45 <= code <= 57:
        return NUMBER
    return i64(BOOLEAN) if code == 102 else code


def is_container(node: Node) -> bool:
    return kind_of(node) | BRACE_BIT == OBJECT


def length_of(container: Node) -> i64:
    if isinstance(container, ObjectBranch):
        return len(container.names)
    if isinstance(container, ArrayBranch):
        return container.length()
    return count_children(text_of(container))


def member(node: Node, name: bytes) -> Node | None:
    if isinstance(node, bytes):
        return value_at(node, member_start(node, name)) if node[0] == OPEN_OBJECT else None
    if isinstance(node, ObjectBranch):
        position = node.positions.get(name)
        if position is not None:
            return node.values[position]
    return None


def element(node: Node, index: i64) -> Node | None:
    if isinstance(node, bytes):
        return value_at(node, element_start(node, index)) if node[0] == OPEN_ARRAY else None
    return node.get(index) if isinstance(node, ArrayBranch) else None


def elements(array: Node) -> list[Node]:
    if isinstance(array, ArrayBranch):
        return array.unpack(0, len(array.pages))
    nodes: list[Node] = []
    _split(text_of(array), nodes)
    return nodes


def members(node: Node) -> tuple[list[bytes], list[Node]]:
    """The names and the values of an object. For a branch, these are its own lists, not copies."""
    if isinstance(node, ObjectBranch):
        return node.names, node.values
    text = text_of(node)
    names: list[bytes] = []
    values: list[Node] = []
    last: i64 = len(text) - 1
    at: i64 = 1
    while at < last:
        colon = string_end(text, at)
        end = value_end(text, colon + 1)
        names.append(cut(text, at, colon))
        values.append(cut(text, colon + 1, end))
        at = end + 1
    return names, values


# -- changing; callers must pass a new child through divided() first --------------------------------------


def _as_branch(container: Node) -> Node:
    return _read_branch(container, 0)[0] if isinstance(container, bytes) else container


def with_member(node: Node, name: bytes, child: Node) -> Node:
    if isinstance(node, bytes) and isinstance(child, bytes):
        start = member_start(node, name)
        if start < 0:
            end: i64 = len(node) - 1
            return divided(b"".join([cut(node, 0, end), b"," if end > 1 else b"", name, b":", child, b"}"]))
        return divided(spliced(node, start, value_end(node, start), child, 0, 0))
    branch = _as_branch(node)
    assert isinstance(branch, ObjectBranch)
    branch.put(name, child)
    return branch


def without_member(node: Node, name: bytes) -> Node:
    """Remove a member that exists. As in Redis, the last member takes its place."""
    if isinstance(node, ObjectBranch):
        node.remove(name)
        return node
    text = text_of(node)
    start = member_start(text, name)
    end = value_end(text, start)
    start -= len(name) + 1
    close: i64 = len(text) - 1
    if end == close:
        return spliced(text, start - 1 if start > 1 else start, end, b"", 0, 0)
    comma = at = end
    while at < close:
        comma = at
        at = value_end(text, string_end(text, at + 1) + 1)
    return b"".join([cut(text, 0, start), cut(text, comma + 1, close), cut(text, end, comma), b"}"])


def with_element(array: Node, index: i64, child: Node) -> Node:
    if isinstance(array, bytes) and isinstance(child, bytes):
        start = element_start(array, index)
        return divided(spliced(array, start, value_end(array, start), child, 0, 0))
    branch = _as_branch(array)
    assert isinstance(branch, ArrayBranch)
    branch.put(index, child)
    return branch


def with_range(array: Node, start: i64, stop: i64, texts: list[bytes]) -> Node:
    """Replace the elements from `start` up to `stop`."""
    if isinstance(array, ArrayBranch):
        array.splice(start, stop, [divided(text) for text in texts])
        return array
    old = text_of(array)
    close: i64 = len(old) - 1
    first = element_start(old, start)
    rest = first if stop == start else element_start(old, stop)
    parts = [cut(old, 1, first - 1 if first > 0 else close)] if start > 0 else []
    parts.extend(texts)
    if rest > 0:
        parts.append(cut(old, rest, close))
    return divided(b"[" + b",".join(parts) + b"]")


def without_elements(array: Node, descending: list[int]) -> Node:
    """Remove elements. If many are removed from a long array, its pages are repacked only once."""
    if isinstance(array, ArrayBranch) and len(descending) > min(len(array.pages), 256):
        gone = set(descending)
        array.splice(
            0, array.length(), [node for index, node in enumerate(elements(array)) if index not in gone]
        )
        return array
    for position in descending:
        array = with_range(array, position, position + 1, [])
    return array
