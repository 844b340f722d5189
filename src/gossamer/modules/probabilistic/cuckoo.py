"""A Cuckoo filter: a chain of tables of one-byte fingerprints, in which 0 marks a free slot.

A table's bucket count is a power of two, and at least that of the table before it.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import load, store
from gossamer.base.murmur import MULTIPLIER_32, murmur64, unsigned_remainder

MAX_TABLES: Final = 65535
MAX_BUCKET_SIZE: Final = 255
MAX_ITERATIONS: Final = 65535
MAX_EXPANSION: Final = 32768


def _fingerprint(hashed: i64) -> i64:
    return unsigned_remainder(hashed, 255) + 1


def _alternate(hashed: i64, fingerprint: i64) -> i64:
    return hashed ^ fingerprint * MULTIPLIER_32


@final
@mypyc_attr(acyclic=True)
class Table:
    def __init__(self, data: bytearray, bucket_size: i64) -> None:
        self.data = data
        self.bucket_size: i64 = bucket_size
        self.buckets: i64 = len(data) // bucket_size

    def _start(self, hashed: i64) -> i64:
        return (hashed & (self.buckets - 1)) * self.bucket_size

    def _find_in_bucket(self, hashed: i64, wanted: i64) -> i64:
        start = self._start(hashed)
        for slot in range(start, start + self.bucket_size):
            if load(self.data, slot, 1) == wanted:
                return slot
        return -1

    def find(self, hashed: i64, fingerprint: i64, wanted: i64) -> i64:
        """The first slot of an item's two buckets that holds `wanted`, or -1."""
        slot = self._find_in_bucket(hashed, wanted)
        return slot if slot >= 0 else self._find_in_bucket(_alternate(hashed, fingerprint), wanted)

    def count(self, hashed: i64, fingerprint: i64) -> int:
        start = self._start(hashed)
        return self.data.count(fingerprint, start, start + self.bucket_size)

    def replace(self, hashed: i64, fingerprint: i64, old: i64, new: i64) -> bool:
        slot = self.find(hashed, fingerprint, old)
        if slot >= 0:
            store(self.data, slot, 1, new)
        return slot >= 0

    def _exchange(self, hashed: i64, attempt: i64, fingerprint: i64) -> i64:
        slot = self._start(hashed) + attempt % self.bucket_size
        evicted = load(self.data, slot, 1)
        store(self.data, slot, 1, fingerprint)
        return evicted

    def displace(self, hashed: i64, fingerprint: i64, iterations: i64) -> bool:
        """Insert by moving other fingerprints to their alternate buckets. A failure changes nothing."""
        attempt: i64 = 0
        while attempt < iterations:
            fingerprint = self._exchange(hashed, attempt, fingerprint)
            hashed = _alternate(hashed, fingerprint)
            slot = self._find_in_bucket(hashed, 0)
            if slot >= 0:
                store(self.data, slot, 1, fingerprint)
                return True
            attempt += 1
        while attempt > 0:
            attempt -= 1
            hashed = _alternate(hashed, fingerprint)
            fingerprint = self._exchange(hashed, attempt, fingerprint)
        return False


@final
@mypyc_attr(acyclic=True)
class CuckooFilter:
    def __init__(self, bucket_size: int, iterations: int, expansion: int) -> None:
        self.bucket_size = bucket_size
        self.iterations = iterations
        self.expansion = expansion
        self.tables: list[Table] = []
        self.items = 0
        self.deletions = 0
        self.data_bytes = 0

    def extend(self, data: bytearray) -> None:
        self.tables.append(Table(data, self.bucket_size))
        self.data_bytes += len(data)

    def contains(self, item: bytes) -> bool:
        hashed = murmur64(item, 0)
        fingerprint = _fingerprint(hashed)
        index: i64 = len(self.tables) - 1
        while index >= 0 and self.tables[index].find(hashed, fingerprint, fingerprint) < 0:
            index -= 1
        return index >= 0

    def count(self, item: bytes) -> int:
        hashed = murmur64(item, 0)
        fingerprint = _fingerprint(hashed)
        alternate = _alternate(hashed, fingerprint)
        total = 0
        for table in self.tables:
            total += table.count(hashed, fingerprint) + table.count(alternate, fingerprint)
        return total

    def _replace(self, hashed: i64, fingerprint: i64, old: i64, new: i64) -> bool:
        index: i64 = len(self.tables) - 1
        while index >= 0 and not self.tables[index].replace(hashed, fingerprint, old, new):
            index -= 1
        return index >= 0

    def add(self, item: bytes) -> bool:
        """Add an item. Returns False if that needs another table."""
        hashed = murmur64(item, 0)
        fingerprint = _fingerprint(hashed)
        placed = self._replace(hashed, fingerprint, 0, fingerprint)
        if placed or self.tables[-1].displace(hashed, fingerprint, self.iterations):
            self.items += 1
            return True
        return False

    def delete(self, item: bytes) -> bool:
        hashed = murmur64(item, 0)
        fingerprint = _fingerprint(hashed)
        if not self._replace(hashed, fingerprint, fingerprint, 0):
            return False
        self.items = max(0, self.items - 1)  # CF.LOADCHUNK can bring more fingerprints than its header counts
        self.deletions += 1
        if len(self.tables) > 1 and self.deletions * 10 > self.items:
            self.compact(False)
        return True

    def compact(self, thorough: bool) -> None:
        """Move fingerprints into older tables, and drop the empty tables at the end."""
        for index in range(len(self.tables) - 1, 0, -1):
            if self._drain(index):
                if index == len(self.tables) - 1:
                    self.data_bytes -= len(self.tables.pop().data)
            elif not thorough:
                break
        self.deletions = 0

    def _drain(self, index: i64) -> bool:
        table = self.tables[index]
        emptied = True
        for slot in range(table.buckets * table.bucket_size):
            fingerprint = load(table.data, slot, 1)
            if fingerprint == 0:
                continue
            bucket: i64 = slot // table.bucket_size
            older: i64 = 0
            while older < index and not self.tables[older].replace(bucket, fingerprint, 0, fingerprint):
                older += 1
            if older < index:
                store(table.data, slot, 1, 0)
            else:
                emptied = False
        return emptied
