"""The text of the monitor's charts and tables in a terminal. Must not know the library that draws the screen."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final

from gossamer.ops.diagnosis.groups import clock_text, listed
from gossamer.ops.sampling.rows import Number
from gossamer.ops.sampling.slow_groups import SlowGroup
from gossamer.ops.screens.history import Charts
from gossamer.ops.screens.hot_keys import HotKeys
from gossamer.ops.screens.timeline import BEGAN, ENDED, Event

Table = list[dict[str, str]]
BARS: Final = " ▁▂▃▄▅▆▇█"


def short(value: Number, is_bytes: bool = False) -> str:
    """Three digits and a unit: 12.3k, 1.05M. Units of bytes are powers of 1024: 916K, 1.5G. Unknown is `-`."""
    if value is None:
        return "-"
    base = 1024 if is_bytes else 1000
    unit = ""
    for unit in ("", "K" if is_bytes else "k", "M", "G", "T"):  # noqa: B007
        if abs(value) < 999.5:
            break
        value /= base
    digits = 0 if value == int(value) or abs(value) >= 99.95 else 1 if abs(value) >= 9.995 else 2
    return f"{value:.{digits}f}{unit}"


def unabridged(value: Number) -> str:
    """Like `short`, with all digits instead of a unit, for output that a script may read."""
    return short(value) if value is None or abs(value) < 100 else f"{value:.0f}"


def size(value: Number) -> str:
    return short(value, True)


def share(value: Number) -> str:
    return "-" if value is None else f"{value:.1f}"


def duration(time_us: Number) -> str:
    if time_us is None:
        return "-"
    unit, divisor = ("us", 1) if time_us < 999.5 else ("ms", 1000) if time_us < 999_500 else ("s", 1_000_000)
    return short(time_us / divisor) + unit


# Series, title, and the form of a value. A narrow screen has room for only the first ones.
CHARTS: Final[tuple[tuple[str, str, Callable[[Number], str]], ...]] = (
    ("commands", "commands/s", short),
    ("errors", "errors/s", short),
    ("keys", "keys", short),
    ("memory_bytes", "memory", size),
    ("latency_us", "latency", duration),
    ("evicted", "evictions/s", short),
    ("hit_percent", "hit %", share),
    ("clients", "clients", short),
    ("slowest_us", "slowest command", duration),
    ("answer_ms", "answer time", lambda ms: duration(None if ms is None else ms * 1000)),
    ("cpu_percent", "cpu %", share),
    ("network_bytes", "network/s", size),
    ("lag_bytes", "replication lag", size),
)


def bars(values: Sequence[Number], width: int, height: int = 1) -> list[str]:
    """The lines of a bar chart. A bar has the greatest of its values; 0 is the lowest bar, and unknown is a gap."""
    starts = [i * len(values) // width for i in range(width + 1)]
    parts = (values[start : max(end, start + 1)] for start, end in pairwise(starts))
    tops = [max((value for value in part if value is not None), default=None) for part in parts]
    greatest = max(filter(None, tops), default=1)
    steps = len(BARS) - 1
    levels = [0 if top is None else 1 + round(top / greatest * (steps * height - 1)) for top in tops]
    return [
        "".join(BARS[min(max(level - line * steps, 0), steps)] for level in levels)
        for line in reversed(range(height))
    ]


def chart_table(charts: Charts, width: int, now: float) -> Table:
    since = f"since {clock_text(charts.times[0], now)}" if charts.times else ""
    return [
        {
            "chart": title,
            "now": form(charts.latest[name]),
            "max": form(max((each for each in charts.greatest[name] if each is not None), default=None)),
            since: bars(charts.greatest[name], width)[0] + "\n",
        }
        for name, title, form in CHARTS
    ]


def event_table(events: Sequence[Event], now: float) -> Table:
    return [
        {
            "time": clock_text(each.at, now),
            "event": each.severity if each.kind == BEGAN else each.kind,
            "what": f"No longer: {each.text}" if each.kind == ENDED else each.text,
            "where": listed(each.places),
        }
        for each in events
    ]


def slow_table(groups: Sequence[SlowGroup], now: float) -> Table:
    return [
        {
            "command": each.command,
            "keys": each.prefix,
            "count": short(each.count),
            "total": duration(each.total_us),
            "slowest": duration(each.slowest_us),
            "last": clock_text(each.last_at, now),
            "servers": str(len(each.servers)),
            "slowest key": each.key,
            "its client": each.client,
            "its server": each.server,
        }
        for each in groups
    ]


def hot_key_table(found: HotKeys) -> Table:
    has_rates = any(each.requests is not None for each in found.keys)
    return [
        {
            "key": each.name,
            "server": each.address,
            "CPU time/s": duration(each.time_us),
            "network/s": size(each.network_bytes),
            **({"requests/s": unabridged(each.requests)} if has_rates else {}),
        }
        for each in found.keys
    ]
