"""Prefetches the memory of several keys into the CPU cache before they are looked up.

A look-up in a large database is a chain of cache misses: the bucket list, the directory, the entry, the value's
location, the value. The processor can wait for many misses at once, so each step of the chain is fetched for all keys
before the next step is read. This only affects speed: it changes nothing, and keeps nothing for the look-ups that
follow.

The directory is the index at the start of a bucket (datatypes/buckets.py). A value outside its bucket is found by a
"handle" into the arena (datatypes/arena.py) or by an object number in the overflow store (datatypes/overflow.py).
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.build import compiled
from gossamer.base.crc16 import key_slot
from gossamer.base.intrinsics import hash_of, lent, load, prefetch_item, prefetch_slot, prefetch_span
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_KIND,
    META_OBJECT,
    TAG_SHIFT,
    reference_before,
)
from gossamer.datatypes.packed_table import TABLE_BYTES, PackedTable
from gossamer.datatypes.value import KIND_LAST_STRING, KIND_OBJECT, PREFETCH_STEPS, Value
from gossamer.keyspace.evicted_keys import EvictedKeys, identity_of
from gossamer.keyspace.slot_tables import GROUP_BITS, SlotTables

BATCH_KEYS: Final = 32
# A smaller database fits in the CPU cache; interpreted code cannot prefetch.
PREFETCH_MIN_BYTES: Final[i64] = 1 << 19 if compiled() else 1 << 61
OBJECT_WEIGHT_BYTES: Final = 1024  # assumed size of a value stored as an object
OBJECT_HEAD_BYTES: Final = 192
WHOLE_MAX_BYTES: Final = 2048  # largest packed collection that is fetched in full
DIRECTORY_BYTES: Final = 72  # including the bucket's object header


@final
class Prefetcher:
    """Prefetches a batch of keys of one database: call add() for each key, then finish()."""

    def __init__(self) -> None:
        self.count: i64 = 0
        self.idle: PackedTable = PackedTable(0)  # placeholder, so that no real table is kept alive
        self.tables: list[PackedTable] = [self.idle] * BATCH_KEYS
        self.indexes: vec[i64] = vec[i64]([0] * BATCH_KEYS)  # per key: its hash slot, later its bucket
        self.hashes: vec[i64] = vec[i64]([0] * BATCH_KEYS)  # after finish(): those of the missing keys
        self.missing: i64 = 0
        self.found: vec[i64] = vec[i64]([0] * BATCH_KEYS)  # per key: its entry, then its handle
        self.numbers: vec[i64] = vec[i64]([0] * BATCH_KEYS)  # overflow object numbers; -1: none
        self.owners: vec[i64] = vec[i64]([0] * BATCH_KEYS)  # per Value among those: the index of its key

    def add(self, by_slot: SlotTables | None, key: bytes) -> None:
        if self.count == BATCH_KEYS:
            return
        if by_slot is not None:
            slot = key_slot(key)
            self.indexes[self.count] = slot
            prefetch_item(by_slot.shared, slot >> GROUP_BITS, TABLE_BYTES)
        self.hashes[self.count] = hash_of(key)
        self.count += 1

    def finish(
        self, table: PackedTable, by_slot: SlotTables | None, requests: list[list[bytes]] | None
    ) -> None:
        """Prefetch the added keys. With `requests` (one per key), also fetch the parts of the values that they need."""
        count: i64 = self.count
        self.count = 0
        tables = self.tables
        indexes = self.indexes
        found = self.found
        hashes = self.hashes
        arena = table.arena  # the tables of a database share it
        for i in range(count):
            tables[i] = table if by_slot is None else by_slot.peek(indexes[i])
            indexes[i] = tables[i].bucket_of(hashes[i])
        for i in range(count):
            prefetch_slot(tables[i].buckets, indexes[i])
        for i in range(count):
            prefetch_item(tables[i].buckets, indexes[i], DIRECTORY_BYTES)
        for i in range(count):
            found[i] = prefetch_entry(lent(tables[i].buckets[indexes[i]]), hashes[i] >> TAG_SHIFT & 0xFF)
        self.missing = 0
        for i in range(count):
            if found[i] == 0:
                hashes[self.missing] = hashes[i]
                self.missing += 1
        if by_slot is not None or table.overflow.count > 0:
            self.fetch_objects(count, requests)
        if arena is not None and arena.count > 0:
            handles: i64 = 0
            for i in range(count):
                handle = reference_of(lent(tables[i].buckets[indexes[i]]), found[i], META_ARENA)
                if handle >= 0:
                    arena.prefetch_location(handle)
                    found[handles] = handle
                    handles += 1
            for i in range(handles):
                arena.prefetch_page(found[i])
            for i in range(handles):
                arena.prefetch_value(found[i])
        for i in range(count):
            tables[i] = self.idle

    def fetch_evicted(self, evicted: EvictedKeys, db_index: i64) -> None:
        """Prefetch the records of the keys that finish() has not found."""
        for i in range(self.missing):
            evicted.prefetch(identity_of(self.hashes[i], db_index))

    def fetch_objects(self, count: i64, requests: list[list[bytes]] | None) -> None:
        tables = self.tables
        indexes = self.indexes
        found = self.found
        numbers = self.numbers
        objects: i64 = 0
        for i in range(count):
            numbers[i] = -1
            if tables[i].overflow.count > 0:
                numbers[i] = reference_of(lent(tables[i].buckets[indexes[i]]), found[i], META_OBJECT)
            if numbers[i] >= 0:
                prefetch_slot(tables[i].overflow.objects, numbers[i])
                objects += 1
        if objects == 0:
            return
        for i in range(count):
            prefetch_item(tables[i].overflow.objects, numbers[i], OBJECT_HEAD_BYTES)
        values: list[Value] = []
        for i in range(count):
            if numbers[i] < 0:
                continue
            overflow = tables[i].overflow
            kind = load(tables[i].buckets[indexes[i]], (found[i] >> 32) + 1, 1) & META_KIND
            if kind != KIND_OBJECT:
                if kind > KIND_LAST_STRING and overflow.length(numbers[i]) <= WHOLE_MAX_BYTES:
                    prefetch_span(overflow.strings[numbers[i]], 0, WHOLE_MAX_BYTES)
            elif requests is not None:
                held = overflow.objects[numbers[i]]
                if isinstance(held, Value):  # and not a compressed value
                    self.owners[len(values)] = i
                    values.append(held)
        if requests is None:
            return
        for step in range(i64(PREFETCH_STEPS)):
            for i in range(i64(len(values))):
                values[i].prefetch(step, requests[self.owners[i]])


def prefetch_entry(bucket: bytes, tag: i64) -> i64:
    """Fetch the first entry with this tag (a byte of the key's hash); returns its start << 32 | its end, or 0."""
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        word = load(bucket, slot, DIRECTORY_SLOT_BYTES)
        start: i64 = end - (word >> 8)
        if word & 0xFF == tag:
            prefetch_span(bucket, start, end)
            return start << 32 | end
        end = start
        slot += DIRECTORY_SLOT_BYTES
    prefetch_span(bucket, slot, len(bucket))  # an insertion copies all of it
    return 0


def reference_of(bucket: bytes, entry: i64, where: i64) -> i64:
    """The handle (META_ARENA) or object number (META_OBJECT) in an entry that prefetch_entry() found, or -1."""
    if entry == 0 or not load(bucket, (entry >> 32) + 1, 1) & where:
        return -1
    return reference_before(bucket, entry & 0x7FFFFFFF)
