"""Snowball stemmers, from PyStemmer, or from the slower snowballstemmer where PyStemmer has no wheel."""

from typing import Any

from gossamer.base.extras import HAS_PYSTEMMER_WHEEL
from gossamer.base.free_threading import import_with_lock

try:
    _library, _is_native = import_with_lock("Stemmer"), True
except ImportError:
    if HAS_PYSTEMMER_WHEEL:
        raise
    _library, _is_native = import_with_lock("snowballstemmer"), False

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
        if _is_native:
            stemmer = _stemmers[language] = _library.Stemmer(algorithm, 0)
        else:  # it is not thread-safe, so the servers of one process cannot share it
            stemmer = _library.stemmer(algorithm)
    try:
        result: str = stemmer.stemWord(word.decode())
    except UnicodeDecodeError:
        return word
    return result.encode()
