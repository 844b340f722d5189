"""The operators of a query plan. Each can produce its matches, or filter those of a more selective one.

A posting is one document's entry in the list of a term (see postings.py).
"""

import math
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import truncated
from gossamer.datatypes.geo import Shape
from gossamer.modules.search.indexing.documents import ID_MASK, Documents, Hits
from gossamer.modules.search.indexing.numeric import NumericIndex
from gossamer.modules.search.indexing.postings import (
    MAX_FREQUENCY,
    SHARED_FIELD,
    InvertedIndex,
    Postings,
    field_bit,
)
from gossamer.modules.search.indexing.vocabulary import Budget
from gossamer.modules.search.queries.proximity import gap, within_any_order, within_in_order
from gossamer.modules.search.queries.scoring import DISMAX, Scorer
from gossamer.modules.search.schema import MAX_TEXT_FIELDS, Field

_FEW_CHILDREN: Final = 8
_SEEK_STEPS: Final = 8  # a binary search in a posting list costs as much as reading this many postings


@final
class Scope:
    """The TEXT fields in which a term is searched for."""

    def __init__(self, fields: list[Field], restricted: bool) -> None:
        self.fields: list[Field] = fields
        self.bits: i64 = -1
        self.flags: bytes = b""
        self.needs_occurrences: bool = False
        if restricted:
            flags = bytearray(MAX_TEXT_FIELDS)
            self.bits = 0
            for field in fields:
                flags[field.text_number] = 1
                self.bits |= field_bit(field.text_number)
                if field.text_number >= SHARED_FIELD:
                    self.needs_occurrences = True
            self.flags = bytes(flags)


class Operator:
    """A node of a query plan. This base class matches nothing."""

    def __init__(self, scorer: Scorer, budget: Budget, kind: bytes, estimate: i64) -> None:
        self.scorer: Scorer = scorer
        self.budget: Budget = budget
        self.documents: Documents = scorer.documents
        self.kind: bytes = kind
        self.label: bytes = b""
        self.estimate: i64 = estimate  # never below the number of matches
        # The estimate for all shards together. It shapes the plan, on which scores depend.
        self.size: i64 = estimate
        self.produced: i64 = 0
        self.children: list[Operator] = []

    def run(self, among: Hits | None) -> Hits:
        """All matches, or only those in `among`, with their scores in `among` added. `among` is not modified."""
        self.budget.spend(20 + (self.estimate if among is None else 0))
        hits = self.select() if among is None else self.narrow(among)
        self.produced += hits.count
        return hits

    def select(self) -> Hits:
        return Hits(0)

    def count_hidden(self) -> i64:
        """How much of a filter's estimate is due to hidden documents."""
        return self.documents.count_hidden(self.select())

    def narrow(self, among: Hits) -> Hits:
        self.budget.spend(among.count + self.estimate)
        return self.documents.intersect(among, self.select())

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        """Whether one document matches. If so, append the positions of its terms, in all fields unless `scoped`."""
        return False

    def children_for(self, doc: i64) -> list[Operator]:
        """The children that may match a document."""
        self.budget.spend(_SEEK_STEPS * len(self.children))
        return self.children

    def distance(self, doc: i64) -> i64:
        """How many words apart the children's terms are in a matching document. TFIDF and BM25 divide scores by it."""
        matched: i64 = 0
        squares = 0.0
        previous: list[int] = []
        for child in self.children_for(doc):
            positions: list[int] = []
            if child.probe(doc, False, positions):
                matched += 1
            if positions:
                if previous:
                    word_gap = float(gap(previous, positions))
                    squares += word_gap * word_gap
                previous = positions
        if squares > 0.0:
            return truncated(math.sqrt(squares))
        return matched - 1 if matched > 1 else 1

    def has_distance(self) -> bool:
        return len(self.children) > 1


def _merge_positions(target: list[int], added_from: i64) -> None:
    if 0 < added_from < len(target) and target[added_from - 1] < target[added_from]:
        target.sort()
        target.reverse()


@final
class AllDocuments(Operator):
    def __init__(self, scorer: Scorer, budget: Budget, weight: float) -> None:
        super().__init__(scorer, budget, b"WILDCARD", scorer.documents.count)
        self.size = scorer.count
        self.weight: float = weight

    def select(self) -> Hits:
        hits = self.documents.everything()
        if self.scorer.kind:
            for at in range(hits.count):
                hits.scores[at] = self.scorer.term(self.weight, 1.0, hits.docs[at])
        return hits

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        return True


