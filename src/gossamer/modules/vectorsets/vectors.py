"""The vectors of a set: normalized, quantized, and kept in the rows of one matrix.

What is stored is computed in float32, in a fixed order, so that every replica holds the same bytes. A distance
is 1 - cosine, from 0 to 2.

BLAS adds in an order that depends on the processor. Quantized vectors are therefore multiplied as whole numbers and
scaled afterwards: such sums are exact in any order while they stay below 2**24, which holds up to 1,040 dimensions.
"""

from typing import Any, Final, NamedTuple

import numpy as np

from gossamer.modules.matrices import SPARE_MAX_BYTES, resized

type Array = np.ndarray[Any, Any]

# Quantizations, numbered as in RDB files.
FLOAT32: Final = 0
INT8: Final = 1
BINARY: Final = 2
QUANTIZATION_NAMES: Final = (b"f32", b"int8", b"bin")
MAX_DIMENSIONS: Final = 65536
MAX_PROJECTION_CELLS: Final = 1 << 24

_BLOCK_CELLS: Final = 1 << 16  # elements converted to float32 at a time, so that they stay in the CPU cache
_STEPS: Final = np.float32(127)
_SQUARED_STEPS: Final = _STEPS * _STEPS
_ONES_IN_BYTE: Final = np.array([byte.bit_count() for byte in range(256)], np.uint8)
_count_ones: Final = getattr(
    np, "bitwise_count", lambda words: _ONES_IN_BYTE[words.view(np.uint8)]
)  # numpy 1


class Encoded(NamedTuple):
    code: Array
    norm: float  # the length before normalization
    peak: float  # with INT8, the component that 127 stands for; otherwise 0


def projection_matrix(inputs: int, outputs: int) -> Array:
    """The top left corner of a Hadamard matrix, scaled: the matrix found in the dumps of Redis 8.8."""
    shared = np.arange(outputs, dtype=np.uint16)[:, None] & np.arange(inputs, dtype=np.uint16)
    odd = _ONES_IN_BYTE[(shared ^ (shared >> 8)).astype(np.uint8)] & 1
    scale = np.float32(1 / np.sqrt(inputs))
    matrix: Array = np.where(odd, -scale, scale)
    return matrix


def project(matrix: Array, vector: Array) -> Array:
    return np.cumsum(matrix * vector, axis=1)[:, -1]


def _norm(vector: Array) -> float:
    """The Euclidean length. Adding the squares in groups of four gives the same rounding as Redis on x86-64."""
    squares = vector * vector
    whole = len(squares) & -4
    groups = squares[0:whole:4] + squares[1:whole:4] + squares[2:whole:4] + squares[3:whole:4]
    return float(np.sqrt(np.concatenate((groups, squares[whole:])).cumsum()[-1]))


class Vectors:
    """The quantized vectors of one set. The arrays are resized in place, so no view of them may be kept."""

    def __init__(self, dimensions: int, quantization: int) -> None:
        self.dimensions = dimensions
        self.quantization = quantization
        self.count = 0
        width = (dimensions + 63) // 64 if quantization == BINARY else dimensions
        self.codes: Array = np.zeros((0, width), ("<f4", "i1", "<u8")[quantization])
        self.norms: Array = np.zeros(0, np.float32)
        self.peaks: Array = np.zeros(0, np.float32)

    def memory_bytes(self) -> int:
        return self.codes.nbytes + self.norms.nbytes + self.peaks.nbytes

    def encode(self, vector: Array) -> Encoded:
        norm = _norm(vector) or 1.0
        unit = vector / norm
        if self.quantization == BINARY:
            packed = np.packbits(unit > 0, bitorder="little").tobytes()
            return Encoded(np.frombuffer(packed + bytes(-len(packed) % 8), "<u8"), norm, 0.0)
        if self.quantization == FLOAT32:
            return Encoded(unit, norm, 0.0)
        peak = np.abs(unit).max()
        scaled = (unit * (_STEPS / peak) if peak else unit).astype(np.float64)
        return Encoded((scaled + np.copysign(0.5, scaled)).astype(np.int8), norm, peak)

    def get(self, row: int) -> Encoded:
        return Encoded(self.codes[row].copy(), self.norms[row], self.peaks[row])

    def decode(self, row: int) -> Array:
        code, norm, peak = self.get(row)
        if self.quantization == BINARY:
            return self._signs(code)
        return (code.astype(np.float32) * peak / _STEPS if self.quantization == INT8 else code) * norm

    def _signs(self, codes: Array) -> Array:
        bits = np.unpackbits(codes.view(np.uint8), axis=-1, count=self.dimensions, bitorder="little")
        signs: Array = bits.astype(np.float32) * 2 - 1
        return signs

    def put(self, row: int, encoded: Encoded) -> None:
        self.codes[row], self.norms[row], self.peaks[row] = encoded

    def resize(self, count: int) -> None:
        self.count = count
        spare = min(count // 16, SPARE_MAX_BYTES // (self.codes.shape[1] * self.codes.itemsize))
        if not count <= len(self.norms) <= count + min(count // 4, 4 * spare + 3) + 2:
            self.codes = resized(self.codes, count + spare)
            self.norms = resized(self.norms, count + spare)
            self.peaks = resized(self.peaks, count + spare)

    def probe(self, encoded: Encoded) -> Encoded:
        """The form in which distances() takes a vector."""
        if self.quantization == INT8:
            return Encoded(encoded.code.astype(np.float32), encoded.norm, encoded.peak)
        return encoded

    def distances(self, probe: Encoded, rows: Array) -> Array:
        products = np.empty(len(rows), np.float32)
        step = max(_BLOCK_CELLS // len(probe.code), 1)
        for start in range(0, len(rows), step):
            block = self.codes.take(rows[start : start + step], axis=0)
            if self.quantization == BINARY:
                products[start : start + step] = _count_ones(block ^ probe.code).sum(axis=1)
            else:
                # Row by row: in a matrix product, the rounding of a row depends on its place in the matrix.
                stacked = block.astype(np.float32, copy=False)[:, None]
                np.matmul(stacked, probe.code, out=products[start : start + step, None])
        if self.quantization == BINARY:
            return products * 2 / np.float32(self.dimensions)
        if self.quantization == INT8:
            products *= self.peaks.take(rows) * np.float32(probe.peak) / _SQUARED_STEPS
        return _as_distances(products)

    def between(self, rows: Array) -> Array:
        """The matrix of pairwise distances between these rows."""
        block = self.codes.take(rows, axis=0)
        block = self._signs(block) if self.quantization == BINARY else block.astype(np.float32, copy=False)
        products = block @ block.T
        if self.quantization == BINARY:
            products /= np.float32(self.dimensions)
        elif self.quantization == INT8:
            peaks = self.peaks.take(rows)
            products *= peaks[:, None] * peaks / _SQUARED_STEPS
        return _as_distances(products)


def _as_distances(products: Array) -> Array:
    """Convert dot products to distances, clamped to 0..2 against rounding. NaN, which Redis stores, becomes 2."""
    distances: Array = np.maximum(np.fmin(1 - products, 2), 0)
    return distances
