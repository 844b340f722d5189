"""The scoring functions. A score is a sum over the matching terms, scaled once for each document."""

import math
from typing import Final, final

from mypy_extensions import i64

from gossamer.modules.search.indexing.documents import Documents, Hits
from gossamer.modules.search.queries.statistics import Statistics

UNSCORED: Final = 0
TFIDF: Final = 1
DOCNORM: Final = 2
BM25: Final = 3
BM25STD: Final = 4
BM25STD_TANH: Final = 5
BM25STD_NORM: Final = 6
DISMAX: Final = 7
DOCSCORE: Final = 8
HAMMING: Final = 9
SCORERS: Final = {
    b"TFIDF": TFIDF,
    b"TFIDF.DOCNORM": DOCNORM,
    b"BM25": BM25,
    b"BM25STD": BM25STD,
    b"BM25STD.TANH": BM25STD_TANH,
    b"BM25STD.NORM": BM25STD_NORM,
    b"DISMAX": DISMAX,
    b"DOCSCORE": DOCSCORE,
    b"HAMMING": HAMMING,
}

# 1.2 and 2.2 in single precision, which gives Redis's scores to the last digits.
_K1: Final = 1.2000000476837158
_K1_PLUS_ONE: Final = 2.200000047683716


@final
class Scorer:
    def __init__(self, kind: i64, documents: Documents, b: float, totals: Statistics | None) -> None:
        self.kind: i64 = kind
        self.documents: Documents = documents
        self.is_standard: bool = BM25STD <= kind <= BM25STD_NORM
        self.uses_distance: bool = TFIDF <= kind <= BM25
        self.count: i64 = documents.count if totals is None else totals.count
        self.best: float = 0.0 if totals is None else totals.best
        length = documents.total_length if totals is None else totals.length
        average = length / float(self.count) if self.count else 0.0
        # BM25's term frequency factor is f / (f + base + slope * length).
        self.base: float = _K1 * (0.5 + 0.5 * average) if kind == BM25 else _K1 * (1.0 - b)
        self.slope: float = _K1 * b / average if self.is_standard and average > 0.0 else 0.0

    def idf(self, matches: i64) -> float:
        total = float(self.count)
        if self.is_standard:
            return math.log(1.0 + (total - float(matches) + 0.5) / (float(matches) + 0.5))
        if not self.uses_distance:
            return 1.0
        ratio: i64 = 1 + (self.count + 1) // matches
        logarithm = 0.0
        while ratio > 1:
            ratio >>= 1
            logarithm += 1.0
        return logarithm

    def term(self, factor: float, frequency: float, doc: i64) -> float:
        """One term's contribution to a score. `factor` is the term's weight times its IDF."""
        if self.is_standard:
            divisor = frequency + self.base + self.slope * self.documents.lengths[doc]
            return factor * frequency * _K1_PLUS_ONE / divisor
        if self.kind == BM25:
            return factor * frequency / (frequency + self.base)
        return factor * frequency

    def of_filter(self, weight: float) -> float:
        """What a numeric or geographic match adds to a score."""
        return 0.0 if self.is_standard else self.term(weight, 1.0, 0)

    def finish(self, hits: Hits, tanh_factor: float) -> None:
        """Turn sums into scores. For TFIDF and BM25, the caller must still divide by how far apart the terms are."""
        kind: i64 = self.kind
        if kind == UNSCORED or kind == DISMAX:
            return
        scores = hits.scores
        own = self.documents.scores
        norms = self.documents.peaks if kind == TFIDF else self.documents.lengths
        best = 0.0
        for at in range(hits.count):
            doc: i64 = hits.docs[at]
            score = own[doc] if kind == DOCSCORE else scores[at] * own[doc]
            if kind <= DOCNORM and norms[doc] > 0.0:
                score /= norms[doc]
            elif kind == BM25STD_TANH:
                score = math.tanh(score / tanh_factor)
            scores[at] = score
            if score > best:
                best = score
        if self.best > 0.0:
            best = self.best
        if kind == BM25STD_NORM and best > 0.0:
            for at in range(hits.count):
                scores[at] = scores[at] / best


def hamming(payload: bytes | None, wanted: bytes) -> float:
    if not payload or len(payload) != len(wanted):
        return 0.0
    return 1.0 / (1 + (int.from_bytes(payload, "big") ^ int.from_bytes(wanted, "big")).bit_count())
