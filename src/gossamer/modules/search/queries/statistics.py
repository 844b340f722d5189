"""The numbers that scores depend on, summed over the shards of a cluster."""

from typing import TypeAlias, final

from mypy_extensions import i64

# Statistics as a value: `count`, `length`, `sizes`, `patterns` and `best`.
Totals: TypeAlias = tuple[int, float, dict[bytes, int], dict[bytes, dict[bytes, int]], float]


@final
class Statistics:
    """While `is_collecting`, planning a query records one shard's sizes. Otherwise the plan takes the sums."""

    def __init__(self, totals: Totals, is_collecting: bool) -> None:
        self.count: i64 = totals[0]  # of documents
        self.length: float = totals[1]  # of all documents
        self.sizes: dict[bytes, int] = totals[2]  # the estimated matches of each term and filter
        # The terms of each pattern, with their sizes.
        self.patterns: dict[bytes, dict[bytes, int]] = totals[3]
        self.best: float = totals[4]  # what BM25STD.NORM divides by
        self.is_collecting: bool = is_collecting
        # This shard was written to after it reported, so it can have terms that the sums lack. Those must still match.
        self.is_outdated: bool = False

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
    count, length = 0, 0.0
    sizes: dict[bytes, int] = {}
    patterns: dict[bytes, dict[bytes, int]] = {}
    for part in parts:
        count += part[0]
        length += part[1]
        _add(sizes, part[2])
        for name, terms in part[3].items():
            _add(patterns.setdefault(name, {}), terms)
    return count, length, sizes, patterns, 1.0
