"""Parsers for option values, shared by all subcommands. Each raises ArgumentTypeError."""

import re
from argparse import ArgumentTypeError
from typing import Final

UNITS_MS: Final = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
DECIMAL: Final = r"[0-9]{1,12}(?:\.[0-9]*)?|\.[0-9]+"
SIZE_UNITS: Final = {"": 0, "b": 0, "byte": 0, "bytes": 0} | {
    prefix + suffix: power for power, prefix in enumerate("kmgt", 1) for suffix in ("", "b", "ib")
}
DURATION_PART: Final = rf"({DECIMAL})(ms|[smhdw])"


def duration_ms(text: str, bare_unit: str = "ms") -> float:
    """Parse `500ms`, `90s`, `1.5h`, `1h30m`, `7d` or `1w`. A number without a unit is in `bare_unit`.

    The form that the tools print, `1 h 30 min`, is accepted too.
    """
    full = text + bare_unit if re.fullmatch(DECIMAL, text) else text
    full = re.sub(r"(?<=[0-9]) (?=[a-z])|(?<=[a-z]) (?=[0-9])|(?<=m)in\b", "", full)
    if not re.fullmatch(f"(?:{DURATION_PART})+", full):
        raise ArgumentTypeError(f"not a duration such as 500ms, 90s, 15m, 12h, 7d or 1w: {text}")
    return sum(float(amount) * UNITS_MS[unit] for amount, unit in re.findall(DURATION_PART, full))


def duration_s(text: str) -> float:
    """A duration in seconds; a number without a unit is in seconds."""
    return duration_ms(text, "s") / 1000


def moment_ms(text: str) -> int:
    """Parse `2026-11-22 07:00:00`: local time, unless Z, UTC or an offset such as +01:00 follows."""
    from datetime import datetime

    try:
        return round(datetime.fromisoformat(text.replace(" UTC", "Z")).astimezone().timestamp() * 1000)
    except ValueError, OverflowError:
        raise ArgumentTypeError(f"not a time such as '2026-11-22 07:00:00': {text}") from None


def size_bytes(text: str) -> int:
    """Parse a size as the tools print it: `783 bytes`, `1.5 MB`, `1.2 GiB` or `1.75M`. All units are powers of 1024."""
    found = re.fullmatch(r"([0-9][0-9,]*)(\.[0-9]+)? ?([a-z]*)", text.lower())
    if found is None or found[3] not in SIZE_UNITS:
        raise ArgumentTypeError(f"not a size such as 4096 or '1.5 MiB': {text}")
    unit = 1 << 10 * SIZE_UNITS[found[3]]
    return number(found[1]) * unit + round(float(found[2] or 0) * unit)


def not_empty(text: str) -> str:
    """Reject an empty value, so that an unset shell variable cannot silently disable an option."""
    if not text:
        raise ArgumentTypeError("the value is empty")
    return text


def number(text: str) -> int:
    """A non-negative integer, which may have commas between groups of three digits."""
    if re.fullmatch(r"[1-9][0-9]{0,2}(,[0-9]{3})+", text):
        text = text.replace(",", "")
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise ArgumentTypeError(f"not a number: {text}")
    return int(text)


def positive(text: str) -> int:
    if number(text) == 0:
        raise ArgumentTypeError("must be at least 1")
    return number(text)


def slot_ranges(text: str) -> list[tuple[int, int]]:
    """Parse `0-5460,10000`."""
    ranges = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        pair = number(first), number(last or first)
        if not pair[0] <= pair[1] < 16384:
            raise ArgumentTypeError(f"no such slots: {part}")
        ranges.append(pair)
    return ranges
