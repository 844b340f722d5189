"""FT.SEARCH across shards: sum the statistics, then merge the best hits of each shard.

Shards usually send their hits as finished rows of the reply. If those are large, if most would be discarded, or if the
scores depend on the best one, the coordinator chooses the keys first and then asks for their rows. If one of those has
changed its rank meanwhile, the page is chosen again by candidates.py, which writes cannot hold up.
"""

import math
from functools import partial
from operator import attrgetter
from typing import Any, Final, final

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
from gossamer.modules.search.shards.messages import FindHits, Hits, packed, unpacked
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
from gossamer.modules.shards.interfaces import OlderRelease, Retry
from gossamer.modules.shards.messages import MOVING, Message
from gossamer.modules.shards.query import Query
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import Steps

SPARE_ROWS_MAX: Final = 100  # that a shard sends beyond the size of a page
NORMALIZED: Final = b"BM25STD.NORM"
_ROWS: Final = "rows"  # the kind of details
_BY_NUMBER: Final = attrgetter("number")
_BY_ORDER: Final = attrgetter("number", "text")
_BY_DISTANCE: Final = attrgetter("distance")


@final
class Hit:
    """One row of Hits (messages.py)."""

    def __init__(self, key: bytes) -> None:
        self.key: bytes = key
        self.number: float = 0.0
        self.text: bytes = b""
        self.distance: float = 0.0
        self.score: float = 0.0
        self.row: bytes = b""


def _hits_in(part: Hits) -> list[Hit]:
    hits = [Hit(key) for key in part.keys]
    for at, number in enumerate(part.numbers):
        hits[at].number = number
    for at, text in enumerate(part.texts):
        hits[at].text = text
    for at, distance in enumerate(part.distances):
        hits[at].distance = distance
    for at, score in enumerate(part.scores):
        hits[at].score = score
    for at, row in enumerate(part.rows):
        hits[at].row = row
    return hits


@final
class Ranked:
    """The merged hits of a query."""

    def __init__(self, totals: Totals | None) -> None:
        self.totals: Totals | None = totals
        self.count: int = 0
        self.hits: list[Hit] = []
        self.keys_by_shard: list[list[bytes]] = []  # of all hits that were sent

    def keys(self) -> list[bytes]:
        return [hit.key for hit in self.hits]

    def numbers(self) -> list[Any]:
        """Each key with the number that it is sorted by."""
        return [(hit.key, hit.number) for hit in self.hits]


# -- on the coordinator -------------------------------------------------------------------------------------


def gather_scored(query: Query, operation: bytes, ask: Any) -> Steps[list[Message]]:
    """The shards' answers to a query. If they first answer with statistics, this sets the sums as `ask.totals`."""
    parts = yield from query.gather(operation, packed(ask))
    if parts[0].get("statistics") is None:
        return parts
    ask.totals = summed([part["statistics"] for part in parts])
    return (yield from query.gather(operation, packed(ask)))


def _by_key(hits: list[Hit]) -> list[Hit]:
    return [hits[at] for at in key_order([hit.key for hit in hits])]


def merged(parts: list[Message], totals: Totals | None, options: QueryOptions) -> Ranked:
    """Those of a KNN query are nearest first. For BM25STD.NORM, the best score is added to the totals."""
    ranked = Ranked(totals)
    best = 0.0
    neighbours = -1
    for message in parts:
        part = unpacked(Hits, message)
        neighbours = part.neighbours
        ranked.count += part.count
        best = max(best, part.best)
        ranked.hits += _hits_in(part)
        ranked.keys_by_shard.append(part.keys)
    if neighbours >= 0:
        ranked.count = min(ranked.count, neighbours)
        ranked.hits = sorted(_by_key(ranked.hits), key=_BY_DISTANCE)[:neighbours]
        best = max([hit.score for hit in ranked.hits], default=0.0)
    if totals is not None and options.scorer == NORMALIZED and best > 0.0:
        statistics = Statistics(totals, False)
        statistics.best = best
        ranked.totals = statistics.totals()
    return ranked


def rank(
    query: Query, context: Context, argv: list[bytes], request: Request, wants_rows: bool
) -> Steps[Ranked]:
    ask = FindHits(context, argv, as_arrays=request.as_arrays, wants_rows=wants_rows)
    parts = yield from gather_scored(query, b"hits", ask)
    return page_of(parts, ask.totals, request)


def page_of(parts: list[Message], sums: Totals | None, request: Request) -> Ranked:
    """The hits of the requested page, in order."""
    ranked = merged(parts, sums, request.options)
    hits = _by_key(ranked.hits)
    present = [hit for hit in hits if not math.isnan(hit.number)]
    absent = [hit for hit in hits if math.isnan(hit.number)]
    if request.sort_by is None:
        totals = ranked.totals
        if totals is not None:
            best = Statistics(totals, False).best
            for hit in present:
                hit.number /= best
        present.sort(key=_BY_NUMBER, reverse=True)
    else:
        present.sort(key=_BY_ORDER)
        if request.descending:  # ties are reversed too
            present.reverse()
            absent.reverse()
    ranked.hits = (present + absent)[int(request.offset) : int(request.offset + request.count)]
    return ranked


