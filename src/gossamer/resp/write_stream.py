"""Parses a replication stream into writes, each with its database.

A transaction is delivered completely or not at all.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import upper
from gossamer.base.limits import Limits
from gossamer.resp.parser import RequestParser

UNLIMITED_BYTES: Final = 1 << 40  # the source has accepted these requests under its own limits

Unit = list[tuple[int, list[bytes]]]  # database and arguments of each command


@final
class UnitParser:
    """Parses a replication stream into units: single writes and whole transactions. Raises ProtocolError.

    The stream begins after `offset`. Another parser could take over at `complete_offset`, in `complete_db_index`.
    """

    def __init__(self, db_index: int, offset: i64 = 0) -> None:
        limits = Limits()
        limits.proto_max_bulk_len_bytes = UNLIMITED_BYTES
        self.parser: RequestParser = RequestParser(limits)
        self.db_index: int = db_index
        self.transaction: Unit | None = None
        self.received_offset: i64 = offset
        self.complete_offset: i64 = offset
        self.complete_db_index: int = db_index
        self.ends: list[int] = []  # the offset after each unit that the last call of `units` returned

    def commands(self, data: bytes) -> list[list[bytes]]:
        """The commands that `data` completes, with their names in upper case."""
        commands: list[list[bytes]] = []
        self.parser.feed(data)
        while True:
            argv = self.parser.next()
            if argv is None:
                return commands
            if argv:
                argv[0] = upper(argv[0])
                commands.append(argv)

    def units(self, data: bytes) -> list[Unit]:
        """The single writes and the transactions that `data` completes."""
        units: list[Unit] = []
        self.ends = []
        self.received_offset += i64(len(data))
        self.parser.feed(data)
        while True:
            argv = self.parser.next()
            if argv is None:
                return units
            name = upper(argv[0])
            argv[0] = name
            transaction = self.transaction
            if name == b"SELECT":
                self.db_index = int(argv[1])
            elif name == b"MULTI":
                self.transaction = []
            elif name == b"EXEC":
                units.append([] if transaction is None else transaction)
                self.transaction = None
            elif name == b"PING" or name == b"REPLCONF":
                pass
            elif transaction is None:
                units.append([(self.db_index, argv)])
            else:
                transaction.append((self.db_index, argv))
            self._mark_complete(len(units))

    def _mark_complete(self, unit_count: int) -> None:
        if self.transaction is None:
            self.complete_offset = self.received_offset - self.parser.buffered_bytes()
            self.complete_db_index = self.db_index
            if unit_count > len(self.ends):
                self.ends.append(int(self.complete_offset))
