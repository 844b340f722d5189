"""The steps of an aggregation. Each takes the table that the previous step returned."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import compress, product
from math import nan, prod
from typing import Final

from gossamer.modules.api import Session
from gossamer.modules.search.aggregate.expressions import Expression, Scope
from gossamer.modules.search.aggregate.reducers import Reducer
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import MISSING, Value, sort_key, weight

SORTED_ROWS: Final = 10  # rows that SORTBY keeps without MAX or LIMIT


@dataclass
class Load:
    fields: list[tuple[bytes, bytes]] | None  # source and name; None for all

    def run(self, session: Session, table: Table) -> Table:
        table.loads_all |= self.fields is None
        for source, name in self.fields or ():
            table.load(source, name)
        return table


@dataclass
class Evaluate:
    """An APPLY step or, if `name` is None, a FILTER step."""

    text: bytes
    name: bytes | None
    expression: Expression = field(init=False)  # compiled once PARAMS are known

    def run(self, session: Session, table: Table) -> Table:
        table.require(session, self.expression.names, b"Property `%b` not loaded nor in pipeline")
        values = self.expression.evaluate(Scope(table.columns, table.budget), table.count)
        if self.name is None:
            table.keep(list(compress(range(table.count), values)))
            table.total = table.count
        else:
            table.put(self.name, values)
        return table


@dataclass
class SortAndLimit:
    """SORTBY and LIMIT. Unless a GROUPBY separates them, they run as one step, at the position of the earlier one."""

    keys: list[tuple[bytes, bool]] = field(default_factory=list)  # property, descending
    offset: int = 0
    limit: int | None = None

    def end(self) -> int:
        return self.offset + (SORTED_ROWS if self.limit is None else self.limit)

    def require(self, session: Session, table: Table) -> None:
        table.require(session, [name for name, _ in self.keys], b"Property `%b` not loaded nor in schema")

    def chosen(self, columns: dict[bytes, list[Value]], count: int) -> Sequence[int]:
        rows: Sequence[int] = range(count)
        if self.keys and self.keys[-1][1]:
            rows = rows[::-1]  # ties follow the direction of the last key
        for name, descending in reversed(self.keys):
            rows = _sorted(rows, columns[name], descending)
        return rows[self.offset : self.end()]

    def run(self, session: Session, table: Table) -> Table:
        self.require(session, table)
        table.budget.spend(table.count * len(self.keys) * 2)
        table.keep(self.chosen(table.columns, table.count))
        return table


def _sorted(rows: Sequence[int], column: list[Value], descending: bool) -> list[int]:
    """Sort rows stably by a column; rows without the property come last in both directions."""
    kinds = set(map(type, column))
    if kinds == {bytes} or (kinds == {float} and (total := sum(column)) == total):  # no NaN
        return sorted(rows, key=column.__getitem__, reverse=descending)
    present = [row for row in rows if column[row] is not MISSING]
    present.sort(key=lambda row: sort_key(column[row]), reverse=descending)
    return present + [row for row in rows if column[row] is MISSING]


@dataclass
class Group:
    names: list[bytes]
    reducers: dict[bytes, Reducer]

    def require(self, session: Session, table: Table) -> list[bytes]:
        """Load the properties that this step reads, and return their names."""
        table.require(session, self.names, b"No such property `%b`")
        reduced = [name for reducer in self.reducers.values() for name in reducer.names]
        table.require(session, reduced, b"Property `%b` not present in document or pipeline")
        return self.names + reduced

    def run(self, session: Session, table: Table) -> Table:
        for name in set(self.require(session, table)):  # dictionaries and sets compare NaN by identity
            table.columns[name] = [value if value == value else nan for value in table.columns[name]]
        groups = self.groups(table)
        result = Table(table.index, len(groups), table.budget)
        for at, name in enumerate(self.names):
            result.put(name, [key[at] for key in groups])
        for name, reducer in self.reducers.items():
            result.put(name, _reduced(table, reducer, list(groups.values())))
        return result

    def groups(self, table: Table) -> dict[tuple[Value, ...], list[int]]:
        """The rows by key. A row with an array is in the group of each element."""
        if not self.names:
            return {(): list(range(table.count))} if table.count else {}
        table.budget.spend(table.count * len(self.names))
        columns = [table.columns[name] for name in self.names]
        plain = all(set(map(type, column)) <= {bytes, float} for column in columns)
        groups: dict[tuple[Value, ...], list[int]] = defaultdict(list)
        for row, key in enumerate(zip(*columns, strict=True)):
            if plain:
                groups[key].append(row)
                continue
            choices = [
                (None,) if part in (MISSING, ()) else part if type(part) is tuple else (part,) for part in key
            ]
            table.budget.spend(prod(map(len, choices)) * (4 + len(key)))
            for each in product(*choices):
                groups[each].append(row)
        return groups


def _reduced(table: Table, reducer: Reducer, groups: list[list[int]]) -> list[Value]:
    if not reducer.names:
        return list(map(reducer.run, groups))
    columns = [table.columns[name] for name in reducer.names]
    for column in columns:
        has_arrays = tuple in set(map(type, column))
        for rows in groups:
            table.budget.spend(sum(weight(column[row]) for row in rows) if has_arrays else len(rows))
    return [reducer.run(*([column[row] for row in rows] for column in columns)) for rows in groups]


Step = Load | Evaluate | SortAndLimit | Group
