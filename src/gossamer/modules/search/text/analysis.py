"""Words to terms: stop words, stems, synonyms and phonetic codes, for documents and for queries.

A term is a key of the inverted index (postings.py): a word, `+stem`, `~synonym group` or `<phonetic code`.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import truncated
from gossamer.modules.search.indexing.postings import MAX_FREQUENCY, DocumentWriter, Postings, field_bit
from gossamer.modules.search.schema import Field, Schema, load_part
from gossamer.modules.search.text.stemming import stem
from gossamer.modules.search.text.tokenizer import (
    LOCALIZED,
    localize,
    split_ideographs,
    tokenize,
    written_words,
)

MIN_STEM_BYTES: Final = 4
MIN_PHONETIC_BYTES: Final = 3
VALUE_GAP: Final = 100  # positions between the elements of a JSON array, so that no phrase spans two


def phonetic_term(word: bytes) -> bytes:
    code: bytes = load_part("text.phonetics").phonetic_code(word)
    return b"<" + code if code else b""


def synonym_terms(schema: Schema, word: bytes) -> list[bytes]:
    return [b"~" + group for group in schema.groups_of[word]] if word in schema.groups_of else []


def add_text(
    writer: DocumentWriter,
    schema: Schema,
    field: Field,
    values: list[bytes],
    language: bytes,
    classes: bytes,
) -> None:
    writer.field = field.text_number
    writer.bit = field_bit(field.text_number)
    writer.weight = truncated(max(1.0, min(field.weight, float(MAX_FREQUENCY))))
    writer.stem_weight = writer.weight // 5 if writer.weight > 5 else 1
    for number, value in enumerate(values):
        if number:
            writer.position += VALUE_GAP
        words: list[bytes] = [value] if field.index_empty and not value else tokenize(value, classes)
        localized = words
        if len(value) and language == b"chinese":
            words = split_ideographs(words)
            localized = words
        elif len(value) and language in LOCALIZED:
            localized = [localize(word, language) for word in written_words(value, classes)]
        _add_words(writer, schema, field, words, localized, language)


def _add_words(
    writer: DocumentWriter,
    schema: Schema,
    field: Field,
    words: list[bytes],
    localized: list[bytes],
    language: bytes,
) -> None:
    """Index words with their stems, synonyms and phonetic codes.

    `localized` has the same words, case-folded by the rules of `language` (casing.py). Where the two forms differ,
    both are indexed, so that a query in any language finds the word.
    """
    index = writer.index
    is_localized = localized is not words
    at: i64 = -1
    has_synonyms = len(schema.synonyms) > 0
    for word in words:
        at += 1
        other = localized[at] if is_localized and localized[at] != word else None
        if other is not None and other in schema.stop_terms:
            continue
        postings = index.terms.get(word)
        if postings is None:
            if word in schema.stop_terms:
                continue
            postings = index.term(word, False)
        writer.position += 1
        writer.length += writer.weight
        writer.add(postings, writer.weight)
        size: i64 = len(word)
        if size >= MIN_STEM_BYTES and not field.nostem:
            _add_stem(writer, postings, language)
        if other is not None:
            postings = index.term(other, False)
            writer.add(postings, writer.weight)
            if language == b"turkish" and len(other) >= MIN_STEM_BYTES and not field.nostem:
                _add_stem(writer, postings, language)  # the other stemmers give both forms one stem
        if has_synonyms:
            for term in synonym_terms(
                schema, word if other is None or other not in schema.groups_of else other
            ):
                writer.add(index.term(term, True), writer.weight)
        if len(field.phonetic) and size >= MIN_PHONETIC_BYTES:
            term = phonetic_term(word)
            if term:
                writer.add(index.term(term, True), writer.weight)


def _add_stem(writer: DocumentWriter, postings: Postings, language: bytes) -> None:
    """Index the stem of a word. The term caches its stem, so the stemmer runs once for each distinct word."""
    known = postings.stem
    if postings.stem_language is not language or (known is not None and known.live == 0):
        root = stem(postings.word, language)
        known = None if root == postings.word else writer.index.term(b"+" + root, True)
        postings.stem = known
        postings.stem_language = language
    if known is not None:
        writer.add(known, writer.stem_weight)
