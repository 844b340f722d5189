"""The numbers that scores depend on, summed over the shards of a cluster."""

from typing import final

from mypy_extensions import i64


@final
class Statistics:
    """While `is_collecting`, planning a query records one shard's sizes. Otherwise the plan takes the sums."""

    def __init__(
        self, count: i64, length: float, sizes: dict[bytes, int], best: float, is_collecting: bool
    ) -> None:
        self.count: i64 = count  # of documents
        self.length: float = length  # of all documents
        self.sizes: dict[bytes, int] = sizes  # the estimated matches of each term, pattern and filter
        self.best: float = best  # what BM25STD.NORM divides by; 0: the best score among the hits
        self.is_collecting: bool = is_collecting

    def size_of(self, name: bytes, own_size: i64) -> i64:
        if not self.is_collecting:
            return self.sizes.get(name, 0)
        if own_size:
            self.sizes[name] = own_size
        return own_size
