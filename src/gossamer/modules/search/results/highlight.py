"""HIGHLIGHT and SUMMARIZE of FT.SEARCH. The returned text is tokenized again, so the index stores no byte offsets."""

from collections.abc import Iterator
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.text.tokenizer import (
    CLASSES,
    SEPARATOR,
    characters,
    encoded,
    fold,
    is_single_token,
    spellings,
    token_spans,
    unescape,
)

WORD_BYTES: Final = 6  # LEN counts words of this average size
GAP_WORDS: Final = 8  # matches that are further apart are in different fragments
MARK_LIMIT: Final = 256

Match = tuple[bytes, int, int]  # a word and its range in the text


class Highlighter:
    def __init__(self) -> None:
        self.highlighted: list[bytes] | None = None  # names of fields; empty for all
        self.summarized: list[bytes] | None = None
        self.tags = b"<b>", b"</b>"
        self.fragments = 3
        self.length = 20
        self.separator = b"... "

    def parse_highlight(self, args: Arguments) -> None:
        if self.highlighted is not None:
            raise CommandError(b"HIGHLIGHT can be given only once")
        self.highlighted = args.counted(b"HIGHLIGHT") if args.accept(b"FIELDS") else []
        if args.accept(b"TAGS"):
            self.tags = _mark(args, b"TAGS"), _mark(args, b"TAGS")

    def parse_summarize(self, args: Arguments) -> None:
        if self.summarized is not None:
            raise CommandError(b"SUMMARIZE can be given only once")
        self.summarized = args.counted(b"SUMMARIZE") if args.accept(b"FIELDS") else []
        while True:
            if args.accept(b"FRAGS"):
                self.fragments = args.integer(b"FRAGS")
            elif args.accept(b"LEN"):
                self.length = args.integer(b"LEN")
            elif args.accept(b"SEPARATOR"):
                self.separator = _mark(args, b"SEPARATOR")
            else:
                return

    def apply(self, index: Index, language: bytes, terms: set[bytes], fields: dict[bytes, bytes]) -> None:
        """Highlight or summarize the TEXT fields of one result, in place."""
        schema = index.schema
        for name in (self.highlighted or []) + (self.summarized or []):
            if name not in schema.by_name:
                raise CommandError(b"No such property `%b`" % name[:64])
        if schema.on_json and list(fields) == [b"$"]:
            raise CommandError(b"HIGHLIGHT and SUMMARIZE on a JSON index need RETURN with the fields")
        is_chinese = language == b"chinese"
        attributes = {name: field.name for field in schema.text_fields for name in (field.path, field.name)}
        for name, attribute in attributes.items():
            highlights, summarizes = _covers(self.highlighted, attribute), _covers(self.summarized, attribute)
            text = fields.get(name)
            if not text or not (highlights or summarizes):
                continue
            spans = token_spans(text, index.classes())
            if is_chinese:
                words = _chinese_words(text, spans, terms, schema.stop_terms)
            else:
                words = [(_spelling(word, language, terms), start, end) for word, start, end in spans]
            fragments = _fragments(words, terms, schema.stop_terms)
            tags = self.tags if highlights else (b"", b"")
            if summarizes:
                fields[name] = self.summary(text, fragments, tags, is_chinese)
            else:
                fields[name] = _marked(
                    text, 0, len(text), [match for each in fragments for match in each], tags
                )

    def summary(
        self, text: bytes, fragments: list[list[Match]], tags: tuple[bytes, bytes], is_chinese: bool
    ) -> bytes:
        """The fragments with the most distinct matches, in the order of the text; without a match, its beginning."""
        find_start, find_end = (_character_start, _character_end) if is_chinese else (_word_start, _word_end)
        if not fragments:
            size = (self.length + 1) * self.fragments * WORD_BYTES
            return text if len(text) <= size else text[: find_end(text, 0, size - 1)]
        best = sorted(fragments, key=lambda matches: -len({word for word, _, _ in matches}))[: self.fragments]
        best.sort(key=lambda matches: matches[0][1])
        context = self.length // 2 * WORD_BYTES
        parts = []
        for at, matches in enumerate(best):
            first, last = matches[0][1], matches[-1][2]
            start = find_start(text, max(first - context, best[at - 1][-1][2] if at else 0), first)
            limit = best[at + 1][0][1] if at + 1 < len(best) else len(text) - 1
            end = max(find_end(text, last, min(last + context, limit)), last if is_chinese else last + 1)
            parts += [_marked(text, start, end, matches, tags).replace(b"\n", b" "), self.separator]
        return b"".join(parts)


