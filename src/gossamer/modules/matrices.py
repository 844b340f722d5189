"""Resizes the numpy arrays of vector fields and vector sets in a time that does not grow with their size.

`realloc` remaps a block that has a memory mapping of its own, but may copy one that lies in the heap.
"""

from contextlib import suppress
from typing import Any, Final

from gossamer.base.growth import COPIED_MAX_BYTES, MAPPED_BYTES

SPARE_MAX_BYTES: Final = 4 << 20  # limits the pages that shrinking returns at once


def resize_rows(array: Any, rows: int) -> None:
    """Resize an array in place. New rows have undefined content, and no view of the array may exist."""
    try:
        resize_without_filling(array, rows)
    except ValueError:  # numpy 2.6 resizes only writable arrays, and fills their new rows
        array.resize((rows, *array.shape[1:]), refcheck=False)


def resize_without_filling(array: Any, rows: int) -> None:
    old_bytes, old_rows, row_shape = array.nbytes, len(array), array.shape[1:]
    array.flags.writeable = (
        False  # or numpy would fill the new rows with zeros, which touches all their pages
    )
    try:
        if rows > old_rows and COPIED_MAX_BYTES <= old_bytes < MAPPED_BYTES:
            with suppress(MemoryError):
                array.resize((MAPPED_BYTES * old_rows // old_bytes + 1, *row_shape), refcheck=False)
        array.resize((rows, *row_shape), refcheck=False)
    finally:
        array.flags.writeable = True
