"""The arguments of FT.HYBRID, parsed without the index into two FT.SEARCH commands, a fusion method and steps."""

import math
from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.plan import positive
from gossamer.modules.search.arguments import Arguments, bad_argument
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.hybrid.fusion import Method
from gossamer.modules.search.hybrid.plan import HybridPlan
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.parser import Parser
from gossamer.modules.search.schema import Schema
from gossamer.modules.search.valkey.queries import checked_query
from gossamer.modules.search.valkey.syntax import escaped

Clause = dict[bytes, bytes]  # the options of a clause, by name

VECTOR_DISTANCE: Final = b"vector_distance"
_ALIAS: Final = b"YIELD_SCORE_AS"
_DISTANCE: Final = b"__hybrid_distance"
_NEIGHBOURS: Final = 10
_WIDEST_WINDOW: Final = 1_000_000
_OPTIONS: Final = {
    b"KNN": (b"K", b"EF_RUNTIME", b"SHARD_K_RATIO", _ALIAS),
    b"RANGE": (b"RADIUS", b"EPSILON", _ALIAS),
    b"FILTER": (b"POLICY", b"BATCH_SIZE"),
    b"RRF": (b"CONSTANT", b"WINDOW", _ALIAS),
    b"LINEAR": (b"ALPHA", b"BETA", b"WINDOW", _ALIAS),
}
_POLICIES: Final = {b"ADHOC": b"ADHOC_BF", b"ADHOC_BF": b"ADHOC_BF", b"BATCHES": b"BATCHES"}


def _put(clause: Clause, name: bytes, value: bytes) -> None:
    if name in clause:
        raise CommandError(b"%b was specified twice" % name)
    clause[name] = value


def _read(args: Arguments, clause: Clause, names: tuple[bytes, ...]) -> bool:
    """Consume the following options that have these names. Returns whether there were any."""
    start = args.at
    while (name := args.peek()) in names:
        args.at += 1
        _put(clause, name, args.value_of(name))
    return args.at > start


def _read_block(words: list[bytes], clause: Clause, block: bytes) -> None:
    args = Arguments(words, 0)
    _read(args, clause, _OPTIONS[block])
    if args.more():
        raise CommandError(b"Unknown argument `%b` in %b" % (words[args.at][:64], block))


def _parse_search(args: Arguments) -> Clause:
    if not args.accept(b"SEARCH"):
        raise CommandError(b"FT.HYBRID needs a SEARCH clause after the index")
    clause = {b"SEARCH": args.value_of(b"SEARCH")}
    _read(args, clause, (b"SCORER", _ALIAS))
    return clause


def _parse_vsim(args: Arguments) -> Clause:
    if not args.accept(b"VSIM"):
        raise CommandError(b"FT.HYBRID needs a VSIM clause after SEARCH")
    clause = {b"FIELD": args.value_of(b"VSIM").removeprefix(b"@"), b"VECTOR": args.value_of(b"VSIM")}
    while True:
        if (word := args.peek()) in (b"KNN", b"RANGE"):
            args.at += 1
            _put(clause, b"KNN or RANGE", word)
            _read_block(args.counted(word), clause, word)
        elif b"FILTER" not in clause and args.accept(b"FILTER"):  # a second one is a step
            words = args.counted(word) if args.peek().isdigit() else [args.value_of(word)]
            clause[word] = Arguments(words, 0).value_of(word)
            _read_block(words[1:], clause, word)
            _read(args, clause, _OPTIONS[word])
        elif not _read(args, clause, (_ALIAS,)):
            return clause


def _parse_combine(args: Arguments) -> Clause:
    if not args.accept(b"COMBINE"):
        return {}
    name = args.value_of(b"COMBINE").upper()
    if name not in (b"RRF", b"LINEAR"):
        raise CommandError(b"COMBINE %b is not supported, use RRF or LINEAR" % name[:64])
    clause = {b"COMBINE": name}
    if args.peek().isdigit():
        _read_block(args.counted(name), clause, name)
    _read(args, clause, (_ALIAS,))
    return clause


def _pairs(clause: Clause, names: tuple[bytes, ...]) -> list[bytes]:
    return [word for name in names if name in clause for word in (name, clause[name])]