@final
class GivenDocuments(Operator):
    """Matches a precomputed set of documents (INKEYS, a shape, a vector range ...). Adds nothing to a score."""

    def __init__(self, scorer: Scorer, budget: Budget, kind: bytes, docs: set[int]) -> None:
        super().__init__(scorer, budget, kind, len(docs))
        self.docs: set[int] = docs

    def select(self) -> Hits:
        hits = Hits(self.estimate)
        for doc in self.docs:
            hits.add(doc, 0.0)
        return hits

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        self.budget.spend(_SEEK_STEPS)
        return doc in self.docs


@final
class Term(Operator):
    def __init__(
        self,
        scorer: Scorer,
        budget: Budget,
        index: InvertedIndex,
        postings: Postings,
        scope: Scope,
        weight: float,
        size: i64,
    ) -> None:
        super().__init__(scorer, budget, b"TEXT" if scope.fields else b"TAG", postings.live)
        self.label = postings.word
        self.index: InvertedIndex = index
        self.postings: Postings = postings
        self.scope: Scope = scope
        self.size = size
        self.factor: float = weight * scorer.idf(size)
        self.has_frequencies: bool = False
        self.has_positions: bool = False
        self.hint: i64 = 0

    def in_scope(self, doc: i64, details: i64) -> bool:
        return details & self.scope.bits != 0 and (
            not self.scope.needs_occurrences or self.occurs(doc, details)
        )

    def occurs(self, doc: i64, details: i64) -> bool:
        positions: list[int] = []
        self.budget.spend(_SEEK_STEPS)
        self.index.positions(doc, details, self.scope.flags, positions)
        return len(positions) > 0

    def score(self, doc: i64, details: i64) -> float:
        return self.scorer.term(
            self.factor, float(details & MAX_FREQUENCY) if self.has_frequencies else 1.0, doc
        )

    def details_of(self, doc: i64) -> i64:
        """The `details` word of the document's posting (see postings.py); 0 if the document does not match."""
        stamp: i64 = self.documents.stamps[doc]  # its id and serial number, as postings store them
        self.hint = self.postings.seek(stamp, self.hint)
        if self.postings.entries[2 * self.hint] != stamp:
            return 0
        details: i64 = self.postings.entries[2 * self.hint + 1]
        return details if self.in_scope(doc, details) else 0

    def select(self) -> Hits:
        hits = Hits(self.estimate)
        entries = self.postings.entries
        stamps = self.documents.stamps
        all_live = self.postings.live == self.postings.count
        for at in range(self.postings.count):
            stamp: i64 = entries[2 * at]
            details: i64 = entries[2 * at + 1]
            doc: i64 = stamp & ID_MASK
            if (all_live or stamps[doc] == stamp) and self.in_scope(doc, details):
                hits.add(doc, self.score(doc, details))
        return hits

    def narrow(self, among: Hits) -> Hits:
        hits = Hits(min(among.count, self.estimate))
        if self.postings.count < among.count * _SEEK_STEPS:
            self.scan(among, hits)
            return hits
        self.budget.spend(among.count * _SEEK_STEPS)
        for at in range(among.count):
            doc: i64 = among.docs[at]
            details: i64 = self.details_of(doc)
            if details:
                hits.add(doc, among.scores[at] + self.score(doc, details))
        return hits

    def scan(self, among: Hits, hits: Hits) -> None:
        self.budget.spend(among.count + self.postings.count)
        documents = self.documents
        documents.mark(among)
        entries = self.postings.entries
        for at in range(self.postings.count):
            stamp: i64 = entries[2 * at]
            doc: i64 = stamp & ID_MASK
            position: i64 = documents.position_in(among, doc)
            if position >= 0 and documents.stamps[doc] == stamp and self.in_scope(doc, entries[2 * at + 1]):
                hits.add(doc, among.scores[position] + self.score(doc, entries[2 * at + 1]))

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        details: i64 = self.details_of(doc)
        if details and self.has_positions:
            before: i64 = len(positions)
            self.index.positions(doc, details, self.scope.flags if scoped else b"", positions)
            _merge_positions(positions, before)
            self.budget.spend(4 * len(positions))
        self.budget.spend(_SEEK_STEPS)
        return details != 0


