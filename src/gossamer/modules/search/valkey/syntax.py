r"""Translates a query from valkey-search's syntax to that of parser.py, which shards of every release understand.

    @user-id:{users/42} -red sho* 3.14   ->   @user\-id:{users\/42} - red (sho*) (3) (14)

What only Redis's syntax has, such as parameters, comparisons and attributes, is left as it is.
"""

import re
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.queries.options import QueryOptions
from gossamer.modules.search.queries.parser import MAX_QUERY_BYTES, MAX_TERMS
from gossamer.modules.search.schema import Schema
from gossamer.modules.search.text.tokenizer import unescape

# No repetition backtracks, so that matching needs linear time.
_PARTS: Final = {
    b"word": rb"(?>(?:[\w\x80-\xff]+|\\[^\w\x80-\xff])+)",
    b"double": rb'"(?>(?:[^"\\]+|\\.)*)"',
    b"single": rb"'(?>(?:[^'\\]+|\\.)*)'",
}
_TOKEN: Final = re.compile(
    rb"""
      (?P<field> @%(word)b? (?: \s*+\|\s*+%(word)b )* )
    | (?P<kept> \[[^\]]*+\]? | =>\s*+\{[^}]*+\}? | => | \*?%(double)b\*? | ''(?!\w) | (?i:ismissing)\( )
    | (?P<open_quote> " )
    | (?P<attached> w%(single)b | \*?\$%(word)b\*? | (?P<edits>%%{1,3}) \$?%(word)b (?P=edits) )
    | (?P<words> \*?%(word)b (?: [-~]++%(word)b )* (?: \* | [-~%%]++(?=\s|\Z) )? )
    | (?P<operator> [-~()|{}\]:;*%%] )
    """
    % _PARTS,
    re.VERBOSE | re.DOTALL,
)
_WORD: Final = re.compile(rb"\*?%(word)b\*?" % _PARTS, re.DOTALL)
_FIELD_NAME: Final = re.compile(rb"@(@?[^\s:@]++)(?=\s*+:)")
_COMPARISON: Final = re.compile(rb" *+[=!<>]++ *+[-+$.\w\x80-\xff]*+")
_TAG: Final = re.compile(
    rb"\s*+(\*?(?:%(double)b|w?%(single)b)\*?(?=\s*+[|}])|(?>(?:\s*+(?:[^\s|}\\]+|\\.))*))\s*+([|}])"
    % _PARTS,
    re.DOTALL,
)
_QUOTED_TAG: Final = re.compile(rb"\*?(?:%(double)b|w?%(single)b)\*?" % _PARTS, re.DOTALL)
_PLAIN_TAG: Final = re.compile(rb"\*?(?>(?:\$?%(word)b *+)+)\*?" % _PARTS, re.DOTALL)
_PARAMETER: Final = re.compile(rb"(?:^|[ *])\$([\w\x80-\xff]+)")
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_PUNCTUATION: Final = re.compile(rb"[^\w\x80-\xff]")
_MAX_PIECES: Final = 16 * MAX_TERMS
_TOO_MANY_TERMS: Final = b"A query is limited to %d terms" % MAX_TERMS


def escaped(text: bytes) -> bytes:
    return _PUNCTUATION.sub(rb"\\\g<0>", text)


def _error(offset: int, reason: bytes) -> CommandError:
    return CommandError(b"Syntax error at offset %d: %b" % (offset, reason))


def translate(text: bytes, schema: Schema, options: QueryOptions) -> bytes:
    """Punctuation that is no token only divides words, so it is left out."""
    if len(text) > MAX_QUERY_BYTES:
        return text  # the parser refuses it
    pieces: list[bytes] = []
    at = 0
    while token := _TOKEN.search(text, at):
        kind, piece, at = token.lastgroup, token[0], token.end()
        if kind == "field":
            piece, at = _field(token, schema)
        elif kind == "words":
            words = [_word(word, options) for word in _WORD.findall(piece)]
            piece = words[0] if len(words) == 1 else b"(%b)" % b" ".join(words)
        elif kind == "attached":
            piece = _detached(piece, options)
        elif kind == "open_quote":
            raise _error(token.start(), b'missing `"`')
        elif piece == b"{":
            piece, at = _tags(text, at, options)
        if len(pieces) > _MAX_PIECES:
            raise CommandError(_TOO_MANY_TERMS)
        if pieces and piece[:1] not in b":{[":
            pieces.append(b" ")
        pieces.append(piece)
    return b"".join(pieces)


def _field(token: re.Match[bytes], schema: Schema) -> tuple[bytes, int]:
    """A field's name runs to the colon. Returns the translation, and where the original ends."""
    named = _FIELD_NAME.match(token.string, token.start())
    if named and named[1] in schema.by_name:
        return b"@" + escaped(named[1]), named.end()
    comparison = _COMPARISON.match(token.string, token.end())
    return (token[0] + comparison[0], comparison.end()) if comparison else (token[0], token.end())


def _detached(operand: bytes, options: QueryOptions) -> bytes:
    """Keep a pattern, number or parameter from the `-` or `@field:` of the operand before it."""
    return b"(%b)" % operand if options.dialect > 1 else operand


def _stars(pattern: bytes) -> tuple[bytes, bytes, bytes]:
    """The leading `*`, the text and the trailing `*`, unless that is escaped."""
    text = pattern.removeprefix(b"*")
    after = b"*" if _ESCAPE.sub(b"_", text).endswith(b"*") else b""
    return pattern[: len(pattern) - len(text)], text.removesuffix(after), after


def _pattern(before: bytes, text: bytes, after: bytes, options: QueryOptions) -> bytes:
    """A prefix or suffix below MINPREFIX would match nothing; a wildcard pattern has no minimum."""
    pattern = before + escaped(text) + after
    is_short = (before or after) and len(text) < options.settings[b"MINPREFIX"]
    return b"w'%b'" % pattern if is_short else pattern


def _word(word: bytes, options: QueryOptions) -> bytes:
    before, text, after = _stars(word)
    if before or after:
        return _detached(_pattern(before, unescape(text, False), after, options), options)
    return _detached(word, options) if word[:1].isdigit() else word


def _tags(text: bytes, start: int, options: QueryOptions) -> tuple[bytes, int]:
    """A tag runs to the next `|` or `}`. Returns the translation, and where the original ends."""
    tags: list[bytes] = []
    at = start
    while found := _TAG.match(text, at):
        if found[1] == b"*":
            raise _error(at, b"a tag's prefix cannot be empty")
        if found[1]:
            tags += _readings(found[1], options)
        if len(tags) > MAX_TERMS:
            raise CommandError(_TOO_MANY_TERMS)
        at = found.end()
        if found[2] == b"}":
            return b"{%b}" % b"|".join(tags), at
    raise _error(start, b"missing `}`")


def _readings(tag: bytes, options: QueryOptions) -> list[bytes]:
    """The tags to search for. Where Redis reads quotes or a backslash differently, both readings match."""
    before, text, after = _stars(tag)
    if _PLAIN_TAG.fullmatch(tag):
        if any(name in options.params or not name.isdigit() for name in _PARAMETER.findall(tag)):
            return [tag]
        if before:
            return [_pattern(before, unescape(text, False), after, options)]
    literals = dict.fromkeys([before + _ESCAPE.sub(rb"\1", text), before + unescape(text, False)])
    readings = [_pattern(b"", literal, after, options) for literal in literals]
    return [tag, *readings] if _QUOTED_TAG.fullmatch(tag) else readings
