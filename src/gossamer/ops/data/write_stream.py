"""Parses a replication stream with `resp/write_stream.py`, and reports protocol errors as DataError."""

from __future__ import annotations

from collections.abc import Callable

from gossamer.base.errors import ProtocolError
from gossamer.ops.data.dataset import DataError
from gossamer.resp.write_stream import Unit, UnitParser


def first_database(aux: dict[bytes, bytes]) -> int:
    """The database in which the stream after a snapshot begins: a replica forwards its stream without a SELECT."""
    text = aux.get(b"repl-stream-db", b"")
    return int(text) if text.isdigit() else 0


def parsed[T](parse: Callable[[bytes], T], data: bytes) -> T:
    try:
        return parse(data)
    except ProtocolError as error:
        raise DataError(f"the replication stream is damaged: {error.reason.decode('latin-1')}") from None


class WriteStream:
    def __init__(self, db_index: int = 0, offset: int = 0) -> None:
        self.parser = UnitParser(db_index, offset)

    def commands(self, data: bytes) -> list[list[bytes]]:
        """The commands that `data` completes, with their names in upper case."""
        return parsed(self.parser.commands, data)

    def units(self, data: bytes) -> list[Unit]:
        """The single writes and the transactions that `data` completes."""
        return parsed(self.parser.units, data)
