"""FT.AGGREGATE and FT.HYBRID across shards.

Each shard runs the steps up to the first that depends on other shards' rows: a SORTBY, LIMIT or GROUPBY, or in a KNN or
hybrid query the very first. Its rows are its candidates (candidates.py). The coordinator runs the remaining steps on
them, in the order that one server would have (tables.py).
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest

from gossamer.engine.engine import Caller
from gossamer.modules.search.aggregate.command import matching_table
from gossamer.modules.search.aggregate.cursors import Cursor, Row
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.aggregate.steps import Evaluate, Group, SortAndLimit, Step
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import Budget, Value
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.hybrid import command as hybrid_command
from gossamer.modules.search.hybrid.fusion import Fused, Ranked, fuse
from gossamer.modules.search.hybrid.request import HybridRequest
from gossamer.modules.search.indexing.documents import key_order
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import QueryOptions, run_query
from gossamer.modules.search.request import Request
from gossamer.modules.search.results.loading import load_document
from gossamer.modules.search.shards import release_04
from gossamer.modules.search.shards.candidates import (
    Ask,
    Candidates,
    Part,
    choose,
    load_details,
    version_of,
    wanted_positions,
)
from gossamer.modules.search.shards.cursors import answer, owner_mark
from gossamer.modules.search.shards.later_pages import Origin
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.searching import (
    NORMALIZED,
    Search,
    gather_scored,
    merged,
    own_statistics,
    page_of,
)
from gossamer.modules.search.shards.serving import Writer, coordinate, on_share, open_for_query, shards_of
from gossamer.modules.search.shards.tables import (
    FIELDS,
    Needs,
    RemoteTable,
    finished,
    first_page,
    loaders,
    names_read_by,
    needs_of,
)
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated, with_dialect
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.encoding import encode
from gossamer.modules.shards.interfaces import OlderRelease
from gossamer.modules.shards.messages import Message
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

Finder = Callable[[Caller, Catalog, Index, Ask], Part]


@dataclass
class Rows:
    """A shard's table after its steps: the `ranks` of an aggregation's Part."""

    steps_done: int
    matches: int
    total: int
    columns: dict[bytes, list[Value]]
    names: list[bytes]
    sources: dict[bytes, bytes]
    loads_all: bool
    neighbours: int  # the K of a KNN query, or -1
    distances: list[float]


# -- on each shard ------------------------------------------------------------------------------------------


def _find(find: Finder, shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(Ask, message)
    return packed(on_share(_part, shards, share, ask.context, ask.argv, find, share, ask))


def _part(
    client: Caller, catalog: Catalog, index: Index, argv: list[bytes], find: Finder, share: Share, ask: Ask
) -> Part:
    version = version_of(index, share)
    lacking = ask.lacking.get(version)
    if lacking is None or any(_has_expired(client, index, keys) for keys in lacking.values()):
        part = find(client, catalog, index, ask)
        part.version = version
        return part
    counted = shards_of(client).counted
    load = loaders(client, index, unpacked(Needs, ask.needs or {}))
    return Part(
        details={kind: {key: counted(load[kind](key)) for key in keys} for kind, keys in lacking.items()}
    )


def _has_expired(client: Caller, index: Index, keys: list[bytes]) -> bool:
    """An expired key changes the index's version only when it is deleted."""
    return index.documents.expiring > 0 and any(
        load_document(client, index.schema, key) is None for key in keys
    )


def _with_details(
    client: Caller, index: Index, ask: Ask, keys: list[bytes], ranks: object, needs: Needs, is_final: bool
) -> Part:
    """With `is_final`, every candidate is known to be in the reply."""
    shards = shards_of(client)
    part = Part(keys=keys, ranks=ranks, needs=packed(needs))
    for kind, load in loaders(client, index, needs).items():
        wanted = (
            list(range(len(keys))) if is_final and kind == FIELDS else wanted_positions(shards, ask, kind)
        )
        part.details[kind] = load_details(shards, ask, keys, wanted, partial(_load_at, load, keys))
    return part


def _load_at(load: Callable[[bytes], bytes], keys: list[bytes], at: int) -> bytes:
    return load(keys[at])


def _run_own_steps(client: Caller, table: Table, steps: list[Step]) -> int:
    """Run the steps that need no other shard, and prepare the next one. Returns how many are done."""
    count = shards_of(client).count_values
    last_dropping = max((at for at, step in enumerate(steps) if _drops_rows(step)), default=-1)
    for at, step in enumerate(steps):
        if at > last_dropping or isinstance(step, Group):  # all that is loaded from here on is sent
            table.on_load = count
        if isinstance(step, Group):
            step.require(client, table)
            return at
        if isinstance(step, SortAndLimit):
            SortAndLimit(step.keys, 0, step.end()).run(client, table)
            return at
        step.run(client, table)
    return len(steps)


