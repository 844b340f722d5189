"""The arguments of FT.SEARCH."""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.syntax import circle_node, range_node
from gossamer.modules.search.schema import load_part

_MAX_RESULTS: Final = 0x7FFFFFFF


@final
class Request:
    def __init__(self, catalog: Catalog) -> None:
        self.options: QueryOptions = QueryOptions(catalog)
        self.offset: i64 = 0
        self.count: i64 = 10
        self.sort_by: bytes | None = None
        self.descending: bool = False
        self.content: bool = True
        self.returned: dict[bytes, bytes] = {}  # name in the reply -> attribute or path; empty: all
        self.with_scores: bool = False
        self.explain_scores: bool = False
        self.with_payloads: bool = False
        self.with_sort_keys: bool = False
        self.highlighter: Any = None
        self.as_arrays: bool = False  # valkey-search's reply: the layout of RESP2, also in RESP3

    def parse(self, argv: list[bytes]) -> None:
        args = Arguments(argv, 3)
        while args.more():
            if self.options.parse(args):
                continue
            word = args.peek()
            args.at += 1
            if not (self.parse_output(word, args) or self.parse_filter(word, args)):
                raise CommandError(
                    b"Unknown argument `%b` at position %d for <main>"
                    % (argv[args.at - 1][:128], int(args.at - 3))
                )
        if self.explain_scores and not self.with_scores:
            raise CommandError(b"EXPLAINSCORE must be accompanied with WITHSCORES")

    def parse_output(self, word: bytes, args: Arguments) -> bool:
        if word == b"LIMIT":
            self.parse_limit(args)
        elif word == b"NOCONTENT":
            self.content = False
        elif word == b"RETURN":
            self.parse_return(Arguments(args.counted(word), 0))
        elif word == b"SORTBY":
            if self.sort_by is not None:
                raise CommandError(b"Multiple SORTBY steps are not allowed")
            self.sort_by = args.value_of(word)
            self.descending = not args.accept(b"ASC") and args.accept(b"DESC")
        elif word == b"WITHSCORES":
            self.with_scores = True
        elif word == b"EXPLAINSCORE":
            self.explain_scores = True
        elif word == b"WITHPAYLOADS":
            self.with_payloads = True
        elif word == b"WITHSORTKEYS":
            self.with_sort_keys = True
        elif word == b"HIGHLIGHT" or word == b"SUMMARIZE":
            if self.highlighter is None:
                self.highlighter = load_part("results.highlight").Highlighter()
            if word == b"HIGHLIGHT":
                self.highlighter.parse_highlight(args)
            else:
                self.highlighter.parse_summarize(args)
        elif word == b"FORMAT":
            if not args.accept(b"STRING"):
                raise CommandError(b"FORMAT " + args.value_of(word) + b" is not supported")
        else:
            return word == b"WITHCOUNT" or word == b"WITHOUTCOUNT"  # the count is always exact
        return True

    def parse_filter(self, word: bytes, args: Arguments) -> bool:
        options = self.options
        if word == b"FILTER":
            options.filters.append(range_node(args.value_of(word), args.value_of(word), args.value_of(word)))
        elif word == b"GEOFILTER":
            options.filters.append(circle_node(args.value_of(word), [args.value_of(word) for _ in range(4)]))
        elif word == b"INKEYS":
            options.in_keys = args.counted(word)
        elif word == b"INFIELDS":
            options.in_fields = args.counted(word)
        elif word == b"PAYLOAD":
            options.payload = args.value_of(word)
        else:
            return False
        return True

    def parse_limit(self, args: Arguments) -> None:
        has_offset, self.offset = parse_int64(args.value_of(b"LIMIT"))
        has_count, self.count = parse_int64(args.value_of(b"LIMIT"))
        if not (has_offset and has_count) or self.offset < 0 or self.count < 0:
            raise CommandError(b"LIMIT needs two numeric arguments")
        most = self.options.settings[b"MAXSEARCHRESULTS"]
        if not 0 <= most < _MAX_RESULTS:
            most = _MAX_RESULTS
        if self.count > most or self.offset > most:
            raise CommandError(
                b"%b exceeds maximum of %d" % (b"LIMIT" if self.count > most else b"OFFSET", most)
            )

    def parse_return(self, args: Arguments) -> None:
        if not args.more():
            self.content = False
        while args.more():
            path = args.value_of(b"RETURN")
            self.returned.setdefault(args.value_of(b"RETURN ... AS") if args.accept(b"AS") else path, path)
