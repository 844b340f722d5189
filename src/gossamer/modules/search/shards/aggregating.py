"""FT.AGGREGATE and FT.HYBRID across shards.

The steps before the first GROUPBY run on the shards, which have the documents. At a SORTBY or LIMIT each shard sends
its first rows, and the coordinator chooses among them; if steps follow that evaluate those rows, the shards are asked
again for the chosen keys. The coordinator runs the remaining steps on rows in the order that one server would have.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from gossamer.engine.engine import Caller
from gossamer.modules.search.aggregate.command import matching_table
from gossamer.modules.search.aggregate.cursors import Cursor
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.aggregate.steps import Group, Load, SortAndLimit, Step
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import Budget, Value
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.documents import key_order
from gossamer.modules.search.hybrid import command as hybrid_command
from gossamer.modules.search.hybrid.fusion import Fused, Ranked, fuse
from gossamer.modules.search.hybrid.request import HybridRequest
from gossamer.modules.search.index import Index
from gossamer.modules.search.query import QueryOptions, run_query
from gossamer.modules.search.request import Request
from gossamer.modules.search.shards.cursors import answer, first_rows, owner_mark
from gossamer.modules.search.shards.searching import (
    NORMALIZED,
    gather_scored,
    merged,
    own_statistics,
    rank,
    summary,
)
from gossamer.modules.search.shards.serving import Context, Writer, coordinate, on_share, open_for_query
from gossamer.modules.search.statistics import Totals
from gossamer.modules.search.valkey_clients import expects_valkey
from gossamer.modules.search.valkey_queries import translated, with_dialect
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


def aggregate_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    index, context = yield from open_for_query(query, client, argv, 1, [])
    if expects_valkey(client):
        argv = with_dialect(catalog_of(client), argv)
    options = QueryOptions(catalog_of(client))
    plan = Plan(argv, options, client.rng.below)
    if expects_valkey(client):
        argv = translated(index.schema, argv, options)
    query.allow_partial(options.allows_partial, client.reply.protocol == 3 and not expects_valkey(client))
    keys = None
    answers: list[Any] | None
    totals, answers = yield from gather_scored(query, b"rows", context, argv, (None, -1))
    if answers and len(answers[0]) != len(Part._fields):
        ranked = merged(answers, totals, options)
        keys = [hit[2] for hit in ranked.hits] if answers[0][1] >= 0 else None
        totals, answers = ranked.totals, None
    table = yield from _finish(query, client, index, plan, b"rows", (context, argv, totals), keys, answers)
    cursor = Cursor(table, options.dialect, plan.page_rows or table.count, plan.idle_ms)
    return (yield from answer(query, client, context, cursor, plan.page_rows > 0))


def _ranked(query: Query, client: Caller, context: Context, argv: list[bytes]) -> Steps[Ranked]:
    request = Request(catalog_of(client))
    request.parse(argv)
    ranked = yield from rank(query, context, argv, request, False)
    return [(hit[2], hit[0]) for hit in ranked.hits]


def hybrid_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    clock = client.engine.loop_state.clock
    started_us = clock.now_us()
    index, context = yield from open_for_query(query, client, argv, 1, [])
    argv = hybrid_command.in_redis_syntax(client, index.schema, argv)
    request = HybridRequest(catalog_of(client), argv, client.rng.below)
    plan = request.plan
    metric = hybrid_command.checked_metric(request, index.schema)
    as_aggregation = expects_valkey(client)
    allows_partial = b"SOMESHARDS" in [word.upper() for word in plan.search_options]
    query.allow_partial(allows_partial, not (as_aggregation or plan.page_rows))
    matches = yield from _ranked(query, client, context, request.text_argv)
    neighbours = yield from _ranked(query, client, context, request.vector_argv)
    cursors = []
    is_separate = plan.page_rows and not as_aggregation
    for lists in [(matches, []), ([], neighbours)] if is_separate else [(matches, neighbours)]:
        fused = fuse(request.method, metric, *lists)
        arguments = (context, argv, fused.scores(request.needs_distances(index.schema)))
        table = yield from _finish(query, client, index, plan, b"fused", arguments, fused.keys, None)
        cursors.append(Cursor(table, request.options.dialect, plan.page_rows or table.count, plan.idle_ms))
    if as_aggregation:
        table.total = table.count
        return (yield from answer(query, client, context, cursors[0], plan.page_rows > 0))
    if is_separate:
        return partial(
            hybrid_command.open_cursors,
            client,
            cursors[0],
            cursors[1],
            owner_mark(query.shards.network.own_id()),
        )
    rows = yield from first_rows(query, context, cursors[0])
    elapsed_ms = (clock.now_us() - started_us) / 1000
    return partial(
        hybrid_command.write_results, client.reply, table.total, rows, query.warnings(), elapsed_ms
    )


aggregate = partial(coordinate, aggregate_steps)
hybrid = partial(coordinate, hybrid_steps)
find_rows = partial(on_share, _rows)
find_fused_rows = partial(on_share, _fused_rows)
