"""A record for each key, kept in a temporary file so that a job's memory does not grow with the data set."""

from __future__ import annotations

import marshal
import sqlite3
from collections.abc import Iterable, Iterator
from typing import Any, Final

from gossamer.ops.data.dataset import DataError, Name

CACHE_KIB: Final = 32 << 10
BATCH_KEYS: Final = 500


class KeyTable:
    """Maps (database, key) to any value that `marshal` accepts, in a temporary SQLite file that `close` deletes."""

    def __init__(self) -> None:
        self.database = sqlite3.connect("")
        self.execute("PRAGMA journal_mode = OFF")
        self.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
        self.execute("CREATE TABLE keys (db, key, record, PRIMARY KEY (db, key)) WITHOUT ROWID")

    def execute(self, statement: str, *values: object) -> sqlite3.Cursor:
        try:
            return self.database.execute(statement, values)
        except sqlite3.Error as error:
            raise DataError(f"cannot write a temporary file (TMPDIR sets the directory): {error}") from None

    def add(self, name: Name, record: Any = None) -> bool:
        """Add a key. Returns False, and keeps the earlier record, if the key is present."""
        statement = "INSERT OR IGNORE INTO keys VALUES (?, ?, ?)"
        return self.execute(statement, *name, marshal.dumps(record)).rowcount == 1

    def add_all(self, records: Iterable[tuple[Name, Any]]) -> None:
        """`add` for many keys."""
        rows = [(*name, marshal.dumps(record)) for name, record in records]
        try:
            self.database.executemany("INSERT OR IGNORE INTO keys VALUES (?, ?, ?)", rows)
        except sqlite3.Error as error:
            raise DataError(f"cannot write a temporary file (TMPDIR sets the directory): {error}") from None

    def count(self) -> int:
        return int(self.execute("SELECT count(*) FROM keys").fetchone()[0])

    def pop(self, name: Name) -> Any:
        """Remove a key. Returns its record, or None."""
        row = self.execute("SELECT record FROM keys WHERE db = ? AND key = ?", *name).fetchone()
        if row is None:
            return None
        self.execute("DELETE FROM keys WHERE db = ? AND key = ?", *name)
        return marshal.loads(row[0])

    def batches(self, size: int = BATCH_KEYS) -> Iterator[dict[Name, Any]]:
        """All keys with their records, ordered by database."""
        rows = self.execute("SELECT db, key, record FROM keys ORDER BY db, key")
        while batch := rows.fetchmany(size):
            yield {(db_index, key): marshal.loads(record) for db_index, key, record in batch}

    def close(self) -> None:
        self.database.close()

    def __enter__(self) -> KeyTable:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
