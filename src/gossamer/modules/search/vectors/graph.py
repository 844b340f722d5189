"""An HNSW graph on faiss. faiss cannot delete, so a removed row stays as a tombstone that searches pass through.

A search ignores the query's filter, and widens (a larger efSearch) until enough of its results qualify or a scan is
cheaper. Unlike a filter inside the graph, this keeps its recall when the qualifying documents are far from the query.

OpenMP's thread count is per thread. It is 1 during each call, since a thread pool hangs after fork, and is then
restored for a host process that uses faiss itself.
"""

import importlib
from collections.abc import Callable
from typing import Any, Final

import numpy as np

from gossamer.base.growth import COPIED_MAX_BYTES
from gossamer.keyspace.garbage import Pages
from gossamer.modules.search.vectors.options import SearchWidth, VectorOptions
from gossamer.modules.search.vectors.space import Array, Space
from gossamer.modules.search.vectors.table import Hits, Table, ranked

faiss: Final[Any] = importlib.import_module("faiss")

ROWS_PER_WIDTH: Final = 24  # raising efSearch (the width) by 1 costs as much as scanning this many rows
RANGE_WIDTH: Final = 64
BUFFER_ROWS: Final = 512
POP_WINDOW: Final = 4096


def single_threaded(function: Callable[..., object], *arguments: object) -> None:
    threads = faiss.omp_get_max_threads()
    if threads == 1:
        function(*arguments)
        return
    faiss.omp_set_num_threads(1)
    try:
        function(*arguments)
    finally:
        faiss.omp_set_num_threads(threads)


class Buffers:
    """The arrays that one search reads and fills, with their addresses as faiss takes them."""

    def __init__(self, dimensions: int, count: int) -> None:
        self.query: Array = np.empty(dimensions, np.float32)
        self.scores: Array = np.empty(count, np.float32)
        self.rows: Array = np.empty(count, np.int64)
        self.views = self.query.data.cast("B"), self.scores.data, self.rows.data
        self.pointers = [faiss.swig_ptr(array) for array in (self.query, self.scores, self.rows)]


