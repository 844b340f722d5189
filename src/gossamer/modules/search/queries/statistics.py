"""The numbers that scores depend on, summed over the shards of a cluster."""

from typing import Any, final

from mypy_extensions import i64

# Statistics as they travel between shards: see Statistics.totals().
type Totals = dict[str, Any]


@final
class Statistics:
    """While `is_collecting`, planning a query records one shard's sizes. Otherwise the plan takes the sums."""

    def __init__(self, totals: Totals, is_collecting: bool) -> None:
        count: int = totals.get("count", 0)
        self.count: i64 = count  # of documents
        self.length: float = totals.get("length", 0.0)  # of all documents
        self.sizes: dict[bytes, int] = totals.get(
            "sizes", {}
        )  # the estimated matches of each term and filter
        # The terms of each pattern, with their sizes.
        self.patterns: dict[bytes, dict[bytes, int]] = totals.get("patterns", {})
        self.best: float = totals.get("best", 0.0)  # what BM25STD.NORM divides by
        self.is_collecting: bool = is_collecting
        # This shard was written to after it reported, so it can have terms that the sums lack. Those must still match.
        self.is_outdated: bool = False

    def totals(self) -> Totals:
        return {
            "count": int(self.count),
            "length": self.length,
            "sizes": self.sizes,
            "patterns": self.patterns,
            "best": self.best,
        }

    def needs_own_size(self, name: bytes) -> bool:
        return self.is_collecting or (self.is_outdated and name not in self.sizes)

    def size_of(self, name: bytes, own_size: i64) -> i64:
        if not self.is_collecting:
            if self.needs_own_size(name):
                return own_size
            return self.sizes.get(name, 0)
        if own_size:
            self.sizes[name] = own_size
        return own_size


def _add(sums: dict[bytes, int], sizes: dict[bytes, int]) -> None:
    for name, size in sizes.items():
        sums[name] = sums.get(name, 0) + size


def summed(parts: list[Totals]) -> Totals:
    sums = Statistics({"best": 1.0}, False)
    for totals in parts:
        part = Statistics(totals, False)
        sums.count += part.count
        sums.length += part.length
        _add(sums.sizes, part.sizes)
        for name, terms in part.patterns.items():
            _add(sums.patterns.setdefault(name, {}), terms)
    return sums.totals()
