"""The interface of the two formats of a whole data set: RDB (snapshot.py) and commands (aof_content.py)."""

from collections.abc import Callable, Iterator
from typing import Final

from mypy_extensions import i64

from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.stored_entry import StoredEntry
from gossamer.keyspace.walker import Walker

REPORT_EVERY_KEYS: Final = 1024


class Encoder:
    """Turns keys into pieces for a sink. Keys may come in any order, and a database may be selected repeatedly."""

    def begin(self) -> None:
        """Write what precedes the keys, as it is now."""
        raise NotImplementedError

    def select(self, db_index: i64, keys: i64, expiring: i64) -> None:
        """The next keys belong to this database. `keys` is -1 if the database was selected before."""
        raise NotImplementedError

    def write(self, entry: StoredEntry) -> None:
        raise NotImplementedError

    def write_in_steps(self, entry: StoredEntry) -> Iterator[None]:
        """`write` for a large value. Nothing else may be written until the last step."""
        raise NotImplementedError

    def branch(self, sink: Callable[[bytes], None]) -> Encoder:
        """A second encoder for the same file, whose pieces will be passed to `insert`."""
        raise NotImplementedError

    def insert(self, piece: bytes) -> None:
        raise NotImplementedError

    def flush(self) -> None:
        """Give the sink everything that was written."""
        raise NotImplementedError

    def end(self) -> None:
        raise NotImplementedError


def write_keyspace(encoder: Encoder, keyspace: Keyspace, report: Callable[[i64], None] | None) -> None:
    """Write the complete file at once, including expired keys. `report` gets the number of keys written so far."""
    state = keyspace.state
    written: i64 = 0
    encoder.begin()
    for database in keyspace.databases:
        if database.size() == 0:
            continue
        encoder.select(database.index, database.size(), database.expiring())
        walker = Walker(database)
        while walker.next():
            written += 1
            if written % REPORT_EVERY_KEYS == 1 and report is not None:
                report(written)
            encoder.write(walker)
            if state.limits.rdb_key_save_delay_us != 0:
                state.delay(state.limits.rdb_key_save_delay_us)
    encoder.end()
