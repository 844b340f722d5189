"""INFO keysizes: how many values of each type fall into each power of two.

It adds no cost to writes. If the data set has changed, INFO starts a scan, which completes immediately for a small data
set. For a large one, cron continues the scan and INFO shows the last complete result in the meantime.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.numbers import format_int
from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

WORK_PER_STEP: Final = 2000  # keys and buckets
COMPRESSED_BYTES_PER_WORK: Final = 256
_TYPES: Final = {b"string": 0, b"list": 1, b"set": 2, b"zset": 3, b"hash": 4}
_BIT_LENGTHS: Final = 64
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
        self.counts: vec[i64] = vec[i64]()  # counts of the current database, by type and then by bit length
        self.lines: list[bytes] = []  # output lines of the databases scanned so far
        self.result: bytes = b""
        self.version: tuple[i64, i64, i64] = (-1, -1, -1)  # the data set's version when the last scan began

    def text(self) -> bytes:
        size: i64 = self.keyspace.size()
        is_small = size <= WORK_PER_STEP // 2
        version = self.keyspace.state.version(size)
        if (version != self.version and not self.is_scanning) or (self.is_scanning and is_small):
            self.version = version
            self.is_scanning = True
            self.db_index = 0
            self.cursor = 0
            self.counts = vec[i64]()
            self.lines = []
            if size < WORK_PER_STEP:
                self.step()
        return self.result

    def step(self) -> None:
        """Continue the scan, if one is in progress."""
        work = 0
        while self.is_scanning and work < WORK_PER_STEP:
            database = self.keyspace.databases[self.db_index]
            keys: list[bytes] = []
            self.cursor = database.scan(self.cursor, keys) if database.size() > 0 else 0
            for key in database.shown(keys):  # without the keys of slots that are being imported
                work += self.count(database, key)
            work += 1 + len(keys)
            if self.cursor == 0:
                self.finish_database()

    def count(self, database: Database, key: bytes) -> int:
        """Returns the work that decompressing the value has added."""
        if not database.locate(key):
            return 0
        work = int(database.found_frame_bytes(key)) // COMPRESSED_BYTES_PER_WORK
        kind = _TYPES.get(database.found_type_name(key))
        if kind is None:
            return work
        value = b"" if kind == 0 else database.found_value(key)
        size: i64 = database.found_string_length(key) if isinstance(value, bytes) else value.length()
        bin_index: i64 = kind * _BIT_LENGTHS
        while size > 0:
            size >>= 1
            bin_index += 1
        if len(self.counts) == 0:
            self.counts = vec[i64]([0] * (len(_NAMES) * _BIT_LENGTHS))
        counts = self.counts
        counts[bin_index] = counts[bin_index] + 1
        return work if kind != 0 else 0

    def finish_database(self) -> None:
        counts = self.counts
        for kind in range(len(counts) // _BIT_LENGTHS):
            cells: list[bytes] = []
            for bits in range(_BIT_LENGTHS):
                count = counts[kind * _BIT_LENGTHS + bits]
                if count != 0:
                    cells.append(size_label(bits) + b"=" + format_int(count))
            if cells:
                self.lines.append(b"db%d_distrib_%b:%b\r\n" % (self.db_index, _NAMES[kind], b",".join(cells)))
        self.counts = vec[i64]()
        self.db_index += 1
        if self.db_index == len(self.keyspace.databases):
            self.is_scanning = False
            self.result = b"".join(self.lines)
