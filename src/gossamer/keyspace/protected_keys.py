"""The keys of one database that are never evicted (BLESS).

Invariant: every key listed here is in the database. The mark stays when a key's value is replaced, and ends when the
key is removed.
"""

from typing import final

from mypy_extensions import i64

from gossamer.datatypes.packed_table import PackedTable


@final
class ProtectedKeys:
    """A set of keys that costs nothing while it is empty."""

    def __init__(self) -> None:
        self.table: PackedTable | None = None  # None if empty

    def count(self) -> i64:
        return i64(0) if self.table is None else self.table.count

    def used_bytes(self) -> i64:
        return i64(0) if self.table is None else self.table.bytes_used

    def contains(self, key: bytes) -> bool:
        return self.table is not None and self.table.contains(key)

    def add(self, key: bytes) -> bool:
        """False if the key was protected already."""
        if self.table is None:
            self.table = PackedTable(0)
        return self.table.put(key, b"")

    def remove(self, key: bytes) -> bool:
        """False if the key was not protected."""
        if self.table is None or not self.table.remove(key):
            return False
        if self.table.count == 0:
            self.table = None
        return True
