"""Writes Python's keyword arguments as lines of a configuration file."""

from collections.abc import Iterable, Mapping

from gossamer.base.quoting import quote


def lines_of(directives: Mapping[str, object]) -> bytes:
    """`maxmemory="10mb"` becomes `maxmemory "10mb"`. A list of tuples becomes one line for each tuple."""
    lines: list[bytes] = []
    for name, value in directives.items():
        for row in rows_of(value):
            words = [quote(spelled(word)) for word in words_of(row)]
            lines.append(b" ".join([name.replace("_", "-").encode(), *words]))
    return b"\n".join(lines)


def rows_of(value: object) -> list[object]:
    """The values that get a line each: `save=[(60, 1), (3600, 1)]` makes two lines, None makes none."""
    if isinstance(value, list | tuple) and value and words_of(value[0]) != [value[0]]:
        return list(value)
    return [] if value is None else [value]


def words_of(row: object) -> list[object]:
    return list(row) if isinstance(row, Iterable) and not isinstance(row, str | bytes) else [row]


def spelled(value: object) -> bytes:
    """A value as one word of a line."""
    if isinstance(value, bool):
        return b"yes" if value else b"no"
    return value if isinstance(value, bytes) else str(value).encode("utf-8", "surrogateescape")
