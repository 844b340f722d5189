"""PHONETIC text fields: words that sound alike share a Double Metaphone code."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.lazy import Lazy

ENCODER: Final = Lazy("doublemetaphone:doublemetaphone", "doublemetaphone")
ENCODER.extra = "phonetic"
MATCHERS: Final = (b"dm:en", b"dm:fr", b"dm:pt", b"dm:es")
CODE_LENGTH: Final = 4
WORD_BYTES: Final = 64  # enough for any code


def check_matcher(name: bytes) -> None:
    if name not in MATCHERS:
        raise CommandError(b"Matcher Format: PHONETIC takes one of " + b", ".join(MATCHERS))
    ENCODER.get()


def phonetic_code(word: bytes) -> bytes:
    """The primary Double Metaphone code; empty for a word without Latin letters."""
    primary: str = ENCODER.get()(word[:WORD_BYTES].decode(errors="replace"))[0]
    return primary[:CODE_LENGTH].encode()
