"""The plot of misses against memory, as SVG: a panel for each kind of sizes, and a line for each policy."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from statistics import geometric_mean

from bench.misses.rows import Row

WIDTH, LEFT, PANEL, GAP, TOP, BOTTOM, INSET = 760, 50, 315, 60, 88, 310, 20
TITLE = "Reads that miss, geometric mean of the traces"
LINES = {
    "weighted": ("Gossamer, weighted", "#1f6fb2", "none"),
    "lru": ("The better peer, LRU", "#e0a030", "none"),
    "lfu": ("The better peer, LFU", "#666666", "5 3"),
}


def svg(rows: Sequence[Row]) -> str:
    """Of the rows of traces."""
    panels = {
        sizes: {policy: curve([row for row in rows if row.sizes == sizes], policy) for policy in LINES}
        for sizes in sorted({row.sizes for row in rows})
    }
    highest = max(max(each.values()) for curves in panels.values() for each in curves.values())
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {BOTTOM + 50}" width="{WIDTH}" role="img" '
        f'font-family="sans-serif" font-size="12"><title>{TITLE}</title>',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="12" y="22" font-size="15">{TITLE}</text>',
        label(WIDTH / 2, BOTTOM + 40, "Memory, as a share of all values (logarithmic scale)"),
    ]
    for number, (policy, (name, _, _)) in enumerate(LINES.items()):
        x = LEFT + 190 * number
        parts += [line(policy, [(x, 42), (x + 22, 42)]), label(x + 28, 46, name, "start")]
    for number, (sizes, curves) in enumerate(panels.items()):
        left = LEFT + (PANEL + GAP) * number
        parts.append(label(left + PANEL / 2, TOP - 10, f"Values of {sizes} sizes"))
        parts += panel(curves, left, 10 * math.ceil(highest / 10))
    return "\n".join([*parts, "</svg>\n"])


def curve(rows: Sequence[Row], policy: str) -> dict[int, float]:
    return {
        percent: geometric_mean(row.missed_percent(policy) for row in rows if row.percent == percent)
        for percent in sorted({row.percent for row in rows})
    }


def panel(curves: dict[str, dict[int, float]], left: int, highest: int) -> Iterator[str]:
    percents = list(curves["weighted"])

    def x(percent: int) -> float:
        return left + INSET + (PANEL - 2 * INSET) * math.log(percent, max(2, *percents))

    def y(missed: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * missed / highest

    for tick in range(0, highest + 1, 10):
        yield f'<path d="M{left} {y(tick):.0f}h{PANEL}" stroke="#dddddd"/>'
        yield label(left - 6, y(tick) + 4, f"{tick}%", "end")
    for percent in percents:
        yield label(x(percent), BOTTOM + 18, f"{percent}%")
    for policy, misses in curves.items():
        points = [(x(percent), y(missed)) for percent, missed in misses.items()]
        yield line(policy, points)
        for across, down in points:
            yield f'<circle cx="{across:.0f}" cy="{down:.0f}" r="3" fill="{LINES[policy][1]}"/>'


def line(policy: str, points: Sequence[tuple[float, float]]) -> str:
    _, colour, dashes = LINES[policy]
    path = " ".join(f"{x:.0f},{y:.0f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>'


def label(x: float, y: float, text: str, anchor: str = "middle") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{text}</text>'
