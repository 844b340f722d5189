"""The index of a NUMERIC field, or of a GEO field's geohashes.

The values are stored twice: in an array indexed by document id, and in sorted chunks for range queries.
"""

import math
from typing import Final, final

from librt.vecs import append, vec
from mypy_extensions import i64

from gossamer.modules.search.indexing.documents import ID_MASK, Hits

_CHUNK_ENTRIES: Final = 128
_CHUNK_BYTES: Final = _CHUNK_ENTRIES * 16 + 200


@final
class _Chunk:
    """Entries sorted by (value, document). No entry is below (`low`, `low_doc`)."""

    def __init__(self, low: float, low_doc: i64) -> None:
        self.low: float = low
        self.low_doc: i64 = low_doc
        self.values: vec[float] = vec[float]([0.0] * _CHUNK_ENTRIES)
        self.docs: vec[i64] = vec[i64]([0] * _CHUNK_ENTRIES)
        self.count: i64 = 0

    def rank(self, value: float, doc: i64) -> i64:
        """The number of entries that sort before (`value`, `doc`)."""
        low: i64 = 0
        high: i64 = self.count
        while low < high:
            middle: i64 = (low + high) >> 1
            found = self.values[middle]
            if found < value or (found == value and self.docs[middle] < doc):
                low = middle + 1
            else:
                high = middle
        return low

    def insert(self, value: float, doc: i64) -> None:
        values = self.values
        docs = self.docs
        position: i64 = self.rank(value, doc)
        at: i64 = self.count
        while at > position:
            values[at] = values[at - 1]
            docs[at] = docs[at - 1]
            at -= 1
        values[at] = value
        docs[at] = doc
        self.count += 1

    def remove(self, value: float, doc: i64) -> None:
        values = self.values
        docs = self.docs
        for at in range(self.rank(value, doc), self.count - 1):
            values[at] = values[at + 1]
            docs[at] = docs[at + 1]
        self.count -= 1

    def move_tail(self, start: i64, target: _Chunk) -> None:
        for at in range(start, self.count):
            target.values[target.count] = self.values[at]
            target.docs[target.count] = self.docs[at]
            target.count += 1
        self.count = start


@final
class NumericIndex:
    def __init__(self) -> None:
        self.column: vec[float] = vec[float]()  # a document's first value, or NaN
        self.several: dict[int, list[float]] = {}  # all values of documents that have more than one
        self.several_bytes: i64 = 0
        self.chunks: list[_Chunk] = [_Chunk(-math.inf, -1)]
        self.count: i64 = 0

    def memory_bytes(self) -> i64:
        return len(self.chunks) * _CHUNK_BYTES + len(self.column) * 10 + self.several_bytes

    def first(self, doc: i64) -> float:
        return self.column[doc] if doc < len(self.column) else math.nan

    def chunk_of(self, value: float, doc: i64) -> i64:
        low: i64 = 0
        high: i64 = len(self.chunks)
        while high - low > 1:
            middle: i64 = (low + high) >> 1
            chunk = self.chunks[middle]
            if chunk.low < value or (chunk.low == value and chunk.low_doc <= doc):
                low = middle
            else:
                high = middle
        return low

    def add(self, doc: i64, values: list[float]) -> None:
        while len(self.column) <= doc:
            self.column = append(self.column, math.nan)
        self.column[doc] = values[0]
        if len(values) > 1:
            values = list(set(values))
            self.several[doc] = values
            self.several_bytes += 140 + 40 * len(values)
        for value in values:
            at: i64 = self.chunk_of(value, doc)
            chunk = self.chunks[at]
            chunk.insert(value, doc)
            self.count += 1
            if chunk.count == _CHUNK_ENTRIES:
                half: i64 = chunk.count >> 1
                upper = _Chunk(chunk.values[half], chunk.docs[half])
                chunk.move_tail(half, upper)
                self.chunks.insert(at + 1, upper)

    def remove(self, doc: i64) -> None:
        if math.isnan(self.first(doc)):
            return
        values = [self.column[doc]]
        self.column[doc] = math.nan
        if doc in self.several:
            values = self.several.pop(doc)
            self.several_bytes -= 140 + 40 * len(values)
        for value in values:
            at: i64 = self.chunk_of(value, doc)
            chunk = self.chunks[at]
            chunk.remove(value, doc)
            self.count -= 1
            if at and (chunk.count == 0 or chunk.count + self.chunks[at - 1].count < _CHUNK_ENTRIES // 2):
                chunk.move_tail(0, self.chunks[at - 1])
                self.chunks.pop(at)

    def between(self, low: float, high: float, out: Hits | None) -> i64:
        """Count the entries from `low` to `high` inclusive.

        Also append their documents to `out`, with the values as scores. A document may be appended more than once.
        """
        if not low <= high:
            return 0
        first: i64 = self.chunk_of(low, -1)
        last: i64 = self.chunk_of(high, ID_MASK + 1)
        total: i64 = 0
        for number in range(first, last + 1):
            chunk = self.chunks[number]
            start: i64 = chunk.rank(low, -1) if number == first else 0
            end: i64 = chunk.rank(high, ID_MASK + 1) if number == last else chunk.count
            total += end - start
            if out is not None:
                for at in range(start, end):
                    out.add(chunk.docs[at], chunk.values[at])
        return total
