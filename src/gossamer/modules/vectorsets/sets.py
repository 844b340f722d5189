"""A vector set: named vectors with attributes, and their graph. Elements occupy the rows from 0 without gaps."""

from collections.abc import Callable
from hashlib import blake2b
from typing import Final

import numpy as np

from gossamer.datatypes.score_index import ScoreIndex
from gossamer.datatypes.value import resident_bytes
from gossamer.modules.vectorsets.graph import MAX_LEVEL, ROW, Graph, distances_of
from gossamer.modules.vectorsets.vectors import Array, Encoded, Vectors

_EMPTY_BYTES: Final = 1800
_ELEMENT_BYTES: Final = 60  # its entries in the lists and the dictionary


def _level_of(name: bytes) -> int:
    """An element's top level in the graph. Each level holds a quarter of the one below.

    A hash replaces the random draw, so that replicas agree.
    """
    bits = int.from_bytes(blake2b(name, digest_size=4).digest())
    return min((32 - bits.bit_length()) // 2, MAX_LEVEL)


class VectorSet:
    def __init__(self, dimensions: int, quantization: int, m: int, projection: Array | None) -> None:
        self.vectors = Vectors(dimensions, quantization)
        self.graph = Graph(self.vectors, m)
        self.projection = projection  # one row per stored dimension
        self.names: list[bytes] = []
        self.attributes: list[bytes] = []  # empty for none
        self.rows: dict[bytes, int] = {}
        self.ordered = ScoreIndex()  # the names, all with score 0
        self.attribute_count = 0
        self.insertions = 0
        self.text_bytes = 0

    def memory_bytes(self) -> int:
        size = _EMPTY_BYTES + self.text_bytes + len(self.names) * _ELEMENT_BYTES
        size += self.vectors.memory_bytes() + self.graph.memory_bytes() + int(self.ordered.memory_bytes())
        return size + (0 if self.projection is None else self.projection.nbytes)

    def input_dimensions(self) -> int:
        """The input dimensions of the projection; 0 without one."""
        return 0 if self.projection is None else int(self.projection.shape[1])

    def set_attributes(self, row: int, text: bytes) -> None:
        for sign, each in ((-1, self.attributes[row]), (1, text)):
            if each:
                self.attribute_count += sign
                self.text_bytes += sign * resident_bytes(len(each))
        self.attributes[row] = text

    def append(self, name: bytes, encoded: Encoded, attributes: bytes) -> int:
        """Store a new element, which the caller adds to the graph."""
        row = len(self.names)
        self.vectors.resize(row + 1)
        self.vectors.put(row, encoded)
        self.rows[name] = row
        self.names.append(name)
        self.ordered.insert(0.0, name)
        self.attributes.append(b"")
        self.set_attributes(row, attributes)
        self.text_bytes += resident_bytes(len(name))
        self.insertions += 1
        return row

    def add(self, name: bytes, vector: Array, attributes: bytes | None, width: int) -> bool:
        """Add or replace an element; True if it is new. It keeps its attributes unless others are given."""
        encoded = self.vectors.encode(vector)
        old = self.rows.get(name)
        if old is not None:
            attributes = self.attributes[old] if attributes is None else attributes
            self.remove(old)
        self.graph.add(self.append(name, encoded, attributes or b""), _level_of(name), width)
        return old is None

    def remove(self, row: int) -> None:
        self.graph.detach(row)
        self.set_attributes(row, b"")
        name = self.names[row]
        del self.rows[name]
        self.ordered.remove(0.0, name)
        self.text_bytes -= resident_bytes(len(name))
        moved = self.names.pop(), self.attributes.pop()
        last = len(self.names)
        if row < last:
            self.names[row], self.attributes[row] = moved
            self.rows[moved[0]] = row
            self.vectors.put(row, self.vectors.get(last))
            self.graph.renumber(last, row)
        self.vectors.resize(last)

    def nearest(
        self,
        vector: Array,
        count: int,
        width: int,
        radius: float,
        accepts: Callable[[bytes], bool] | None,
        limit: int,
    ) -> Array:
        """Up to `count` hits (see graph.py). While a filter accepts too few, the search widens to `limit` elements."""
        probe = self.vectors.probe(self.vectors.encode(vector))
        width = max(width, count)
        verdicts: dict[int, bool] = {}
        while True:
            hits = self.graph.search(probe, width)
            hits = hits[distances_of(hits) <= radius]
            if accepts is None:
                return hits[:count]
            found = []
            for hit in hits.tolist():
                row = hit & ROW
                if row not in verdicts:
                    verdicts[row] = accepts(self.attributes[row])
                if verdicts[row]:
                    found.append(hit)
                    if len(found) == count:
                        break
            if len(found) == count or len(hits) < width or width >= limit:
                return np.array(found, np.int64)
            width = min(limit, width * 2 * count // (len(found) + 1))
