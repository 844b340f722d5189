"""Selects the top-ranked hits with a heap."""

import math
from typing import final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.modules.search.indexing.documents import SLOT_BITS, Documents, Hits
from gossamer.modules.search.queries.operators import Operator


@final
class Ranking:
    """Orders hits by `numbers`, then by `texts` if given, then by order of indexing. NaN (no value) sorts last.

    On a cluster node key_order() takes the place of the order of indexing, which no other node shares.
    """

    def __init__(self, documents: Documents, hits: Hits, numbers: vec[float], descending: bool) -> None:
        self.keys: list[bytes] = documents.keys
        self.tie_order: vec[i64] = documents.heads if documents.common_bytes >= 0 else documents.stamps
        self.hits: Hits = hits
        self.numbers: vec[float] = numbers
        self.texts: list[bytes] = []
        self.descending: bool = descending
        self.newest_first: bool = descending
        self.heap: vec[i64] = vec[i64]()  # the lowest-ranked hit is on top

    def precedes(self, a: i64, b: i64) -> bool:
        left = self.numbers[a]
        right = self.numbers[b]
        if left < right:
            return not self.descending
        if left > right:
            return self.descending
        if math.isnan(left) != math.isnan(right):
            return math.isnan(right)
        if self.texts and self.texts[a] != self.texts[b]:
            return (self.texts[a] > self.texts[b]) == self.descending
        doc: i64 = self.hits.docs[a]
        other: i64 = self.hits.docs[b]
        # Stamps are never equal.
        order: i64 = (self.tie_order[doc] >> SLOT_BITS) - (self.tie_order[other] >> SLOT_BITS)
        if order == 0:
            order = len(self.keys[doc]) - len(self.keys[other])
        return (order > 0 if order != 0 else self.keys[doc] > self.keys[other]) == self.newest_first

    def sink(self, item: i64, at: i64, size: i64) -> None:
        heap = self.heap
        while 2 * at + 1 < size:
            child: i64 = 2 * at + 1
            if child + 1 < size and self.precedes(heap[child], heap[child + 1]):
                child += 1
            if self.precedes(heap[child], item):
                break
            heap[at] = heap[child]
            at = child
        heap[at] = item

    def divide(self, at: i64, divisor: Operator | None) -> None:
        if divisor is not None:
            self.numbers[at] = self.numbers[at] / float(divisor.distance(self.hits.docs[at]))

    def first(self, count: i64, divisor: Operator | None) -> vec[i64]:
        """The positions of the first `count` hits, in rank order.

        Each score is divided by `divisor.distance()`: how far apart the query's words are in the document.
        That can only lower the score, so the distance is computed only for hits that could still make the top `count`.
        """
        size: i64 = min(count, self.hits.count)
        heap = vec[i64]([0] * size)
        self.heap = heap
        if size == 0:
            return heap
        at: i64 = size
        while at > 0:
            at -= 1
            self.divide(at, divisor)
            self.sink(at, at, size)
        for at in range(size, self.hits.count):
            if self.precedes(at, heap[0]):
                self.divide(at, divisor)
                if self.precedes(at, heap[0]):
                    self.sink(at, 0, size)
        while size > 1:
            size -= 1
            last: i64 = heap[size]
            heap[size] = heap[0]
            self.sink(last, 0, size)
        return heap
