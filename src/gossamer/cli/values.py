"""Parsers for option values, shared by all subcommands. Each raises ArgumentTypeError."""

import re
from argparse import ArgumentTypeError
from typing import Final

UNITS_MS: Final = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
DECIMAL: Final = r"[0-9]{1,12}(?:\.[0-9]*)?|\.[0-9]+"
DURATION_PART: Final = rf"({DECIMAL})(ms|[smhdw])"


def duration_ms(text: str, bare_unit: str = "ms") -> float:
    """Parse `500ms`, `90s`, `1.5h`, `1h30m`, `7d` or `1w`. A number without a unit is in `bare_unit`."""
    full = text + bare_unit if re.fullmatch(DECIMAL, text) else text
    if not re.fullmatch(f"(?:{DURATION_PART})+", full):
        raise ArgumentTypeError(f"not a duration such as 500ms, 90s, 15m, 12h, 7d or 1w: {text}")
    return sum(float(amount) * UNITS_MS[unit] for amount, unit in re.findall(DURATION_PART, full))


def duration_s(text: str) -> float:
    """A duration in seconds; a number without a unit is in seconds."""
    return duration_ms(text, "s") / 1000


def moment_ms(text: str) -> int:
    """Parse `2026-11-22 07:00:00`: local time, unless Z or an offset such as +01:00 follows."""
    from datetime import datetime

    try:
        return int(datetime.fromisoformat(text).astimezone().timestamp() * 1000)
    except (ValueError, OverflowError):
        raise ArgumentTypeError(f"not a time such as '2026-11-22 07:00:00': {text}") from None


def not_empty(text: str) -> str:
    """Reject an empty value, so that an unset shell variable cannot silently disable an option."""
    if not text:
        raise ArgumentTypeError("the value is empty")
    return text


def number(text: str) -> int:
    """A non-negative integer."""
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise ArgumentTypeError(f"not a number: {text}")
    return int(text)


def positive(text: str) -> int:
    if number(text) == 0:
        raise ArgumentTypeError("must be at least 1")
    return int(text)
