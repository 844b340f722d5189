"""Snowball stemmers, from PyStemmer."""

from typing import Any

from gossamer.base.free_threading import import_with_lock

_library = import_with_lock("Stemmer")

_MAX_WORD_BYTES = 256
# Since Snowball 3, `dutch` names a different algorithm from the one that Redis Stack uses.
_ALGORITHMS = {b"dutch": "dutch_porter"}
_stemmers: dict[bytes, Any] = {}


def stem(word: bytes, language: bytes) -> bytes:
    if language == b"chinese" or len(word) > _MAX_WORD_BYTES:
        return word
    stemmer = _stemmers.get(language)
    if stemmer is None:
        algorithm = _ALGORITHMS.get(language, language.decode())
        stemmer = _stemmers[language] = _library.Stemmer(algorithm, 0)
    try:
        result: str = stemmer.stemWord(word.decode())
    except UnicodeDecodeError:
        return word
    return result.encode()
