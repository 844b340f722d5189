"""Lists in RDB, in every form ever written.

    LIST              count | element ...                       strings
    LIST_ZIPLIST      one string: a ziplist                     to 3.0
    LIST_QUICKLIST    nodes count | node ...                    strings, each a ziplist; to 6.2
    LIST_QUICKLIST_2  nodes count | ( container | node ) ...    since 7.0

    container 1: the node is one element, as it is    2: the node is a listpack

Lists are written as LIST_QUICKLIST_2, whose nodes are saved and loaded unchanged, or as LIST before version 10.
An entry is ambiguous if releases encode its back-length differently (datatypes/back_lengths.py). Such an entry is
written as a plain node (container 1), which every release reads alike.
"""

from collections.abc import Iterable, Iterator
from typing import Final, cast, final

from mypy_extensions import i64

from gossamer.base.codec import NodeCompressor
from gossamer.base.compat import Compat
from gossamer.base.digests import Digest
from gossamer.base.limits import Limits
from gossamer.datatypes import listpack
from gossamer.datatypes.back_lengths import LEAST_BYTES, is_ambiguous, is_ambiguous_element
from gossamer.datatypes.list_nodes import QuicklistNode, exceeds, packed_node, raw_node
from gossamer.datatypes.lists import PACKED_MAX_BYTES, List
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.value import Value
from gossamer.rdb.compression.codecs import LzfCodec
from gossamer.rdb.format import (
    COMPRESS_MIN_BYTES,
    QUICKLIST_NODE_PACKED,
    QUICKLIST_NODE_PLAIN,
    TYPE_LIST,
    TYPE_LIST_QUICKLIST,
    TYPE_LIST_QUICKLIST_2,
    TYPE_LIST_ZIPLIST,
    VERSION_WITH_LISTPACKS,
)
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output, run_steps
from gossamer.rdb.packed.legacy import ziplist_entries
from gossamer.rdb.packed.plain import write_plain
from gossamer.rdb.packed.sanitize import checked_count
from gossamer.rdb.value_type import Form, ValueType, in_batches

FIRST_NODES_BYTES: Final = 1 << 20  # of a long list, from which a dictionary may be trained


def read_list(source: Input, value_type: i64, limits: Limits) -> List:
    if value_type == TYPE_LIST_QUICKLIST_2:
        return _read_quicklist_2(source, limits)
    elements: list[bytes] = []
    if value_type == TYPE_LIST:
        count = source.count(1)
        while len(elements) < count:
            elements.append(source.string())
        return List.from_elements(elements, limits)
    nodes: i64 = source.count(1) if value_type == TYPE_LIST_QUICKLIST else 1
    while nodes > 0:
        offset = source.offset()
        elements.extend(ziplist_entries(source.string(), offset))
        nodes -= 1
    return List.from_elements(elements, limits)


def _read_quicklist_2(source: Input, limits: Limits) -> List:
    rest = source.count(2)
    is_single = rest == 1
    quicklist: Quicklist | None = None  # it compresses the nodes as they arrive
    while rest > 0:
        container = source.length()
        offset = source.offset()
        data = source.listpack() if container == QUICKLIST_NODE_PACKED else source.string()
        rest -= 1
        if container == QUICKLIST_NODE_PACKED:
            count = checked_count(data, offset)
            if is_single and len(data) <= PACKED_MAX_BYTES and not exceeds(limits, len(data), count):
                return List.from_packed(data, limits)
            if count == 0:
                continue
        elif container != QUICKLIST_NODE_PLAIN:
            raise source.fail_at("List has a node of an unknown kind", offset)
        elif not data:
            raise source.fail_at("List has a plain node with an empty element", offset)
        if quicklist is None:
            quicklist = Quicklist(limits)
        before: i64 = quicklist.nodes_bytes
        quicklist.add_last_node(packed_node(data) if container == QUICKLIST_NODE_PACKED else raw_node(data))
        if limits.compressor is not None and before < FIRST_NODES_BYTES <= quicklist.nodes_bytes:
            _offer_first_nodes(quicklist, rest, limits.compressor)
    return List.from_loaded(Quicklist(limits) if quicklist is None else quicklist)


def _offer_first_nodes(quicklist: Quicklist, nodes_left: i64, compressor: NodeCompressor) -> None:
    """Training takes as long as loading 4 MB, so it is only for a list that is much longer than its first nodes."""
    times: i64 = nodes_left // quicklist.node_count()
    if times >= 4 and compressor.wants_first_nodes(times * FIRST_NODES_BYTES):
        nodes = quicklist.nodes[quicklist.first :]
        compressor.train_on([node.content() for node in nodes if node.size < FIRST_NODES_BYTES])


def list_type(version: i64) -> i64:
    """The form in which a list is written."""
    return TYPE_LIST_QUICKLIST_2 if version >= VERSION_WITH_LISTPACKS else TYPE_LIST


def write_single_node(output: Output, packed: bytes) -> None:
    """Write a list that is one listpack."""
    if output.version < VERSION_WITH_LISTPACKS:
        write_plain(output, packed, 1)
        return
    if is_ambiguous(packed):
        parts = _divided(packed)
        output.length(len(parts))
        _write_parts(output, parts)
        return
    output.length(1)
    output.length(QUICKLIST_NODE_PACKED)
    output.string(packed)


