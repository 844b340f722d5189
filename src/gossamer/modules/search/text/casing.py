"""Letter case beyond ASCII. Not compiled: mypyc's `str.lower` maps one letter to one, and so differs from Python's.

A word has three forms. `lowered` is shown in replies and saved. `folded` is used for matching in every language.
`localized` is used as well in languages where upper-casing loses or changes letters: I and ı, Ο and ό, SS and ß.
"""

import re
from unicodedata import normalize

_GREEK_ACCENTS = str.maketrans("άέήίόύώϊϋΐΰ", "αεηιουωιυιυ")
_FINAL_SIGMA = re.compile(r"(?<=\w)σ\b")


def lowered(text: str, language: bytes) -> str:
    """Lower case for display. An ASCII word in Turkish text may be foreign, so its I does not become a dotless ı."""
    if language == b"turkish" and not text.isascii():
        text = normalize("NFC", text).replace("I", "ı")
    return text.replace("İ", "i").lower()


def folded(text: str) -> str:
    return normalize("NFC", text.lower().replace("i\u0307", "i")).replace("ς", "σ")


def localized(text: str, language: bytes) -> str:
    if language == b"turkish":
        return folded(normalize("NFC", text).replace("I", "ı"))
    if language == b"greek":
        return folded(text).translate(_GREEK_ACCENTS)
    if language == b"german":
        return folded(text).replace("ß", "ss")
    return folded(text).replace("և", "եվ").replace("եւ", "եվ")  # Armenian


def caseless(text: str) -> str:
    """A folded form that combines the rules of all languages. Used for suggestions, which have no language."""
    return localized(text, b"armenian").translate(_GREEK_ACCENTS).replace("ı", "i").casefold()


def displayed(term: bytes) -> bytes:
    """A folded word with its final sigma restored."""
    return _FINAL_SIGMA.sub("ς", term.decode("utf-8", "surrogateescape")).encode("utf-8", "surrogateescape")
