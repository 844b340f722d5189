"""Vectors that many documents share, such as a placeholder. Each is stored once, and searched exactly.

In the HNSW graph, identical vectors would link only to each other, and a search that reached them could not leave.
"""

from typing import Final

import numpy as np

from gossamer.modules.search.vectors.options import SearchWidth
from gossamer.modules.search.vectors.space import Array, Space
from gossamer.modules.search.vectors.table import SET_BYTES, SET_ITEM_BYTES, Hits, Table, ranked

COPIES_IN_GRAPH: Final = 8  # the most copies of one vector that go into the graph
RECENT_VECTORS: Final = 4096  # copies are counted among this many recent vectors


class SharedVectors(Table):
    """A table of shared vectors. The owner of a row is not a document, but the number of a group of documents."""

    def __init__(self, space: Space) -> None:
        super().__init__(space)
        self.numbers: dict[bytes, int] = {}  # vector -> its group
        self.groups: dict[int, tuple[bytes, set[int]]] = {}
        self.free_numbers: list[int] = []
        self.groups_of: dict[int, list[int]] = {}  # by document
        self.sorted_docs: dict[int, Array] = {}  # by group, until it changes
        self.recent: dict[
            int, tuple[int, ...]
        ] = {}  # hash of a vector -> documents that added it to the graph

    def memory_bytes(self) -> int:
        groups = len(self.groups) * (SET_BYTES + self.space.row_bytes)
        return (
            super().memory_bytes()
            + groups
            + (3 * len(self.groups_of) + 2 * len(self.recent)) * SET_ITEM_BYTES
        )

    def accept(self, doc: int, vector: Array) -> bool:
        """Store a vector here if the graph already has enough copies of it. Returns whether it was stored."""
        key = vector.tobytes()
        if key not in self.numbers:
            earlier = self.recent.get(hash(key), ())
            if len(earlier) < COPIES_IN_GRAPH:
                if len(self.recent) >= RECENT_VECTORS:
                    self.recent.clear()
                if doc not in earlier:
                    self.recent[hash(key)] = (*earlier, doc)
                return False
            self.numbers[key] = self.free_numbers.pop() if self.free_numbers else len(self.groups)
            self.groups[self.numbers[key]] = key, set()
            self.append([self.numbers[key]], vector[None])
        number = self.numbers[key]
        docs = self.groups[number][1]
        if doc not in docs:
            docs.add(doc)
            self.groups_of.setdefault(doc, []).append(number)
            self.sorted_docs.pop(number, None)
        return True

    def remove(self, doc: int) -> None:
        for number in self.groups_of.pop(doc, ()):
            key, docs = self.groups[number]
            docs.remove(doc)
            self.sorted_docs.pop(number, None)
            if not docs:
                del self.groups[number], self.numbers[key]
                self.free_numbers.append(number)
                super().remove(number)

    def docs_of(self, number: int) -> Array:
        if number not in self.sorted_docs:
            self.sorted_docs[number] = np.sort(np.fromiter(self.groups[number][1], np.int64))
        return self.sorted_docs[number]

    def expanded(self, found: Hits, k: int | None, candidates: Array | None) -> Hits:
        parts = [self.docs_of(number) for number in found[0]]
        if not parts:
            return [], []
        if candidates is None:
            parts = [part[:k] for part in parts]
        docs = np.concatenate(parts)
        distances = np.repeat(found[1], [len(part) for part in parts])
        if candidates is not None:
            wanted = np.isin(docs, candidates)
            docs, distances = docs[wanted], distances[wanted]
        return ranked(docs, distances, True, k)

    def nearest(self, query: Array, k: int, candidates: Array | None, effort: SearchWidth) -> Hits:
        count = k if candidates is None else self.live
        while True:
            hits = self.expanded(super().nearest(query, count, None, effort), k, candidates)
            if len(hits[0]) == k or count >= self.live:
                return hits
            count *= 4  # too few hits: a document can be in several groups

    def within(self, query: Array, radius: float, effort: SearchWidth) -> Hits:
        return self.expanded(super().within(query, radius, effort), None, None)
