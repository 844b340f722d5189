"""FT.AGGREGATE and FT.HYBRID in the rounds of release 0.4, for a cluster that has such a node.

These operations must not change. They read a document in several rounds, so a row can mix two of its versions.

The steps before the first GROUPBY run on the shards, which have the documents. At a SORTBY or LIMIT each shard sends
its first rows, and the coordinator chooses among them; if steps follow that evaluate those rows, the shards are asked
again for the chosen keys. The coordinator runs the remaining steps on rows in the order that one server would have.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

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
from gossamer.modules.search.hybrid.request import VECTOR_DISTANCE, HybridRequest
from gossamer.modules.search.indexing.documents import key_order
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import QueryOptions, run_query
from gossamer.modules.search.queries.statistics import Totals
from gossamer.modules.search.request import Request
from gossamer.modules.search.shards.cursors import page_at, rows_of
from gossamer.modules.search.shards.messages import Hits, packed, unpacked
from gossamer.modules.search.shards.searching import (
    NORMALIZED,
    gather_scored,
    merged,
    own_statistics,
    rank,
    summary,
)
from gossamer.modules.search.shards.serving import Context, on_share
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.messages import Message
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps


@dataclass
class Stage:
    """The request for a shard's rows."""

    context: Context
    argv: list[bytes]
    totals: Totals | None = None
    fused: Message | None = None  # the scores of FT.HYBRID
    keys: list[bytes] | None = None  # of the rows that are left; None for all matches
    decided: int = -1  # how many choices of rows have been made


@dataclass
class Part:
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


def _rows(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], stage: Stage) -> Message:
    """A Part. But if `decided` is -1, a query whose matches or scores depend on other shards gives its Hits."""
    options = QueryOptions(catalog)
    plan = Plan(argv, options, client.rng.below)
    statistics = own_statistics(index, argv[2], options, stage.totals, plan.adds_scores, False)
    if statistics is not None:
        return {"statistics": statistics}
    options.chosen_keys = stage.keys
    result = run_query(client, index, argv[2], options, plan.adds_scores)
    if stage.decided < 0 and (result.is_knn or (plan.adds_scores and options.scorer == NORMALIZED)):
        hits = summary(result)
        for at in range(result.hits.count if result.is_knn else 0):
            doc = result.hits.docs[at]
            hits.keys.append(index.documents.keys[doc])
            hits.distances.append(result.planner.nearest[doc])
            hits.scores.append(result.hits.scores[at])
        return packed(hits)
    return packed(_run(client, matching_table(index, plan, result), plan, stage.keys, max(stage.decided, 0)))


def _fused_rows(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], stage: Stage) -> Message:
    request = HybridRequest(catalog, argv, client.rng.below)
    ids = index.documents.ids
    keys = [key for key in stage.keys or () if key in ids and not index.documents.is_hidden(ids[key])]
    table = hybrid_command.fused_table(index, request, unpacked(Fused, {**(stage.fused or {}), "keys": keys}))
    if request.needs_distances(index.schema):  # all shards must send the same columns, and 0.4 lacks this one
        del table.columns[VECTOR_DISTANCE]
    return packed(_run(client, table, request.plan, None, stage.decided))


def find_rows(shards: Shards, share: Share, message: Message) -> Message:
    stage = unpacked(Stage, message)
    return on_share(_rows, shards, share, stage.context, stage.argv, stage)


def find_fused_rows(shards: Shards, share: Share, message: Message) -> Message:
    stage = unpacked(Stage, message)
    return on_share(_fused_rows, shards, share, stage.context, stage.argv, stage)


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
    stage: Stage,
    answers: list[Message] | None,
) -> Steps[Table]:
    """Run all steps, on `stage.keys` or else on all matches. `answers` are those of the first round, if any."""
    on_documents, on_groups = _split(plan.steps)
    budget: Budget | None = None
    keys = stage.keys
    decided = total = 0
    while True:
        answers = answers or (
            yield from query.gather(operation, packed(replace(stage, keys=keys, decided=decided)))
        )
        parts = [unpacked(Part, each) for each in answers]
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
    stage = Stage(context, argv)
    answers = yield from gather_scored(query, b"rows", stage)
    if "matches" in answers[0]:  # they are Parts
        return (yield from _finish(query, client, index, plan, b"rows", stage, answers))
    ranked = merged(answers, stage.totals, options)
    is_knn = unpacked(Hits, answers[0]).neighbours >= 0
    stage = replace(stage, totals=ranked.totals, keys=ranked.keys() if is_knn else None)
    return (yield from _finish(query, client, index, plan, b"rows", stage, None))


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
    stage = Stage(context, argv, fused=packed(fused), keys=fused.keys)
    return (yield from _finish(query, client, index, request.plan, b"fused", stage, None))


def first_rows(query: Query, context: Context, cursor: Cursor) -> Steps[list[Row]]:
    page = page_at(cursor, 0, cursor.page_rows)
    rows = yield from rows_of(query, context, cursor.table.index, page)
    cursor.position, cursor.was_short = page.size, page.size < cursor.page_rows
    return list(rows.values())
