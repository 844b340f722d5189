"""An HNSW graph with bidirectional links. Redis loads only such graphs, and they let a row be removed at once.

A row is an element's index in the matrix of vectors.
A link or a search result is one integer, a *hit*: `float32 distance bits << 32 | row`. Hits sort by distance.
A search follows the links of many rows at a time, because one numpy call costs as much as computing ten distances.
"""

from array import array
from typing import Final

import numpy as np

from gossamer.modules.vectorsets.vectors import Array, Encoded, Vectors

ROW: Final = 0xFFFFFFFF
MIN_M: Final = 4
MAX_M: Final = 4096
MAX_LEVEL: Final = 16

type Layer = dict[int, array[int]]

_SCAN_ROWS: Final = 512  # a layer of this size is scanned ...
_SCAN_ROWS_PER_WIDTH: Final = 8  # ... as is one that a search would mostly visit
_ENTRIES: Final = 8
_PRUNE_ATTEMPTS: Final = 16
_COMPARED_ROWS: Final = 64  # the most rows whose mutual distances are computed
_NODE_BYTES: Final = 170
_LINK_BYTES: Final = 19  # in both directions, with the arrays' spare room


def as_hits(distances: Array, rows: Array) -> Array:
    hits: Array = distances.view(np.int32).astype(np.int64) << 32 | rows
    return hits


def distances_of(hits: Array) -> Array:
    return (hits >> 32).astype(np.int32).view(np.float32)


