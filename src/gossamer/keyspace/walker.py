"""Fast iteration over a database for saving, and fast insertion for loading.

Depends on how Database stores keys. A walk visits every entry once, including expired ones, provided that the
database does not change meanwhile.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.intrinsics import lent
from gossamer.datatypes.buckets import DIRECTORY_SLOT_BYTES
from gossamer.datatypes.packed_table import PackedTable
from gossamer.datatypes.value import KIND_STRING, Value
from gossamer.keyspace.database import Database
from gossamer.keyspace.stored_entry import StoredEntry, prefetch_ahead


@final
class Walker(StoredEntry):
    """Iterates over a database: next() fills the attributes from the next entry, or returns False at the end."""

    def __init__(self, database: Database) -> None:
        super().__init__(database.state, database.protected, database.compressed)
        self.tables: list[PackedTable] = database.tables()  # remaining tables, the next one last
        self.bucket: i64 = -1
        self.slot: i64 = 0
        self.end: i64 = 0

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
        self.read(table)
        return True


def load_entry(database: Database, key: bytes, value: bytes | Value, expire_ms: i64, access: i64) -> bool:
    """Add a key loaded from a file. Returns False, with no change, if the key already exists.

    No listener is notified, nothing is counted, and an expired key is kept; `expire_ms` 0 means no expiry.
    """
    database.before_change(key)
    table = database.table_of(key)
    if table.find(key):
        return False
    table.new_extra = access
    if isinstance(value, bytes):
        database.insert_payload(key, KIND_STRING, value, expire_ms)
        return True
    database.insert_value(key, value, expire_ms)
    return True
