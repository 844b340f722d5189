"""Element types and metrics: from blobs and JSON arrays to vectors, and from vectors to distances.

Vectors are held as float32 (FLOAT64: float64), and with length 1 under COSINE. Products are taken row by row: BLAS
would spread a matrix product over threads, and its thread count belongs to the host process.
"""

import math
from typing import Any, Final

import numpy as np

from gossamer.base.errors import CommandError
from gossamer.modules.search.vectors.options import VectorOptions

type Array = Any  # numpy is an extra, and the build checks types without it

WIRE_TYPES: Final = {
    b"FLOAT32": "<f4",
    b"FLOAT64": "<f8",
    b"FLOAT16": "<f2",
    b"BFLOAT16": "<u2",
    b"INT8": "i1",
    b"UINT8": "u1",
}
THREADED_DIMENSIONS: Final = 10_000  # above this OpenBLAS uses threads even for one row
NOT_FINITE: Final = b"Invalid vector: an element is not a finite number of the field's type"


class Space:
    def __init__(self, options: VectorOptions) -> None:
        self.dimensions = options.dimensions
        self.wire = np.dtype(WIRE_TYPES[options.element])
        self.dtype: Any = np.dtype("f8" if options.element == b"FLOAT64" else "f4")
        self.row_bytes: int = self.dimensions * self.dtype.itemsize
        self.bfloat = options.element == b"BFLOAT16"
        self.narrow = self.wire != self.dtype
        self.euclidean = options.metric == b"L2"
        self.cosine = options.metric == b"COSINE"
        self.dot: Any = np.vecdot if self.dimensions <= THREADED_DIMENSIONS else _long_dot
        self.slack = 1 - 2 * (self.dimensions + 4) * float(np.finfo(self.dtype).eps)

    def from_blob(self, blob: bytes) -> Array:
        vector: Array = np.frombuffer(blob, self.wire)
        if self.bfloat:
            vector = (vector.astype(np.uint32) << 16).view(np.float32)
        elif self.narrow:
            vector = vector.astype(self.dtype)
        square = float(self.dot(vector, vector))
        if not 1e-30 < square < math.inf:
            largest = float(np.abs(vector).max())
            if not math.isfinite(largest):
                raise CommandError(NOT_FINITE)
            if not self.cosine or not largest:
                return vector
            vector = vector / largest
            square = float(self.dot(vector, vector))
        return vector / math.sqrt(square) if self.cosine else vector

    def blob_of(self, numbers: Any) -> bytes:
        """A JSON array, rounded to the element type."""
        if not isinstance(numbers, list) or not set(map(type, numbers)) <= {int, float}:
            raise CommandError(b"Invalid vector: expected an array of numbers")
        if len(numbers) != self.dimensions:
            raise CommandError(
                b"Invalid vector length. Expected %d, got %d" % (self.dimensions, len(numbers))
            )
        vector: Array = np.array(numbers, np.float64)
        if self.bfloat:
            bits = vector.astype(np.float32).view(np.uint32)
            vector = (bits + 0x7FFF + (bits >> 16 & 1)) >> 16  # to nearest, ties to even
        rounded = vector.astype(self.wire)
        if self.wire.itemsize == 1 and (rounded != vector).any():
            raise CommandError(NOT_FINITE)
        return bytes(rounded.tobytes())

    def distances(self, vectors: Array, query: Array) -> Array:
        if self.euclidean:
            difference = vectors - query
            return self.dot(difference, difference)
        distances = 1 - self.dot(vectors, query)
        return distances if self.cosine else np.fmin(distances, math.inf)  # an overflow can give NaN

    def lower_bounds(self, products: Array, squares: Array, query: Array) -> Array:
        """|x|² + |q|² - 2xq, minus its largest rounding error: a lower bound of the L2 distance, cheaper to compute."""
        bounds = (squares + self.dot(query, query)) * self.slack - 2 * products
        bounds[~np.isfinite(bounds)] = 0
        return bounds


def _long_dot(vectors: Array, other: Array) -> Array:
    return np.einsum("...i,...i->...", vectors, other)
