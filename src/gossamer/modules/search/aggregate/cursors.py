"""The result of an aggregation, read page by page, and the cursors that a server keeps open."""

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.modules.api import CommandError, Keyspace, ModuleState, Session
from gossamer.modules.search.aggregate.table import Table, load_values
from gossamer.modules.search.aggregate.values import BYTES_PER_WORK, MISSING, Value, weight
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.results.loading import load_fields

CURSORS_PER_INDEX: Final = 128
REPLY_LIMIT: Final = 512 << 20
NUMBER_BITS: Final = 31

Row = dict[bytes, Value]
Fields = tuple[Row, Row]  # those that LOAD names, and with LOAD * all


def load_row(
    session: Session, index: Index, sources: list[bytes], loads_all: bool, dialect: int, key: bytes
) -> Fields | None:
    """None if the key is gone."""
    named: Row | None = {}
    if sources and dialect >= 3 and index.schema.on_json:
        named = load_fields(session, index, key, sources, dialect)
    elif sources:
        named = load_values(session, index, key, sources)
    others = load_fields(session, index, key, None, dialect) if loads_all else {}
    return None if named is None or others is None else (named, others)


class Cursor:
    """A position in the result of an aggregation.

    The rows and computed values are fixed. Other fields are loaded page by page, skipping keys that are gone.
    """

    def __init__(self, table: Table, dialect: int, page_rows: int, idle_ms: int) -> None:
        self.table = table
        self.keys = table.keys()
        self.dialect = dialect
        self.page_rows = page_rows
        self.idle_ms = idle_ms
        self.position = 0
        self.was_short = False  # whether the latest page had fewer rows than were asked for
        self.expires_ms = 0
        self.size = 0
        self.allows_partial = False
        self.origin = b""  # in a cluster: the query, for checking documents that have changed since
        self.last_read = 0, 0  # in a cluster: the request that read last, and the position before it

    def is_finished(self) -> bool:
        """As in Redis, a full page is never the last one, even if no row follows."""
        return self.was_short

    def late_sources(self) -> dict[bytes, bytes]:
        """The properties that are loaded with each page."""
        table = self.table
        as_arrays = self.dialect >= 3 and table.index.schema.on_json
        return {
            name: source for name, source in table.sources.items() if as_arrays or name not in table.columns
        }

    def next_page(self, session: Session) -> list[Row]:
        table, sources = self.table, list(self.late_sources().values())
        return self.rows(partial(load_row, session, table.index, sources, table.loads_all, self.dialect))

    def rows(self, fields_of: Callable[[bytes], Fields | None]) -> list[Row]:
        table, late = self.table, self.late_sources()
        rows: list[Row] = []
        units = 0
        at = self.position
        while at < table.count and len(rows) < self.page_rows:
            fields = fields_of(self.keys[at]) if late or table.loads_all else ({}, {})
            if fields is not None:
                loaded, others = fields
                row: Row = {}
                for name in table.names:
                    value = loaded.get(late[name], MISSING) if name in late else table.columns[name][at]
                    if value is not MISSING:
                        row[name] = value
                for name, value in others.items():
                    row.setdefault(name, value)
                rows.append(row)
                units += len(late) + sum(map(weight, row.values())) + sum(map(len, row)) // BYTES_PER_WORK
                if units * BYTES_PER_WORK > REPLY_LIMIT:
                    raise CommandError(b"The reply would exceed 512 MiB: use LIMIT or WITHCURSOR COUNT")
            at += 1
        self.position = at
        self.was_short = len(rows) < self.page_rows
        return rows


class Cursors(ModuleState):
    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self.open: dict[int, Cursor] = {}

    def count(self, index: object) -> int:
        return sum(cursor.table.index is index for cursor in self.open.values())

    def statistics(self, index: object) -> dict[str, int]:
        self.collect()
        return {
            "global_idle": len(self.open),
            "global_total": len(self.open),
            "index_capacity": CURSORS_PER_INDEX,
            "index_total": self.count(index),
        }

    def add(self, session: Session, cursor: Cursor, mark: int = 0) -> int:
        """Returns the cursor's number, whose bits from NUMBER_BITS on are those of `mark`."""
        self.collect()
        if self.count(cursor.table.index) >= CURSORS_PER_INDEX:
            raise CommandError(b"Too many cursors allocated for index")
        number = 0
        while not number or number in self.open:
            number = mark | session.rng.below(2**NUMBER_BITS)
        cursor.size = cursor.table.memory_bytes() + len(cursor.origin)
        cursor.expires_ms = session.state.now_ms + cursor.idle_ms
        self.open[number] = cursor
        return number

    def collect(self) -> int:
        """Close the cursors that were idle for too long or whose index was dropped; return how many."""
        now_ms = self.keyspace.state.now_ms
        stale = [
            number
            for number, each in self.open.items()
            if each.expires_ms < now_ms or each.table.index.dropped
        ]
        for number in stale:
            del self.open[number]
        return len(stale)

    def step(self) -> bool:
        if self.open:
            self.collect()
        return False

    def memory_bytes(self) -> int:
        return sum(cursor.size for cursor in self.open.values())
