"""FT.AGGREGATE and FT.HYBRID with the messages of release 0.4, for a cluster that has such a node.

These messages must not change. They read a document in several rounds, so a row can mix two of its versions.

The steps before the first GROUPBY run on the shards, which have the documents. At a SORTBY or LIMIT each shard sends
its first rows, and the coordinator chooses among them; if steps follow that evaluate those rows, the shards are asked
again for the chosen keys. The coordinator runs the remaining steps on rows in the order that one server would have.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from gossamer.engine.engine import Caller
from gossamer.modules.search.aggregate.command import matching_table
from gossamer.modules.search.aggregate.cursors import Cursor, Row
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.aggregate.steps import Group, Load, SortAndLimit, Step
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import Budget, Value
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.hybrid import command as hybrid_command
from gossamer.modules.search.hybrid.fusion import Fused, Ranked
from gossamer.modules.search.hybrid.request import HybridRequest
from gossamer.modules.search.indexing.documents import key_order
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import QueryOptions, run_query
from gossamer.modules.search.queries.statistics import Totals
from gossamer.modules.search.request import Request
from gossamer.modules.search.shards.cursors import page_at, rows_of
from gossamer.modules.search.shards.searching import (
    NORMALIZED,
    gather_scored,
    merged,
    own_statistics,
    rank,
    summary,
)
from gossamer.modules.search.shards.serving import Context, on_share
from gossamer.modules.shards.interfaces import Request as Arguments
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.tasks import Steps


class Part(NamedTuple):
    """A shard's rows."""

    keys: list[bytes]
    matches: int
    total: int  # -1: as in the previous round
    sort_columns: dict[bytes, list[Value]]
    columns: dict[bytes, list[Value]]
    names: list[bytes]
    sources: dict[bytes, bytes]
    loads_all: bool


def _split(steps: list[Step]) -> tuple[list[Step], list[Step]]:
    """The steps on documents, and those from the first GROUPBY on."""
    at = next((at for at, step in enumerate(steps) if isinstance(step, Group)), len(steps))
    return steps[:at], steps[at:]


def _stage(steps: list[Step], decided: int) -> tuple[SortAndLimit | None, list[Step], bool]:
    """After `decided` choices of rows: the next choice, the steps to run, and whether no further round is needed."""
    places = [at for at, step in enumerate(steps) if isinstance(step, SortAndLimit)]
    if decided == len(places):
        return None, steps, True
    at = places[decided]
    choice = steps[at]
    assert isinstance(choice, SortAndLimit)
    is_last = all(isinstance(step, Load) for step in steps[at + 1 :])
    return choice, steps if is_last else steps[: at + 1], is_last


# -- on each shard ------------------------------------------------------------------------------------------


def _run(client: Caller, table: Table, plan: Plan, keys: list[bytes] | None, decided: int) -> Part:
    matches = table.count
    if keys is not None:
        rows = {key: row for row, key in enumerate(table.keys())}
        table.keep([rows[key] for key in keys if key in rows])
    on_documents, on_groups = _split(plan.steps)
    choice, steps, is_last = _stage(on_documents, decided)
    sort_columns = {}
    for step in steps:
        if not isinstance(step, SortAndLimit):
            table = step.run(client, table)
        elif step is choice:
            table = SortAndLimit(step.keys, 0, step.end()).run(client, table)
            sort_columns = {name: table.columns[name] for name, _ in step.keys}
        else:
            step.require(client, table)
            table.total = -1
    columns = table.columns if is_last else {}
    if is_last and on_groups and isinstance(group := on_groups[0], Group):
        columns = {name: table.columns[name] for name in group.require(client, table)}
    return Part(
        table.keys(),
        matches,
        table.total,
        sort_columns,
        columns,
        list(table.names),
        table.sources,
        table.loads_all,
    )


def _rows(
    client: Caller,
    catalog: Catalog,
    index: Index,
    argv: list[bytes],
    totals: Totals | None,
    keys: list[bytes] | None,
    decided: int,
) -> Any:
    """A Part. But if `decided` is -1, a query whose matches or scores depend on other shards gives its hits."""
    options = QueryOptions(catalog)
    plan = Plan(argv, options, client.rng.below)
    statistics = own_statistics(index, argv[2], options, totals, plan.adds_scores, False)
    if statistics is not None:
        return statistics
    options.chosen_keys = keys
    result = run_query(client, index, argv[2], options, plan.adds_scores)
    if decided < 0 and (result.is_knn or (plan.adds_scores and options.scorer == NORMALIZED)):
        hits, nearest = result.hits, result.planner.nearest
        found = [(hits.docs[at], hits.scores[at]) for at in range(hits.count if result.is_knn else 0)]
        own_keys = index.documents.keys
        return summary(result, [(0.0, b"", own_keys[doc], nearest[doc], score, b"") for doc, score in found])
    return _run(client, matching_table(index, plan, result), plan, keys, max(decided, 0))


