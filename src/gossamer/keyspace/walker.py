"""Fast iteration over a database for saving, and fast insertion for loading.

Depends on how Database stores keys. A walk visits every entry once, including expired ones, provided that the
database does not change meanwhile.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.intrinsics import lent, prefetch_item
from gossamer.datatypes.arena import Arena
from gossamer.datatypes.buckets import (
    DIRECTORY_SLOT_BYTES,
    META_ARENA,
    META_KIND,
    entry_bytes,
    reference_before,
)
from gossamer.datatypes.packed_table import BUCKET_TYPICAL_BYTES, PackedTable
from gossamer.datatypes.stream_packing import PackedStream
from gossamer.datatypes.strings import StringBuffer
from gossamer.datatypes.value import KIND_HASH_COMPACT, KIND_LAST_STRING, KIND_OBJECT, KIND_STRING, Value
from gossamer.keyspace.database import Database
from gossamer.keyspace.entries import decode_packed


@final
class Walker:
    """Iterates over a database: next() moves to the next entry and fills the attributes, or returns False at the end.

    `kind` (datatypes/value.py) tells where the value is. KIND_STRING: `payload` is the string. KIND_OBJECT: it is in
    `value`. Any other kind: `payload` is a listpack or an intset.
    """

    def __init__(self, database: Database) -> None:
        self.database: Database = database
        self.tables: list[PackedTable] = database.tables()  # remaining tables, the next one last
        self.bucket: i64 = -1
        self.slot: i64 = 0
        self.end: i64 = 0
        self.key: bytes = b""
        self.kind: i64 = KIND_STRING
        self.payload: bytes = b""
        self.value: Value | None = None
        self.expire_ms: i64 = 0  # Unix time, 0: none
        self.access: i64 = 0  # the key's LRU or LFU field (access.py)

    def next(self) -> bool:
        if not self.tables:
            return False
        table = self.tables[-1]
        while self.slot >= self.end:
            self.bucket += 1
            if self.bucket >= len(table.buckets):
                self.tables.pop()
                if not self.tables:
                    return False
                table = self.tables[-1]
                self.bucket = 0
            self.slot = 0
            self.end = len(lent(table.buckets[self.bucket]))
            prefetch_ahead(table, self.bucket)
        table.cursor_to_slot(self.bucket, self.slot, self.end)
        self.slot += DIRECTORY_SLOT_BYTES
        self.end = table.at_entry
        self.key = table.found_key()
        self.expire_ms = table.at_expire
        self.access = table.at_extra
        kind: i64 = table.at_meta & META_KIND
        self.value = None
        if kind == KIND_OBJECT:
            held = table.found_object()
            if isinstance(held, StringBuffer):
                self.kind = KIND_STRING
                self.payload = held.value()
                return True
            assert isinstance(held, Value)
            self.value = held.unpacked() if isinstance(held, PackedStream) else held
            self.kind = KIND_OBJECT
            return True
        if kind >= KIND_HASH_COMPACT:
            self.value = decode_packed(kind, table.found_payload(), self.database.state)
            self.kind = KIND_OBJECT
            return True
        self.kind = i64(KIND_STRING) if kind <= KIND_LAST_STRING else kind
        self.payload = table.found_payload()
        return True

    def decoded_value(self) -> bytes | Value:
        """The value of the entry as a command would get it."""
        if self.value is not None:
            return self.value
        return (
            self.payload
            if self.kind == KIND_STRING
            else decode_packed(self.kind, self.payload, self.database.state)
        )


def prefetch_ahead(table: PackedTable, index: i64) -> None:
    """Take each of the three buckets after `index` one step further on the path from a bucket to its values."""
    prefetch_item(table.buckets, index + 3, 2 * BUCKET_TYPICAL_BYTES)
    arena = table.arena
    if arena is not None and index + 2 < len(table.buckets):
        prefetch_values(arena, lent(table.buckets[index + 2]), False)
        prefetch_values(arena, lent(table.buckets[index + 1]), True)


def prefetch_values(arena: Arena, bucket: bytes, is_located: bool) -> None:
    """Prefetch the locations of a bucket's values in the arena or, once those have arrived, the values."""
    slot: i64 = 0
    end: i64 = len(bucket)
    while slot < end:
        entry: i64 = end - entry_bytes(bucket, slot)
        if bucket[entry + 1] & META_ARENA:
            if is_located:
                arena.prefetch_value(reference_before(bucket, end))
            else:
                arena.prefetch_location(reference_before(bucket, end))
        end = entry
        slot += DIRECTORY_SLOT_BYTES


def load_entry(database: Database, key: bytes, value: bytes | Value, expire_ms: i64, access: i64) -> bool:
    """Add a key loaded from a file. Returns False, with no change, if the key already exists.

    No listener is notified, nothing is counted, and an expired key is kept; `expire_ms` 0 means no expiry.
    """
    table = database.table_of(key)
    if table.find(key):
        return False
    table.new_extra = access
    if isinstance(value, bytes):
        table.insert(key, KIND_STRING, value, expire_ms)
        return True
    database.insert_value(key, value, expire_ms)
    return True
