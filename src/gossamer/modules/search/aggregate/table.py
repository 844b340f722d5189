"""The rows of an aggregation, stored by column.

A field is read from the keys only when a step or the reply needs it, so LOAD before SORTBY ... MAX 10 reads ten keys.

A "property" is a column's name, as in `@name`. An "attribute" is a field of the index's schema.
"""

from collections.abc import Callable, Sequence

from gossamer.modules.api import CommandError, Session
from gossamer.modules.search.aggregate.values import (
    BYTES_PER_WORK,
    MISSING,
    Budget,
    Value,
    number_or_none,
    weight,
)
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.indexing.sources import Source, plain
from gossamer.modules.search.results.loading import load_document
from gossamer.modules.search.schema import NUMERIC, Field


def load_values(session: Session, index: Index, key: bytes, names: list[bytes]) -> dict[bytes, Value] | None:
    """Attributes, hash fields or JSON paths of a key, with numbers as numbers; None if the key is gone."""
    schema = index.schema
    document = load_document(session, schema, key)
    if document is None:
        return None
    source = Source(document)
    values: dict[bytes, Value] = {}
    for name in names:
        field = schema.by_name.get(name)
        path = field.path if field else name
        found = source.matches(path) if field or not schema.on_json or path.startswith(b"$") else None
        if found:
            number = number_or_none(found[0]) if schema.on_json or (field and field.kind == NUMERIC) else None
            values[name] = number if number is not None else plain(found[0]) if schema.on_json else found[0]
    return values


class Table:
    def __init__(self, index: Index, count: int, budget: Budget) -> None:
        self.index = index
        self.count = count
        self.total = count  # reported to the client: rows that a limit cut off still count
        self.budget = budget
        self.names: dict[bytes, None] = {}  # the properties of the reply, in order
        self.columns: dict[bytes, list[Value]] = {}
        self.sources: dict[bytes, bytes] = {}  # property -> the attribute, hash field or path to load
        self.docs: list[int] | None = None  # None once rows are groups; valid during one command only
        self.remote_keys: list[bytes] = []  # instead of `docs`, for rows that other shards have sent
        self.loads_all = False
        self.on_load: Callable[[dict[bytes, Value]], None] | None = None  # may refuse a row's stored values

    def keys(self) -> list[bytes]:
        keys = self.index.documents.keys
        return self.remote_keys if self.docs is None else [keys[doc] for doc in self.docs]

    def put(self, name: bytes, column: list[Value]) -> None:
        self.budget.spend(self.count)
        self.names[name] = None
        self.columns[name] = column
        self.sources.pop(name, None)

    def load(self, source: bytes, name: bytes) -> None:
        if source == b"__key":
            self.put(name, self.keys())
        elif source in self.columns and source not in self.index.schema.by_name:  # a distance or the score
            self.put(name, self.columns[source])
        else:
            self.names[name] = None
            self.columns.pop(name, None)
            self.sources[name] = source

    def require(self, session: Session, names: list[bytes], error: bytes) -> None:
        """Make sure that these properties are loaded as columns. Fields of the schema need no LOAD."""
        schema = self.index.schema
        unread = []
        for name in dict.fromkeys(names):
            if name in self.columns:
                continue
            field = schema.by_name.get(self.sources.get(name, name))
            implicit = name not in self.sources
            if self.docs is None or (implicit and not (field or name == b"__key" or self.loads_all)):
                raise CommandError(error % name)
            if field and (field.kind == NUMERIC and not field.noindex or field.sortable and implicit):
                self.budget.spend(self.count)
                self.names[name] = None
                self.columns[name] = self.indexed_column(field)
                continue
            if implicit:
                self.load(name, name)
            if name not in self.columns:
                unread.append(name)
        if unread:
            self.budget.spend(self.count * (4 + len(unread)))
            sources = [self.sources[name] for name in unread]
            self.columns.update(zip(unread, self.stored_columns(session, sources), strict=True))

    def indexed_column(self, field: Field) -> list[Value]:
        """The values that the index has for a NUMERIC or SORTABLE field."""
        sort_value = self.index.sort_value
        return [MISSING if (value := sort_value(field, doc)) is None else value for doc in self.docs or ()]

    def stored_columns(self, session: Session, sources: list[bytes]) -> list[list[Value]]:
        """The values that the keys have, for each source."""
        rows = []
        for key in self.keys():
            rows.append(row := load_values(session, self.index, key, sources) or {})
            if self.on_load is not None:
                self.on_load(row)
        return [[row.get(source, MISSING) for row in rows] for source in sources]

    def keep(self, rows: Sequence[int]) -> None:
        """Keep these rows, in this order."""
        self.budget.spend(len(rows) * len(self.columns) // 4)
        self.count = len(rows)
        self.columns = {name: [column[row] for row in rows] for name, column in self.columns.items()}
        if self.docs is not None:
            self.docs = [self.docs[row] for row in rows]

    def memory_bytes(self) -> int:
        units = sum(sum(map(weight, column)) for column in self.columns.values())
        return 1024 + units * BYTES_PER_WORK + self.count * (16 + 8 * len(self.columns))