def _mark(args: Arguments, option: bytes) -> bytes:
    mark = args.value_of(option)
    if len(mark) > MARK_LIMIT:
        raise CommandError(b"%b is limited to %d bytes" % (option, MARK_LIMIT))
    return mark


def _covers(names: list[bytes] | None, name: bytes) -> bool:
    return names is not None and (not names or name in names)


def _spelling(word: bytes, language: bytes, terms: set[bytes]) -> bytes:
    forms = spellings(word, language)
    return forms[-1] if forms[-1] in terms else forms[0]


def _characters(text: bytes, spans: list[Match]) -> Iterator[Match]:
    """Divide words as split_ideographs() does."""
    for _, start, end in spans:
        at = start
        for letter in characters(text[start:end]):
            after = at + len(encoded(letter))
            if is_single_token(letter):
                if at > start:
                    yield fold(unescape(text[start:at], True)), start, at
                if letter.isalnum():
                    yield fold(text[at:after]), at, after
                start = after
            at = after
        if end > start:
            yield fold(unescape(text[start:end], True)), start, end


def _chinese_words(text: bytes, spans: list[Match], terms: set[bytes], stopwords: set[bytes]) -> list[Match]:
    """Split a text into characters, but keep together each run that spells one of the query's terms."""
    pieces = [piece for piece in _characters(text, spans) if piece[0] not in stopwords]
    lengths = sorted({term.count(b"\0") + 1 for term in terms} - {1}, reverse=True)
    words: list[Match] = []
    at = 0
    while at < len(pieces):
        run = pieces[at : at + 1]
        for length in lengths:
            if b"\0".join(word for word, _, _ in pieces[at : at + length]) in terms:
                run = pieces[at : at + length]
                break
        words.append((b"\0".join(word for word, _, _ in run), run[0][1], run[-1][2]))
        at += len(run)
    return words


def _fragments(words: list[Match], terms: set[bytes], stopwords: set[bytes]) -> list[list[Match]]:
    fragments: list[list[Match]] = []
    gap = GAP_WORDS
    for match in words:
        if match[0] not in terms:
            gap += match[0] not in stopwords
            continue
        if gap >= GAP_WORDS:
            fragments.append([])
        fragments[-1].append(match)
        gap = 0
    return fragments


def _word_start(text: bytes, at: int, limit: int) -> int:
    """The start of the word that follows the word at offset `at`."""
    for in_separators in (False, True):
        while at < limit and (CLASSES[text[at]] == SEPARATOR) == in_separators:
            at += 1
    return at


def _word_end(text: bytes, limit: int, at: int) -> int:
    """The end of the word that precedes the word at offset `at`."""
    for in_separators in (False, True):
        while at >= limit and (CLASSES[text[at]] == SEPARATOR) == in_separators:
            at -= 1
    return at + 1


def _character_start(text: bytes, at: int, limit: int) -> int:
    while at < limit and text[at] & 0xC0 == 0x80:
        at += 1
    return at


def _character_end(text: bytes, limit: int, at: int) -> int:
    if at >= len(text) - 1:
        return len(text)
    while at > limit and text[at] & 0xC0 == 0x80:
        at -= 1
    return at


def _marked(text: bytes, start: int, end: int, matches: list[Match], tags: tuple[bytes, bytes]) -> bytes:
    parts = []
    for _, first, last in matches:
        parts += [text[start:first], tags[0], text[first:last], tags[1]]
        start = last
    return b"".join([*parts, text[start:end]])
