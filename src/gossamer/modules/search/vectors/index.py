"""The index of one VECTOR field.

Every vector is in exactly one table, and a query merges the results of all. Writes go to `flat`, so they are cheap
and visible at once. For HNSW, `maintain` moves them on into `graph`. A graph with too many deleted rows becomes
`retired` and is emptied into a new one in the same way.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import numpy as np

from gossamer.base.errors import CommandError
from gossamer.base.lazy import IMPORT_TURN_S
from gossamer.modules.search.vectors.copies import SharedVectors
from gossamer.modules.search.vectors.options import SearchWidth, VectorOptions
from gossamer.modules.search.vectors.space import Array, Space
from gossamer.modules.search.vectors.table import Hits, Table, ranked

if TYPE_CHECKING:
    from gossamer.keyspace.state import KeyspaceState
    from gossamer.modules.search.vectors.graph import Graph

GRAPH_MINIMUM: Final = 2000  # with fewer vectors, no graph is built and faiss is not imported
SLICE_WORK: Final = (
    3_000_000  # in units of `insertion_work`: a few milliseconds in a graph that outgrows the CPU's cache
)
LARGEST_IN_GRAPH: Final = 1e16  # larger elements can overflow a float32 distance


class VectorIndex:
    def __init__(self, options: VectorOptions) -> None:
        self.options = options
        self.blob_bytes = options.blob_bytes()
        self.space = Space(options)
        self.flat = Table(self.space)
        self.oversized = Table(self.space)
        self.copies = SharedVectors(self.space)
        self.graph: Graph | None = None
        self.retired: Graph | None = None
        self.builds_graph = options.algorithm == b"HNSW"
        self.search_width = SearchWidth(options, {}, False, False)  # cached from the last KNN query
        self.search_width_of: tuple[dict[bytes, bytes], bool] = {}, False

    def tables(self) -> list[Table]:
        """The tables that hold vectors."""
        return [
            table
            for table in (self.flat, self.oversized, self.copies, self.graph, self.retired)
            if table and table.live
        ]

    def memory_bytes(self) -> int:
        tables = (self.flat, self.oversized, self.copies, self.graph, self.retired)
        return sum(table.memory_bytes() for table in tables if table) - self.pending_bytes()

    def pending_bytes(self) -> int:
        """The memory that a rebuild is about to free. Eviction cannot free it, so counting it could evict all keys."""
        total = 0
        for graph in (self.graph, self.retired):
            if graph and graph.needs_rebuild():
                total += graph.memory_bytes() * (graph.used - graph.live) // graph.used
        return total

    def prepare(self, values: list[Any], from_json: bool) -> Array | None:
        """A document's vectors as a matrix. Raises CommandError if one does not fit the field."""
        with np.errstate(all="ignore"):
            blobs = [self.space.blob_of(value) for value in values] if from_json else values
            for blob in blobs:
                if len(blob) != self.blob_bytes:
                    raise CommandError(
                        b"Could not add vector with blob size %d (expected size %d)"
                        % (len(blob), self.blob_bytes)
                    )
            return np.array([self.space.from_blob(blob) for blob in blobs]) if blobs else None

    def add(self, doc: int, vectors: Array) -> None:
        if self.graph and self.graph.undo_removal(doc, vectors):
            return
        oversized = self.builds_graph and not self.space.cosine and np.abs(vectors).max() > LARGEST_IN_GRAPH
        with np.errstate(all="ignore"):
            (self.oversized if oversized else self.flat).append([doc] * len(vectors), vectors)

    def remove(self, doc: int) -> None:
        for table in self.tables():
            table.remove(doc)

    def backlog(self) -> int:
        """How many vectors wait to be moved."""
        waiting = self.retired.live if self.retired else 0
        if self.builds_graph and (self.graph or self.flat.live + waiting >= GRAPH_MINIMUM):
            waiting += self.flat.live
        return waiting

    def maintain(self, state: KeyspaceState | None = None) -> bool:
        """Do one slice of graph construction. True if more is left."""
        if self.retired and not self.retired.live:
            if state:
                state.lazyfree.free_later(self.retired)
            self.retired = None
        needs_rebuild = self.graph and self.graph.needs_rebuild()
        if needs_rebuild and not self.retired:
            self.retired, self.graph = self.graph, None
            return True
        waiting = self.backlog()
        if not waiting:
            return False
        if not self.graph and waiting >= GRAPH_MINIMUM:
            if not (state and state.awaits_library("faiss", IMPORT_TURN_S)):
                self.start_graph()
            return True
        # New vectors go first, since every query scans them, but steady writes must not hold up a rebuild
        # forever.
        urgent = self.graph and not needs_rebuild and self.flat.live > GRAPH_MINIMUM // 8
        source = self.retired if self.retired and not urgent else self.flat
        docs, vectors = source.pop(min(32, max(1, SLICE_WORK // self.insertion_work())))
        with np.errstate(all="ignore"):
            if self.graph:
                kept = [at for at, doc in enumerate(docs) if not self.copies.accept(doc, vectors[at])]
                docs, vectors = [docs[at] for at in kept], vectors[kept]
            if docs:
                if self.graph and state and state.reserve_vector:
                    self.graph.reserve(len(docs), state.reserve_vector)
                (self.graph or self.flat).append(docs, vectors)
        return True

    def insertion_work(self) -> int:
        """The cost of adding a vector to the graph: it finds its neighbors, which choose their 2 M links anew."""
        links, width = self.options.tuning[b"M"], self.options.tuning[b"EF_CONSTRUCTION"]
        return (self.space.dimensions + 128) * (width + 2 * links) * links

    def start_graph(self) -> None:
        try:
            from gossamer.modules.search.vectors.graph import Graph
        except ImportError:
            self.builds_graph = False
        else:
            self.graph = Graph(self.space, self.options)

    def query_vector(self, blob: bytes) -> Array:
        if len(blob) != self.blob_bytes:
            raise CommandError(
                b"Error parsing vector similarity query: query vector blob size (%d) does not match index's "
                b"expected size (%d)." % (len(blob), self.blob_bytes)
            )
        return self.space.from_blob(blob)

    def knn(self, blob: bytes, k: int, candidates: Any, attributes: dict[bytes, bytes]) -> Hits:
        """The k nearest documents among `candidates`, a buffer of int64 (None: all)."""
        filtered = candidates is not None
        if (attributes, filtered) != self.search_width_of:
            self.search_width = SearchWidth(self.options, attributes, False, filtered)
            self.search_width_of = dict(attributes), filtered
        graph = self.graph
        if graph and k and not filtered and self.options.element == b"FLOAT32" and self.tables() == [graph]:
            if len(blob) == self.blob_bytes and (
                hits := graph.nearest_to_blob(blob, k, self.search_width.width)
            ):
                return hits
        docs = np.frombuffer(candidates, np.int64) if filtered else None
        with np.errstate(all="ignore"):
            query = self.query_vector(blob)
            return _merged(
                [table.nearest(query, k, docs, self.search_width) for table in self.tables() if k], k
            )

    def within(self, blob: bytes, radius: float, attributes: dict[bytes, bytes]) -> Hits:
        effort = SearchWidth(self.options, attributes, True, False)
        with np.errstate(all="ignore"):
            query = self.query_vector(blob)
            return _merged([table.within(query, radius, effort) for table in self.tables()], None)


def _merged(parts: list[Hits], limit: int | None) -> Hits:
    if len(parts) == 1:
        return parts[0]
    docs = np.array([doc for part in parts for doc in part[0]], np.int64)
    return ranked(docs, np.array([distance for part in parts for distance in part[1]]), True, limit)
