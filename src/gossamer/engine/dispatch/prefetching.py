"""Which keys requests are likely to use, so that their memory is fetched before the first of them runs.

Only speed depends on this: a wrong guess does no harm.
"""

from typing import Final

from librt.strings import read_i32_le

from gossamer.keyspace.database import Database

# The first four letters of EVAL, FCALL and their kin, as one number.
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
    """The database takes the first argument of each request for a key; the keys of scripts stand further back."""
    db.prefetch_requests(first, requests)
    keys = [argv[_FIRST_SCRIPT_KEY] for argv in requests if runs_script_on_key(argv)]
    if runs_script_on_key(first):
        keys.append(first[_FIRST_SCRIPT_KEY])
    if keys:
        db.prefetch(keys, 0, 1)
