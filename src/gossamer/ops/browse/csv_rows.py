"""Writes keys as CSV for spreadsheets, with one row for each element. Cells are written as by `gossamer rdb`.

    database,key,type,expires,field,value
    0,greeting,string,2030-01-01 12:00:00,,hello
    0,cart:7,hash,,lamp,'=2+2

`field` is a hash field, a list index, a sorted set's member, or a stream entry's ID and field. `expires` is in UTC.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.datatypes.stream_ids import format_id
from gossamer.datatypes.streams import Stream
from gossamer.ops.data.dataset import label
from gossamer.ops.data.digest import visit
from gossamer.ops.files.rdb_report import spelled_cell, time_text
from gossamer.rdb.conversion import Losses
from gossamer.rdb.elements import ElementVisitor
from gossamer.rdb.entries import Entry
from gossamer.rdb.modules import decoded_module
from gossamer.rdb.registry import MODULE_TYPE

HEAD: Final = b"database,key,type,expires,field,value\r\n"
FLUSH_BYTES: Final = 1 << 18
UNDECODED: Final = "module values that cannot be written as text; their rows have no value"


def cell(data: bytes) -> bytes:
    return spelled_cell(data, "") if data else b""


class CsvRows(ElementVisitor):
    def __init__(self, write: Callable[[bytes], None], losses: Losses) -> None:
        self.write = write
        self.losses = losses
        self.pending = bytearray(HEAD)
        self.label = self.first_cells = b""
        self.is_list = False
        self.rows = 0  # of the current key

    def add(self, kind: str, entry: Entry) -> None:
        cells = (b"%d" % entry.db_index, entry.key, kind.encode(), time_text(entry.expire_at_ms).encode())
        self.first_cells = b",".join(map(cell, cells))
        self.label, self.is_list, self.rows = label(entry.db_index, entry.key), kind == "list", 0
        visit(entry, self)
        if not self.rows:
            self.string(b"")

    def pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        self.pending += b"%b,%b,%b\r\n" % (self.first_cells, cell(name), cell(value))
        self.rows += 1
        if len(self.pending) >= FLUSH_BYTES:
            self.flush()

    def string(self, value: bytes) -> None:
        self.pair(b"", value, 0)

    def element(self, value: bytes) -> None:
        self.pair(b"%d" % self.rows if self.is_list else b"", value, 0)

    def stream(self, value: Stream) -> None:
        for entry in value.entries():
            for name, text in zip(entry.flat[::2], entry.flat[1::2], strict=True):
                self.pair(format_id(entry.stream_id) + b" " + name, text, 0)

    def module(self, module_type: bytes, data: bytes) -> None:
        if (value := decoded_module(data)) is None:
            self.losses.add(UNDECODED, self.label)
        else:
            self.other(MODULE_TYPE, value)

    def flush(self) -> None:
        self.write(bytes(self.pending))
        self.pending.clear()
