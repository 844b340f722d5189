"""A database's mean expire time, for INFO keyspace.

It is the mean of the first SAMPLED_BUCKETS buckets that have expiring keys. Finding those takes a pass over the table
if few keys expire, so the same buckets are reused for as long as they remain a fair sample.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.packed_table import NEVER, PackedTable

LATEST_MS: Final = 9223372036854774784.0  # the largest double that fits an i64
SAMPLED_BUCKETS: Final = 100
SEARCHED_ALWAYS_BUCKETS: Final = 4096  # a table up to this size is searched each time


@final
class ExpireSample:
    """The sampled buckets of one database, and their mean expire time."""

    def __init__(self) -> None:
        self.indexes: list[int] = []
        self.mean_ms: i64 = 0
        self.keys: i64 = 0  # expiring keys in the sampled buckets
        self.buckets: i64 = 0  # sampled buckets that have expiring keys
        self.version: tuple[i64, i64, i64] = (
            -1,
            -1,
            -1,
        )  # identifies the data set's state when last measured

    def measure(self, table: PackedTable) -> None:
        if len(table.earliest) > SEARCHED_ALWAYS_BUCKETS:
            self.read(table)
            if self.keys == table.expires_count or self.buckets > SAMPLED_BUCKETS // 2:
                return
        self.search(table)
        self.read(table)

    def search(self, table: PackedTable) -> None:
        earliest = table.earliest
        indexes: list[int] = []
        for index in range(i64(len(earliest))):
            if earliest[index] != NEVER:
                indexes.append(index)
                if len(indexes) == SAMPLED_BUCKETS:
                    break
        self.indexes = indexes

    def read(self, table: PackedTable) -> None:
        total: float = 0.0
        keys: i64 = 0
        self.buckets = 0
        for index in self.indexes:
            before: i64 = keys
            there: bool = index < len(table.earliest) and table.cursor_to_first(index)
            while there:
                if table.at_expire != 0:
                    total += float(table.at_expire)
                    keys += 1
                there = table.cursor_to_next()
            if keys > before:
                self.buckets += 1
        self.keys = keys
        self.mean_ms = i64(min(total / float(keys), LATEST_MS)) if keys else NEVER
