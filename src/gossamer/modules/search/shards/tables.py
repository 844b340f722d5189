"""Lets the coordinator run the steps of an aggregation on documents that other shards have.

A candidate (candidates.py) has two kinds of details: the "inputs" that steps read, and the "fields" that only the reply
needs. Inputs are fetched for the rows that reach such a step, and fields for the rows of the reply.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from gossamer.modules.api import CommandError, Session
from gossamer.modules.search.aggregate.cursors import Cursor, Fields, Row, load_row
from gossamer.modules.search.aggregate.steps import Evaluate, Group, Load, SortAndLimit, Step
from gossamer.modules.search.aggregate.table import Table, load_values
from gossamer.modules.search.aggregate.values import MISSING, Budget, Value
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.schema import Field
from gossamer.modules.search.shards.candidates import Candidates
from gossamer.modules.search.shards.messages import unpacked
from gossamer.modules.shards.encoding import decode, encode

INPUTS: Final = "inputs"
FIELDS: Final = "fields"


@dataclass
class Needs:
    """What a query reads of a candidate. The inputs are the values of `indexed`, followed by those of `stored`."""

    dialect: int
    indexed: list[bytes] = field(default_factory=list)  # attributes whose value is taken from the index
    stored: list[bytes] = field(default_factory=list)  # sources that are read from the key
    fields: list[bytes] = field(default_factory=list)
    loads_all: bool = False


def names_read_by(step: Step) -> list[bytes]:
    if isinstance(step, Load):
        return [source for source, _ in step.fields or ()]
    if isinstance(step, Evaluate):
        return step.expression.names
    if isinstance(step, SortAndLimit):
        return [name for name, _ in step.keys]
    return step.names + [name for reducer in step.reducers.values() for name in reducer.names]


# -- on each shard ------------------------------------------------------------------------------------------


class _Probe(Table):
    """A table's properties without its rows. It records what is read of it."""

    def __init__(self, table: Table, needs: Needs) -> None:
        super().__init__(table.index, 0, Budget(0))
        self.needs = needs
        self.docs = []
        self.columns = {name: [] for name in table.columns}
        self.sources, self.loads_all = dict(table.sources), table.loads_all

    def indexed_column(self, field: Field) -> list[Value]:
        self.needs.indexed.append(field.name)
        return []

    def stored_columns(self, session: Session, sources: list[bytes]) -> list[list[Value]]:
        self.needs.stored += sources
        return [[] for _ in sources]


def needs_of(session: Session, table: Table, steps: list[Step], dialect: int) -> Needs:
    """What these steps and the reply would read of the table's documents."""
    needs = Needs(dialect)
    probe = _Probe(table, needs)
    for step in steps:
        if isinstance(step, Load):
            step.run(session, probe)
            continue
        for name in names_read_by(step):
            with suppress(CommandError):  # the coordinator reports an unknown property when it runs the step
                probe.require(session, [name], b"%b")
        if isinstance(step, Group):
            return needs
        if isinstance(step, Evaluate) and step.name is not None:
            probe.put(step.name, [])
    needs.fields = list(Cursor(probe, dialect, 0, 0).late_sources().values())
    needs.loads_all = probe.loads_all
    return needs


def _inputs(session: Session, index: Index, needs: Needs, key: bytes) -> bytes:
    doc = index.documents.ids[key]
    indexed = [index.sort_value(index.schema.by_name[name], doc) for name in needs.indexed]
    stored = (load_values(session, index, key, needs.stored) if needs.stored else None) or {}
    values = [MISSING if value is None else value for value in indexed]
    return encode(values + [stored.get(source, MISSING) for source in needs.stored])


def _fields(session: Session, index: Index, needs: Needs, key: bytes) -> bytes:
    fields = load_row(session, index, needs.fields, needs.loads_all, needs.dialect, key)
    if fields is None:
        return encode(None)
    named, others = fields
    return encode({"named": named, "others": others})


def loaders(session: Session, index: Index, needs: Needs) -> dict[str, Callable[[bytes], bytes]]:
    """For each kind of details that is needed, the function that reads those of a key."""
    found: dict[str, Callable[[bytes], bytes]] = {}
    if needs.indexed or needs.stored:
        found[INPUTS] = partial(_inputs, session, index, needs)
    if needs.fields or needs.loads_all:
        found[FIELDS] = partial(_fields, session, index, needs)
    return found


# -- on the coordinator -------------------------------------------------------------------------------------


class RemoteTable(Table):
    """Rows of candidates. `docs` are positions in `remote_keys`."""

    def __init__(self, index: Index, keys: list[bytes], budget: Budget, candidates: Candidates) -> None:
        super().__init__(index, len(keys), budget)
        self.docs, self.remote_keys = list(range(len(keys))), keys
        self.candidates = candidates
        self.needs = unpacked(Needs, candidates.parts[0].needs or {})
        self.decoded: dict[int, Any] = {}

    def keys(self) -> list[bytes]:
        return [self.remote_keys[doc] for doc in self.docs or ()]

    def input_column(self, at: int) -> list[Value]:
        docs = self.docs or []
        if not self.decoded:  # no later step adds rows
            inputs = self.candidates.details(INPUTS, self.keys())
            self.decoded = dict(zip(docs, map(decode, inputs), strict=True))
        return [self.decoded[doc][at] for doc in docs]

    def indexed_column(self, field: Field) -> list[Value]:
        return self.input_column(self.needs.indexed.index(field.name))

    def stored_columns(self, session: Session, sources: list[bytes]) -> list[list[Value]]:
        needs = self.needs
        return [self.input_column(len(needs.indexed) + needs.stored.index(source)) for source in sources]


def finished(session: Session, table: Table, steps: list[Step]) -> Table:
    """The result of the steps. It does not refer to the candidates, so a cursor does not keep those in memory."""
    for step in steps:
        table = step.run(session, table)
    result = Table(table.index, table.count, table.budget)
    result.total, result.remote_keys, result.columns = table.total, table.keys(), table.columns
    result.names, result.sources, result.loads_all = table.names, table.sources, table.loads_all
    return result


def _decoded_fields(details: bytes) -> Fields | None:
    message = decode(details)
    return None if message is None else (message.get("named", {}), message.get("others", {}))


def first_page(cursor: Cursor, candidates: Candidates) -> list[Row]:
    keys = cursor.keys[: cursor.page_rows] if cursor.late_sources() or cursor.table.loads_all else []
    fields = dict(zip(keys, candidates.details(FIELDS, keys) if keys else (), strict=True))
    return cursor.rows(lambda key: _decoded_fields(fields[key]))
