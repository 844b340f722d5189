"""Turns a parsed query into operators (operators.py): resolves fields, and expands words and patterns to terms."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.glob import match
from gossamer.datatypes.geo import CellRanges, Shape
from gossamer.modules.search import schema
from gossamer.modules.search.indexing.fields import FieldIndex
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.indexing.postings import InvertedIndex, Postings, count_visible
from gossamer.modules.search.indexing.vocabulary import Budget
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.operators import (
    AllDocuments,
    GivenDocuments,
    Intersection,
    Modifier,
    Operator,
    Ranges,
    Scope,
    Term,
    Union,
)
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.scoring import Scorer
from gossamer.modules.search.queries.statistics import Statistics
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.schema import load_part
from gossamer.modules.search.text.analysis import phonetic_term, synonym_terms
from gossamer.modules.search.text.stemming import stem
from gossamer.modules.search.text.tokenizer import spellings, split_ideographs

PATTERN_NAMES: Final = {
    syntax.PREFIX: b"PREFIX",
    syntax.SUFFIX: b"SUFFIX",
    syntax.INFIX: b"INFIX",
    syntax.WILDCARD: b"WILDCARD",
    syntax.FUZZY: b"FUZZY",
}
_TAG_SCOPE: Final = Scope([], False)
_NEEDS_INDEXEMPTY: Final = b"Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
_TERM_STEPS: Final = 400  # charged to the query's Budget per term; high, to also bound the memory of a plan


def _spellings_of(node: QueryNode) -> list[bytes]:
    return [node.text] if node.localized == node.text else [node.text, node.localized]


@final
class Planner:
    """Builds the operators of one query, with a method for each kind of node."""

    def __init__(self, index: Index, options: QueryOptions, scorer_kind: i64) -> None:
        self.index: Index = index
        self.options: QueryOptions = options
        self.statistics: Statistics | None = options.statistics
        self.leaves: i64 = 0
        self.scorer: Scorer = Scorer(
            scorer_kind, index.documents, 0.75 if options.redis_8 else 0.5, self.statistics
        )
        self.budget: Budget = Budget(options.timeout_ms)
        self.language: bytes = options.language or index.schema.language
        self.distances: dict[bytes, dict[int, float]] = {}
        self.nearest: dict[int, float] = {}  # the distances of a KNN query
        # Each Chinese word's characters, for highlighting.
        self.chinese_words: dict[Operator, list[bytes]] = {}

    def nothing(self) -> Operator:
        return Operator(self.scorer, self.budget, b"EMPTY", 0)

    def sized(self, leaf: Operator) -> Operator:
        """Give a filter its size in all shards. Every shard plans the same filters in the same order."""
        statistics = self.statistics
        if statistics is not None:
            self.leaves += 1
            name = b"#%d" % self.leaves
            if statistics.needs_own_size(name) and self.index.documents.hidden_count:
                leaf.size -= leaf.count_hidden()
            leaf.size = statistics.size_of(name, leaf.size)
        return leaf

    def name_in(self, inverted: InvertedIndex, kind: bytes, text: bytes) -> bytes:
        """The name of a term or pattern in Statistics."""
        number = 0 if inverted is self.index.text else self.index.inverted_indexes().index(inverted)
        return b"%d%b %b" % (number, kind, text)

    def part(self, name: bytes, kind: bytes) -> FieldIndex | None:
        """The index of a searchable field of this kind (empty: any kind), or None.

        An unknown field or another kind is an error in Redis 8 from dialect 2 on; otherwise it matches nothing.
        """
        field = self.index.schema.by_name.get(name)
        if field is not None and (field.kind == kind or not kind):
            return None if field.noindex else self.index.fields[field.number]
        if self.options.redis_8 and self.options.dialect > 1:
            raise CommandError(
                b"Unknown field `" + name + b"`"
                if field is None
                else b"Expected a " + kind + b" field: " + name
            )
        return None

    def whole_scope(self) -> Scope:
        return self.narrowed(Scope(self.index.schema.text_fields, False), self.options.in_fields or None)

    def narrowed(self, scope: Scope, names: list[bytes] | None) -> Scope:
        if names is None:
            return scope
        if b"NOFIELDS" in self.index.schema.flags:
            raise CommandError(b"An index with NOFIELDS cannot be searched by TEXT field")
        searchable = {name for name in names if self.part(name, schema.TEXT) is not None}
        return Scope([field for field in scope.fields if field.name in searchable], True)

    def plan(self, node: QueryNode, scope: Scope, weight: float) -> Operator:
        kind: i64 = node.kind
        scope = self.narrowed(scope, node.scope)
        weight *= node.weight
        if kind == syntax.TERM:
            return self.word(node, scope, weight)
        if syntax.PREFIX <= kind <= syntax.FUZZY:
            if self.language == b"chinese" and split_ideographs([node.text]) != [node.text]:
                return self.chinese_pattern(node, scope, weight)
            return self.pattern(node, _spellings_of(node), self.index.text, scope, weight)
        if kind == syntax.PHRASE:
            return self.phrase(node.children, scope, weight)
        if syntax.AND <= kind <= syntax.OPTIONAL:
            return self.combined(node, [self.plan(child, scope, weight) for child in node.children])
        if kind == syntax.TAGS:
            return self.tags(node, weight if self.options.scores_tags else 0.0)
        if kind == syntax.RANGE or kind == syntax.CIRCLE:
            return self.sized(self.ranges(node, weight))
        if kind == syntax.ALL:
            return AllDocuments(self.scorer, self.budget, weight)
        if kind == syntax.MISSING:
            return self.sized(self.missing(node))
        if kind == syntax.SHAPE:
            return self.sized(self.shape(node))
        return self.sized(self.vector_range(node)) if kind == syntax.VECTOR_RANGE else self.nothing()

    def combined(self, node: QueryNode, children: list[Operator]) -> Operator:
        if node.kind == syntax.OR:
            return self.union(children)
        if node.kind != syntax.AND:
            return Modifier(self.scorer, self.budget, children[0], node.kind == syntax.NOT)
        slop: i64 = node.slop if node.slop >= 0 else self.options.slop
        return self.intersection(
            children, slop, self.options.in_order if node.in_order is None else node.in_order
        )

    def intersection(self, children: list[Operator], slop: i64, in_order: bool) -> Operator:
        if len(children) < 2:
            return children[0] if children else self.nothing()
        return Intersection(self.scorer, self.budget, children, slop, in_order)

    def union(self, children: list[Operator]) -> Operator:
        children = [child for child in children if child.size]
        if len(children) < 2:
            return children[0] if children else self.nothing()
        return Union(self.scorer, self.budget, children, b"")

    def best_of(self, children: list[Operator], label: bytes) -> Operator:
        """A union of alternatives for one word, of which only the best counts for a score."""
        children = [child for child in children if child.size]
        if len(children) < 2:
            return children[0] if children else self.nothing()
        return Union(self.scorer, self.budget, children, label)

    def any_term(self, inverted: InvertedIndex, words: list[bytes], scope: Scope, weight: float) -> Operator:
        if len(words) == 1:
            return self.term(inverted, words[0], False, scope, weight)
        terms = [self.term(inverted, word, False, scope, weight) for word in words]
        return self.best_of(terms, b"ANY - " + words[0])

    def term(
        self, inverted: InvertedIndex, word: bytes, is_derived: bool, scope: Scope, weight: float
    ) -> Operator:
        if scope.bits == 0:
            return self.nothing()
        postings = (inverted.derived if is_derived else inverted.terms).get(word)
        size: i64 = i64(0) if postings is None else postings.live
        statistics = self.statistics
        if statistics is not None:
            name = self.name_in(inverted, b"+" if is_derived else b"", word)
            if postings is not None and statistics.needs_own_size(name):
                size = count_visible(postings, self.index.documents)
            size = statistics.size_of(name, size)
        return self.term_of_size(inverted, postings, size, scope, weight)

    def term_of_size(
        self, inverted: InvertedIndex, postings: Postings | None, size: i64, scope: Scope, weight: float
    ) -> Operator:
        if postings is None or size == 0:
            absent = self.nothing()
            absent.size = size
            return absent
        self.budget.spend(_TERM_STEPS)
        term = Term(self.scorer, self.budget, inverted, postings, scope, weight, size)
        if inverted is self.index.text:
            term.has_frequencies = b"NOFREQS" not in self.index.schema.flags
            term.has_positions = True
        return term

    def expansions(self, node: QueryNode, scope: Scope) -> list[tuple[bytes, bool]]:
        """A word's phonetic code, synonym groups and stems, each with whether it is in `InvertedIndex.derived`."""
        word = node.text
        terms: list[tuple[bytes, bool]] = []
        if node.negated and not self.index.schema.follows_valkey:
            return terms
        if self.options.expands(b"PHONETIC") and node.phonetic is not False:
            if any(len(field.phonetic) > 0 for field in scope.fields):
                terms.append((phonetic_term(word), True))
            elif node.phonetic:
                raise CommandError(b"field does not support phonetics")
        if self.options.expands(b"SYNONYM"):
            known = node.localized if node.localized in self.index.schema.groups_of else word
            for group in synonym_terms(self.index.schema, known):
                terms.append((group, True))
        if word and self.options.expands(b"SBSTEM") and not all(field.nostem for field in scope.fields):
            root = stem(word, self.language)
            terms.append((b"+" + root, True))
            if root != word:
                terms.append((root, False))
            if node.localized != word and self.language == b"turkish":
                root = stem(node.localized, self.language)
                terms += [(b"+" + root, True), (root, False)]
        return terms

    def word(self, node: QueryNode, scope: Scope, weight: float) -> Operator:
        if not node.text and not any(field.index_empty for field in scope.fields):
            raise CommandError(_NEEDS_INDEXEMPTY)
        if self.language == b"chinese" and not node.text.isascii():
            terms = [self.chinese_word(split_ideographs([node.text]), 0, scope, weight)]
        else:
            terms = [self.any_term(self.index.text, _spellings_of(node), scope, weight)]
        text = self.index.text
        for word, is_derived in self.expansions(node, scope):
            is_group = is_derived and word.startswith(b"~")
            if is_group and (self.language == b"chinese" or word[1:] in self.index.pending_groups):
                terms.append(self.synonyms(word[1:], scope, weight))
            else:
                terms.append(self.term(text, word, is_derived, scope, weight))
        return self.union(terms)

    def synonyms(self, group: bytes, scope: Scope, weight: float) -> Operator:
        """Match any word of a synonym group.

        The term `~group` cannot be used: it lacks documents while the keys are being reindexed, and in Chinese text.
        """
        words = self.index.schema.members[group]
        if self.language != b"chinese":
            return self.any_term(self.index.text, words, scope, weight)
        found = [self.chinese_word(split_ideographs([word]), 0, scope, weight) for word in words]
        return self.best_of(found, b"ANY - " + words[0])

    def phrase(self, words: list[QueryNode], scope: Scope, weight: float) -> Operator:
        if self.language == b"chinese":
            return self.chinese_word(split_ideographs([word.text for word in words]), 0, scope, weight)
        text = self.index.text
        return self.intersection(
            [self.any_term(text, _spellings_of(word), scope, weight) for word in words], 0, True
        )

    def chinese_word(self, pieces: list[bytes], slop: i64, scope: Scope, weight: float) -> Operator:
        """Match `pieces` in order: Chinese characters, or words of other scripts, which may have `*` and `?`."""
        text = self.index.text
        pieces = [piece for piece in pieces if piece not in self.index.schema.stop_terms]
        terms: list[Operator] = []
        for piece in pieces:
            if piece not in text.terms and (piece.find(b"*") >= 0 or piece.find(b"?") >= 0):
                terms.append(self.pattern(QueryNode(syntax.WILDCARD, piece), [piece], text, scope, weight))
            else:
                terms.append(self.term(text, piece, False, scope, weight))
        word = self.intersection(terms, slop, True)
        if slop == 0 and len(terms) > 1 and all(isinstance(term, Term) for term in terms):
            self.chinese_words[word] = pieces
        return word

    def chinese_pattern(self, node: QueryNode, scope: Scope, weight: float) -> Operator:
        found: list[Operator] = []
        for pieces, slop in load_part("text.chinese").sequences(node):
            self.budget.spend(_TERM_STEPS * len(pieces))
            found.append(self.chinese_word(pieces, slop, scope, weight))
        return self.best_of(found, PATTERN_NAMES[node.kind] + b" - " + node.text)

    def matching_words(self, node: QueryNode, text: bytes, inverted: InvertedIndex) -> list[bytes]:
        vocabulary = inverted.vocabulary
        if node.kind == syntax.FUZZY:
            swaps = self.index.schema.follows_valkey
            return [word for word in vocabulary.similar(text, node.count, self.budget, swaps) if word]
        if node.kind == syntax.WILDCARD:
            pattern = b"\\\\".join([each.replace(b"\\[", b"[") for each in text.split(b"\\\\")]).replace(
                b"[", b"\\["
            )
            words: list[bytes] = []
            for word in vocabulary.with_prefix(
                text.replace(b"?", b"*").replace(b"\\", b"*").partition(b"*")[0]
            ):
                self.budget.spend(8 + len(word) * len(pattern) // 8)
                if match(pattern, word, False):
                    words.append(word)
            return words
        if len(text) < self.options.settings[b"MINPREFIX"]:
            return []
        if node.kind == syntax.PREFIX:
            return vocabulary.with_prefix(text)
        self.budget.spend(8 * len(inverted.terms) + (inverted.term_bytes >> 8))
        if node.kind == syntax.SUFFIX:
            return [word for chunk in vocabulary.chunks for word in chunk if word.endswith(text)]
        return [word for chunk in vocabulary.chunks for word in chunk if word.find(text) >= 0]

    def pattern(
        self, node: QueryNode, texts: list[bytes], inverted: InvertedIndex, scope: Scope, weight: float
    ) -> Operator:
        """The union of the terms that a pattern expands to. `texts` are the spellings of the pattern."""
        if scope.bits == 0:
            return self.nothing()
        text = texts[0]
        label = PATTERN_NAMES[node.kind] + b" - " + text
        statistics = self.statistics
        if statistics is None:
            words = self.expanded(node, texts, inverted)
            self.check_expansions(text, len(words))
            terms = [self.term(inverted, word, False, scope, weight) for word in words]
            return Union(self.scorer, self.budget, terms, label)
        name = self.name_in(inverted, b"*%d" % node.count, label)
        if statistics.is_collecting:
            words = self.expanded(node, texts, inverted)
            statistics.patterns[name] = {
                word: count_visible(inverted.terms[word], self.index.documents) for word in words
            }
        sizes = statistics.patterns.get(name, {})
        if statistics.is_outdated:
            sizes = dict(sizes)
            for word in self.expanded(node, texts, inverted):
                if not sizes.get(word):
                    sizes[word] = count_visible(inverted.terms[word], self.index.documents)
        self.check_expansions(text, len(sizes))
        if statistics.is_collecting:
            return self.nothing()
        terms = [
            self.term_of_size(inverted, inverted.terms.get(word), sizes[word], scope, weight)
            for word in sorted(sizes)
        ]
        return Union(self.scorer, self.budget, terms, label)

    def expanded(self, node: QueryNode, texts: list[bytes], inverted: InvertedIndex) -> list[bytes]:
        words = self.matching_words(node, texts[0], inverted)
        return sorted(set(words + self.matching_words(node, texts[1], inverted))) if len(texts) > 1 else words

    def check_expansions(self, text: bytes, count: i64) -> None:
        limit = self.options.settings[b"MAXEXPANSIONS"]
        if count > limit:
            raise CommandError(b"`%b` expands to more than %d terms (MAXEXPANSIONS)" % (text[:64], limit))

    def tags(self, node: QueryNode, weight: float) -> Operator:
        part = self.part(node.text, schema.TAG)
        if part is None or part.tags is None:
            return self.nothing()
        children: list[Operator] = []
        for child in node.children:
            texts = [child.text] if part.field.case_sensitive else spellings(child.text, part.language)
            if child.kind != syntax.TERM:
                children.append(self.pattern(child, texts, part.tags, _TAG_SCOPE, weight))
            elif child.text or part.field.index_empty:
                children.append(self.any_term(part.tags, texts, _TAG_SCOPE, weight))
            else:
                raise CommandError(_NEEDS_INDEXEMPTY)
        return self.union(children)

    def ranges(self, node: QueryNode, weight: float) -> Operator:
        part = self.part(node.text, schema.NUMERIC if node.kind == syntax.RANGE else schema.GEO)
        if part is None or part.numbers is None:
            return self.nothing()
        if node.kind == syntax.RANGE:
            return Ranges(
                self.scorer, self.budget, part.numbers, [(node.numbers[0], node.numbers[1])], None, weight
            )
        circle = Shape()
        circle.longitude = node.numbers[0]
        circle.latitude = node.numbers[1]
        circle.radius = min(node.numbers[2] * syntax.METRES[node.words[0]], 3e7)
        circle.prepare()
        cover = CellRanges(circle)
        cells = list({(low, cover.highs[at] - 1.0) for at, low in enumerate(cover.lows)})
        return Ranges(self.scorer, self.budget, part.numbers, cells, circle, weight)

    def missing(self, node: QueryNode) -> Operator:
        part = self.part(node.text, b"")
        if part is None:
            return self.nothing()
        if not part.field.index_missing:
            raise CommandError(
                b"'ismissing' requires field '" + node.text + b"' to be defined with 'INDEXMISSING'"
            )
        return GivenDocuments(self.scorer, self.budget, b"MISSING", part.missing)

    def shape(self, node: QueryNode) -> Operator:
        part = self.part(node.text, schema.GEOSHAPE)
        if part is None:
            return self.nothing()
        self.budget.spend(20_000 + 10 * self.index.documents.count)
        return GivenDocuments(
            self.scorer, self.budget, b"GEOSHAPE", set(part.plugin.matching(node.words[0], node.words[1]))
        )

    def vector_range(self, node: QueryNode) -> Operator:
        part = self.part(node.text, schema.VECTOR)
        docs: list[int] = []
        distances: list[float] = []
        if part is not None:
            self.budget.spend(10_000 + 10 * self.index.documents.count)
            docs, distances = part.plugin.within(node.words[1], node.numbers[0], node.attributes)
        self.yield_distances(node, docs, distances)
        return GivenDocuments(self.scorer, self.budget, b"VECTOR", set(docs))

    def yield_distances(self, node: QueryNode, docs: list[int], distances: list[float]) -> None:
        if node.alias in self.index.schema.by_name:
            raise CommandError(b"Property `" + node.alias + b"` already exists in schema")
        if node.alias in self.distances:
            raise CommandError(b"Property `" + node.alias + b"` specified more than once")
        if node.alias:
            self.distances[node.alias] = {doc: distances[at] for at, doc in enumerate(docs)}
