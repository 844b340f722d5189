"""Tables for the terminal and for the manual.

A run writes all rows to docs/benchmarks/*.csv, and an excerpt to its own section of docs/benchmarks.md.
"""

from __future__ import annotations

import csv
import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.excerpts import excerpt_of
from bench.machine import machine_description


@dataclass(frozen=True)
class Table:
    name: str  # of its CSV file
    header: Sequence[str]
    rows: Sequence[Sequence[str]]


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """A Markdown table whose columns are also straight in a terminal."""
    widths = [max(len(row[column]) for row in [header, *rows]) for column in range(len(header))]

    def line(row: Sequence[str]) -> str:
        padded = [
            row[0].ljust(widths[0]),
            *[cell.rjust(width) for cell, width in zip(row[1:], widths[1:], strict=True)],
        ]
        return f"| {' | '.join(padded)} |"

    rule = [":" + "-" * (widths[0] - 1), *["-" * (width - 1) + ":" for width in widths[1:]]]
    return [line(header), f"| {' | '.join(rule)} |", *[line(row) for row in rows]]


def in_full(blocks: Sequence[Table | str]) -> str:
    """Tables and paragraphs, for the terminal."""
    return "\n\n".join(
        block if isinstance(block, str) else "\n".join(table(block.header, block.rows)) for block in blocks
    )


def publish(page: Path, section: str, measured_with: str, *blocks: Table | str) -> None:
    """Write each table to its CSV file, and the paragraphs and the tables' excerpts to the page."""
    lines = [measured_with]
    for block in blocks:
        if isinstance(block, str):
            lines += ["", block]
        else:
            block = without_bounds(block)
            file = f"{page.stem}/{block.name}.csv"
            write_csv(page.parent / file, block, measured_with)
            lines += ["", *excerpt_lines(block, file)]
    replace_section(page, section, lines)


def without_bounds(whole: Table) -> Table:
    """The column "bound" has a benchmark's pass marks. They are no results, so only the terminal shows them."""
    columns = [index for index, name in enumerate(whole.header) if name != "bound"]
    header, *rows = ([row[index] for index in columns] for row in [whole.header, *whole.rows])
    return Table(whole.name, header, rows)


def write_csv(path: Path, whole: Table, measured_with: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow([*whole.header, "measured with"])
        writer.writerows([*(cell.replace("**", "") for cell in row), measured_with] for row in whole.rows)


def excerpt_lines(whole: Table, file: str) -> list[str]:
    excerpt = excerpt_of(whole.name)
    columns = [index for index, name in enumerate(whole.header) if name not in excerpt.hidden]
    shown = [row for row in whole.rows if excerpt.shows(dict(zip(whole.header, row, strict=True)))]
    header, *rows = ([row[index] for index in columns] for row in [whole.header, *shown])
    link = f"[All rows: {whole.name}.csv]({file})"
    return [*table(header, rows), "", link] if rows else [link]


def provenance(servers: Sequence[str], options: str) -> str:
    today = datetime.date.today().isoformat()
    return f"{today}; {', '.join(servers)}; {machine_description()}; {options}."


def replace_section(path: Path, section: str, lines: Sequence[str]) -> None:
    """Put the lines between the section's two markers; a file without them gets them at its end."""
    begin, end = f"<!-- bench:{section} -->", f"<!-- /bench:{section} -->"
    text = path.read_text(encoding="utf-8") if path.exists() else "# Benchmarks\n"
    if begin not in text:
        text = f"{text.rstrip()}\n\n{begin}\n{end}\n"
    before, _, rest = text.partition(begin)
    _, _, after = rest.partition(end)
    body = "\n".join(lines)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{before}{begin}\n{body}\n{end}{after}", encoding="utf-8")
    print(f"{section}: written to {path}", flush=True)
