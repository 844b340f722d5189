"""Recognizes a restarted server by a key that the tool keeps in it. Changes nothing."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from gossamer.base.crc16 import key_slot
from gossamer.ops.common.client import Connection, Reply, Word, unless_denied
from gossamer.ops.common.inquiries import SCAN_KEYS, databases_of
from gossamer.ops.common.scanning import scan


@dataclass
class OwnKey:
    db_index: int
    request: Sequence[Word]  # reads the key
    is_ours: Callable[[Reply], bool] = bool
    # The databases that the tool may change, and those of their keys; by default, all.
    covers_db: Callable[[int], bool] = lambda _: True
    covered_keys: Callable[[int, list[bytes]], list[bytes]] | None = None
    is_set: bool = False  # the tool has written it, and has not begun to delete it

    @property
    def slot(self) -> int:
        key = self.request[1]
        assert isinstance(key, bytes)
        return int(key_slot(key))

    def is_in(self, connection: Connection) -> bool:
        return self.is_ours(selected(connection, self.db_index).call(*self.request))

    def holds_other_data(self, connection: Connection) -> bool:
        """Whether a server has keys that the tool may change, but not this one."""
        databases = [db_index for db_index, count in databases_of(connection).items() if count]
        if self.db_index in databases:
            with unless_denied():
                if found := selected(connection, self.db_index).call(*self.request):
                    return not self.is_ours(found)
        databases = list(filter(self.covers_db, databases))
        if self.covered_keys is None:
            return bool(databases)
        return any(
            self.covered_keys(db_index, keys)
            for db_index in databases
            for keys in scan(selected(connection, db_index), count=SCAN_KEYS)
        )


def selected(connection: Connection, db_index: int) -> Connection:
    if db_index != connection.database:  # some proxies refuse even SELECT 0
        connection.call("SELECT", db_index)
    return connection
