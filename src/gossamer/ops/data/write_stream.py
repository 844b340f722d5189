"""Parses a replication stream into writes, each with its database.

A transaction is delivered completely or not at all.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.base.errors import ProtocolError
from gossamer.base.limits import Limits
from gossamer.ops.data.dataset import DataError
from gossamer.resp.parser import RequestParser

UNLIMITED_BYTES: Final = 1 << 40  # the source has accepted these requests under its own limits

Unit = list[tuple[int, list[bytes]]]  # database and arguments of each command


def first_database(aux: dict[bytes, bytes]) -> int:
    """The database in which the stream after a snapshot begins: a replica passes it on without a SELECT."""
    text = aux.get(b"repl-stream-db", b"")
    return int(text) if text.isdigit() else 0


class WriteStream:
    def __init__(self, db_index: int = 0) -> None:
        limits = Limits()
        limits.proto_max_bulk_len_bytes = UNLIMITED_BYTES
        self.parser = RequestParser(limits)
        self.db_index = db_index
        self.transaction: Unit | None = None

    def commands(self, data: bytes) -> Iterator[list[bytes]]:
        """The commands that `data` completes, with their names in upper case."""
        try:
            self.parser.feed(data)
            while (argv := self.parser.next()) is not None:
                if argv:
                    yield [argv[0].upper(), *argv[1:]]
        except ProtocolError as error:
            raise DataError(f"the replication stream is damaged: {error.reason.decode('latin-1')}") from None

    def units(self, data: bytes) -> Iterator[Unit]:
        """The single writes and the transactions that `data` completes."""
        for argv in self.commands(data):
            name = argv[0]
            if name == b"SELECT":
                self.db_index = int(argv[1])
            elif name == b"MULTI":
                self.transaction = []
            elif name == b"EXEC":
                unit, self.transaction = self.transaction, None
                yield unit or []
            elif name in (b"PING", b"REPLCONF"):
                pass
            elif self.transaction is None:
                yield [(self.db_index, argv)]
            else:
                self.transaction.append((self.db_index, argv))
