"""Running a query, for FT.SEARCH and FT.AGGREGATE."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.session import Session
from gossamer.modules.search import syntax
from gossamer.modules.search.documents import ID_MASK, Hits
from gossamer.modules.search.index import Index
from gossamer.modules.search.loading import load_payload
from gossamer.modules.search.operators import GivenDocuments, Operator
from gossamer.modules.search.options import QueryOptions
from gossamer.modules.search.parser import Parser
from gossamer.modules.search.planner import Planner
from gossamer.modules.search.schema import VECTOR
from gossamer.modules.search.scoring import HAMMING, SCORERS, UNSCORED, hamming
from gossamer.modules.search.syntax import QueryNode

__all__: Final = ["QueryOptions", "Result", "parse_query", "run_query"]


@final
class Result:
    def __init__(self, planner: Planner, root: Operator, hits: Hits, is_knn: bool) -> None:
        self.planner: Planner = planner
        self.root: Operator = root  # for a KNN query, this is its filter
        self.hits: Hits = hits
        self.count: i64 = hits.count
        self.is_knn: bool = is_knn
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
        """Documents and scores in the order of indexing; those of a KNN query nearest first."""
        hits = self.hits
        documents = self.root.documents
        docs = [int(hits.docs[at]) for at in range(hits.count)]
        if not self.is_knn:
            docs = [stamp & ID_MASK for stamp in sorted([int(documents.stamps[doc]) for doc in docs])]
        documents.mark(hits)
        return docs, [self.score(documents.position_in(hits, doc)) for doc in docs]


def parse_query(index: Index, text: bytes, options: QueryOptions) -> QueryNode:
    stopwords: set[bytes] = set() if options.no_stopwords else index.schema.stop_terms
    parser = Parser(text, options.dialect, options.params, stopwords)
    parser.language = options.language or index.schema.language
    parser.splits_lines = index.splits_lines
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
        operators.append(GivenDocuments(planner.scorer, planner.budget, b"ID-LIST", docs))
    return planner.intersection(operators, -1, False)


def _nearest(planner: Planner, node: QueryNode, root: Operator, now_ms: i64) -> Hits:
    documents = root.documents
    part = planner.part(node.text, VECTOR)
    docs: list[int] = []
    distances: list[float] = []
    candidates: Hits | None = None
    if part is not None:
        unfiltered = root.kind == b"WILDCARD"
        if unfiltered:
            docs, distances = part.plugin.knn(node.words[1], node.count, None, node.attributes)
        if not unfiltered or any(0 < documents.deadlines[doc] < now_ms for doc in docs):
            allowed = documents.unexpired(root.run(None), now_ms)
            docs, distances = part.plugin.knn(
                node.words[1], node.count, allowed.docs[: allowed.count], node.attributes
            )
            candidates = None if unfiltered else allowed
    planner.yield_distances(node, docs, distances)
    hits = Hits(len(docs))
    for doc in docs:
        hits.add(doc, 0.0)
    return hits if candidates is None else documents.intersect(candidates, hits)


def run_query(session: Session, index: Index, text: bytes, options: QueryOptions, scored: bool) -> Result:
    node = parse_query(index, text, options)
    index.dialects.add(options.dialect)
    planner = Planner(index, options, SCORERS[options.scorer] if scored else UNSCORED)
    is_knn = node.kind == syntax.KNN
    root = _plan(planner, node.children[0] if is_knn else node)
    now_ms: i64 = session.state.now_ms
    hits = (
        _nearest(planner, node, root, now_ms) if is_knn else index.documents.unexpired(root.run(None), now_ms)
    )
    if planner.scorer.kind == HAMMING:
        planner.budget.spend(100 * hits.count)
        for at in range(hits.count):
            hits.scores[at] = hamming(load_payload(session, index, hits.docs[at]), options.payload)
    else:
        planner.scorer.finish(hits, options.tanh_factor)
    result = Result(planner, root, hits, is_knn)
    if options.profiled is not None:
        options.profiled.append(result)
    return result
