"""A node of a quicklist (quicklist.py), and the limits of its size.

A node holds a listpack or, if it is "raw", one large element as it is. The few elements at either end of a list are
"open": they count as part of the first or last node, but are held unpacked in a Python list.
A node without open elements may be compressed.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.codec import Codec
from gossamer.base.intrinsics import detached
from gossamer.base.limits import Limits
from gossamer.datatypes import listpack
from gossamer.datatypes.value import SMALL_MAX_BYTES

OPEN_MAX: Final = 64
OPEN_MIN: Final = 4
OPEN_SHARE: Final = 16  # the open elements at one end take at most 1/16 of a list's size
SAFETY_LIMIT_BYTES: Final = 8192  # size limit of a node that is limited by count
COUNT_LIMIT_MAX: Final = 32767
ENTRY_OVERHEAD_BYTES: Final = 8  # estimated size of a new entry, excluding its content
LISTPACK_OVERHEAD_BYTES: Final = 7
ZIPLIST_OVERHEAD_BYTES: Final = 11

# CPython overhead of a node (with its slot in `nodes` and its bytes header), an open element, and the Quicklist.
NODE_BYTES: Final = 64 + 8 + 48
OPEN_ELEMENT_BYTES: Final = 8 + 48
QUICKLIST_BYTES: Final = 96 + 3 * 72
_LONG_BYTES: Final = OPEN_MAX * OPEN_SHARE * (SMALL_MAX_BYTES + OPEN_ELEMENT_BYTES)


def limit_bytes(limits: Limits) -> i64:
    """The most bytes in a node by `list-max-listpack-size`; -1 if the limit is a count."""
    fill: i64 = limits.list_max_listpack_size
    if fill >= 0:
        return -1
    return i64(65536) if fill < -5 else 2048 << -fill


def limit_count(limits: Limits) -> i64:
    """The most elements in a node by `list-max-listpack-size`; -1 if the limit is in bytes."""
    fill: i64 = limits.list_max_listpack_size
    if fill < 0:
        return -1
    return i64(1) if fill == 0 else min(fill, COUNT_LIMIT_MAX)


def exceeds(limits: Limits, size: i64, count: i64) -> bool:
    """Whether a node of that size and count would be over the limit."""
    max_bytes: i64 = limit_bytes(limits)
    if max_bytes >= 0:
        return size > max_bytes
    return size > SAFETY_LIMIT_BYTES or count > limit_count(limits)


@final
@mypyc_attr(acyclic=True)
class QuicklistNode:
    """Consecutive list elements. `count` and `size` (as a listpack) include the node's open elements."""

    def __init__(self, data: bytes, count: i64, size: i64, raw: bool) -> None:
        self.data: bytes = data
        self.count: i64 = count
        self.size: i64 = size
        self.raw: bool = raw
        self.codec: Codec | None = None  # if set, `data` is a frame, which decompresses to `size` bytes

    def content(self) -> bytes:
        """`data`, decompressed."""
        codec = self.codec
        return detached(self.data) if codec is None else codec.decompress(self.data, self.size)


def max_unpacked(length: i64, size: i64) -> i64:
    """How many elements may be open (unpacked) at an end of a list of that length and size.

    A small list of short elements gets few: CPython's own allocator holds short objects, and cannot be defragmented.
    """
    if size >= length * SMALL_MAX_BYTES or size >= _LONG_BYTES:
        return OPEN_MAX
    most: i64 = size // (OPEN_SHARE * (size // length + OPEN_ELEMENT_BYTES))
    return min(max(most, i64(OPEN_MIN)), i64(OPEN_MAX))


def packed_node(lp: bytes) -> QuicklistNode:
    return QuicklistNode(lp, listpack.count(lp), len(lp), False)


def raw_node(element: bytes) -> QuicklistNode:
    return QuicklistNode(element, 1, len(element), True)


def copies(elements: list[bytes]) -> list[bytes]:
    return [detached(elements[i]) for i in range(len(elements))]
