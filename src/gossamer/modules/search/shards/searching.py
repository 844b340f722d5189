"""FT.SEARCH across shards: sum the statistics, then merge the best hits of each shard.

Shards usually send their hits as finished rows of the reply. If those are large, if most would be discarded, or if the
scores depend on the best one, the coordinator chooses the keys first and then asks for their rows. If one of those has
changed its rank meanwhile, the page is chosen again by candidates.py, which writes cannot hold up.
"""

import math
from functools import partial
from operator import itemgetter
from typing import Any, Final, TypeAlias, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.engine.engine import Caller
from gossamer.modules.search.catalog import Catalog, catalog_of
from gossamer.modules.search.indexing.documents import key_order
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.query import (
    Result,
    collect_statistics,
    needs_statistics,
    parse_query,
    run_query,
)
from gossamer.modules.search.queries.statistics import Statistics, Totals, summed
from gossamer.modules.search.request import Request
from gossamer.modules.search.searching import Page, check_request, is_scored, write_head, write_tail
from gossamer.modules.search.shards.candidates import (
    FIRST_BYTES,
    Ask,
    Candidates,
    Part,
    choose,
    load_details,
    wanted_positions,
)
from gossamer.modules.search.shards.messages import packed, unpacked
from gossamer.modules.search.shards.serving import (
    Context,
    Writer,
    coordinate,
    on_share,
    open_for_query,
    shards_of,
)
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated_search, with_dialect
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.interfaces import MOVING, Message, OlderRelease, Retry
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

# The number and text to sort by, the key, the distance and score in a KNN query, and the row of the reply.
Hit: TypeAlias = tuple[float, bytes, bytes, float, float, bytes]

SPARE_ROWS_MAX: Final = 100  # that a shard sends beyond the size of a page
NORMALIZED: Final = b"BM25STD.NORM"
_ROWS: Final = "rows"  # the kind of details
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
        self.parts: list[Any] = []  # the shards' summaries

    def keys(self) -> list[bytes]:
        return [hit[2] for hit in self.hits]

    def numbers(self) -> list[Any]:
        """Each key with the number that it is sorted by."""
        return [(hit[2], hit[0]) for hit in self.hits]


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
    ranked.parts = parts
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
    answered = yield from gather_scored(query, b"hits", context, argv, (request.as_arrays, wants_rows, None))
    return page_of(answered[1], answered[0], request)


def page_of(parts: list[Any], sums: Totals | None, request: Request) -> Ranked:
    """The hits of the requested page, in order."""
    ranked = merged(parts, sums, request.options)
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


def _is_as_near(one: float, other: float) -> bool:
    """An HNSW graph and a scan of the chosen keys round a distance differently."""
    return one == other or abs(one - other) <= 1e-6 + 1e-5 * abs(one)


def _completed(
    query: Query, context: Context, argv: list[bytes], request: Request, ranked: Ranked, by_distance: bool
) -> Steps[Any]:
    """The count and the rows of a page whose hits lack some of their rows."""
    nodes = query.answered
    lacking = [hit for hit in ranked.hits if not hit[5]]
    keys = [hit[2] for hit in lacking]
    parts = yield from query.gather(b"hits", (context, argv, ranked.totals, request.as_arrays, True, keys))
    found = {hit[2]: hit for part in parts for hit in part[3]}
    has_changed = has_moved = False
    for hit in lacking:
        now = found.get(hit[2])
        if now is None or not (by_distance or _ranks_alike(hit, now)):
            has_changed = True
        elif not (_is_as_near(hit[3], now[3]) and (_ranks_alike(hit, now) or _is_as_near(hit[0], now[0]))):
            has_moved = True
    if has_changed or has_moved:
        ask = Ask(context, argv, request.as_arrays, [ranked.totals], _positions(nodes, ranked))
        try:
            chosen = yield from choose(query, b"search", ask, partial(_chosen_rows, request))
            return chosen
        except OlderRelease:
            if has_changed:
                raise Retry(MOVING, b"TRYAGAIN The documents of this page keep changing") from None
    return ranked.count, [hit[5] or found[hit[2]][5] for hit in ranked.hits]


def _positions(nodes: list[bytes], ranked: Ranked) -> dict[bytes, dict[str, list[int]]]:
    """Where the page is among each node's hits."""
    keys = set(ranked.keys())
    positions: dict[bytes, dict[str, list[int]]] = {}
    for number, node in enumerate(nodes):
        positions[node] = {_ROWS: [at for at, hit in enumerate(ranked.parts[number][3]) if hit[2] in keys]}
    return positions


def _chosen_rows(request: Request, candidates: Candidates) -> Any:
    ranked = page_of([part.ranks for part in candidates.parts], None, request)
    return ranked.count, candidates.details(_ROWS, ranked.keys())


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
    count = ranked.count
    if b"" in rows:
        by_distance = request.sort_by is not None and request.sort_by not in opened[0].schema.by_name
        completed = yield from _completed(query, context, argv, request, ranked, by_distance)
        count, rows = completed
    return partial(_write, client, request, count, rows, query.warnings())


def _write(client: Caller, request: Request, count: int, rows: list[bytes], warnings: list[bytes]) -> None:
    write_head(client.reply, request, count, len(rows))
    for row in rows:
        client.reply.raw(row)
    write_tail(client.reply, request, warnings)


# -- on each shard ------------------------------------------------------------------------------------------


def _version_mark(index: Index) -> bytes:
    """A name among the sizes, by which a shard recognizes that the sums include its present state."""
    return b"=%d" % int(index.version)


