"""A small array as one byte string, so that it costs no objects between commands. This form is never saved."""

import marshal
from typing import Final

from gossamer.base.limits import Limits
from gossamer.datatypes.arrays import Array, Slice
from gossamer.datatypes.value import COMPACT_MAX_BYTES

PACKED_MAX_ELEMENTS: Final = 128


def pack_array(array: Array) -> bytes | None:
    """Serialize a small array; None if it is too large."""
    if array.count > PACKED_MAX_ELEMENTS or array.size_bytes > COMPACT_MAX_BYTES:
        return None
    slices = [
        (number, part.is_dense, part.offsets, part.start, part.values, part.count)
        for number, part in array.slices.items()
    ]
    return marshal.dumps(
        (array.slice_size, array.numbers, array.count, array.cursor, array.size_bytes, slices), 2
    )


def unpack_array(packed: bytes, limits: Limits) -> Array:
    array = Array(limits)
    array.slice_size, array.numbers, array.count, array.cursor, array.size_bytes, slices = marshal.loads(
        packed
    )
    for fields in slices:
        part = Slice()
        number, part.is_dense, part.offsets, part.start, part.values, part.count = fields
        array.slices[number] = part
        array.recent = part
    return array
