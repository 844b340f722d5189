"""The chart of docs/benchmarks.md: a pair of bars for each load, as SVG."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape

from bench.production import Row

WIDTH, LEFT, TOP, STEP, BAR = 760, 230, 58, 28, 11
COLOURS = ("#1f6fb2", "#e0a030")
TITLE = "Requests per CPU second, relative to the better of Redis and Valkey"


def svg(rows: Sequence[Row]) -> str:
    depths = sorted({row.pipeline for row in rows}, reverse=True)[: len(COLOURS)]
    loads = [row.load for row in sorted(rows, key=Row.ratio, reverse=True) if row.pipeline == depths[0]]
    unit = (WIDTH - LEFT - 50) / max(1.0, *map(Row.ratio, rows))
    bottom = TOP + STEP * len(loads)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {bottom + 24}" width="{WIDTH}" role="img" '
        f'font-family="sans-serif" font-size="12"><title>{TITLE}</title>',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="12" y="22" font-size="15">{TITLE}</text>',
        f'<text x="{LEFT + unit:.0f}" y="{bottom + 15}" text-anchor="middle">1.0 = the better peer</text>',
    ]
    for number, load in enumerate(loads):
        parts.append(
            f'<text x="{LEFT - 8}" y="{TOP + STEP * number + 15}" text-anchor="end">{escape(load)}</text>'
        )
    for number, depth in enumerate(depths):
        bar = f'height="{BAR}" fill="{COLOURS[number]}"'
        x = LEFT + 120 * number
        parts.append(
            f'<rect x="{x}" y="34" width="{BAR}" {bar}/><text x="{x + 16}" y="44">pipeline {depth}</text>'
        )
        for row in rows:
            if row.pipeline == depth:
                y, width = TOP + STEP * loads.index(row.load) + BAR * number, round(unit * row.ratio())
                label = LEFT + max(width, round(unit)) + 4
                parts.append(f'<rect x="{LEFT}" y="{y}" width="{width}" {bar}/>')
                parts.append(f'<text x="{label}" y="{y + 9}" font-size="10">{row.ratio():.2f}</text>')
    parts.append(f'<path d="M{LEFT + unit:.0f} {TOP - 4}V{bottom}" stroke="black"/></svg>\n')
    return "\n".join(parts)