@final
class Ranges(Operator):
    """One range of numbers, or the ranges of geohashes that cover a circle."""

    def __init__(
        self,
        scorer: Scorer,
        budget: Budget,
        index: NumericIndex,
        ranges: list[tuple[float, float]],
        circle: Shape | None,
        weight: float,
    ) -> None:
        super().__init__(scorer, budget, b"NUMERIC" if circle is None else b"GEO", 0)
        self.index: NumericIndex = index
        self.ranges: list[tuple[float, float]] = ranges
        self.low: float = ranges[0][0]
        self.high: float = ranges[0][1]
        self.circle: Shape | None = circle
        self.score: float = scorer.of_filter(weight)
        self.has_several: bool = len(index.several) > 0
        self.steps: i64 = (1 if circle is None else 10) * (1 + index.count // (self.documents.count + 1))
        for low, high in ranges:
            self.estimate += index.between(low, high, None)
        self.size = self.estimate
        budget.spend(self.estimate >> 6)

    def entries(self) -> Hits:
        hits = Hits(self.estimate)
        for low, high in self.ranges:
            self.index.between(low, high, hits)
        return hits

    def count_hidden(self) -> i64:
        return self.documents.count_hidden(self.entries())

    def accepts(self, value: float) -> bool:
        circle = self.circle
        if circle is None:
            return self.low <= value <= self.high
        return value >= 0.0 and circle.is_near(value) and circle.holds(value)

    def matches(self, doc: i64) -> bool:
        if self.has_several and doc in self.index.several:
            return any(self.accepts(value) for value in self.index.several[doc])
        return self.accepts(self.index.first(doc))

    def select(self) -> Hits:
        if self.circle is not None:
            self.budget.spend(10 * self.estimate)
        hits = self.entries()
        hits.count = 0
        for at in range(self.estimate):
            if self.accepts(hits.scores[at]):
                hits.add(hits.docs[at], self.score)
        if not self.has_several:
            return hits
        distinct = Hits(hits.count)
        self.documents.merge(distinct, hits, True)
        return distinct

    def narrow(self, among: Hits) -> Hits:
        self.budget.spend(among.count * self.steps)
        hits = Hits(min(among.count, self.estimate))
        for at in range(among.count):
            if self.matches(among.docs[at]):
                hits.add(among.docs[at], among.scores[at] + self.score)
        return hits

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        self.budget.spend(self.steps)
        return self.matches(doc)


@final
class Union(Operator):
    """OR. With a `label`, the children are a pattern's expansions, and only the best one's score counts."""

    def __init__(self, scorer: Scorer, budget: Budget, children: list[Operator], label: bytes) -> None:
        super().__init__(scorer, budget, b"UNION", 0)
        self.children = children
        self.label = label
        # Filled by group_children(). `by_number` maps the number of a term in `inverted` to its position in `children`;
        # `others` has the positions of the remaining children.
        self.inverted: InvertedIndex | None = None
        self.by_number: dict[int, int] = {}
        self.others: list[int] = []
        for child in children:
            self.estimate += child.estimate
            self.size += child.size

    def group_children(self) -> None:
        for at, child in enumerate(self.children):
            if (
                isinstance(child, Term)
                and (self.inverted is None or self.inverted is child.index)
                and child.postings.number not in self.by_number
            ):
                self.inverted = child.index
                self.by_number[child.postings.number] = at
            else:
                self.others.append(at)

    def children_for(self, doc: i64) -> list[Operator]:
        """The children that may match. If there are many children, find them from the document's terms."""
        if len(self.children) > _FEW_CHILDREN and not (self.by_number or self.others):
            self.group_children()
        inverted = self.inverted
        if inverted is None or inverted.occurrences(doc) > 2 * len(self.by_number):
            return super().children_for(doc)
        self.budget.spend(4 * inverted.occurrences(doc) + _SEEK_STEPS * len(self.others))
        found = [self.by_number[number] for number in inverted.term_numbers(doc) if number in self.by_number]
        return [self.children[at] for at in sorted(found + self.others)]

    def gather(self, among: Hits | None) -> Hits:
        hits = Hits(min(self.estimate, self.documents.count if among is None else among.count))
        best_only = len(self.label) > 0 or self.scorer.kind == DISMAX
        for child in self.children:
            found = child.run(among)
            if hits.mark != self.documents.last_mark:
                self.budget.spend(hits.count)
            self.documents.merge(hits, found, best_only)
        return hits

    def select(self) -> Hits:
        return self.gather(None)

    def narrow(self, among: Hits) -> Hits:
        self.budget.spend(among.count)
        is_broad = self.estimate > among.count * len(self.children) * 2
        return self.documents.intersect(among, self.gather(among.without_scores() if is_broad else None))

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        found = False
        for child in self.children_for(doc):
            if child.probe(doc, scoped, positions):
                found = True
        return found

    def has_distance(self) -> bool:
        return len(self.label) == 0


def _size_of(operator: Operator) -> int:
    return operator.size


@final
class Intersection(Operator):
    """AND. `slop` is the number of other words allowed among the terms, or -1 for any."""

    def __init__(
        self, scorer: Scorer, budget: Budget, children: list[Operator], slop: i64, in_order: bool
    ) -> None:
        super().__init__(scorer, budget, b"INTERSECT", 0)
        self.rarest_first: list[Operator] = sorted(children, key=_size_of)
        self.children = children if in_order else self.rarest_first
        self.size = self.rarest_first[0].size
        self.estimate = children[0].estimate
        for child in children:
            self.estimate = min(self.estimate, child.estimate)
        self.slop: i64 = 0x7FFFFFFF if in_order and slop < 0 else slop
        self.in_order: bool = in_order

    def select(self) -> Hits:
        return self.narrow_from(1, self.rarest_first[0].run(None))

    def narrow(self, among: Hits) -> Hits:
        return self.narrow_from(0, among)

    def narrow_from(self, first: i64, hits: Hits) -> Hits:
        for at in range(first, i64(len(self.children))):
            hits = self.rarest_first[at].run(hits)
        if self.slop < 0:
            return hits
        near = Hits(hits.count)
        for at in range(hits.count):
            if self.is_near(hits.docs[at]):
                near.add(hits.docs[at], hits.scores[at])
        return near

    def is_near(self, doc: i64) -> bool:
        terms: list[list[int]] = []
        for child in self.children_for(doc):
            positions: list[int] = []
            child.probe(doc, True, positions)
            if positions:
                terms.append(positions)
                self.budget.spend(len(positions) * len(self.children))
        if len(terms) < 2:
            return True
        return within_in_order(terms, self.slop) if self.in_order else within_any_order(terms, self.slop)

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        own: list[int] = []
        for child in self.children_for(doc):
            if not child.probe(doc, scoped, own):
                return False
        if self.slop >= 0 and not self.is_near(doc):
            return False
        before: i64 = len(positions)
        positions.extend(own)
        _merge_positions(positions, before)
        return True


@final
class Modifier(Operator):
    """NOT removes the matches of its child; OPTIONAL only adds their scores."""

    def __init__(self, scorer: Scorer, budget: Budget, child: Operator, negates: bool) -> None:
        super().__init__(scorer, budget, b"NOT" if negates else b"OPTIONAL", scorer.documents.count)
        self.size = scorer.count
        self.children.append(child)
        self.negates: bool = negates

    def select(self) -> Hits:
        return self.narrow(self.documents.everything())

    def narrow(self, among: Hits) -> Hits:
        self.budget.spend(among.count)
        matches = self.children[0].run(among)
        self.documents.mark(matches)
        hits = Hits(among.count)
        for at in range(among.count):
            position: i64 = self.documents.position_in(matches, among.docs[at])
            if position < 0:
                hits.add(among.docs[at], among.scores[at])
            elif not self.negates:
                hits.add(among.docs[at], matches.scores[position])
        return hits

    def probe(self, doc: i64, scoped: bool, positions: list[int]) -> bool:
        self.budget.spend(_SEEK_STEPS)
        if self.negates:
            return not self.children[0].probe(doc, scoped, [])
        self.children[0].probe(doc, scoped, positions)
        return True

    def distance(self, doc: i64) -> i64:
        child = self.children[0]
        return child.distance(doc) if child.probe(doc, False, []) else 1

    def has_distance(self) -> bool:
        return not self.negates and self.children[0].has_distance()
