"""FT.EXPLAIN and EXPLAINSCORE."""

from typing import Any

from gossamer.modules.api import Session
from gossamer.modules.search.catalog import catalog_of, find_index
from gossamer.modules.search.indexing.documents import Hits
from gossamer.modules.search.indexing.sources import number_of
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.operators import Operator, Scope
from gossamer.modules.search.queries.planner import PATTERN_NAMES, Planner
from gossamer.modules.search.queries.query import Result, parse_query
from gossamer.modules.search.queries.scoring import UNSCORED
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.replies import write_tree
from gossamer.modules.search.request import Request
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated, with_dialect
from gossamer.resp.writer import ReplyWriter

_HEADS = {
    syntax.PHRASE: b"EXACT {",
    syntax.AND: b"INTERSECT {",
    syntax.OR: b"UNION {",
    syntax.NOT: b"NOT{",
    syntax.OPTIONAL: b"OPTIONAL{",
}
_STARS = {syntax.PREFIX: b"%b*", syntax.SUFFIX: b"*%b", syntax.INFIX: b"*%b*"}


def explain(session: Session, argv: list[bytes]) -> None:
    request = Request(catalog_of(session))
    request.parse(with_dialect(catalog_of(session), argv) if expects_valkey(session) else argv)
    index = find_index(session, argv, argv[1] + b": no such index")
    if expects_valkey(session):
        argv = translated(index.schema, argv, request.options)
    planner = Planner(index, request.options, UNSCORED)
    node = parse_query(index, argv[2], request.options)
    for extra in request.options.filters:
        node = syntax.joined(syntax.AND, node, extra)
    lines = [*_lines(planner, node, planner.whole_scope()), b""]
    if argv[0].upper() == b"FT.EXPLAINCLI":
        write_tree(session.reply, lines)
    else:
        session.reply.bulk(b"\n".join(lines))


def _block(head: bytes, lines: list[bytes]) -> list[bytes]:
    return [head, *[b"  " + line for line in lines], b"}"]


def _lines(planner: Planner, node: QueryNode, scope: Scope) -> list[bytes]:
    scope = planner.narrowed(scope, node.scope)
    label = b"@%b:" % (b"|".join(field.name for field in scope.fields) or b"NULL") if scope.flags else b""
    if node.kind == syntax.PHRASE:
        lines = _block(label + _HEADS[node.kind], [label + child.text for child in node.children])
    elif node.kind in _HEADS:
        lines = _block(
            label + _HEADS[node.kind],
            [line for child in node.children for line in _lines(planner, child, scope)],
        )
    elif node.kind == syntax.TAGS:
        lines = _block(b"TAG:@%b {" % node.text, [_leaf(child) for child in node.children])
    elif node.kind == syntax.KNN and node.children[0].kind != syntax.ALL:
        lines = _block(b"VECTOR {", _lines(planner, node.children[0], scope))
        lines[-1] += b" => " + _vector(node)
    elif node.kind == syntax.TERM and (others := planner.expansions(node, scope)):
        lines = _block(
            label + b"UNION {", [label + _leaf(node)] + [label + term + b"(expanded)" for term, _ in others]
        )
    else:
        lines = [(label if syntax.TERM <= node.kind <= syntax.FUZZY else b"") + _leaf(node)]
    attributes = [b"$weight: %g;" % node.weight] if node.weight != 1 else []
    if node.slop >= 0:
        attributes.append(b"$slop: %d;" % node.slop)
    if node.slop >= 0 or node.in_order:
        attributes.append(b"$inorder: true;" if node.in_order else b"$inorder: false;")
    if attributes:
        lines[-1] += (b" => {%b}" if len(lines) == 1 else b" => { %b }") % b" ".join(attributes)
    planner.budget.spend(sum(map(len, lines)))
    return lines


def _leaf(node: QueryNode) -> bytes:
    if node.kind == syntax.TERM:
        return node.text or b'""'
    if node.kind in PATTERN_NAMES:
        return b"%b{%b}" % (PATTERN_NAMES[node.kind], _STARS.get(node.kind, b"%b") % node.text)
    if node.kind == syntax.RANGE:
        low, high = (number_of(word.removeprefix(b"(")) for word in node.words)
        above, below = (b"<" if word.startswith(b"(") else b"<=" for word in node.words)
        return b"NUMERIC {%f %b @%b %b %f}" % (low, above, node.text, below, high)
    if node.kind == syntax.CIRCLE:
        longitude, latitude, radius = node.numbers
        return b"GEO %b:{%f,%f --> %f %b}" % (node.text, longitude, latitude, radius, node.words[0])
    if node.kind == syntax.SHAPE:
        return b"GEOSHAPE{%b}" % b" ".join(node.words)
    if node.kind == syntax.MISSING:
        return b"ISMISSING{%b}" % node.text
    if node.kind >= syntax.VECTOR_RANGE:
        return b"VECTOR " + _vector(node)
    return b"<WILDCARD>" if node.kind == syntax.ALL else b"<empty>"


def _vector(node: QueryNode) -> bytes:
    if node.kind == syntax.KNN:
        text = b"K=%d nearest vectors to" % node.count
    else:
        text = b"Vectors that are within %g distance radius from" % node.numbers[0]
    parts = [b"%b `%b` in vector index associated with field @%b" % (text, node.words[0], node.text)]
    parts += [b"%b = %b" % pair for pair in node.attributes.items()]
    if node.alias:
        parts.append(b"yields distance as `%b`" % node.alias)
    return b"{%b}" % b", ".join(parts)


def _contributions(operator: Operator, only: Hits) -> list[Any]:
    operator.budget.spend(400)
    hits = operator.run(only)
    if hits.count == 0:
        return []
    line = b"%b: %.2f" % ((operator.kind + b" " + operator.label).strip(), hits.scores[0])
    parts = [part for child in operator.children for part in _contributions(child, only)]
    return [[line, parts] if parts else line]


def write_score(reply: ReplyWriter, result: Result, doc: int, score: float) -> None:
    """A score with what each operator contributed."""
    documents = result.root.documents
    only = Hits(1)
    only.add(doc, 0.0)
    summary = b"Final %b : document score %.2f, length %g, highest frequency %g, slop %d" % (
        result.planner.options.scorer,
        documents.scores[doc],
        documents.lengths[doc],
        documents.peaks[doc],
        1 if result.divisor is None else result.divisor.distance(doc),
    )
    write_tree(reply, [score, [summary, _contributions(result.root, only)]])