def own_statistics(
    index: Index, text: bytes, options: QueryOptions, totals: Totals | None, scored: bool, explains: bool
) -> list[Totals] | None:
    """Prepare a query. Returns the answer for gather_scored() if the statistics must be summed first."""
    if totals is not None:
        statistics = Statistics(totals, False)
        statistics.is_outdated = _version_mark(index) not in statistics.sizes
        if statistics.count == 0:
            statistics.count = index.documents.count - index.documents.hidden_count
        options.statistics = statistics
        return None
    # With slop, the order of an intersection's children decides between words at the same position.
    has_slop = options.slop >= 0 or text.lower().find(b"slop") >= 0
    if scored or has_slop:
        node = parse_query(index, text, options)
        # An explanation has parts that add nothing.
        if has_slop or explains or needs_statistics(node, options):
            own = collect_statistics(index, node, options)
            own[2][_version_mark(index)] = 1
            return [own]
    return None


def summary(result: Result, hits: list[Hit]) -> tuple[int, int, float, list[Hit]]:
    """A shard's part for merged(): its count, K or -1, its best score before BM25STD.NORM divides, and its hits."""
    best = 0.0
    if result.planner.options.scorer == NORMALIZED:
        for at in range(result.hits.count):
            best = max(best, result.hits.scores[at])
    return int(result.count), int(result.neighbours), best, hits


@final
class Found:
    """A shard's hits, in order."""

    def __init__(self, client: Caller, page: Page) -> None:
        self.client: Caller = client
        self.page: Page = page
        self.order: vec[i64] = page.order()

    def keys(self) -> list[bytes]:
        page = self.page
        keys: list[bytes] = []
        for at in self.order:
            keys.append(page.index.documents.keys[page.result.hits.docs[at]])
        return keys

    def row(self, position: i64) -> bytes:
        out = self.client.reply.out
        out.truncate(0)
        self.page.result.planner.budget.spend(len(self.page.request.returned) * 10)
        self.page.write_row(self.order[position])
        return out.getvalue()

    def all_rows(self) -> list[bytes]:
        shards = shards_of(self.client)
        rows: list[bytes] = []
        while len(rows) < len(self.order):
            rows.append(shards.counted(self.row(len(rows))))
        return rows

    def first_rows(self) -> list[bytes]:
        """As many rows as are worth sending before it is known which are on the page."""
        rows: list[bytes] = []
        size = 0
        while len(rows) < len(self.order):
            try:
                row = self.row(len(rows))
            except CommandError:
                break  # if the row is on the page, the coordinator asks again and gets the error
            size += len(row)
            if size > FIRST_BYTES:
                break
            rows.append(row)
        return rows

    def summary(self, rows: list[bytes]) -> object:
        """`rows` are those of the first hits."""
        page = self.page
        result = page.result
        hits: list[Hit] = []
        for at in self.order:
            doc = result.hits.docs[at]
            text = page.ranking.texts[at] if page.ranking.texts else b""
            distance = result.planner.nearest[doc] if result.is_knn else 0.0
            key = page.index.documents.keys[doc]
            row = rows[len(hits)] if len(hits) < len(rows) else b""
            hits.append((page.ranking.numbers[at], text, key, distance, result.hits.scores[at], row))
        self.client.reply.renew()
        return summary(result, hits)


@final
class Search:
    """One FT.SEARCH on a shard."""

    def __init__(
        self, client: Caller, catalog: Catalog, index: Index, argv: list[bytes], as_arrays: bool
    ) -> None:
        request = Request(catalog)
        request.as_arrays = as_arrays
        request.parse(argv)
        self.client: Caller = client
        self.index: Index = index
        self.text: bytes = argv[2]
        self.request: Request = request
        self.scored: bool = is_scored(request)

    def prepare(self, totals: Totals | None) -> list[Totals] | None:
        """See own_statistics()."""
        request = self.request
        return own_statistics(
            self.index, self.text, request.options, totals, self.scored, request.explain_scores
        )

    def run(self, keys: list[bytes] | None) -> Found:
        """The hits that can be on the page, among these keys or all."""
        request = self.request
        request.options.chosen_keys = keys
        result = run_query(self.client, self.index, self.text, request.options, self.scored)
        if request.count:
            request.count = result.neighbours if result.is_knn else request.offset + request.count
        request.offset = 0
        return Found(self.client, Page(self.client, self.index, request, result))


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
    own = Search(client, catalog, index, argv, as_arrays)
    statistics = own.prepare(totals)
    if statistics is not None:
        return statistics
    page_rows = own.request.count
    found = own.run(keys)
    if wants_rows and keys is not None:
        return found.summary(found.all_rows())
    is_final = not own.scored or own.request.options.scorer != NORMALIZED
    if wants_rows and is_final and own.request.count - page_rows <= SPARE_ROWS_MAX:
        return found.summary(found.first_rows())
    return found.summary([])


def _candidates(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: Ask) -> Part:
    own = Search(client, catalog, index, argv, ask.as_arrays)
    for totals in ask.totals or []:
        own.prepare(totals)
    found = own.run(None)
    keys = found.keys()
    shards = shards_of(client)
    rows = load_details(shards, ask, keys, wanted_positions(shards, ask, _ROWS), found.row)
    return Part(keys=keys, ranks=found.summary([]), details={_ROWS: rows})


def find_candidates(shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(Ask, message)
    return packed(on_share(_candidates, shards, share, ask.context, ask.argv, ask))


search: Final = partial(coordinate, search_steps)
find_hits: Final = partial(on_share, _hits)
