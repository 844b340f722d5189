"""Snowball stemmers, from PyStemmer."""

from typing import Any

import Stemmer

_MAX_WORD_BYTES = 256
_stemmers: dict[bytes, Any] = {}


def stem(word: bytes, language: bytes) -> bytes:
    if language == b"chinese" or len(word) > _MAX_WORD_BYTES:
        return word
    stemmer = _stemmers.get(language)
    if stemmer is None:
        stemmer = _stemmers[language] = Stemmer.Stemmer(language.decode(), 0)
    try:
        result: str = stemmer.stemWord(word.decode())
    except UnicodeDecodeError:
        return word
    return result.encode()
