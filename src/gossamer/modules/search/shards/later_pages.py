"""A shard's part of FT.CURSOR READ: the fields of a page's documents.

If the shard has been written to since the cursor was opened, those fields may not fit the values that the cursor holds.
The shard then runs the query and its steps on the page's keys again, and sends whole rows for those that still match.
"""

from dataclasses import dataclass, field
from functools import partial

from gossamer.engine.engine import Caller
from gossamer.modules.search.aggregate.command import matching_table
from gossamer.modules.search.aggregate.cursors import Cursor, Fields, Row, load_row
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.aggregate.steps import SortAndLimit
from gossamer.modules.search.aggregate.table import Table
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.hybrid.command import fused_table
from gossamer.modules.search.hybrid.fusion import Fused
from gossamer.modules.search.hybrid.request import HybridRequest
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.query import QueryOptions, run_query
from gossamer.modules.search.queries.statistics import Totals
from gossamer.modules.search.shards.candidates import version_of
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.searching import Search, own_statistics
from gossamer.modules.search.shards.serving import Context, index_of, on_share, shards_of, with_settings_of
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.encoding import decode
from gossamer.modules.shards.messages import Message
from gossamer.modules.shards.service import Shards


@dataclass
class Origin:
    """The query that has opened a cursor."""

    context: Context
    argv: list[bytes]
    totals: list[Totals | None] | None = None  # for each subquery
    versions: list[bytes] = field(default_factory=list)  # of the shards' indexes at that time
    subqueries: list[list[bytes]] = field(default_factory=list)  # of FT.HYBRID
    fused: Message | None = None  # its scores


@dataclass
class Reload:
    """The request for the fields of these keys."""

    context: Context
    keys: list[bytes]
    sources: list[bytes]
    loads_all: bool
    dialect: int
    origin: bytes = b""  # an encoded Origin; without one, the documents are not checked


@dataclass
class Reloaded:
    """A shard's answer, by key: the two parts of each document's Fields, or else whole rows."""

    named: dict[bytes, Row] = field(default_factory=dict)
    others: dict[bytes, Row] = field(default_factory=dict)
    rows: dict[bytes, Row] = field(default_factory=dict)


def _counted_fields(
    shards: Shards, index: Index, sources: list[bytes], loads_all: bool, dialect: int, key: bytes
) -> Fields | None:
    fields = load_row(shards.client, index, sources, loads_all, dialect, key)
    for row in fields or ():
        shards.count_bytes(sum(map(len, row)))
        shards.count_values(row)
    return fields


def _loaded(shards: Shards, share: Share, index: Index, ask: Reload) -> Reloaded:
    """Leaves out the keys that this node lacks: in a moving slot, the other node may have them."""
    index.used_ms = shards.client.state.now_ms
    found = Reloaded()
    for key in filter(share.covers, ask.keys):
        fields = _counted_fields(shards, index, ask.sources, ask.loads_all, ask.dialect, key)
        if fields is not None:
            found.named[key], found.others[key] = fields
    return found


def reload(shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(Reload, message)
    index = index_of(shards, ask.context)
    origin = unpacked(Origin, decode(ask.origin)) if ask.origin else None
    if origin is None or version_of(index, share) in origin.versions:
        return packed(_loaded(shards, share, index, ask))
    context = with_settings_of(ask.context, origin.context)
    return packed(Reloaded(rows=on_share(_current_rows, shards, share, context, origin.argv, origin, ask)))


def _current_rows(
    client: Caller, catalog: Catalog, index: Index, argv: list[bytes], origin: Origin, ask: Reload
) -> dict[bytes, Row]:
    table, plan = (_matching if origin.fused is None else _fused)(client, catalog, index, origin, ask.keys)
    for step in plan.steps:
        if isinstance(step, SortAndLimit):
            step.require(client, table)  # the rows keep their places
        else:
            table = step.run(client, table)
    cursor = Cursor(table, ask.dialect, table.count, 0)
    sources = list(cursor.late_sources().values())
    load = partial(_counted_fields, shards_of(client), index, sources, table.loads_all, ask.dialect)
    return dict(zip(cursor.keys, cursor.rows(load), strict=True))


def _matching(
    client: Caller, catalog: Catalog, index: Index, origin: Origin, keys: list[bytes]
) -> tuple[Table, Plan]:
    options = QueryOptions(catalog)
    plan = Plan(origin.argv, options, client.rng.below)
    if origin.totals:
        own_statistics(index, origin.argv[2], options, origin.totals[0], plan.adds_scores, False)
    options.chosen_keys = keys
    result = run_query(client, index, origin.argv[2], options, plan.adds_scores)
    return matching_table(index, plan, result), plan


def _fused(
    client: Caller, catalog: Catalog, index: Index, origin: Origin, keys: list[bytes]
) -> tuple[Table, Plan]:
    """The keys that still match a subquery that found them. They keep their scores, which depend on their ranks."""
    request = HybridRequest(catalog, origin.argv, client.rng.below)
    fused = unpacked(Fused, origin.fused or {})
    matching: set[bytes] = set()
    for at, (argv, scores) in enumerate(zip(origin.subqueries, (fused.text, fused.vector), strict=True)):
        search = Search(client, catalog, index, argv, False)
        if origin.totals:
            search.prepare(origin.totals[at])
        matching.update(search.run([key for key in keys if key in scores]).keys())
    fused.keys = [key for key in keys if key in matching]
    return fused_table(index, request, fused), request.plan
