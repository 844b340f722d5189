"""The form of counts and sizes in the tools' messages. tests/cli/test_amounts.py finds messages that bypass it.

Numbers have no thousands separators, because scripts read them: bash evaluates `12,000` as 0, without an error.
"""

from typing import Final

UNITS: Final = ("KiB", "MiB", "GiB", "TiB")


def number_of(count: int | float, one: str, many: str = "") -> str:
    """A count with its noun: `1 key`, `20000 keys`.

    `many` is needed unless it only adds an s, as in `number_of(count, "key was", "keys were")`.
    """
    digits = f"{count:.0f}"
    return f"{digits} {one if digits == '1' else many or one + 's'}"


def size_text(size_bytes: float) -> str:
    """A readable size: `783 bytes`, `1.2 GiB`."""
    if abs(size_bytes) < 1024:
        return number_of(size_bytes, "byte")
    power = 1
    while abs(size_bytes) >= 1024 ** (power + 1) and power < len(UNITS):
        power += 1
    return f"{size_bytes / 1024**power:.1f} {UNITS[power - 1]}"
