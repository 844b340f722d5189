"""A snapshot of a few keys."""

from gossamer.rdb.writer import Writer


def small(*keys: tuple[int, bytes, int, int, int], history: bytes = b"") -> bytes:
    pieces: list[bytes] = []
    writer = Writer(pieces.append)
    writer.begin()
    if history:
        writer.aux(b"repl-id", history)
    for index, key, expire, idle, frequency in keys:
        writer.database(index, 1, 0)
        writer.key(key, b"v", expire, idle, frequency)
    writer.end()
    return b"".join(pieces)
