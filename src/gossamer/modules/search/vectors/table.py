"""Vectors as the rows of a matrix, and exact search over them.

Arrays are resized in place, which remaps large ones instead of copying them. So no view of one may outlive a call.
"""

from collections.abc import Callable
from typing import Final

import numpy as np

from gossamer.modules.matrices import SPARE_MAX_BYTES, resized
from gossamer.modules.search.vectors.options import SearchWidth
from gossamer.modules.search.vectors.space import Array, Space

type Hits = tuple[list[int], list[float]]  # documents and their distances, nearest first

SPARE_DOCUMENTS: Final = 1 << 16
BLOCK_BYTES: Final = 192 << 10  # gathered rows stay in the CPU's cache until they are used
SORTED_WHOLE: Final = 256  # up to this many rows, a full sort is cheaper than selecting the nearest first
SET_BYTES: Final = 300
SET_ITEM_BYTES: Final = 70


def ranked(docs: Array, distances: Array, repeats: bool, limit: int | None = None) -> Hits:
    """Sort by distance. With `repeats` a document can occur several times, and its nearest vector counts."""
    order = np.lexsort((docs, distances))
    if repeats:
        order = order[np.sort(np.unique(docs[order], return_index=True)[1])]
    order = order[:limit]
    return docs[order].tolist(), distances[order].tolist()


