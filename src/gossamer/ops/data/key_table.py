"""The SQLite store for keys on disk, so that a job's memory does not grow with the data set.

It is for keys that must be looked up or sorted. Passes over all keys use `partitions.py`, which is faster.
"""

from __future__ import annotations

import marshal
import sqlite3
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final

from gossamer.ops.data.dataset import Name, temporary_file_error

CACHE_KIB: Final = 32 << 10
BATCH_KEYS: Final = 500
INSERT: Final = "INSERT OR IGNORE INTO keys VALUES (?, ?, ?)"


class TemporaryDatabase:
    """Tables in a file without a name, which lasts until `close` or as long as this object. Threads take turns."""

    def __init__(self, schema: str, cache_kib: int = CACHE_KIB) -> None:
        self.connection = sqlite3.connect("", check_same_thread=False)
        self.close = weakref.finalize(self, self.connection.close)
        self.close.atexit = False
        settings = f"PRAGMA journal_mode = OFF; PRAGMA cache_size = -{cache_kib};"
        checked(self.connection.executescript, settings + schema)

    def execute(self, statement: str, values: Sequence[object] = ()) -> sqlite3.Cursor:
        return checked(self.connection.execute, statement, values)

    def executemany(self, statement: str, rows: Sequence[Sequence[object]]) -> sqlite3.Cursor:
        return checked(self.connection.executemany, statement, rows)


def checked(run: Callable[..., sqlite3.Cursor], *arguments: object) -> sqlite3.Cursor:
    try:
        return run(*arguments)
    except sqlite3.Error as error:
        raise temporary_file_error("write", error) from None


class KeyTable(TemporaryDatabase, AbstractContextManager["KeyTable"]):
    """Maps (database, key) to any value that `marshal` accepts."""

    def __init__(self) -> None:
        super().__init__("CREATE TABLE keys (db, key, record, PRIMARY KEY (db, key)) WITHOUT ROWID")

    def add(self, name: Name, record: Any = None) -> bool:
        """Add a key. Returns False, and keeps the earlier record, if the key is present."""
        return self.execute(INSERT, (*name, marshal.dumps(record))).rowcount == 1

    def add_all(self, records: Iterable[tuple[Name, Any]]) -> None:
        """`add` for many keys."""
        self.executemany(INSERT, [(*name, marshal.dumps(record)) for name, record in records])

    def count(self) -> int:
        return int(self.execute("SELECT count(*) FROM keys").fetchone()[0])

    def __contains__(self, name: Name) -> bool:
        return self.execute("SELECT 1 FROM keys WHERE db = ? AND key = ?", name).fetchone() is not None

    def get(self, name: Name) -> Any:
        """A key's record, or None."""
        row = self.execute("SELECT record FROM keys WHERE db = ? AND key = ?", name).fetchone()
        return None if row is None else marshal.loads(row[0])

    def pop(self, name: Name) -> Any:
        """Like `get`, and removes the key."""
        row = self.execute("SELECT record FROM keys WHERE db = ? AND key = ?", name).fetchone()
        if row is None:
            return None
        self.execute("DELETE FROM keys WHERE db = ? AND key = ?", name)
        return marshal.loads(row[0])

    def batches(self, size: int = BATCH_KEYS) -> Iterator[dict[Name, Any]]:
        """All keys with their records, ordered by database."""
        rows = self.execute("SELECT db, key, record FROM keys ORDER BY db, key")
        while batch := rows.fetchmany(size):
            yield {(db_index, key): marshal.loads(record) for db_index, key, record in batch}

    def __exit__(self, *_: object) -> None:
        self.close()
