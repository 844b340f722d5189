"""INFO keysizes: how many values of each type fall into each power of two.

It adds no cost to writes. INFO starts a scan, which completes immediately for a small data set. For a large one,
cron continues the scan and INFO shows the last complete result in the meantime.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

WORK_PER_STEP: Final = 2000  # keys and buckets
_TYPES: Final = [b"string", b"list", b"set", b"zset", b"hash"]
_NAMES: Final = [b"strings_sizes", b"lists_items", b"sets_items", b"zsets_items", b"hashes_items"]


def size_label(bits: int) -> bytes:
    """The label of the bucket for sizes with this bit length: 0, 1, 2, 4, ... 512, 1K, 2K ..."""
    if bits == 0:
        return b"0"
    unit, power = divmod(bits - 1, 10)
    return b"%d" % 2**power + b" KMGTPE"[unit : unit + 1].strip()


@final
class KeySizes:
    """One server's incremental scan of value sizes, and its last result."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace: Keyspace = keyspace
        self.is_scanning: bool = False
        self.db_index: int = 0
        self.cursor: i64 = 0
        self.counts: dict[tuple[int, int], dict[int, int]] = {}  # by database and type, then by bit length
        self.result: list[bytes] = []

    def lines(self) -> list[bytes]:
        if not self.is_scanning or self.keyspace.size() <= WORK_PER_STEP // 2:
            self.is_scanning = True
            self.db_index = 0
            self.cursor = 0
            self.counts = {}
            self.step()
        return self.result

    def step(self) -> None:
        """Continue the scan, if one is in progress."""
        work = 0
        while self.is_scanning and work < WORK_PER_STEP:
            database = self.keyspace.databases[self.db_index]
            keys: list[bytes] = []
            self.cursor = database.scan(self.cursor, keys) if database.size() > 0 else 0
            for key in database.shown(keys):
                self.count(database, key)
            work += 1 + len(keys)
            if self.cursor == 0:
                self.db_index += 1
            if self.db_index == len(self.keyspace.databases):
                self.finish()

    def count(self, database: Database, key: bytes) -> None:
        kind = database.found_type_name(key) if database.locate(key) else b""
        if kind not in _TYPES:
            return
        value = b"" if kind == b"string" else database.found_value(key)
        size = int(database.found_string_length(key) if isinstance(value, bytes) else value.length())
        counts = self.counts.setdefault((self.db_index, _TYPES.index(kind)), {})
        counts[size.bit_length()] = counts.get(size.bit_length(), 0) + 1

    def finish(self) -> None:
        self.is_scanning = False
        self.result = []
        for place in sorted(self.counts):
            cells = [size_label(bits) + b"=%d" % count for bits, count in sorted(self.counts[place].items())]
            self.result.append(b"db%d_distrib_" % place[0] + _NAMES[place[1]] + b":" + b",".join(cells))
