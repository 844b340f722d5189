"""Which words of a document made it match, for HIGHLIGHT and SUMMARIZE."""

from typing import Any

from gossamer.modules.search.queries.operators import Operator, Term
from gossamer.modules.search.queries.planner import Planner
from gossamer.modules.search.queries.query import Result
from gossamer.modules.search.text.analysis import phonetic_term, synonym_terms
from gossamer.modules.search.text.stemming import stem
from gossamer.modules.search.text.tokenizer import spellings, written_words


def matched_terms(planner: Planner, operator: Operator, doc: int) -> set[bytes]:
    """The query terms that a document matches.

    The characters of a Chinese word are joined by NUL, so that they are highlighted only together.
    """
    if operator.kind in (b"NOT", b"TAG") or not operator.probe(doc, True, []):
        return set()
    if operator in planner.chinese_words:
        return {b"\0".join(planner.chinese_words[operator])}
    if isinstance(operator, Term):
        return {operator.label}
    operator.budget.spend(100 * len(operator.children))
    return {term for child in operator.children for term in matched_terms(planner, child, doc)}


def highlight(highlighter: Any, result: Result, doc: int, fields: dict[bytes, bytes | None]) -> None:
    index, language = result.planner.index, result.planner.language
    texts = {name: value for name, value in fields.items() if value is not None}
    terms = matched_terms(result.planner, result.root, doc)
    marks = {term[:1] for term in terms}
    if marks & {b"+", b"~", b"<"}:
        written = {word for text in texts.values() for word in written_words(text, index.classes())}
        for word in {term for each in written for term in spellings(each, language)}:
            derived = [b"+" + stem(word, language), *synonym_terms(index.schema, word)]
            if not terms.isdisjoint(derived) or (b"<" in marks and phonetic_term(word) in terms):
                terms.add(word)
    highlighter.apply(index, language, terms, texts)
    fields.update(texts)
