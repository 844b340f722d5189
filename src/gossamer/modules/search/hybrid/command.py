"""FT.HYBRID: two searches, the fusion of their results, and the steps of an aggregation on that."""

from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError, Session, module_state
from gossamer.modules.search.aggregate.command import answer
from gossamer.modules.search.aggregate.cursors import Cursor, Cursors, Row
from gossamer.modules.search.aggregate.replies import write_row
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import MISSING, Budget
from gossamer.modules.search.catalog import catalog_of, open_index, waits_for_index
from gossamer.modules.search.hybrid.fusion import Fused, Ranked, fuse
from gossamer.modules.search.hybrid.request import VECTOR_DISTANCE, HybridRequest, from_valkey
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import run_query
from gossamer.modules.search.request import Request
from gossamer.modules.search.schema import VECTOR, Schema
from gossamer.modules.search.searching import Page
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.resp.writer import ReplyWriter


def hybrid(session: Caller, argv: list[bytes]) -> None:
    if waits_for_index(session, argv, argv[2:]):
        return
    clock = session.engine.loop_state.clock
    started_us = clock.now_us()
    index = open_index(session, argv)
    request = HybridRequest(
        catalog_of(session), in_redis_syntax(session, index.schema, argv), session.rng.below
    )
    metric = checked_metric(request, index.schema)
    matches, neighbours = (ranked(session, index, each) for each in (request.text_argv, request.vector_argv))

    def cursor_of(matches: Ranked, neighbours: Ranked) -> Cursor:
        table = fused_table(index, request, fuse(request.method, metric, matches, neighbours))
        for step in request.plan.steps:
            table = step.run(session, table)
        return Cursor(
            table, request.options.dialect, request.plan.page_rows or table.count, request.plan.idle_ms
        )

    if expects_valkey(session):
        cursor = cursor_of(matches, neighbours)
        cursor.table.total = cursor.table.count
        answer(session, cursor, request.plan.page_rows > 0)
    elif request.plan.page_rows:
        open_cursors(session, cursor_of(matches, []), cursor_of([], neighbours))
    else:
        cursor = cursor_of(matches, neighbours)
        rows = cursor.next_page(session)
        write_results(session.reply, cursor.table.total, rows, [], (clock.now_us() - started_us) / 1000)


def in_redis_syntax(session: Session, schema: Schema, argv: list[bytes]) -> list[bytes]:
    return (
        from_valkey(catalog_of(session), schema, argv, session.rng.below) if expects_valkey(session) else argv
    )


def checked_metric(request: HybridRequest, schema: Schema) -> bytes:
    """Check the request against the schema, and return the metric of its vector field."""
    for name in request.aliases:
        if name in schema.by_name:
            raise CommandError(b"Property `%b` already exists in schema" % name)
    field = schema.by_name.get(request.field)
    if field is None or field.kind != VECTOR:
        raise CommandError(b"Expected a VECTOR field: " + request.field[:64])
    metric: bytes = field.options.metric
    return metric


def ranked(session: Session, index: Index, argv: list[bytes]) -> Ranked:
    """The keys that an FT.SEARCH returns, each with its score, or with the number that SORTBY names."""
    request = Request(catalog_of(session))
    request.parse(argv)
    result = run_query(session, index, argv[2], request.options, request.sort_by is None)
    page = Page(session, index, request, result)
    return [(index.documents.keys[result.hits.docs[at]], page.ranking.numbers[at]) for at in page.order()]


def fused_table(index: Index, request: HybridRequest, fused: Fused) -> Table:
    table = Table(index, len(fused.keys), Budget(len(fused.keys)))
    table.docs = [index.documents.ids[key] for key in fused.keys]
    add_scores(table, request, fused)
    return table


def add_scores(table: Table, request: HybridRequest, fused: Fused) -> None:
    """Steps can always use `__score`, even if it is not returned."""
    table.columns[b"__score"] = table.columns[b"__combined_score"] = [
        fused.combined[key] for key in fused.keys
    ]
    if request.needs_distances(table.index.schema):
        table.columns[VECTOR_DISTANCE] = [fused.distances.get(key, MISSING) for key in fused.keys]
    if not request.plan.loads:
        table.put(b"__key", list(fused.keys))
        if request.alias is None:
            table.load(b"__score", b"__score")
    for name, scores in (
        (request.text_alias, fused.text),
        (request.vector_alias, fused.vector),
        (request.alias, fused.combined),
    ):
        if name is not None:
            table.put(name, [scores.get(key, MISSING) for key in fused.keys])


def open_cursors(session: Session, text: Cursor, vector: Cursor, mark: int = 0) -> None:
    """As in Redis 8.4, WITHCURSOR returns no rows, but a cursor for each subquery."""
    cursors = module_state(session, Cursors)
    first = cursors.add(session, text, mark)
    try:
        second = cursors.add(session, vector, mark)
    except CommandError:
        del cursors.open[first]
        raise
    reply = session.reply
    reply.map(2)
    for name, number in ((b"SEARCH", first), (b"VSIM", second)):
        reply.simple(name)
        reply.integer(number)


def write_results(
    reply: ReplyWriter, total: int, rows: list[Row], warnings: list[bytes], elapsed_ms: float
) -> None:
    reply.map(4)
    reply.simple(b"total_results")
    reply.integer(total)
    reply.simple(b"results")
    reply.array(len(rows))
    for row in rows:
        reply.map(len(row))
        write_row(reply, row)
    reply.simple(b"warnings")
    reply.bulk_array(warnings)
    reply.simple(b"execution_time")
    reply.double(elapsed_ms)
