"""The rows of an aggregation across shards, page by page.

A cursor stays on the coordinator, and its number begins with that node's ID, so any node can continue it. That node
fetches the page, loads its fields from the shards, and only then advances the cursor: an error skips no row.
"""

from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from gossamer.commands.table import Handler
from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError, module_state
from gossamer.modules.search.aggregate.command import (
    parse_cursor_command,
    unknown_cursor,
    write_page,
    write_result,
)
from gossamer.modules.search.aggregate.cursors import NUMBER_BITS, Cursor, Cursors, Fields, Row
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.aggregate.values import Budget, Value
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.shards.later_pages import Reload, Reloaded
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.serving import Context, Writer, attempt, index_of, open_for_query
from gossamer.modules.shards.interfaces import Retry
from gossamer.modules.shards.messages import MOVING, Message
from gossamer.modules.shards.query import Query, retried
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

REFILL_ROWS_MAX: Final = 256  # read beyond those that a page lacks


@dataclass
class Page:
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
    allows_partial: bool = False
    origin: bytes = b""  # see later_pages.py; empty if a node of release 0.4 took part in the query


@dataclass
class Read:
    """The request for rows of a cursor."""

    context: Context
    number: int
    request: int  # names the FT.CURSOR command, which may repeat this request
    page_rows: int = 0  # its COUNT, or 0
    # To fill a page whose documents are gone: how many rows were read already, and how many more are wanted.
    skipped: int = 0
    more_rows: int = 0


@dataclass
class Advance:
    """The request to move a cursor past rows that were read."""

    context: Context
    number: int
    request: int
    passed: Message | None = None  # their `position` and `size`; None closes the cursor


def owner_mark(node: bytes) -> int:
    """The leading bits of a node's cursor numbers. A number stays below 2^53, so that JavaScript can hold it."""
    return (1 + int.from_bytes(node, "big") % 4_194_301) << NUMBER_BITS


def page_at(cursor: Cursor, start: int, page_rows: int) -> Page:
    table = cursor.table
    start = min(table.count, start)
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
        cursor.origin,
    )


def rows_of(query: Query, context: Context, index: Index, page: Page) -> Steps[dict[int, Row]]:
    """The rows whose documents are still there, by their position in the page."""
    table = Table(index, page.size, Budget(0))
    table.remote_keys, table.columns, table.names = page.keys, page.columns, dict.fromkeys(page.names)
    table.sources, table.loads_all = page.sources, page.loads_all
    cursor = Cursor(table, page.dialect, page.size, 0)
    sources = list(cursor.late_sources().values())
    if not (page.size and (sources or page.loads_all)):
        return dict(enumerate(cursor.rows(lambda key: None)))
    ask = Reload(context, page.keys, sources, page.loads_all, page.dialect, page.origin)
    fields: dict[bytes, Fields] = {}
    rows: dict[bytes, Row] = {}
    for message in (yield from query.gather(b"fields", packed(ask))):
        part = unpacked(Reloaded, message)
        fields |= {key: (named, part.others.get(key, {})) for key, named in part.named.items()}
        rows |= part.rows
    loaded = [key for key in page.keys if key in fields]
    rows |= dict(zip(loaded, cursor.rows(fields.get), strict=True))
    return {at: rows[key] for at, key in enumerate(page.keys) if key in rows}


def answer(query: Query, client: Caller, cursor: Cursor, rows: list[Row], is_paged: bool) -> Writer:
    """All rows, or the first page and the number of a cursor for the rest."""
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
            if (yield from _advance(query, node, Advance(context, number, request))) is not None:
                return client.reply.ok
        elif write := (
            yield from _read(query, client, index, node, Read(context, number, request, page_rows))
        ):
            return write
    raise unknown_cursor(action, number)


def _read(query: Query, client: Caller, index: Index, node: bytes, ask: Read) -> Steps[Writer | None]:
    """The next page, if this node has the cursor."""
    page = yield from _fetch(query, node, ask)
    if page is None:
        return None
    query.allow_partial(page.allows_partial, client.reply.protocol == 3)
    rows = list((yield from rows_of(query, ask.context, index, page)).values())
    passed, spare = page.size, 0
    while page.origin and len(rows) < page.size:
        lacking = page.size - len(rows)
        more = yield from _fetch(query, node, replace(ask, skipped=passed, more_rows=lacking + spare))
        if more is None:
            return None
        if not more.size:
            passed = len(rows)  # a short page closes the cursor
            break
        found = yield from rows_of(query, ask.context, index, more)
        taken = list(found)[:lacking]
        rows += [found[at] for at in taken]
        passed += taken[-1] + 1 if len(taken) == lacking else more.size
        spare = min(2 * spare + 1, max(page.size, REFILL_ROWS_MAX))
    advancing = Advance(ask.context, ask.number, ask.request, {"position": page.position, "size": passed})
    is_open = yield from _advance(query, node, advancing)
    if is_open is None:
        return None
    return partial(write_page, client, page.total, rows, query.warnings(), ask.number if is_open else 0)


def _fetch(query: Query, node: bytes, ask: Read) -> Steps[Page | None]:
    found = yield from query.ask(node, b"page", packed(ask))
    return unpacked(Page, found) if found else None


def _advance(query: Query, node: bytes, ask: Advance) -> Steps[bool | None]:
    """Whether the cursor is still open; None if the node does not have it."""
    return (yield from query.ask(node, b"advance", packed(ask))).get("is_open")


def _find(shards: Shards, context: Context, number: int) -> Cursor | None:
    index = index_of(shards, context)
    cursors = module_state(shards.client, Cursors)
    cursors.collect()
    found = cursors.open.get(number)
    return found if found is not None and found.table.index is index else None


def read_page(shards: Shards, message: Message) -> Message:
    """A Page, or an empty message if the cursor is unknown."""
    ask = unpacked(Read, message)
    found = _find(shards, ask.context, ask.number)
    if found is None:
        return {}
    if ask.more_rows:
        return packed(page_at(found, found.position + ask.skipped, ask.more_rows))
    last_request, last_position = found.last_read
    if last_request == ask.request:  # the answer to its advance() was lost
        found.position = last_position
    found.page_rows = ask.page_rows or found.page_rows
    found.expires_ms = shards.client.state.now_ms + found.idle_ms
    return packed(page_at(found, found.position, found.page_rows))


def advance(shards: Shards, message: Message) -> Message:
    ask = unpacked(Advance, message)
    found = _find(shards, ask.context, ask.number)
    if found is None:
        return {}
    if ask.passed is not None and ask.passed["position"] != found.position:
        raise Retry(MOVING, b"TRYAGAIN Other clients are reading this cursor")
    if ask.passed is None or ask.passed["size"] < found.page_rows:
        del module_state(shards.client, Cursors).open[ask.number]
        return {"is_open": False}
    found.last_read = ask.request, found.position
    found.position += ask.passed["size"]
    return {"is_open": True}