class Graph(Table):
    """A Table with an HNSW index. `matrix` is a view of faiss's own float32 copy, except for FLOAT64."""

    def __init__(self, space: Space, options: VectorOptions) -> None:
        super().__init__(space)
        links = options.tuning[b"M"]
        metric = faiss.METRIC_L2 if space.euclidean else faiss.METRIC_INNER_PRODUCT
        self.index = faiss.IndexHNSWFlat(space.dimensions, links, metric)
        self.hnsw = self.index.hnsw
        self.hnsw.efConstruction = max(links, options.tuning[b"EF_CONSTRUCTION"])
        self.storage = faiss.downcast_index(self.index.storage)
        self.shared = space.dtype == np.float32
        self.node_bytes = 8 * links + 20 + (0 if self.shared else 4 * space.dimensions)
        self.buffers = Buffers(space.dimensions, BUFFER_ROWS)
        self.just_removed: list[int] = []
        self.popped = 0
        self.width = 0

    def memory_bytes(self) -> int:
        return super().memory_bytes() + self.used * self.node_bytes

    def needs_rebuild(self) -> bool:
        """Whether the graph has so many tombstones that it will be rebuilt."""
        return self.live * 3 < self.used * 2

    def arrays(self) -> list[tuple[Any, int, int]]:
        """faiss's vectors that grow with the graph, each with the bytes of an element and the most that a row adds."""
        links = self.hnsw.cum_nneighbor_per_level
        return [
            (self.storage.codes, 1, 4 * self.space.dimensions),
            (self.hnsw.neighbors, 4, 4 * links.at(links.size() - 1)),
            (self.hnsw.offsets, 8, 8),
            (self.hnsw.levels, 4, 4),
        ]

    def reserve(self, rows: int, reserve_vector: Callable[[int, int, int, int], None]) -> None:
        """Make room for more rows, so that faiss does not copy a large graph to add them."""
        if not self.used:
            return
        for array, element_bytes, row_bytes in self.arrays():
            size = array.size()
            used_bytes = size * element_bytes
            if used_bytes >= COPIED_MAX_BYTES and getattr(array, "is_owned", False):
                reserve_vector(int(array.this), int(array.data()), used_bytes, used_bytes + rows * row_bytes)
                array.resize(size)  # updates its second pointer to the elements
        self.view_storage()

    def foreign_pages(self) -> list[Pages]:
        """For lazy freeing (keyspace/garbage.py). The graph must not be used afterwards."""
        views = [faiss.rev_swig_ptr(array.data(), array.size()) for array, _, _ in self.arrays() if self.used]
        return [Pages(view, view.nbytes, self.index) for view in views]

    def view_storage(self) -> None:
        """Call when faiss may have moved its storage."""
        if self.shared:
            elements = faiss.rev_swig_ptr(self.storage.get_xb(), self.storage.ntotal * self.space.dimensions)
            self.matrix = elements.reshape(-1, self.space.dimensions)

    def store(self, vectors: Array) -> None:
        try:
            single_threaded(self.index.add, vectors)
        finally:
            self.view_storage()
        if not self.shared:
            super().store(vectors)

    def remove(self, doc: int) -> None:
        self.just_removed = self.rows_of(doc)
        for row in self.just_removed:
            self.release(row)

    def undo_removal(self, doc: int, vectors: Array) -> bool:
        """Undo the last removal if it removed these vectors: a write to another field then leaves no tombstone."""
        rows, self.just_removed = self.just_removed, []
        if len(rows) != len(vectors):
            return False
        removed = sorted([self.matrix[row].tobytes() for row in rows])
        # By index: iterating over an array ends in an IndexError, which costs more than the comparison.
        if removed != sorted([vectors[at].tobytes() for at in range(len(rows))]):
            return False
        for row in rows:
            self.assign(row, doc)
        return True

    def pop(self, count: int) -> tuple[list[int], Array]:
        stop = min(self.used, self.popped + POP_WINDOW)
        rows = (np.flatnonzero(self.owners[self.popped : stop] >= 0)[:count] + self.popped).tolist()
        self.popped = rows[-1] + 1 if rows else stop
        return [self.release(row) for row in rows], self.matrix[rows]

    def search(self, buffers: Buffers, count: int, width: int) -> None:
        if width != self.width:  # setting an attribute of a faiss object is slow
            self.hnsw.efSearch = self.width = width
        query_at, scores_at, rows_at = buffers.pointers
        single_threaded(self.index.search_c, 1, query_at, count, scores_at, rows_at)

    def nearest_to_blob(self, blob: bytes, k: int, width: int) -> Hits | None:
        """A fast path without numpy calls, for an unfiltered FLOAT32 query. Returns None if `nearest` must be used."""
        count = k if self.live == self.used else 2 * k
        width = max(width * self.used // self.live, count)
        if self.more_rows or count > BUFFER_ROWS or width * ROWS_PER_WIDTH >= self.live:
            return None
        space, buffers = self.space, self.buffers
        query, scores, rows = buffers.views
        query[:] = blob
        square = faiss.fvec_norm_L2sqr(buffers.pointers[0], space.dimensions)
        if not 1e-30 < square < 1e30:
            return None
        self.search(buffers, count, width)
        if rows[count - 1] < 0:
            return None
        owners = memoryview(self.owners)
        base, factor = (0.0, 1.0) if space.euclidean else (1.0, -(square**-0.5) if space.cosine else -1.0)
        docs, distances = [], []
        for at in range(count):
            if (doc := owners[rows[at]]) >= 0:
                docs.append(doc)
                distances.append(base + factor * scores[at])
        return (docs[:k], distances[:k]) if len(docs) >= k else None

    def walk(self, query: Array, count: int) -> tuple[Array, Array] | None:
        """The `count` nearest rows and their distances, valid until the next call; None if fewer were reached."""
        buffers = self.buffers if count <= BUFFER_ROWS else Buffers(self.space.dimensions, count)
        buffers.query[:] = query
        self.search(buffers, count, count)
        rows, scores = buffers.rows[:count], buffers.scores[:count]
        if rows[-1] < 0:
            return None
        if not self.shared:
            return rows, self.measure(self.space.distances, rows, query)
        return rows, scores if self.space.euclidean else 1 - scores

    def nearest(self, query: Array, k: int, candidates: Array | None, effort: SearchWidth) -> Hits:
        selected = None if candidates is None else self.select(candidates)
        eligible = self.live if selected is None else len(selected)
        if not eligible:
            return [], []
        width = max(k, effort.width)
        if effort.policy != b"ADHOC_BF":
            width = max(width, effort.batch or max(width, k + k // 2) * self.used // eligible)
            affordable = self.used if effort.policy else eligible
            while width * ROWS_PER_WIDTH < affordable and (found := self.walk(query, width)):
                rows, distances = found
                docs = self.owners.take(rows)
                wanted = docs >= 0 if selected is None else self.mask(selected).take(rows)
                hits = ranked(docs[wanted], distances[wanted], bool(self.more_rows), k)
                if len(hits[0]) == k:
                    return hits
                width *= 3
        return self.scan(query, k, self.select(None) if selected is None else selected)

    def mask(self, rows: Array) -> Array:
        mask = np.zeros(self.used, bool)
        mask[rows] = True
        return mask

    def within(self, query: Array, radius: float, effort: SearchWidth) -> Hits:
        width = max(RANGE_WIDTH, effort.width)
        while width * ROWS_PER_WIDTH < self.live and (found := self.walk(query, width)):
            rows, distances = found
            if distances[width // 2] > radius * (
                1 + effort.epsilon
            ):  # the far half of a search has low recall
                docs = self.owners.take(rows)
                inside = (distances <= radius) & (docs >= 0)
                return ranked(docs[inside], distances[inside], bool(self.more_rows))
            width *= 4
        return super().within(query, radius, effort)
