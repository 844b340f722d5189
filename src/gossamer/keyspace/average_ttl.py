"""A database's mean expire time, for INFO keyspace.

The mean is taken over the first SAMPLED_BUCKETS hash table buckets that have expiring keys. Finding those takes a pass
over the table if few keys expire, so the same buckets are reused for as long as they remain a fair sample.

With many expiring keys, a mean is reused within the same second, until the number of changes to the data set
exceeds 1/32 of the number of expiring keys.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.packed_table import NEVER, PackedTable

LATEST_MS: Final = 9223372036854774784.0  # the largest double that fits an i64
SAMPLED_BUCKETS: Final = 100
SEARCHED_ALWAYS_BUCKETS: Final = 4096  # a table up to this size is searched each time
REUSED_FROM_KEYS: Final = 256  # with fewer expiring keys, the mean follows every change


@final
class ExpireSample:
    """The sampled buckets of one database, and their mean expire time."""

    def __init__(self) -> None:
        self.indexes: list[int] = []
        self.mean_ms: i64 = 0
        self.keys: i64 = 0  # expiring keys in the sampled buckets
        self.buckets: i64 = 0  # sampled buckets that have expiring keys
        # KeyspaceState.version() at the last measurement: changes, expiring keys, second.
        self.version: tuple[i64, i64, i64] = (-1, -1, -1)

    def invalidate(self) -> None:
        self.version = (-1, -1, -1)

    def is_current(self, version: tuple[i64, i64, i64]) -> bool:
        """Whether the last mean is still valid for this version of the data set."""
        changes, keys, second = version
        old_changes, old_keys, old_second = self.version
        tolerance: i64 = keys >> 5 if keys >= REUSED_FROM_KEYS else i64(0)
        return (
            second == old_second
            and 0 <= changes - old_changes <= tolerance
            and -tolerance <= keys - old_keys <= tolerance
        )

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
            has_entry: bool = index < len(table.earliest) and table.cursor_to_first(index)
            while has_entry:
                if table.at_expire != 0:
                    total += float(table.at_expire)
                    keys += 1
                has_entry = table.cursor_to_next()
            if keys > before:
                self.buckets += 1
        self.keys = keys
        self.mean_ms = i64(min(total / float(keys), LATEST_MS)) if keys else NEVER
