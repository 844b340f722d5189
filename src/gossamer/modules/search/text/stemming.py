"""Snowball stemmers, from PyStemmer."""

from typing import Any

from gossamer.base.free_threading import import_with_lock

Stemmer = import_with_lock("Stemmer")

_MAX_WORD_BYTES = 256
# Since Snowball 3, `dutch` names a different algorithm from the one that Redis Stack uses.
_ALGORITHMS = {b"dutch": "dutch_porter"}
_stemmers: dict[bytes, Any] = {}


def stem(word: bytes, language: bytes) -> bytes:
    if language == b"chinese" or len(word) > _MAX_WORD_BYTES:
        return word
    stemmer = _stemmers.get(language)
    if stemmer is None:
        stemmer = _stemmers[language] = Stemmer.Stemmer(_ALGORITHMS.get(language, language.decode()), 0)
    try:
        result: str = stemmer.stemWord(word.decode())
    except UnicodeDecodeError:
        return word
    return result.encode()
