"""Writes listpacks in the forms of RDB versions without listpacks.

The caller decides which form a version needs.
"""

from mypy_extensions import i64

from gossamer.datatypes import listpack
from gossamer.rdb.output import Output
from gossamer.rdb.packed.legacy import write_ziplist


def write_plain(output: Output, packed: bytes, stride: i64) -> None:
    """Write the item count, then the listpack's elements as strings. An item has `stride` elements (2 in a hash)."""
    elements = listpack.entries(packed)
    output.length(len(elements) // stride)
    for element in elements:
        output.string(element)


def write_as_ziplist(output: Output, packed: bytes) -> None:
    """A listpack as a ziplist: scores keep their text, for example -0."""
    output.string(write_ziplist(listpack.entries(packed)))
