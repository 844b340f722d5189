"""The rows of an aggregation across shards, page by page.

A cursor stays on the coordinator, and its number begins with that node's ID, so any node can continue it. That node
fetches the page, loads its fields from the shards, and only then advances the cursor: an error skips no row.
"""

from functools import partial
from typing import Any, NamedTuple

from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError, module_state
from gossamer.modules.search.aggregate.command import (
    parse_cursor_command,
    unknown_cursor,
    write_page,
    write_result,
)
from gossamer.modules.search.aggregate.cursors import NUMBER_BITS, Cursor, Cursors, Fields, Row, load_row
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import Budget, Value
from gossamer.modules.search.index import Index
from gossamer.modules.search.shards.serving import Context, Writer, attempt, index_of, open_for_query
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.interfaces import MOVING, Retry
from gossamer.modules.shards.query import Query, retried
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps


class Page(NamedTuple):
    """Consecutive rows of a cursor, without the fields that are still to be loaded."""

    position: int
    size: int
    keys: list[bytes]
    columns: dict[bytes, list[Value]]
    names: list[bytes]
    sources: dict[bytes, bytes]
    loads_all: bool
    total: int
    dialect: int
    allows_partial: bool


def owner_mark(node: bytes) -> int:
    """The leading bits of a node's cursor numbers. A number stays below 2^53, so that JavaScript can hold it."""
    return (1 + int.from_bytes(node, "big") % 4_194_301) << NUMBER_BITS


def _page_of(cursor: Cursor, page_rows: int) -> Page:
    table, start = cursor.table, cursor.position
    end = min(table.count, start + page_rows)
    columns = {name: table.columns[name][start:end] for name in table.names if name in table.columns}
    return Page(
        start,
        end - start,
        cursor.keys[start:end],
        columns,
        list(table.names),
        table.sources,
        table.loads_all,
        table.total,
        cursor.dialect,
        cursor.allows_partial,
    )


def _rows_of(query: Query, context: Context, index: Index, page: Page) -> Steps[list[Row]]:
    table = Table(index, page.size, Budget(0))
    table.remote_keys, table.columns, table.names = page.keys, page.columns, dict.fromkeys(page.names)
    table.sources, table.loads_all = page.sources, page.loads_all
    cursor = Cursor(table, page.dialect, page.size, 0)
    sources = list(cursor.late_sources().values())
    loaded: dict[bytes, Fields] = {}
    if page.size and (sources or page.loads_all):
        for part in (
            yield from query.gather(b"fields", (context, page.keys, sources, page.loads_all, page.dialect))
        ):
            loaded |= part
    return cursor.rows(loaded.get)


def load_rows(
    shards: Shards,
    share: Share,
    context: Context,
    keys: list[bytes],
    sources: list[bytes],
    loads_all: bool,
    dialect: int,
) -> dict[bytes, Fields]:
    """Leaves out the keys that this node lacks: in a moving slot, the other node may have them."""
    index = index_of(shards, context)
    index.used_ms = shards.client.state.now_ms
    load = partial(load_row, shards.client, index, sources, loads_all, dialect)
    return {key: fields for key in keys if share.covers(key) and (fields := load(key)) is not None}


def first_rows(query: Query, context: Context, cursor: Cursor) -> Steps[list[Row]]:
    page = _page_of(cursor, cursor.page_rows)
    rows = yield from _rows_of(query, context, cursor.table.index, page)
    cursor.position, cursor.was_short = page.size, page.size < cursor.page_rows
    return rows


def answer(query: Query, client: Caller, context: Context, cursor: Cursor, is_paged: bool) -> Steps[Writer]:
    """All rows, or the first page and the number of a cursor for the rest."""
    rows = yield from first_rows(query, context, cursor)
    if not is_paged:
        return partial(write_result, client, cursor.table.total, rows, query.warnings())
    cursor.allows_partial = query.allows_partial
    mark = owner_mark(query.shards.network.own_id())
    number = 0 if cursor.is_finished() else module_state(client, Cursors).add(client, cursor, mark)
    return partial(write_page, client, cursor.table.total, rows, query.warnings(), number)


# -- FT.CURSOR ----------------------------------------------------------------------------------------------


def cursor(shards: Shards, client: Caller, argv: list[bytes], handler: Handler) -> None:
    has_owner = parse_cursor_command(argv)[1] >> NUMBER_BITS > 0
    if has_owner and client.deny_blocking:
        raise CommandError(b"ERR A cursor over several shards cannot be used in a transaction or script")
    if has_owner or shards.coordinates(client):
        steps = partial(_continue, shards.new_number())
        shards.tasks.start(client, argv, retried(shards, 0, partial(attempt, steps, client, argv)))
    else:
        handler(client, argv)


def _continue(request: int, query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    action, number, page_rows = parse_cursor_command(argv)
    index, context = yield from open_for_query(query, client, argv, 2, [])
    if action == b"GC":
        return partial(client.reply.integer, module_state(client, Cursors).collect())
    network = query.shards.network
    mark = number >> NUMBER_BITS << NUMBER_BITS
    for node in (
        [node for node in network.nodes() if owner_mark(node) == mark] if mark else [network.own_id()]
    ):
        if action == b"DEL":
            if (yield from query.ask(node, b"advance", (context, number, request, None))) is not None:
                return client.reply.ok
        elif (
            found := (yield from query.ask(node, b"page", (context, number, request, page_rows)))
        ) is not None:
            page = Page(*found)
            query.allow_partial(page.allows_partial, client.reply.protocol == 3)
            rows = yield from _rows_of(query, context, index, page)
            is_open = yield from query.ask(
                node, b"advance", (context, number, request, (page.position, page.size))
            )
            if is_open is not None:
                return partial(
                    write_page, client, page.total, rows, query.warnings(), number if is_open else 0
                )
    raise unknown_cursor(action, number)


def _find(shards: Shards, context: Context, number: int) -> Cursor | None:
    index = index_of(shards, context)
    cursors = module_state(shards.client, Cursors)
    cursors.collect()
    found = cursors.open.get(number)
    return found if found is not None and found.table.index is index else None


def read_page(shards: Shards, context: Context, number: int, request: int, page_rows: int) -> Any:
    found = _find(shards, context, number)
    if found is None:
        return None
    if found.last_read[0] == request:  # the answer to its advance() was lost
        found.position = found.last_read[1]
    found.page_rows = page_rows or found.page_rows
    found.expires_ms = shards.client.state.now_ms + found.idle_ms
    return _page_of(found, found.page_rows)


def advance(
    shards: Shards, context: Context, number: int, request: int, page: tuple[int, int] | None
) -> bool | None:
    """Move past a page, or close the cursor. Returns whether it is still open; None if it is unknown."""
    found = _find(shards, context, number)
    if found is None:
        return None
    if page is not None and page[0] != found.position:
        raise Retry(MOVING, b"TRYAGAIN Other clients are reading this cursor")
    if page is None or page[1] < found.page_rows:
        del module_state(shards.client, Cursors).open[number]
        return False
    found.position, found.last_read = page[0] + page[1], (request, page[0])
    return True