def _block(clause: Clause, block: bytes, *first: bytes) -> list[bytes]:
    words = [*first, *_pairs(clause, _OPTIONS[block])]
    return [block, b"%d" % len(words), *words]


def _clause_arguments(search: Clause, vsim: Clause, combine: Clause) -> list[bytes]:
    words = [*_pairs(search, (b"SEARCH", b"SCORER", _ALIAS)), b"VSIM", b"@" + vsim[b"FIELD"], vsim[b"VECTOR"]]
    words += _block(vsim, vsim.get(b"KNN or RANGE", b"KNN"))
    if b"FILTER" in vsim:
        words += _block(vsim, b"FILTER", vsim[b"FILTER"])
    return [*words, b"COMBINE", *_block(combine, combine.get(b"COMBINE", b"RRF"))]


def from_valkey(
    catalog: Catalog, schema: Schema, argv: list[bytes], below: Callable[[int], int]
) -> list[bytes]:
    """The command with its queries in Redis's syntax, and with the widest window in place of `WINDOW 0`."""
    args = Arguments(argv, 2)
    search, vsim, combine = _parse_search(args), _parse_vsim(args), _parse_combine(args)
    options = QueryOptions(catalog)
    options.dialect = max(2, options.dialect)
    HybridPlan(argv, args.at, options, below)  # reads PARAMS into the options
    for clause, name in ((search, b"SEARCH"), (vsim, b"FILTER")):
        if name in clause:
            clause[name] = checked_query(schema, clause[name], options)[0]
    if combine.get(b"WINDOW") == b"0":
        most = options.settings[b"MAXSEARCHRESULTS"]
        combine[b"WINDOW"] = b"%d" % (most if 0 <= most < _WIDEST_WINDOW else _WIDEST_WINDOW)
    return [*argv[:2], *_clause_arguments(search, vsim, combine), *argv[args.at :]]