def _fused_rows(
    client: Caller,
    catalog: Catalog,
    index: Index,
    argv: list[bytes],
    scores: Any,
    keys: list[bytes],
    decided: int,
) -> Part:
    request = HybridRequest(catalog, argv, client.rng.below)
    ids = index.documents.ids
    fused = Fused([key for key in keys if key in ids and not index.documents.is_hidden(ids[key])], *scores)
    return _run(client, hybrid_command.fused_table(index, request, fused), request.plan, None, decided)


# -- on the coordinator -------------------------------------------------------------------------------------


def _joined(columns: list[dict[bytes, list[Value]]], rows: Sequence[int]) -> dict[bytes, list[Value]]:
    """The given rows of all shards' columns, which are numbered consecutively."""
    joined = {}
    for name in columns[0]:
        column = [value for each in columns for value in each[name]]
        joined[name] = [column[row] for row in rows]
    return joined


def _finish(
    query: Query,
    client: Caller,
    index: Index,
    plan: Plan,
    operation: bytes,
    arguments: Arguments,
    keys: list[bytes] | None,
    answers: list[Any] | None,
) -> Steps[Table]:
    """Run all steps, on the rows with `keys` or else on all matches. `answers` are those of the first round, if any."""
    on_documents, on_groups = _split(plan.steps)
    budget: Budget | None = None
    decided = total = 0
    while True:
        answers = answers or (yield from query.gather(operation, (*arguments, keys, decided)))
        parts = [Part(*each) for each in answers]
        budget = budget or Budget(sum(part.matches for part in parts))
        if parts[0].total >= 0:
            total = sum(part.total for part in parts)
        found = [key for part in parts for key in part.keys]
        rows: Sequence[int]
        if keys is None:
            rows = key_order(found)
        else:
            places = {key: row for row, key in enumerate(found)}
            rows = [places[key] for key in keys if key in places]
        choice, _, is_last = _stage(on_documents, decided)
        if choice is not None:
            chosen = choice.chosen(_joined([part.sort_columns for part in parts], rows), len(rows))
            rows = [rows[row] for row in chosen]
        keys = [found[row] for row in rows]
        if is_last:
            break
        decided, answers = decided + 1, None
    table = Table(index, len(keys), budget)
    table.total, table.remote_keys = total, keys
    table.columns = _joined([part.columns for part in parts], rows)
    table.names, table.sources, table.loads_all = (
        dict.fromkeys(parts[0].names),
        parts[0].sources,
        parts[0].loads_all,
    )
    for step in on_groups:
        table = step.run(client, table)
    return table


def aggregated(
    query: Query,
    client: Caller,
    index: Index,
    context: Context,
    argv: list[bytes],
    plan: Plan,
    options: QueryOptions,
) -> Steps[Table]:
    keys = None
    answers: list[Any] | None
    totals, answers = yield from gather_scored(query, b"rows", context, argv, (None, -1))
    if answers and len(answers[0]) != len(Part._fields):
        ranked = merged(answers, totals, options)
        keys = [hit[2] for hit in ranked.hits] if answers[0][1] >= 0 else None
        totals, answers = ranked.totals, None
    return (yield from _finish(query, client, index, plan, b"rows", (context, argv, totals), keys, answers))


def ranked_lists(
    query: Query, client: Caller, context: Context, hybrid: HybridRequest
) -> Steps[list[Ranked]]:
    lists = []
    for argv in (hybrid.text_argv, hybrid.vector_argv):
        request = Request(catalog_of(client))
        request.parse(argv)
        lists.append((yield from rank(query, context, argv, request, False)).numbers())
    return lists


def fused_table(
    query: Query,
    client: Caller,
    index: Index,
    context: Context,
    argv: list[bytes],
    request: HybridRequest,
    fused: Fused,
) -> Steps[Table]:
    arguments = (context, argv, fused.scores(request.needs_distances(index.schema)))
    return (yield from _finish(query, client, index, request.plan, b"fused", arguments, fused.keys, None))


def first_rows(query: Query, context: Context, cursor: Cursor) -> Steps[list[Row]]:
    page = page_at(cursor, 0, cursor.page_rows)
    rows = yield from rows_of(query, context, cursor.table.index, page, b"")
    cursor.position, cursor.was_short = page.size, page.size < cursor.page_rows
    return list(rows.values())


find_rows = partial(on_share, _rows)
find_fused_rows = partial(on_share, _fused_rows)
