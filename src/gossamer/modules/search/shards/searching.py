"""FT.SEARCH across shards: sum the statistics, then merge the best hits of each shard.

Shards usually send their hits as finished rows of the reply. If most of those would be discarded, or the scores depend
on the best one, the coordinator chooses the keys first and then asks for their rows.
"""

import math
from functools import partial
from operator import itemgetter
from typing import Any, Final, TypeAlias, final

from gossamer.base.errors import CommandError
from gossamer.engine.engine import Caller
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.documents import key_order
from gossamer.modules.search.index import Index
from gossamer.modules.search.options import QueryOptions
from gossamer.modules.search.query import Result, collect_statistics, needs_statistics, parse_query, run_query
from gossamer.modules.search.request import Request
from gossamer.modules.search.searching import Page, check_request, is_scored, write_head, write_tail
from gossamer.modules.search.shards.serving import Context, Writer, coordinate, on_share, open_for_query
from gossamer.modules.search.statistics import Statistics, Totals, summed
from gossamer.modules.search.valkey_clients import expects_valkey
from gossamer.modules.search.valkey_queries import translated_search, with_dialect
from gossamer.modules.shards.interfaces import MOVING, Retry
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.tasks import Steps

# The number and text to sort by, the key, the distance and score in a KNN query, and the row of the reply.
Hit: TypeAlias = tuple[float, bytes, bytes, float, float, bytes]

SPARE_ROWS_MAX: Final = 100  # that a shard sends beyond the size of a page
NORMALIZED: Final = b"BM25STD.NORM"
_BY_NUMBER: Final = itemgetter(0)
_BY_ORDER: Final = itemgetter(0, 1)
_BY_DISTANCE: Final = itemgetter(3)


@final
class Ranked:
    """The merged hits of a query."""

    def __init__(self, totals: Totals | None) -> None:
        self.totals: Totals | None = totals
        self.count: int = 0
        self.hits: list[Any] = []  # each is a Hit; compiled code would copy a typed tuple at every use


# -- on the coordinator -------------------------------------------------------------------------------------


def gather_scored(
    query: Query, operation: bytes, context: Context, argv: list[bytes], options: tuple[Any, ...]
) -> Steps[tuple[Totals | None, list[Any]]]:
    """The shards' answers to a query. If it needs statistics, they first answer with those."""
    parts = yield from query.gather(operation, (context, argv, None) + options)
    if not isinstance(parts[0], list):
        return None, parts
    totals = summed([part[0] for part in parts])
    return totals, (yield from query.gather(operation, (context, argv, totals) + options))


def _by_key(hits: list[Any]) -> list[Any]:
    return [hits[at] for at in key_order([hit[2] for hit in hits])]


def merged(parts: list[Any], totals: Totals | None, options: QueryOptions) -> Ranked:
    """Those of a KNN query are nearest first. For BM25STD.NORM, the best score is added to the totals."""
    ranked = Ranked(totals)
    best = 0.0
    neighbours: int = parts[0][1]
    for part in parts:
        ranked.count += part[0]
        best = max(best, part[2])
        ranked.hits += part[3]
    if neighbours >= 0:
        ranked.count = min(ranked.count, neighbours)
        ranked.hits = sorted(_by_key(ranked.hits), key=_BY_DISTANCE)[:neighbours]
        best = max([hit[4] for hit in ranked.hits], default=0.0)
    if totals is not None and options.scorer == NORMALIZED and best > 0.0:
        ranked.totals = (totals[0], totals[1], totals[2], totals[3], best)
    return ranked


def rank(
    query: Query, context: Context, argv: list[bytes], request: Request, wants_rows: bool
) -> Steps[Ranked]:
    """The hits of the requested page, in order."""
    answered = yield from gather_scored(query, b"hits", context, argv, (request.as_arrays, wants_rows, None))
    ranked = merged(answered[1], answered[0], request.options)
    hits = _by_key(ranked.hits)
    present = [hit for hit in hits if not math.isnan(hit[0])]
    absent = [hit for hit in hits if math.isnan(hit[0])]
    if request.sort_by is None:
        totals = ranked.totals
        if totals is not None and totals[4] != 1.0:
            present = [(hit[0] / totals[4], hit[1], hit[2], hit[3], hit[4], hit[5]) for hit in present]
        present.sort(key=_BY_NUMBER, reverse=True)
    else:
        present.sort(key=_BY_ORDER)
        if request.descending:  # ties are reversed too
            present.reverse()
            absent.reverse()
    ranked.hits = (present + absent)[int(request.offset) : int(request.offset + request.count)]
    return ranked


def _ranks_alike(one: Hit, other: Hit) -> bool:
    return (one[0] == other[0] or (math.isnan(one[0]) and math.isnan(other[0]))) and one[1] == other[1]