def _drops_rows(step: Step) -> bool:
    return isinstance(step, SortAndLimit | Group) or (isinstance(step, Evaluate) and step.name is None)


def _columns_for(table: Table, steps: list[Step]) -> dict[bytes, list[Value]]:
    """The columns that these steps or the reply need."""
    read: set[bytes] = set()
    for step in steps:
        read.update(names_read_by(step))
        if isinstance(step, Group):
            return {name: column for name, column in table.columns.items() if name in read}
    return table.columns


def _aggregation(client: Caller, catalog: Catalog, index: Index, ask: Ask) -> Part:
    options = QueryOptions(catalog)
    plan = Plan(ask.argv, options, client.rng.below)
    totals = ask.totals[0] if ask.totals else None
    statistics = own_statistics(index, ask.argv[2], options, totals, plan.adds_scores, False)
    if statistics is not None:
        return Part(statistics=[statistics])
    result = run_query(client, index, ask.argv[2], options, plan.adds_scores)
    table = matching_table(index, plan, result)
    done = 0 if result.is_knn else _run_own_steps(client, table, plan.steps)
    later = plan.steps[done:]
    rows = Rows(
        steps_done=done,
        matches=result.count,
        total=table.total,
        columns=_columns_for(table, later),
        names=list(table.names),
        sources=table.sources,
        loads_all=table.loads_all,
        neighbours=result.neighbours,
        distances=[result.planner.nearest[doc] for doc in table.docs or ()] if result.is_knn else [],
    )
    needs = needs_of(client, table, later, options.dialect)
    is_final = not (later or result.is_knn or plan.page_rows)
    return _with_details(client, index, ask, table.keys(), packed(rows), needs, is_final)


def _hybrid(client: Caller, catalog: Catalog, index: Index, ask: Ask) -> Part:
    request = HybridRequest(catalog, ask.argv, client.rng.below)
    searches = [Search(client, catalog, index, argv, False) for argv in ask.subqueries]
    statistics = [each.prepare(totals) for each, totals in zip_longest(searches, ask.totals or ())]
    if any(statistics):
        return Part(statistics=statistics)
    found = [each.run(None) for each in searches]
    by_rank = zip_longest(*(each.keys() for each in found))
    keys = list(dict.fromkeys(key for pair in by_rank for key in pair if key is not None))
    empty = hybrid_command.fused_table(index, request, Fused([], {}, {}, {}))
    needs = needs_of(client, empty, request.plan.steps, request.options.dialect)
    return _with_details(client, index, ask, keys, [each.summary([]) for each in found], needs, False)


# -- on the coordinator -------------------------------------------------------------------------------------


def _cursor(table: Table, plan: Plan, dialect: int) -> Cursor:
    return Cursor(table, dialect, plan.page_rows or table.count, plan.idle_ms)


def _origin(ask: Ask, candidates: Candidates, fused: Fused | None) -> bytes:
    versions = [part.version for part in candidates.parts]
    scores = None if fused is None else packed(fused)
    return encode(packed(Origin(ask.context, ask.argv, ask.totals, versions, ask.subqueries, scores)))


def _aggregated(
    client: Caller, index: Index, plan: Plan, dialect: int, ask: Ask, candidates: Candidates
) -> tuple[Cursor, list[Row]]:
    parts = [unpacked(Rows, part.ranks) for part in candidates.parts]
    first = parts[0]
    keys = [key for part in candidates.parts for key in part.keys or ()]
    order = key_order(keys)
    matches, total = sum(part.matches for part in parts), sum(part.total for part in parts)
    if first.neighbours >= 0:
        distances = [distance for part in parts for distance in part.distances]
        order = sorted(order, key=distances.__getitem__)[: first.neighbours]
        matches = total = len(order)
    table = RemoteTable(index, [keys[row] for row in order], Budget(matches), candidates)
    table.total, table.names = total, dict.fromkeys(first.names)
    table.sources, table.loads_all = dict(first.sources), first.loads_all
    for name in first.columns:
        column = [value for part in parts for value in part.columns[name]]
        table.columns[name] = [column[row] for row in order]
    cursor = _cursor(finished(client, table, plan.steps[first.steps_done :]), plan, dialect)
    if plan.page_rows:
        cursor.origin = _origin(ask, candidates, None)
    return cursor, first_page(cursor, candidates)


