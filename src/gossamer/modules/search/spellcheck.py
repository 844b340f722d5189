"""FT.SPELLCHECK: suggests similar indexed words for each word of a query that is not in the index."""

from collections.abc import Iterator
from typing import Final

from gossamer.modules.api import CommandError, Session, module_state
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.casing import displayed
from gossamer.modules.search.catalog import catalog_of, open_index, waits_for_index
from gossamer.modules.search.dictionaries import Dictionaries
from gossamer.modules.search.operators import Scope
from gossamer.modules.search.planner import Planner
from gossamer.modules.search.query import QueryOptions, parse_query
from gossamer.modules.search.scoring import UNSCORED
from gossamer.modules.search.syntax import TAGS, TERM, QueryNode
from gossamer.modules.search.tokenizer import fold
from gossamer.modules.search.vocabulary import Vocabulary
from gossamer.resp.writer import ReplyWriter

STEPS_PER_WORD: Final = 200

Corrections = dict[bytes, list[tuple[bytes, float]]]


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
    text = planner.index.text
    return planner.term(text, text.terms.get(word), scope, 1.0).run(None).count


def spellcheck(session: Session, argv: list[bytes]) -> None:
    if waits_for_index(session, argv, argv[2:]):
        return
    index = open_index(session, argv)
    options = QueryOptions(catalog_of(session))
    distance, included, excluded = _parse(session, Arguments(argv, 3), options)
    planner = Planner(index, options, UNSCORED)
    budget = planner.budget
    budget.spend((len(included) + len(excluded)) * STEPS_PER_WORD)
    accepted = set(map(fold, excluded)) | index.schema.stop_terms
    spellings = {fold(word): word for word in sorted(included)}
    extra = Vocabulary()
    for word in spellings:
        extra.add(word)
    corrections: Corrections = {}
    for word, scope in _words(planner, parse_query(index, argv[2], options), planner.whole_scope()):
        if word in accepted or displayed(word) in corrections or _frequency(planner, word, scope):
            continue
        scores = {spellings[each]: 0.0 for each in extra.similar(word, distance, budget)}
        for each in index.text.vocabulary.similar(word, distance, budget):
            if frequency := _frequency(planner, each, scope):
                scores[displayed(each)] = frequency / int(index.documents.count)
        budget.spend(len(scores) * STEPS_PER_WORD)
        corrections[displayed(word)] = sorted(scores.items(), key=lambda pair: (-pair[1], pair[0]))
    (_write_map if session.reply.protocol == 3 else _write_array)(session.reply, corrections)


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
