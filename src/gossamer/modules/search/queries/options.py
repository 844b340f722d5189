"""The options that decide which documents match and how they are scored."""

from typing import final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.modules.search.arguments import Arguments, bad_argument
from gossamer.modules.search.catalog import Catalog
from gossamer.modules.search.queries.scoring import SCORERS
from gossamer.modules.search.queries.statistics import Statistics
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.schema import LANGUAGE_CHOICES, LANGUAGES


@final
class QueryOptions:
    def __init__(self, catalog: Catalog) -> None:
        self.settings: dict[bytes, int] = catalog.settings
        self.redis_8: bool = catalog.keyspace.state.limits.compat.search_of_redis_8
        self.dialect: i64 = catalog.settings[b"DEFAULT_DIALECT"]
        self.timeout_ms: i64 = catalog.settings[b"TIMEOUT"]
        self.scorer: bytes = catalog.default_scorer or (b"BM25STD" if self.redis_8 else b"TFIDF")
        self.tanh_factor: float = 4.0
        self.payload: bytes = b""
        self.params: dict[bytes, bytes] = {}
        self.scores_tags: bool = True
        self.verbatim: bool = False
        self.expander: bytes = b"DEFAULT"
        self.no_stopwords: bool = False
        self.language: bytes = b""  # empty: that of the index
        self.slop: i64 = -1
        self.in_order: bool = False
        self.in_fields: list[bytes] = []
        self.in_keys: list[bytes] | None = None
        self.filters: list[QueryNode] = []
        self.profiled: list[object] | None = catalog.profiled
        self.allows_partial: bool = False  # SOMESHARDS
        # Set for one shard's part of a query:
        self.statistics: Statistics | None = None
        self.chosen_keys: list[bytes] | None = None  # like `in_keys`, but without any effect on scores

    def parse(self, args: Arguments) -> bool:
        """Consume the next option if this class handles it. Returns whether it did."""
        word = args.peek()
        args.at += 1
        if word == b"DIALECT":
            self.dialect = parse_int64(args.value_of(word))[1]
            if not 1 <= self.dialect <= 4:
                raise CommandError(b"DIALECT requires a non negative integer >=1 and <= 4")
        elif word == b"PARAMS":
            self.parse_params(args.counted(word))
        elif word == b"VERBATIM":
            self.verbatim = True
        elif word == b"NOTAGSCORES":
            self.scores_tags = False
        elif word == b"SOMESHARDS" or word == b"ALLSHARDS":
            self.allows_partial = word == b"SOMESHARDS"
        elif word == b"CONSISTENT" or word == b"INCONSISTENT":
            pass  # the second permits an inconsistent result, which is never needed
        elif word == b"NOSTOPWORDS":
            self.no_stopwords = True
        elif word == b"INORDER":
            self.in_order = True
        elif word == b"SLOP":
            self.slop = -1 if args.accept(b"-1") else args.integer(word)
        elif word == b"TIMEOUT":
            valid, self.timeout_ms = parse_int64(args.value_of(word))
            if not valid or self.timeout_ms < 0:
                raise CommandError(b"TIMEOUT requires a non negative integer")
        elif word == b"SCORER":
            self.scorer = args.value_of(word)
            if self.scorer not in SCORERS:
                raise CommandError(b"No such scorer " + self.scorer)
        elif word == b"BM25STD_TANH_FACTOR":
            self.tanh_factor = float(args.integer(word))
            if self.tanh_factor < 1.0:
                raise bad_argument(word, b"Value is outside acceptable bounds")
        elif word == b"LANGUAGE":
            self.language = args.value_of(word).lower()
            if self.language not in LANGUAGES:
                raise CommandError(b"No such language; " + LANGUAGE_CHOICES)
        elif word == b"EXPANDER":
            self.expander = args.value_of(word).upper()
            if self.expander not in (b"DEFAULT", b"SYNONYM", b"SBSTEM", b"PHONETIC"):
                raise CommandError(b"No such expander " + self.expander)
        else:
            args.at -= 1
            return False
        return True

    def parse_params(self, words: list[bytes]) -> None:
        if self.params:
            raise CommandError(b"Multiple PARAMS are not allowed. Parameters can be defined only once")
        if not words or len(words) % 2:
            raise CommandError(b"Parameters must be specified in PARAM VALUE pairs")
        for at in range(0, len(words), 2):
            if words[at] in self.params:
                raise CommandError(b"Duplicate parameter `" + words[at] + b"`")
            self.params[words[at]] = words[at + 1]

    def expands(self, expander: bytes) -> bool:
        return not self.verbatim and (self.expander == b"DEFAULT" or self.expander == expander)
