"""Running a query, for FT.SEARCH and FT.AGGREGATE."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.session import Session
from gossamer.modules.search.indexing.documents import ID_MASK, Documents, Hits, key_order
from gossamer.modules.search.indexing.fields import FieldIndex
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.operators import GivenDocuments, Operator
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.parser import Parser
from gossamer.modules.search.queries.planner import Planner
from gossamer.modules.search.queries.scoring import BM25, BM25STD_NORM, HAMMING, SCORERS, UNSCORED, hamming
from gossamer.modules.search.queries.statistics import Statistics
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.results.loading import load_payload
from gossamer.modules.search.schema import VECTOR

__all__: Final = [
    "QueryOptions",
    "Result",
    "collect_statistics",
    "needs_statistics",
    "parse_query",
    "run_query",
]


@final
class Result:
    def __init__(self, planner: Planner, root: Operator, hits: Hits, is_knn: bool) -> None:
        self.planner: Planner = planner
        self.root: Operator = root  # for a KNN query, this is its filter
        self.hits: Hits = hits
        self.count: i64 = hits.count
        self.is_knn: bool = is_knn
        self.neighbours: i64 = -1  # the K of a KNN query
        self.distances: dict[bytes, dict[int, float]] = planner.distances
        # TFIDF and BM25 divide a score by how far apart the query's words are in the document. If set, this operator's
        # distance() gives that number, and `hits.scores` are not divided yet. Unrelated to the vector `distances`.
        self.divisor: Operator | None = None
        if planner.scorer.uses_distance and root.has_distance() and not is_knn:
            self.divisor = root

    def score(self, at: i64) -> float:
        score = self.hits.scores[at]
        return score if self.divisor is None else score / float(self.divisor.distance(self.hits.docs[at]))

    def in_order(self) -> tuple[list[int], list[float]]:
        """Documents and scores in the order of indexing, or of keys in a cluster; for a KNN query nearest first."""
        hits = self.hits
        documents = self.root.documents
        docs = [int(hits.docs[at]) for at in range(hits.count)]
        if not self.is_knn and documents.common_bytes >= 0:
            docs = [docs[at] for at in key_order([documents.keys[doc] for doc in docs])]
        elif not self.is_knn:
            docs = [stamp & ID_MASK for stamp in sorted([int(documents.stamps[doc]) for doc in docs])]
        documents.mark(hits)
        return docs, [self.score(documents.position_in(hits, doc)) for doc in docs]


def parse_query(index: Index, text: bytes, options: QueryOptions) -> QueryNode:
    stopwords: set[bytes] = set() if options.no_stopwords else index.schema.stop_terms
    parser = Parser(text, options.dialect, options.params, stopwords)
    parser.language = options.language or index.schema.language
    parser.classes = index.classes()
    return parser.parse()


def _plan(planner: Planner, node: QueryNode) -> Operator:
    options = planner.options
    scope = planner.whole_scope()
    operators = [planner.plan(node, scope, 1.0)]
    for extra in options.filters:
        operators.append(planner.plan(extra, scope, 1.0))
    if options.in_keys is not None:
        ids = planner.index.documents.ids
        docs = {ids[key] for key in options.in_keys if key in ids}
        operators.append(planner.sized(GivenDocuments(planner.scorer, planner.budget, b"ID-LIST", docs)))
    return planner.intersection(operators, -1, False)


def _matches(planner: Planner, root: Operator, now_ms: i64) -> Hits:
    documents = root.documents
    keys = planner.options.chosen_keys
    if keys is None:
        return documents.visible(root.run(None), now_ms)
    chosen = Hits(len(keys))
    for key in keys:
        if key in documents.ids:
            chosen.add(documents.ids[key], 0.0)
    return documents.visible(root.run(chosen), now_ms)


def _knn(
    part: FieldIndex, node: QueryNode, among: Hits | None, documents: Documents
) -> tuple[list[int], list[float]]:
    """The nearest documents and their distances. In a cluster, the key decides between equal distances."""
    candidates = None if among is None else among.docs[: among.count]
    count = int(node.count)
    by_key = documents.common_bytes >= 0 and 0 < count < 2**62
    asked = count + 1 if by_key else count
    while True:
        docs, distances = part.plugin.knn(node.words[1], asked, candidates, node.attributes)
        if not by_key:
            return docs, distances
        if len(docs) < asked or distances[-1] != distances[count - 1]:
            break
        asked *= 4
    order = sorted(key_order([documents.keys[doc] for doc in docs]), key=distances.__getitem__)[:count]
    return [docs[at] for at in order], [distances[at] for at in order]


def _nearest(planner: Planner, node: QueryNode, root: Operator, now_ms: i64) -> Hits:
    documents = root.documents
    part = planner.part(node.text, VECTOR)
    docs: list[int] = []
    distances: list[float] = []
    candidates: Hits | None = None
    if part is not None:
        unfiltered = root.kind == b"WILDCARD"
        takes_any = unfiltered and planner.options.chosen_keys is None
        if takes_any:
            docs, distances = _knn(part, node, None, documents)
        if not takes_any or any(
            0 < documents.deadlines[doc] < now_ms or documents.is_hidden(doc) for doc in docs
        ):
            allowed = _matches(planner, root, now_ms)
            docs, distances = _knn(part, node, allowed, documents)
            candidates = None if unfiltered else allowed
    planner.yield_distances(node, docs, distances)
    if documents.common_bytes >= 0:
        planner.nearest = {doc: distances[at] for at, doc in enumerate(docs)}
    hits = Hits(len(docs))
    for doc in docs:
        hits.add(doc, 0.0)
    return hits if candidates is None else documents.intersect(candidates, hits)


def needs_statistics(node: QueryNode, options: QueryOptions) -> bool:
    """Whether a document's score can depend on the other documents. Not if one filter decides the matches."""
    kind = SCORERS[options.scorer]
    if options.filters or options.in_keys is not None or kind == BM25 or kind == BM25STD_NORM:
        return True
    if node.kind == syntax.KNN and node.children[0].kind == syntax.ALL:
        return False
    leaf = node.children[0] if node.kind == syntax.KNN else node
    return leaf.kind != syntax.RANGE and leaf.kind != syntax.CIRCLE


