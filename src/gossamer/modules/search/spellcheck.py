"""FT.SPELLCHECK: suggests similar indexed words for each word of a query that is not in the index."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from gossamer.modules.api import CommandError, Session, module_state
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import Catalog, catalog_of, open_index, waits_for_index
from gossamer.modules.search.dictionaries import Dictionaries
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.indexing.vocabulary import Vocabulary
from gossamer.modules.search.queries.operators import Scope
from gossamer.modules.search.queries.planner import Planner
from gossamer.modules.search.queries.query import QueryOptions, parse_query
from gossamer.modules.search.queries.scoring import UNSCORED
from gossamer.modules.search.queries.syntax import TAGS, TERM, QueryNode
from gossamer.modules.search.text.casing import displayed
from gossamer.modules.search.text.tokenizer import fold
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated, with_dialect
from gossamer.resp.writer import ReplyWriter

STEPS_PER_WORD: Final = 200

Corrections = dict[bytes, list[tuple[bytes, float]]]
# The number of documents, and each word of a query with the documents of its suggestions; None if it is correct.
Spellings = tuple[int, list[tuple[bytes, dict[bytes, int] | None]]]


def _parse(session: Session, args: Arguments, options: QueryOptions) -> tuple[int, set[bytes], set[bytes]]:
    """The distance, and the words of the dictionaries to include and to exclude."""
    distance = 1
    chosen: dict[bytes, dict[bytes, set[bytes]]] = {b"INCLUDE": {}, b"EXCLUDE": {}}
    while args.more():
        if args.accept(b"DISTANCE"):
            distance = args.integer(b"DISTANCE")
            if not 1 <= distance <= 4:
                raise CommandError(b"bad distance given, distance must be a natural number between 1 to 4")
        elif args.accept(b"TERMS"):
            use, name = args.value_of(b"TERMS").upper(), args.value_of(b"TERMS")
            words = module_state(session, Dictionaries).by_name.get(name)
            if use not in chosen:
                raise CommandError(b"Bad arguments for TERMS: expected INCLUDE or EXCLUDE")
            if words is None:
                raise CommandError(b"Dict does not exist: " + name[:64])
            chosen[use][name] = words
        elif not options.parse(args):
            raise CommandError(b"Unknown argument `%b`" % args.argv[args.at][:64])
    return distance, set().union(*chosen[b"INCLUDE"].values()), set().union(*chosen[b"EXCLUDE"].values())


def _words(planner: Planner, node: QueryNode, scope: Scope) -> Iterator[tuple[bytes, Scope]]:
    """The plain words of a query, each with the fields that it applies to."""
    scope = planner.narrowed(scope, node.scope)
    if node.kind == TERM:
        yield node.localized if node.localized in planner.index.text.terms else node.text, scope
    elif node.kind != TAGS:
        for child in node.children:
            yield from _words(planner, child, scope)


def _frequency(planner: Planner, word: bytes, scope: Scope) -> int:
    hits = planner.term(planner.index.text, word, False, scope, 1.0).run(None)
    documents = planner.index.documents
    return hits.count - documents.count_hidden(hits) if documents.hidden_count else hits.count


def spellcheck(session: Session, argv: list[bytes]) -> None:
    if not waits_for_index(session, argv, argv[2:]):
        index = open_index(session, argv)
        argv = in_redis_syntax(session, index, argv)
        write_corrections(session.reply, [count_spellings(session, catalog_of(session), index, argv)])


def in_redis_syntax(session: Session, index: Index, argv: list[bytes]) -> list[bytes]:
    if not expects_valkey(session):
        return argv
    argv = with_dialect(catalog_of(session), argv)
    options = QueryOptions(catalog_of(session))
    _parse(session, Arguments(argv, 3), options)
    return translated(index.schema, argv, options)


def count_spellings(session: Session, catalog: Catalog, index: Index, argv: list[bytes]) -> Spellings:
    options = QueryOptions(catalog)
    distance, included, excluded = _parse(session, Arguments(argv, 3), options)
    planner = Planner(index, options, UNSCORED)
    budget = planner.budget
    budget.spend((len(included) + len(excluded)) * STEPS_PER_WORD)
    accepted = set(map(fold, excluded)) | index.schema.stop_terms
    spellings = {fold(word): word for word in sorted(included)}
    extra = Vocabulary()
    for word in spellings:
        extra.add(word)
    found: list[tuple[bytes, dict[bytes, int] | None]] = []
    for word, scope in _words(planner, parse_query(index, argv[2], options), planner.whole_scope()):
        if word in accepted or _frequency(planner, word, scope):
            found.append((displayed(word), None))
            continue
        counts = {spellings[each]: 0 for each in extra.similar(word, distance, budget)}
        for each in index.text.vocabulary.similar(word, distance, budget):
            if frequency := _frequency(planner, each, scope):
                counts[displayed(each)] = frequency
        budget.spend(len(counts) * STEPS_PER_WORD)
        found.append((displayed(word), counts))
    return index.documents.count - index.documents.hidden_count, found


def write_corrections(reply: ReplyWriter, parts: list[Spellings]) -> None:
    """`parts` has the counts of each shard."""
    documents = max(1, sum(count for count, _ in parts))
    corrections: Corrections = {}
    for answers in zip(*(found for _, found in parts), strict=True):
        if all(counts is not None for _, counts in answers):
            total: Counter[bytes] = Counter()
            for _, counts in answers:
                total.update(counts)
            scores = [(word, count / documents) for word, count in total.items()]
            corrections.setdefault(answers[0][0], sorted(scores, key=lambda pair: (-pair[1], pair[0])))
    (_write_map if reply.protocol == 3 else _write_array)(reply, corrections)


def _write_array(reply: ReplyWriter, corrections: Corrections) -> None:
    reply.array(len(corrections))
    for word, suggestions in corrections.items():
        reply.array(3)
        reply.simple(b"TERM")
        reply.bulk(word)
        reply.array(len(suggestions))
        for suggestion, score in suggestions:
            reply.array(2)
            reply.double(score)
            reply.bulk(suggestion)


def _write_map(reply: ReplyWriter, corrections: Corrections) -> None:
    reply.map(1)
    reply.simple(b"results")
    reply.map(len(corrections))
    for word, suggestions in corrections.items():
        reply.bulk(word)
        reply.array(len(suggestions))
        for suggestion, score in suggestions:
            reply.map(1)
            reply.bulk(suggestion)
            reply.double(score)