def _ranks_alike(one: Hit, other: Hit) -> bool:
    is_same = one.number == other.number or (math.isnan(one.number) and math.isnan(other.number))
    return is_same and one.text == other.text


def _is_as_near(one: float, other: float) -> bool:
    """An HNSW graph and a scan of the chosen keys round a distance differently."""
    return one == other or abs(one - other) <= 1e-6 + 1e-5 * abs(one)


def _completed(
    query: Query, context: Context, argv: list[bytes], request: Request, ranked: Ranked, by_distance: bool
) -> Steps[Any]:
    """The count and the rows of a page whose hits lack some of their rows."""
    nodes = query.answered
    lacking = [hit for hit in ranked.hits if not hit.row]
    keys = [hit.key for hit in lacking]
    again = FindHits(context, argv, ranked.totals, request.as_arrays, wants_rows=True, keys=keys)
    parts = yield from query.gather(b"hits", packed(again))
    found = {hit.key: hit for part in parts for hit in _hits_in(unpacked(Hits, part))}
    has_changed = has_moved = False
    for hit in lacking:
        now = found.get(hit.key)
        if now is None or not (by_distance or _ranks_alike(hit, now)):
            has_changed = True
        elif not (
            _is_as_near(hit.distance, now.distance)
            and (_ranks_alike(hit, now) or _is_as_near(hit.number, now.number))
        ):
            has_moved = True
    if has_changed or has_moved:
        ask = Ask(context, argv, request.as_arrays, [ranked.totals], _positions(nodes, ranked))
        try:
            chosen = yield from choose(query, b"search", ask, partial(_chosen_rows, request))
            return chosen
        except OlderRelease:
            if has_changed:
                raise Retry(MOVING, b"TRYAGAIN The documents of this page keep changing") from None
    return ranked.count, [hit.row or found[hit.key].row for hit in ranked.hits]


def _positions(nodes: list[bytes], ranked: Ranked) -> dict[bytes, dict[str, list[int]]]:
    """Where the page is among each node's hits."""
    keys = set(ranked.keys())
    positions: dict[bytes, dict[str, list[int]]] = {}
    for number, node in enumerate(nodes):
        positions[node] = {_ROWS: [at for at, key in enumerate(ranked.keys_by_shard[number]) if key in keys]}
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
    rows = [hit.row for hit in ranked.hits]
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
) -> Totals | None:
    """Prepare a query. Returns this shard's statistics if they must be summed first."""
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
            own.sizes[_version_mark(index)] = 1
            return own.totals()
    return None


def summary(result: Result) -> Hits:
    """A shard's part for merged(), still without hits."""
    best = 0.0
    if result.planner.options.scorer == NORMALIZED:
        for at in range(result.hits.count):
            best = max(best, result.hits.scores[at])
    return Hits(count=int(result.count), neighbours=int(result.neighbours), best=best)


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

    def summary(self, rows: list[bytes]) -> Message:
        """`rows` are those of the first hits."""
        page = self.page
        result = page.result
        numbers: list[float] = []
        texts: list[bytes] = []
        distances: list[float] = []
        scores: list[float] = []
        for at in self.order:
            numbers.append(page.ranking.numbers[at])
            scores.append(result.hits.scores[at])
            if page.ranking.texts:
                texts.append(page.ranking.texts[at])
            if result.is_knn:
                distances.append(result.planner.nearest[result.hits.docs[at]])
        hits = summary(result)
        hits.keys = self.keys()
        hits.numbers = numbers
        hits.texts = texts
        hits.distances = distances
        hits.scores = scores
        hits.rows = rows
        self.client.reply.renew()
        return packed(hits)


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

    def prepare(self, totals: Totals | None) -> Totals | None:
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


def _hits(client: Caller, catalog: Catalog, index: Index, argv: list[bytes], ask: FindHits) -> Message:
    own = Search(client, catalog, index, argv, ask.as_arrays)
    statistics = own.prepare(ask.totals)
    if statistics is not None:
        return {"statistics": statistics}
    page_rows = own.request.count
    found = own.run(ask.keys)
    if ask.wants_rows and ask.keys is not None:
        return found.summary(found.all_rows())
    is_final = not own.scored or own.request.options.scorer != NORMALIZED
    if ask.wants_rows and is_final and own.request.count - page_rows <= SPARE_ROWS_MAX:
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


def find_hits(shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(FindHits, message)
    return on_share(_hits, shards, share, ask.context, ask.argv, ask)


def find_candidates(shards: Shards, share: Share, message: Message) -> Message:
    ask = unpacked(Ask, message)
    return packed(on_share(_candidates, shards, share, ask.context, ask.argv, ask))


search: Final = partial(coordinate, search_steps)