class Table:
    """A matrix of vectors with the document of each row. The last row fills the gap that a removed one leaves."""

    def __init__(self, space: Space) -> None:
        self.space = space
        self.used = 0
        self.live = 0
        self.shared = False  # whether `matrix` is a view of a graph's memory
        self.matrix: Array = np.empty((0, space.dimensions), space.dtype)
        self.squares: Array = np.empty(0, space.dtype)  # by row, for L2
        self.owners: Array = np.empty(0, np.int32)  # by row: its document, or -1
        self.row_of: Array = np.full(1, -1, np.int32)  # by document: a row, or -1; always ends with -1
        self.more_rows: dict[int, set[int]] = {}  # by document: its other rows
        self.more_count = 0

    def memory_bytes(self) -> int:
        arrays: int = self.matrix.nbytes + self.squares.nbytes + self.owners.nbytes + self.row_of.nbytes
        return arrays + len(self.more_rows) * SET_BYTES + self.more_count * SET_ITEM_BYTES

    def append(self, docs: list[int], vectors: Array) -> None:
        start, stop = self.used, self.used + len(docs)
        if stop > len(self.owners):
            self.resize(stop + self.spare_rows())
        self.store(vectors)
        if self.space.euclidean:
            self.squares[start:stop] = self.space.dot(vectors, vectors)
        self.used = stop
        for row, doc in enumerate(docs, start):
            self.assign(row, doc)

    def spare_rows(self) -> int:
        return min(self.used // 8, SPARE_MAX_BYTES // self.space.row_bytes) + 1

    def resize(self, capacity: int) -> None:
        if not self.shared:
            self.matrix = resized(self.matrix, capacity)
        self.squares = resized(self.squares, capacity)
        self.owners = resized(self.owners, capacity)

    def store(self, vectors: Array) -> None:
        self.matrix[self.used : self.used + len(vectors)] = vectors

    def assign(self, row: int, doc: int) -> None:
        known = len(self.row_of)
        if doc >= known - 1:
            self.row_of = resized(self.row_of, doc + min(doc // 8, SPARE_DOCUMENTS) + 16)
            self.row_of[known:] = -1
        self.owners[row] = doc
        self.live += 1
        if self.row_of[doc] < 0:
            self.row_of[doc] = row
        else:
            self.more_rows.setdefault(doc, set()).add(row)
            self.more_count += 1

    def release(self, row: int) -> int:
        """Detach a row from its document, and return the document."""
        doc = int(self.owners[row])
        self.owners[row] = -1
        self.live -= 1
        more = self.more_rows.get(doc)
        if more is None:
            self.row_of[doc] = -1
            return doc
        if row in more:
            more.remove(row)
        else:
            self.row_of[doc] = more.pop()
        self.more_count -= 1
        if not more:
            del self.more_rows[doc]
        return doc

    def rows_of(self, doc: int) -> list[int]:
        row = self.row_of.item(doc) if doc < len(self.row_of) else -1
        return sorted([row, *self.more_rows.get(doc, ())]) if row >= 0 else []

    def remove(self, doc: int) -> None:
        for row in reversed(self.rows_of(doc)):
            self.release(row)
            last = self.used - 1
            if row != last:
                self.matrix[row] = self.matrix[last]
                self.squares[row] = self.squares[last]
                self.assign(row, self.release(last))
            self.truncate(last)

    def truncate(self, used: int) -> None:
        self.used = used
        if len(self.owners) > used + 2 * self.spare_rows():
            self.resize(used + self.spare_rows())

    def pop(self, count: int) -> tuple[list[int], Array]:
        """Remove up to `count` vectors, and return them in the form that `append` takes."""
        start = max(0, self.used - count)
        vectors = self.matrix[start : self.used].copy()
        docs = [self.release(row) for row in range(start, self.used)]
        self.truncate(start)
        return docs, vectors

    def select(self, candidates: Array | None) -> Array:
        """The rows of these documents, or of all."""
        if candidates is None and self.live == self.used:
            return np.arange(self.used)
        if candidates is None:
            return np.flatnonzero(self.owners[: self.used] >= 0)
        if self.more_rows:
            return np.flatnonzero(np.isin(self.owners[: self.used], candidates))
        rows = self.row_of.take(candidates, mode="clip")
        return rows[rows >= 0]

    def measure(self, function: Callable[[Array, Array], Array], rows: Array, query: Array) -> Array:
        step = BLOCK_BYTES // self.space.row_bytes + 1
        take = self.matrix.take
        if len(rows) <= 2 * step:
            return function(take(rows, 0), query)
        return np.concatenate(
            [function(take(rows[at : at + step], 0), query) for at in range(0, len(rows), step)]
        )

    def estimate(self, rows: Array, query: Array) -> Array:
        """The distances of these rows; for L2, lower bounds of them."""
        space = self.space
        function = space.dot if space.euclidean else space.distances
        if len(rows) * 3 > self.used * 2:
            values = function(self.matrix[: self.used], query).take(rows)
        else:
            values = self.measure(function, rows, query)
        return space.lower_bounds(values, self.squares.take(rows), query) if space.euclidean else values

    def refine(self, rows: Array, estimates: Array, chosen: Array, query: Array) -> tuple[Array, Array]:
        """The documents and true distances at the positions `chosen` of `rows`."""
        rows = rows.take(chosen)
        if self.space.euclidean:
            return self.owners.take(rows), self.measure(self.space.distances, rows, query)
        return self.owners.take(rows), estimates.take(chosen)

    def nearest(self, query: Array, k: int, candidates: Array | None, effort: SearchWidth) -> Hits:
        return self.scan(query, k, self.select(candidates))

    def scan(self, query: Array, k: int, rows: Array) -> Hits:
        estimates = self.estimate(rows, query)
        repeats = bool(self.more_rows)
        if len(rows) <= SORTED_WHOLE and not self.space.euclidean:
            return ranked(self.owners.take(rows), estimates, repeats, k)
        count = k + 4
        while count < len(rows):
            order = estimates.argpartition(count)
            docs, distances = ranked(*self.refine(rows, estimates, order[:count], query), repeats, k)
            if len(docs) < k:
                count *= 8
            elif distances[-1] < estimates[order[count]]:
                return docs, distances
            else:  # a row that was left out may be as near
                close = np.flatnonzero(estimates <= distances[-1])
                return ranked(
                    *self.refine(rows, estimates, np.union1d(close, order[:count]), query), repeats, k
                )
        return ranked(*self.refine(rows, estimates, np.arange(len(rows)), query), repeats, k)

    def within(self, query: Array, radius: float, effort: SearchWidth) -> Hits:
        rows = self.select(None)
        estimates = self.estimate(rows, query)
        docs, distances = self.refine(rows, estimates, np.flatnonzero(estimates <= radius), query)
        inside = distances <= radius
        return ranked(docs[inside], distances[inside], bool(self.more_rows))