class Graph:
    def __init__(self, vectors: Vectors, m: int) -> None:
        self.vectors = vectors
        self.m = m
        self.layers: list[Layer] = []
        self.links = 0
        self.marks: Array = np.zeros(0, np.int32)  # all zero between searches

    def memory_bytes(self) -> int:
        return sum(map(len, self.layers)) * _NODE_BYTES + self.links * _LINK_BYTES + self.marks.nbytes

    def capacity(self, level: int) -> int:
        return self.m if level else 2 * self.m

    def links_of(self, row: int) -> list[array[int]]:
        """A row's links in each of its layers, from the bottom up."""
        return [layer[row] for layer in self.layers if row in layer]

    def measure(self, probe: Encoded, rows: Array) -> Array:
        return as_hits(self.vectors.distances(probe, rows), rows)

    def probe_of(self, row: int) -> Encoded:
        return self.vectors.probe(self.vectors.get(row))

    # -- searching ----------------------------------------------------------------------------------------

    def search(self, probe: Encoded, width: int, level: int = 0) -> Array:
        """The nearest `width` hits of a layer, in order; all of them if it has fewer."""
        layer = self.layers[level]
        if len(layer) > max(_SCAN_ROWS, width * _SCAN_ROWS_PER_WIDTH):
            above = min(level + 2, len(self.layers) - 1)  # that layer has 1/16 of the rows
            if above > level:
                best = self._walk(layer, probe, self.search(probe, _ENTRIES, above), width)
                if len(best) == width:
                    return best
        rows = np.fromiter(layer, np.int64, len(layer)) if level else np.arange(len(layer))
        return np.sort(self.measure(probe, rows))[:width]

    def _walk(self, layer: Layer, probe: Encoded, best: Array, width: int) -> Array:
        if not self.vectors.count <= len(self.marks) <= 2 * self.vectors.count:
            self.marks = np.zeros(self.vectors.count * 9 // 8, np.int32)
        marks = self.marks  # by row; positive: its distance is known; negative: its links were followed too
        batch = best & ROW
        touched = [batch]
        try:
            while len(batch):
                marks[batch] = -1
                rows = np.frombuffer(b"".join([layer[row] for row in batch.tolist()]), np.int64) & ROW
                rows = rows[marks.take(rows) == 0]
                touched.append(rows)
                numbers = np.arange(1, len(rows) + 1, dtype=np.int32)
                marks[rows] = numbers
                rows = rows[marks.take(rows) == numbers]  # each once
                best = np.concatenate((best, self.measure(probe, rows)))
                best.sort()
                best = best[:width]
                batch = best & ROW
                batch = batch[marks.take(batch) > 0][: max(_ENTRIES, width * len(touched) // 8)]
        finally:
            marks[np.concatenate(touched)] = 0
        return best

    # -- changing -----------------------------------------------------------------------------------------

    def link(self, layer: Layer, row: int, hit: int) -> None:
        layer[row].append(hit)
        layer[hit & ROW].append(hit & ~ROW | row)
        self.links += 1

    def _unlink(self, layer: Layer, row: int, hit: int) -> None:
        layer[row].remove(hit)
        layer[hit & ROW].remove(hit & ~ROW | row)
        self.links -= 1

    def enter(self, row: int, level: int) -> None:
        """Add a row to one layer, without links."""
        if level == len(self.layers):
            self.layers.append({})
        self.layers[level][row] = array("q")

    def add(self, row: int, top: int, width: int) -> None:
        """Add the last row of the vectors to the layers up to `top`."""
        probe = self.probe_of(row)
        width = max(width, 2 * self.m)
        for level in range(top + 1):
            hits = self.search(probe, width, level) if level < len(self.layers) else None
            self.enter(row, level)
            if hits is not None:
                self._connect(row, level, hits)

    def _diverse_first(self, hits: Array) -> list[int]:
        """Order hits by the HNSW heuristic: first those nearer to the new row than to any hit already chosen."""
        near = hits[:_COMPARED_ROWS]
        covers = np.zeros((len(near), _COMPARED_ROWS), bool)
        covers[:, : len(near)] = self.vectors.between(near & ROW) < distances_of(near)
        masks = np.packbits(covers, bitorder="little").view("<u8").tolist()
        covered = 0
        diverse, others = [], []
        for number, hit in enumerate(near.tolist()):
            if covered >> number & 1:
                others.append(hit)
            else:
                diverse.append(hit)
                covered |= masks[number]
        return [*diverse, *others, *hits[_COMPARED_ROWS:].tolist()]

    def _connect(self, row: int, level: int, hits: Array) -> None:
        """Link a row to some of the hits, which are not its neighbors yet."""
        layer, capacity = self.layers[level], self.capacity(level)
        own = layer[row]
        wanted = min(self.m, capacity * 5 // 8)
        for hit in self._diverse_first(hits):
            if len(own) >= wanted:
                return
            if len(layer[hit & ROW]) < capacity or self._prune(layer, hit & ROW, capacity):
                self.link(layer, row, hit)
        for hit in hits[:capacity].tolist():
            if len(own) >= capacity // 2:
                return
            self._splice_into_link(layer, row, hit)

    def _prune(self, layer: Layer, row: int, capacity: int) -> bool:
        """Drop one of a row's longest links. Returns whether one could be dropped.

        Its ends must remain connected through two other links, neither of them longer, so that the graph cannot split.
        """
        hits = sorted(layer[row])
        nearer = {hit & ROW for hit in hits}
        for hit in hits[: -_PRUNE_ATTEMPTS - 1 : -1]:
            nearer.remove(hit & ROW)
            theirs = layer[hit & ROW]
            if len(theirs) > capacity // 2:
                length = hit | ROW
                for link in theirs:
                    if link <= length and link & ROW in nearer:
                        self._unlink(layer, row, hit)
                        return True
        return False

    def _splice_into_link(self, layer: Layer, row: int, hit: int) -> None:
        """Give a row more neighbors: replace a link between the hit's row and another by two links through this row."""
        known = {row, *(link & ROW for link in layer[row])}
        links = [link for link in layer[hit & ROW] if link & ROW not in known]
        if links and hit & ROW not in known:
            ends = self.measure(self.probe_of(row), np.array(links) & ROW)
            self._unlink(layer, hit & ROW, links[ends.argmin()])
            self.link(layer, row, hit)
            self.link(layer, row, int(ends.min()))

    def detach(self, row: int) -> None:
        """Take a row out of every layer, and link its neighbors to each other."""
        for level, links in enumerate(self.links_of(row)):
            layer = self.layers[level]
            hits = sorted(links)
            for hit in hits:
                self._unlink(layer, row, hit)
            self._pair(layer, np.array(hits[:_COMPARED_ROWS], np.int64) & ROW)
            for hit in hits:
                if len(layer[hit & ROW]) < min(self.capacity(level) // 4 + 1, len(layer) - 2):
                    self._reconnect(hit & ROW, level, row)
        for layer in self.layers:
            layer.pop(row, None)
        self.layers = [layer for layer in self.layers if layer]

    def _pair(self, layer: Layer, rows: Array) -> None:
        """Pair up rows that have lost a link: link each to the nearest of them that is not its neighbor yet."""
        free = set(rows.tolist())
        choices = np.sort(as_hits(self.vectors.between(rows), rows)).tolist()
        for row, hits in zip(rows.tolist(), choices, strict=True):
            if row in free:
                free.remove(row)
                partners = free.difference([link & ROW for link in layer[row]])
                if partners:
                    hit = next(hit for hit in hits if hit & ROW in partners)
                    free.remove(hit & ROW)
                    self.link(layer, row, hit)

    def _reconnect(self, row: int, level: int, leaving: int) -> None:
        hits = self.search(self.probe_of(row), 4 * self.m, level)
        known = [row, leaving, *(link & ROW for link in self.layers[level][row])]
        self._connect(row, level, hits[~np.isin(hits & ROW, known)])

    def renumber(self, old: int, new: int) -> None:
        for layer in self.layers:
            if old in layer:
                layer[new] = layer.pop(old)
                for hit in layer[new]:
                    theirs = layer[hit & ROW]
                    theirs[theirs.index(hit & ~ROW | old)] = hit & ~ROW | new
