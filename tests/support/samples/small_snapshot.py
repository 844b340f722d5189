"""A small RDB file, with whatever aux fields a test wants."""

from __future__ import annotations

from gossamer.rdb.writer import Writer


def snapshot(keys: int, aux: dict[bytes, bytes] | None = None, functions: tuple[bytes, ...] = ()) -> bytes:
    """So many keys in database 0."""
    pieces: list[bytes] = []
    writer = Writer(pieces.append, 11, False, True)
    writer.begin()
    for name, value in (aux or {}).items():
        writer.aux(name, value)
    for code in functions:
        writer.function(code)
    if keys:
        writer.database(0, keys, 0)
    for number in range(keys):
        writer.key(b"key:%d" % number, b"v" * 100, -1, -1, -1)
    writer.end()
    return b"".join(pieces)
