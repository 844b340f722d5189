"""FT.AGGREGATE and FT.CURSOR."""

from gossamer.base.numbers import parse_int64
from gossamer.modules.api import CommandError, Session, module_state
from gossamer.modules.search.aggregate.cursors import Cursor, Cursors, Row
from gossamer.modules.search.aggregate.expressions import MATCHED_TERMS
from gossamer.modules.search.aggregate.plan import Plan, positive
from gossamer.modules.search.aggregate.replies import write_rows, write_rows_as_arrays
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import MISSING, Budget
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import catalog_of, open_index, waits_for_index
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import QueryOptions, Result, run_query
from gossamer.modules.search.results.matched_words import matched_terms
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated, with_dialect


def aggregate(session: Session, argv: list[bytes]) -> None:
    if waits_for_index(session, argv, argv[2:]):
        return
    index = open_index(session, argv)
    if expects_valkey(session):
        argv = with_dialect(catalog_of(session), argv)
    options = QueryOptions(catalog_of(session))
    plan = Plan(argv, options, session.rng.below)
    if expects_valkey(session):
        argv = translated(index.schema, argv, options)
    table = matching_table(index, plan, run_query(session, index, argv[2], options, plan.adds_scores))
    for step in plan.steps:
        table = step.run(session, table)
    answer(
        session,
        Cursor(table, options.dialect, plan.page_rows or table.count, plan.idle_ms),
        plan.page_rows > 0,
    )


def matching_table(index: Index, plan: Plan, result: Result) -> Table:
    docs, scores = result.in_order()
    table = Table(index, len(docs), Budget(len(docs)))
    table.docs = docs
    for name, distances in result.distances.items():
        table.put(name, [distances.get(doc, MISSING) for doc in docs])
    if plan.adds_scores:
        table.put(b"__score", scores)
    if any(MATCHED_TERMS in step.expression.names for step in plan.evaluations):
        table.columns[MATCHED_TERMS] = [
            tuple(
                sorted(term.replace(b"\0", b"") for term in matched_terms(result.planner, result.root, doc))
            )
            for doc in docs
        ]
    return table


def parse_cursor_command(argv: list[bytes]) -> tuple[bytes, int, int]:
    """The subcommand, the cursor's number, and its COUNT or 0."""
    action = argv[1].upper()
    if action not in (b"READ", b"DEL", b"GC"):
        raise CommandError(b"Unknown subcommand")
    valid, number = parse_int64(argv[3])
    if not valid:
        raise CommandError(b"Bad cursor ID")
    args = Arguments(argv, 4)
    page_rows = positive(args, b"COUNT") if action == b"READ" and args.accept(b"COUNT") else 0
    if args.more():
        raise CommandError(b"Unknown argument `%b`" % argv[args.at][:64])
    return action, int(number), page_rows


def unknown_cursor(action: bytes, number: int) -> CommandError:
    return CommandError(
        b"Cursor not found, id: %d" % number if action == b"READ" else b"Cursor does not exist"
    )


def cursor(session: Session, argv: list[bytes]) -> None:
    action, number, page_rows = parse_cursor_command(argv)
    if waits_for_index(session, argv, at=2):
        return
    index = open_index(session, argv, at=2)
    cursors = module_state(session, Cursors)
    collected = cursors.collect()
    found = cursors.open.get(number)
    if action == b"GC":
        session.reply.integer(collected)
    elif found is None or found.table.index is not index:
        raise unknown_cursor(action, number)
    elif action == b"DEL":
        del cursors.open[number]
        session.reply.ok()
    else:
        found.page_rows = page_rows or found.page_rows
        found.expires_ms = session.state.now_ms + found.idle_ms
        rows = found.next_page(session)
        if found.is_finished():
            del cursors.open[number]
        write_page(session, found.table.total, rows, [], 0 if found.is_finished() else number)


def answer(session: Session, cursor: Cursor, is_paged: bool) -> None:
    """Reply with all rows, or with the first page and the number of a cursor for the rest."""
    rows = cursor.next_page(session)
    if is_paged:
        number = 0 if cursor.is_finished() else module_state(session, Cursors).add(session, cursor)
        write_page(session, cursor.table.total, rows, [], number)
    else:
        write_result(session, cursor.table.total, rows, [])


def write_page(session: Session, total: int, rows: list[Row], warnings: list[bytes], number: int) -> None:
    session.reply.array(2)
    write_result(session, len(rows) if expects_valkey(session) else total, rows, warnings)
    session.reply.integer(number)


def write_result(session: Session, total: int, rows: list[Row], warnings: list[bytes]) -> None:
    (write_rows_as_arrays if expects_valkey(session) else write_rows)(session.reply, total, rows, warnings)