def collect_statistics(index: Index, node: QueryNode, options: QueryOptions) -> Statistics:
    """What the visible documents add to the statistics that a query's scores depend on."""
    documents = index.documents
    statistics = Statistics({}, True)
    statistics.count = documents.count - documents.hidden_count
    statistics.length = documents.total_length - documents.hidden_length
    options.statistics = statistics
    _plan(Planner(index, options, UNSCORED), node.children[0] if node.kind == syntax.KNN else node)
    return statistics


def run_query(session: Session, index: Index, text: bytes, options: QueryOptions, scored: bool) -> Result:
    node = parse_query(index, text, options)
    index.dialects.add(options.dialect)
    planner = Planner(index, options, SCORERS[options.scorer] if scored else UNSCORED)
    is_knn = node.kind == syntax.KNN
    root = _plan(planner, node.children[0] if is_knn else node)
    now_ms: i64 = session.state.now_ms
    hits = _nearest(planner, node, root, now_ms) if is_knn else _matches(planner, root, now_ms)
    if planner.scorer.kind == HAMMING:
        planner.budget.spend(100 * hits.count)
        for at in range(hits.count):
            hits.scores[at] = hamming(load_payload(session, index, hits.docs[at]), options.payload)
    else:
        planner.scorer.finish(hits, options.tanh_factor)
    result = Result(planner, root, hits, is_knn)
    result.neighbours = node.count if is_knn else i64(-1)
    if options.profiled is not None:
        options.profiled.append(result)
    return result
