"""PHONETIC text fields: words that sound alike share a Double Metaphone code."""

from typing import Final

from doublemetaphone import doublemetaphone

from gossamer.base.errors import CommandError

MATCHERS: Final = (b"dm:en", b"dm:fr", b"dm:pt", b"dm:es")
CODE_LENGTH: Final = 4
WORD_BYTES: Final = 64  # enough for any code


def check_matcher(name: bytes) -> None:
    if name not in MATCHERS:
        raise CommandError(b"Matcher Format: PHONETIC takes one of " + b", ".join(MATCHERS))


def phonetic_code(word: bytes) -> bytes:
    """Empty for a word without Latin letters."""
    primary: str = doublemetaphone(word[:WORD_BYTES].decode(errors="replace"))[0]
    return primary[:CODE_LENGTH].encode()
