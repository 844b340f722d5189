"""Splits text into words. Space, tab and ASCII punctuation except `_` divide words; a backslash escapes them."""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64, u8

from gossamer.base.intrinsics import cut
from gossamer.modules.search.text import casing

LETTER: Final = 0
SEPARATOR: Final = 1
ESCAPE: Final = 2
CONTROL: Final = 4
_ESCAPE_OR_SEPARATOR: Final = 8  # a backslash that divides words if a letter follows
_BACKSLASH: Final = 92


def _class_of(code: int) -> int:
    if code == _BACKSLASH:
        return ESCAPE
    if code > 127 or chr(code).isalnum() or chr(code) == "_":
        return LETTER
    return SEPARATOR if code == 9 or 32 <= code < 127 else CONTROL


CLASSES: Final = bytes([_class_of(code) for code in range(256)])
CLASSES_SPLITTING_LINES: Final = CLASSES[:10] + bytes([SEPARATOR] * 4) + CLASSES[14:]  # \n \v \f \r
VALKEY_CLASSES: Final = CLASSES.translate(
    bytes.maketrans(bytes([CONTROL, ESCAPE]), bytes([SEPARATOR, _ESCAPE_OR_SEPARATOR]))
)
LOCALIZED: Final = frozenset((b"turkish", b"greek", b"german", b"armenian"))  # see casing.py


def characters(text: bytes) -> str:
    return text.decode("utf-8", "surrogateescape")


def encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def fold(text: bytes) -> bytes:
    """Case-fold a word for matching, in any script. Bytes that are not UTF-8 are kept."""
    at: i64 = 0
    size: i64 = len(text)
    has_capitals = False
    while at < size:
        code: i64 = text[at]
        if code > 127:
            return encoded(casing.folded(characters(text)))
        if 65 <= code <= 90:
            has_capitals = True
        at += 1
    return text.lower() if has_capitals else text


def lower(text: bytes, language: bytes) -> bytes:
    """Lower case without further folding, for replies and index definitions."""
    return text.lower() if text.isascii() else encoded(casing.lowered(characters(text), language))


def localize(text: bytes, language: bytes) -> bytes:
    """fold() by the rules of a language."""
    if language not in LOCALIZED or (text.isascii() and (language != b"turkish" or text.find(b"I") < 0)):
        return fold(text)
    return encoded(casing.localized(characters(text), language))


def spellings(text: bytes, language: bytes) -> list[bytes]:
    """The one or two forms under which a word is indexed and searched for."""
    folded, localized = fold(text), localize(text, language)
    return [folded] if folded == localized else [folded, localized]


def unescape(text: bytes, in_document: bool) -> bytes:
    """Remove the backslashes that escape punctuation. `in_document` also removes other backslashes and control
    bytes."""
    if not in_document and text.find(b"\\") < 0:
        return text
    out = BytesWriter()
    at: i64 = 0
    size: i64 = len(text)
    while at < size:
        code: i64 = text[at]
        at += 1
        if code == _BACKSLASH and at < size and CLASSES[text[at]] != LETTER:
            out.append(u8(text[at]))
            at += 1
        elif not in_document or CLASSES[code] == LETTER:
            out.append(u8(code))
    return out.getvalue()


def _scan(
    text: bytes, classes: bytes, folds: bool, spans: list[tuple[bytes, int, int]] | None
) -> list[bytes]:
    words: list[bytes] = []
    at: i64 = 0
    size: i64 = len(text)
    while at < size:
        start: i64 = at
        seen: i64 = 0
        while at < size:
            code: i64 = text[at]
            kind: i64 = classes[code]
            if kind != LETTER:
                if kind == SEPARATOR:
                    break
                if kind != CONTROL and at + 1 < size:
                    if kind == _ESCAPE_OR_SEPARATOR and classes[text[at + 1]] == LETTER:
                        break
                    at += 1
                seen |= kind
            at += 1
        word = cut(text, start, at)
        if seen:
            word = unescape(word, True)
        if len(word):
            if folds:
                word = fold(word)
            words.append(word)
            if spans is not None:
                spans.append((word, int(start), int(at)))
        at += 1
    return words


def tokenize(text: bytes, classes: bytes) -> list[bytes]:
    return _scan(text, classes, True, None)


def written_words(text: bytes, classes: bytes) -> list[bytes]:
    """The words of tokenize() in their original case."""
    return _scan(text, classes, False, None)


def token_spans(text: bytes, classes: bytes) -> list[tuple[bytes, int, int]]:
    """Each word in its original case, with the range of the text that it came from."""
    spans: list[tuple[bytes, int, int]] = []
    _scan(text, classes, False, spans)
    return spans


def is_single_token(letter: str) -> bool:
    """Whether a character of Chinese text is never a part of a longer word: an ideograph or punctuation."""
    code: i64 = ord(letter)
    return code >= 0x2E80 or 0x2000 <= code < 0x2070 or code == 0xB7


def split_ideographs(words: list[bytes]) -> list[bytes]:
    """Split out each ideograph. Chinese has no spaces, so characters are indexed, and a word is matched as a phrase."""
    pieces: list[str] = []
    for letter in characters(b"\0".join(words)):
        if not is_single_token(letter):
            pieces.append(letter)
        else:
            pieces.append("\0" + letter + "\0" if letter.isalnum() else "\0")
    return [word for word in encoded("".join(pieces)).split(b"\0") if word]