def aggregate_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    index, context = yield from open_for_query(query, client, argv, 1, [])
    if expects_valkey(client):
        argv = with_dialect(catalog_of(client), argv)
    options = QueryOptions(catalog_of(client))
    plan = Plan(argv, options, client.rng.below)
    if expects_valkey(client):
        argv = translated(index.schema, argv, options)
    query.allow_partial(options.allows_partial, client.reply.protocol == 3 and not expects_valkey(client))
    ask = Ask(context, argv)
    if plan.adds_scores and options.scorer == NORMALIZED:  # the steps need the best score of all shards
        stage = release_04.Stage(context, argv)
        summaries = yield from gather_scored(query, b"rows", stage)
        ask.totals = [merged(summaries, stage.totals, options).totals]
    try:
        result_of = partial(_aggregated, client, index, plan, options.dialect, ask)
        cursor, rows = yield from choose(query, b"aggregate", ask, result_of)
    except OlderRelease:
        table = yield from release_04.aggregated(query, client, index, context, argv, plan, options)
        cursor = _cursor(table, plan, options.dialect)
        rows = yield from release_04.first_rows(query, context, cursor)
    return answer(query, client, cursor, rows, plan.page_rows > 0)


def _fusions(request: HybridRequest, index: Index, lists: list[Ranked], is_separate: bool) -> list[Fused]:
    """With `is_separate`, each subquery gets a cursor of its own."""
    matches, neighbours = lists
    fused = partial(fuse, request.method, hybrid_command.checked_metric(request, index.schema))
    return [fused(matches, []), fused([], neighbours)] if is_separate else [fused(matches, neighbours)]


def _fused(
    client: Caller, index: Index, request: HybridRequest, is_separate: bool, ask: Ask, candidates: Candidates
) -> tuple[list[Cursor], list[Row]]:
    lists = []
    for at, argv in enumerate(ask.subqueries):
        subquery = Request(catalog_of(client))
        subquery.parse(argv)
        totals = ask.totals[at] if ask.totals else None
        lists.append(page_of([part.ranks[at] for part in candidates.parts], totals, subquery).numbers())
    cursors = []
    for fused in _fusions(request, index, lists, is_separate):
        table = RemoteTable(index, fused.keys, Budget(len(fused.keys)), candidates)
        hybrid_command.add_scores(table, request, fused)
        cursor = _cursor(finished(client, table, request.plan.steps), request.plan, request.options.dialect)
        if request.plan.page_rows:
            cursor.origin = _origin(ask, candidates, fused)
        cursors.append(cursor)
    return cursors, [] if is_separate else first_page(cursors[0], candidates)


def hybrid_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    clock = client.engine.loop_state.clock
    started_us = clock.now_us()
    index, context = yield from open_for_query(query, client, argv, 1, [])
    argv = hybrid_command.in_redis_syntax(client, index.schema, argv)
    request = HybridRequest(catalog_of(client), argv, client.rng.below)
    plan = request.plan
    hybrid_command.checked_metric(request, index.schema)
    as_aggregation = expects_valkey(client)
    allows_partial = b"SOMESHARDS" in [word.upper() for word in plan.search_options]
    query.allow_partial(allows_partial, not (as_aggregation or plan.page_rows))
    is_separate = plan.page_rows > 0 and not as_aggregation
    ask = Ask(context, argv, subqueries=[request.text_argv, request.vector_argv])
    try:
        result_of = partial(_fused, client, index, request, is_separate, ask)
        cursors, rows = yield from choose(query, b"hybrid", ask, result_of)
    except OlderRelease:
        lists = yield from release_04.ranked_lists(query, client, context, request)
        cursors = []
        for fused in _fusions(request, index, lists, is_separate):
            table = yield from release_04.fused_table(query, client, index, context, argv, request, fused)
            cursors.append(_cursor(table, plan, request.options.dialect))
        rows = [] if is_separate else (yield from release_04.first_rows(query, context, cursors[0]))
    if as_aggregation:
        cursors[0].table.total = cursors[0].table.count
        return answer(query, client, cursors[0], rows, plan.page_rows > 0)
    if is_separate:
        mark = owner_mark(query.shards.network.own_id())
        return partial(hybrid_command.open_cursors, client, cursors[0], cursors[1], mark)
    elapsed_ms = (clock.now_us() - started_us) / 1000
    total = cursors[0].table.total
    return partial(hybrid_command.write_results, client.reply, total, rows, query.warnings(), elapsed_ms)


aggregate = partial(coordinate, aggregate_steps)
hybrid = partial(coordinate, hybrid_steps)
find_rows = partial(_find, _aggregation)
find_fused_rows = partial(_find, _hybrid)