class HybridRequest:
    """`text_argv` ranks by score and `vector_argv` by distance. An alias is None if that score is not asked for."""

    def __init__(self, catalog: Catalog, argv: list[bytes], below: Callable[[int], int]) -> None:
        args = Arguments(argv, 2)
        search, vsim, combine = _parse_search(args), _parse_vsim(args), _parse_combine(args)
        self.index_name = argv[1]
        self.options = QueryOptions(catalog)
        self.options.dialect = max(2, self.options.dialect)
        self.plan = HybridPlan(argv, args.at, self.options, below)
        if self.options.dialect < 2:
            raise CommandError(b"FT.HYBRID requires DIALECT 2 or later")
        self.method = self.method_of(combine)
        self.field = vsim[b"FIELD"]
        self.text_alias, self.vector_alias, self.alias = (
            each.get(_ALIAS) for each in (search, vsim, combine)
        )
        self.aliases = [name for name in (self.text_alias, self.vector_alias, self.alias) if name is not None]
        for name in self.aliases:
            if [b"__key", b"__score", *self.aliases].count(name) > 1:
                raise CommandError(b"Property `%b` specified more than once" % name)
        self.parsed(search[b"SEARCH"], b"SEARCH")
        scorer = search.get(b"SCORER", catalog.default_scorer or b"BM25STD")
        self.text_argv = self.subquery(
            search[b"SEARCH"], {}, [b"SCORER", scorer, b"NOTAGSCORES", b"WITHSCORES"]
        )
        self.vector_argv = self.vector_subquery(vsim)

    def needs_distances(self, schema: Schema) -> bool:
        """Whether a step may use `@vector_distance`. A field or score of that name takes precedence."""
        is_taken = VECTOR_DISTANCE in schema.by_name or VECTOR_DISTANCE in self.aliases
        return not is_taken and any(VECTOR_DISTANCE in word for word in self.plan.args.argv[2:])

    def resolved(self, word: bytes) -> bytes:
        if not word.startswith(b"$"):
            return word
        if word[1:] not in self.options.params:
            raise CommandError(b"No such parameter `%b`" % word[1:65])
        return self.options.params[word[1:]]

    def count(self, clause: Clause, name: bytes) -> int:
        return positive(Arguments([self.resolved(clause[name])], 0), name)

    def number(self, clause: Clause, name: bytes, lowest: float = 0.0) -> float:
        number = Arguments([self.resolved(clause[name])], 0).number(name)
        if number < lowest or math.isinf(number):
            raise bad_argument(name, b"Value is outside acceptable bounds")
        return number

    def method_of(self, combine: Clause) -> Method:
        method = Method(is_linear=combine.get(b"COMBINE") == b"LINEAR")
        if b"WINDOW" in combine:
            method.window = self.count(combine, b"WINDOW")
        if 0 <= (most := self.options.settings[b"MAXSEARCHRESULTS"]) < method.window:
            raise CommandError(b"WINDOW exceeds maximum of %d" % most)
        if b"CONSTANT" in combine:
            method.constant = self.number(combine, b"CONSTANT")
        if (b"ALPHA" in combine) != (b"BETA" in combine):
            raise CommandError(b"ALPHA and BETA must be given together")
        if b"ALPHA" in combine:
            method.alpha, method.beta = (
                self.number(combine, name, -math.inf) for name in (b"ALPHA", b"BETA")
            )
        return method

    def parsed(self, text: bytes, clause: bytes) -> syntax.QueryNode:
        """Check that a query is complete in itself, and leaves vectors to VSIM."""
        root = Parser(text, self.options.dialect, self.options.params, set()).parse()
        nodes = [root]
        for node in nodes:
            if node.kind in (syntax.KNN, syntax.VECTOR_RANGE):
                raise CommandError(b"Vector expressions are not allowed in the %b of FT.HYBRID" % clause)
            nodes += node.children
        return root

    def vector_subquery(self, vsim: Clause) -> list[bytes]:
        attributes = {b"YIELD_DISTANCE_AS": _DISTANCE}
        attributes |= {name: b"%d" % self.count(vsim, name) for name in (b"EF_RUNTIME",) if name in vsim}
        attributes |= {
            name: b"%r" % self.number(vsim, name) for name in (b"EPSILON", b"SHARD_K_RATIO") if name in vsim
        }
        policy = self.policy(vsim)
        condition = vsim.get(b"FILTER", b"*")
        is_filtered = self.parsed(condition, b"FILTER").kind != syntax.ALL
        parameter = b"vector"
        while parameter in self.options.params:
            parameter += b"_"
        field = escaped(self.field)
        if vsim.get(b"KNN or RANGE") == b"RANGE":
            if b"RADIUS" not in vsim or policy:
                raise CommandError(b"RANGE needs a RADIUS, and takes no POLICY or BATCH_SIZE")
            query = b"@%b:[VECTOR_RANGE %r $%b]" % (field, self.number(vsim, b"RADIUS"), parameter)
            query = b"(%b) %b" % (condition, query) if is_filtered else query
        else:
            count = self.count(vsim, b"K") if b"K" in vsim else _NEIGHBOURS
            query = b"(%b)=>[KNN %d @%b $%b]" % (condition, count, field, parameter)
            attributes |= policy if is_filtered else {}
        query += b"=>{%b}" % b"; ".join(b"$%b: %b" % pair for pair in attributes.items())
        return self.subquery(
            query, {parameter: self.resolved(vsim[b"VECTOR"])}, [b"SORTBY", _DISTANCE, b"WITHSORTKEYS"]
        )

    def policy(self, vsim: Clause) -> Clause:
        attributes = {}
        if b"POLICY" in vsim:
            if vsim[b"POLICY"].upper() not in _POLICIES:
                raise bad_argument(b"POLICY", b"Expected ADHOC or BATCHES")
            attributes[b"HYBRID_POLICY"] = _POLICIES[vsim[b"POLICY"].upper()]
        if b"BATCH_SIZE" in vsim:
            attributes[b"BATCH_SIZE"] = b"%d" % self.count(vsim, b"BATCH_SIZE")
        return attributes

    def subquery(self, query: bytes, params: Clause, order: list[bytes]) -> list[bytes]:
        options = self.options
        params = params | {name: value for name, value in options.params.items() if b"$" + name in query}
        argv = [b"FT.SEARCH", self.index_name, query, *order, b"NOCONTENT", *self.plan.search_options]
        argv += [b"LIMIT", b"0", b"%d" % self.method.window]
        argv += [b"DIALECT", b"%d" % options.dialect, b"TIMEOUT", b"%d" % options.timeout_ms]
        if params:
            argv += [
                b"PARAMS",
                b"%d" % (2 * len(params)),
                *[word for pair in params.items() for word in pair],
            ]
        return argv