def search_steps(query: Query, client: Caller, argv: list[bytes]) -> Steps[Writer]:
    catalog = catalog_of(client)
    request = Request(catalog)
    request.as_arrays = expects_valkey(client)
    if request.as_arrays:
        argv = with_dialect(catalog, argv)
    request.parse(argv)
    opened = yield from open_for_query(query, client, argv, 1, [])
    context = opened[1]
    check_request(opened[0], request)
    if request.as_arrays:
        argv = translated_search(opened[0].schema, argv, request)
    query.allow_partial(request.options.allows_partial, client.reply.protocol == 3 and not request.as_arrays)
    ranked = yield from rank(query, context, argv, request, True)
    rows = [hit[5] for hit in ranked.hits]
    if b"" in rows:
        keys = [hit[2] for hit in ranked.hits]
        parts = yield from query.gather(
            b"hits", (context, argv, ranked.totals, request.as_arrays, True, keys)
        )
        found = {hit[2]: hit for part in parts for hit in part[3]}
        # Vector distances are not compared: an HNSW graph and a scan of the chosen keys round them differently.
        by_distance = request.sort_by is not None and request.sort_by not in opened[0].schema.by_name
        for hit in ranked.hits:
            if hit[2] not in found or not (by_distance or _ranks_alike(hit, found[hit[2]])):
                raise Retry(MOVING, b"TRYAGAIN The documents of this page keep changing")
        rows = [found[key][5] for key in keys]
    return partial(_write, client, request, ranked.count, rows, query.warnings())


def _write(client: Caller, request: Request, count: int, rows: list[bytes], warnings: list[bytes]) -> None:
    write_head(client.reply, request, count, len(rows))
    for row in rows:
        client.reply.raw(row)
    write_tail(client.reply, request, warnings)


# -- on each shard ------------------------------------------------------------------------------------------


def own_statistics(
    index: Index, text: bytes, options: QueryOptions, totals: Totals | None, scored: bool, explains: bool
) -> list[Totals] | None:
    """Prepare a query. Returns the answer for gather_scored() if the statistics must be summed first."""
    if totals is not None:
        options.statistics = Statistics(totals, False)
        return None
    # With slop, the order of an intersection's children decides between words at the same position.
    has_slop = options.slop >= 0 or text.lower().find(b"slop") >= 0
    if scored or has_slop:
        node = parse_query(index, text, options)
        # An explanation has parts that add nothing.
        if has_slop or explains or needs_statistics(node, options):
            return [collect_statistics(index, node, options)]
    return None


def summary(result: Result, hits: list[Hit]) -> tuple[int, int, float, list[Hit]]:
    """A shard's part for merged(): its count, K or -1, its best score before BM25STD.NORM divides, and its hits."""
    best = 0.0
    if result.planner.options.scorer == NORMALIZED:
        for at in range(result.hits.count):
            best = max(best, result.hits.scores[at])
    return int(result.count), int(result.neighbours), best, hits


def _hits(
    client: Caller,
    catalog: Catalog,
    index: Index,
    argv: list[bytes],
    totals: Totals | None,
    as_arrays: bool,
    wants_rows: bool,
    keys: list[bytes] | None,
) -> object:
    request = Request(catalog)
    request.as_arrays = as_arrays
    request.parse(argv)
    scored = is_scored(request)
    statistics = own_statistics(index, argv[2], request.options, totals, scored, request.explain_scores)
    if statistics is not None:
        return statistics
    request.options.chosen_keys = keys
    result = run_query(client, index, argv[2], request.options, scored)
    page_rows = request.count
    if page_rows:
        request.count = result.neighbours if result.is_knn else request.offset + page_rows
    request.offset = 0
    if keys is None:
        is_final = not scored or request.options.scorer != NORMALIZED
        wants_rows = wants_rows and is_final and request.count - page_rows <= SPARE_ROWS_MAX
    page = Page(client, index, request, result)
    order = page.order()
    result.planner.budget.spend(len(order) * len(request.returned) * 10 if wants_rows else 0)
    hits: list[Hit] = []
    out = client.reply.out
    for at in order:
        doc = result.hits.docs[at]
        out.truncate(0)
        if wants_rows:
            try:
                page.write_row(at)
            except CommandError:
                if keys is not None:
                    raise
                wants_rows = False  # if the row is on the page, the coordinator asks again and gets the error
                out.truncate(0)
        text = page.ranking.texts[at] if page.ranking.texts else b""
        distance = result.planner.nearest[doc] if result.is_knn else 0.0
        key = index.documents.keys[doc]
        hits.append((page.ranking.numbers[at], text, key, distance, result.hits.scores[at], out.getvalue()))
    client.reply.renew()
    return summary(result, hits)


search: Final = partial(coordinate, search_steps)
find_hits: Final = partial(on_share, _hits)