def _divided(packed: bytes) -> list[QuicklistNode]:
    """Split a listpack into a plain node for each ambiguous element, and listpack nodes for the runs between."""
    parts: list[QuicklistNode] = []
    run: list[bytes] = []
    for element in listpack.entries(packed):
        if not is_ambiguous_element(len(element)):
            run.append(element)
            continue
        if run:
            parts.append(packed_node(listpack.encode(run)))
            run = []
        parts.append(raw_node(element))
    if run:
        parts.append(packed_node(listpack.encode(run)))
    return parts


def _write_parts(output: Output, parts: list[QuicklistNode]) -> None:
    for part in parts:
        output.length(QUICKLIST_NODE_PLAIN if part.raw else QUICKLIST_NODE_PACKED)
        output.string(part.data)


def _written_nodes(quicklist: Quicklist, at: i64) -> i64:
    """The number of nodes that one node becomes in the file."""
    node = quicklist.nodes[at]
    if node.size >= LEAST_BYTES and not node.raw and node.codec is None:
        data = quicklist.whole_node(at).data
        if is_ambiguous(data):
            return len(_divided(data))
    return 1


def write_list(output: Output, value: List) -> None:
    """Write the value, without its type byte."""
    quicklist = value.quicklist
    if quicklist is None:
        write_single_node(output, value.lp)
    else:
        run_steps(_quicklist_steps(output, value, quicklist))


def _quicklist_steps(output: Output, value: List, quicklist: Quicklist) -> Iterator[None]:
    plain_nodes = value.limits.compat.plain_list_nodes
    if output.version < VERSION_WITH_LISTPACKS:
        output.length(value.length())
        for elements in _by_node(value):
            for element in elements:
                output.string(element)
            output.flush_if_large()
            yield None
        return
    count: i64 = 0
    for at in range(int(quicklist.first), len(quicklist.nodes)):
        count += _written_nodes(quicklist, at)
        yield None
    output.length(count)
    for at in range(int(quicklist.first), len(quicklist.nodes)):
        if not _write_frame(output, quicklist.nodes[at]):
            _write_node(output, quicklist.whole_node(at), plain_nodes)
        output.flush_if_large()
        yield None


def _write_frame(output: Output, node: QuicklistNode) -> bool:
    """Write a node as it is stored, if _write_node() would compress it to the same bytes."""
    if not isinstance(node.codec, LzfCodec) or output.compressor is None:
        return False
    if node.raw or node.size < COMPRESS_MIN_BYTES:
        return False
    output.length(QUICKLIST_NODE_PACKED)
    output.lzf_string(node.data, node.size)
    return True


def _write_node(output: Output, node: QuicklistNode, plain_nodes: bool) -> None:
    if node.raw and (plain_nodes or is_ambiguous_element(len(node.data))):
        output.length(QUICKLIST_NODE_PLAIN)
        output.string(node.data)
    elif not node.raw and is_ambiguous(node.data):
        _write_parts(output, _divided(node.data))
    else:
        output.length(QUICKLIST_NODE_PACKED)
        output.string(listpack.encode([node.data]) if node.raw else node.data)


def _by_node(value: List) -> Iterator[list[bytes]]:
    quicklist = value.quicklist
    if quicklist is None:
        yield value.elements()
        return
    for at in range(int(quicklist.first), len(quicklist.nodes)):
        node = quicklist.whole_node(at)
        yield [node.data] if node.raw else listpack.entries(node.data)


@final
class ListType(ValueType):
    def __init__(self) -> None:
        forms = [
            Form(TYPE_LIST, "linked"),
            Form(TYPE_LIST_ZIPLIST, "ziplist"),
            Form(TYPE_LIST_QUICKLIST, "quicklist of ziplists"),
            Form(TYPE_LIST_QUICKLIST_2, "quicklist", VERSION_WITH_LISTPACKS),
        ]
        super().__init__(b"list", 1, "LLEN", "items", forms)

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        return read_list(source, type_byte, limits)

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        nodes: i64 = 1 if type_byte == TYPE_LIST_ZIPLIST else source.count(1)
        while nodes > 0:
            if type_byte == TYPE_LIST_QUICKLIST_2:
                source.length()
            source.skip_string()
            nodes -= 1

    def type_byte(self, value: Value, version: i64) -> i64:
        return list_type(version)

    def write(self, output: Output, value: Value) -> None:
        write_list(output, cast(List, value))

    def write_in_steps(self, output: Output, value: Value) -> Iterable[None]:
        elements = cast(List, value)
        if elements.quicklist is None:
            return super().write_in_steps(output, value)
        return _quicklist_steps(output, elements, elements.quicklist)

    def commands(self, key: bytes, value: Value) -> Iterable[list[bytes]]:
        return in_batches(b"RPUSH", key, _by_node(cast(List, value)), 1)

    def digest(self, value: Value, digest: Digest, compat: Compat) -> None:
        for element in cast(List, value).elements():
            digest.mix(element)
