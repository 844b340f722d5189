"""Guesses the keys of a batch of requests and prefetches their memory before the first one runs.

This only affects speed: a wrong guess is harmless.
"""

from typing import Final

from librt.strings import read_i32_le

from gossamer.keyspace.database import Database

# The first four letters of the EVAL and FCALL families, as an integer.
_EVAL: Final = 0x6C617665
_FCAL: Final = 0x6C616366
_LOWER_CASE: Final = 0x20202020
_FIRST_SCRIPT_KEY: Final = 3


def runs_script_on_key(argv: list[bytes]) -> bool:
    if len(argv) <= _FIRST_SCRIPT_KEY or len(argv[0]) < 4:
        return False
    letters = read_i32_le(argv[0], 0) | _LOWER_CASE
    return letters == _EVAL or letters == _FCAL


def prefetch_keys(db: Database, first: list[bytes], requests: list[list[bytes]]) -> None:
    """Prefetch each request's first argument as a key, and the first key of each script."""
    keys: list[bytes] = []
    has_others = not runs_script_on_key(first)
    if not has_others:
        keys.append(first[_FIRST_SCRIPT_KEY])
    for argv in requests:
        if runs_script_on_key(argv):
            keys.append(argv[_FIRST_SCRIPT_KEY])
        elif argv:
            has_others = True
    if has_others:
        db.prefetch_requests(first, requests)
    if keys:
        db.prefetch(keys, 0, 1)
