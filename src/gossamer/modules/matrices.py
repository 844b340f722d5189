"""Resizes the numpy arrays of vector fields and vector sets in a time that does not grow with their size.

numpy's own `resize` may copy the old rows, and fills the new ones, which touches all their pages. So on Linux, a large
array gets an anonymous memory mapping, which the kernel resizes without either.
"""

import mmap
import sys
from contextlib import suppress
from math import prod
from typing import Any, Final

import numpy as np

from gossamer.base.growth import COPIED_MAX_BYTES

SPARE_MAX_BYTES: Final = 4 << 20  # limits the pages that shrinking returns at once


def resized(array: Any, rows: int) -> Any:
    """The array with this many rows. New rows have undefined content. `array` and its views must not be used again."""
    shape = (rows, *array.shape[1:])
    size = prod(shape) * array.itemsize
    if sys.platform == "linux" and (size >= COPIED_MAX_BYTES or not array.flags.owndata):
        try:
            return _in_mapping(array, shape, max(size, 1))
        except OSError as error:
            raise MemoryError(f"cannot map {size} bytes: {error.strerror}") from error
    array.resize(shape, refcheck=False)
    return array


if sys.platform == "linux":

    def _in_mapping(array: Any, shape: tuple[int, ...], size: int) -> Any:
        if isinstance(array.base, mmap.mmap):
            with suppress(BufferError):  # a memoryview holds the mapping
                array.base.resize(size)
                return np.ndarray(shape, array.dtype, array.base)
        # Private, so that a forked child saves the rows as they were.
        moved: Any = np.ndarray(shape, array.dtype, mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE))
        kept = min(len(array), len(moved))
        moved[:kept] = array[:kept]
        return moved
