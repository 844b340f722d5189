"""Which words of a document made it match, for HIGHLIGHT and SUMMARIZE."""

from typing import Any

from gossamer.modules.search.analysis import phonetic_term, synonym_terms
from gossamer.modules.search.operators import Operator, Term
from gossamer.modules.search.query import Result
from gossamer.modules.search.stemming import stem
from gossamer.modules.search.tokenizer import tokenize


def matched_terms(operator: Operator, doc: int) -> set[bytes]:
    if operator.kind in (b"NOT", b"TAG") or not operator.probe(doc, True, []):
        return set()
    if isinstance(operator, Term):
        return {operator.label}
    operator.budget.spend(100 * len(operator.children))
    return {term for child in operator.children for term in matched_terms(child, doc)}


def highlight(highlighter: Any, result: Result, doc: int, fields: dict[bytes, bytes | None]) -> None:
    index = result.planner.index
    texts = {name: value for name, value in fields.items() if value is not None}
    terms = matched_terms(result.root, doc)
    marks = {term[:1] for term in terms}
    if marks & {b"+", b"~", b"<"}:
        for word in {word for text in texts.values() for word in tokenize(text)}:
            derived = [b"+" + stem(word, result.planner.language), *synonym_terms(index.schema, word)]
            if not terms.isdisjoint(derived) or (b"<" in marks and phonetic_term(word) in terms):
                terms.add(word)
    highlighter.apply(index, terms, texts)
    fields.update(texts)
