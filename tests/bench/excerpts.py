"""Which rows and columns of a table docs/benchmarks.md shows: those that Gossamer loses, and a few typical ones.

The choice depends only on the published cells, so a reader can repeat it on the CSV file.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

Cells = Mapping[str, str]  # by column

TYPICAL_DATA = ("string, 100 B", "session hash", "job hash")
TYPICAL_FIGURES = ("until the last promotion", "another client's longest wait", "capacity")
HIGHER_IS_BETTER = ("capacity", "at half", "at twice")
ABOUT_THE_HARNESS = "CPU of the imitated servers"
NOISE = 1.1  # of a burst, which is measured once
NEGLIGIBLE = 0.5


@dataclass(frozen=True)
class Excerpt:
    shows: Callable[[Cells], bool] = lambda row: True
    hidden: tuple[str, ...] = ()  # columns


def numbers(cell: str) -> list[float]:
    return [float(text.replace(",", "")) for text in re.findall(r"\d[\d,]*(?:\.\d+)?", cell)]


def is_slower(row: Cells) -> bool:
    return float(row["ratio"]) < 1


def is_larger_or_typical(row: Cells) -> bool:
    sizes = numbers(row["bytes per key"])
    return sizes[0] > min(sizes) or row["data"] in TYPICAL_DATA


def misses_more_or_is_the_mean(row: Cells) -> bool:
    name, *cells = row.values()
    return "geometric mean" in name or any(ratio > 1 for cell in cells for ratio in numbers(cell))


def misses_more_of_a_kind(row: Cells) -> bool:
    misses = {column: numbers(cell)[0] for column, cell in row.items() if column.startswith("allkeys-")}
    return misses["allkeys-weighted"] > min(misses.values())


def is_notable_with_compression(row: Cells) -> bool:
    """Leaves out most times of up to twice the peer's, and the cases that lose little."""
    name, ratio = row["measure"], float(row["ratio"])
    if name.endswith(", s"):
        return ratio > 2 or name.startswith("records")
    return ratio < 0.8 or not name.startswith("beside compression off")


def restarts_slower(row: Cells) -> bool:
    return any(numbers(cell)[0] > 1 for column, cell in row.items() if column.endswith("ratio"))


def loses_a_burst_or_is_typical(row: Cells) -> bool:
    figure, ours = row["figure"], numbers(row["Gossamer"])
    if figure.startswith(TYPICAL_FIGURES):
        return True
    if not ours:
        return row["Gossamer"] != "yes"
    peers = [value for peer in ("Redis", "Valkey") for value in numbers(row.get(peer, ""))]
    if not peers or figure.startswith(ABOUT_THE_HARNESS):
        return False
    if figure.startswith(HIGHER_IS_BETTER):
        return ours[0] * NOISE < max(peers)
    return ours[0] > max(min(peers) * NOISE, NEGLIGIBLE)


LOADS = Excerpt(is_slower, ("1,000 requests/s", "p99 ms"))
BURSTS = Excerpt(loses_a_burst_or_is_typical)
# By the table's name, without a pipeline depth. Any other table is shown whole.
EXCERPTS = {
    "production": LOADS,
    "further": LOADS,
    "commands": Excerpt(lambda row: float(row["ratio"]) < 0.8, ("group",)),
    "footprint": Excerpt(is_larger_or_typical, ("keys", "AOF rewrite", "full sync")),
    "misses-traces": Excerpt(misses_more_or_is_the_mean),
    "misses-cases": Excerpt(lambda row: float(row["ratio"]) > 1),
    "misses-kinds": Excerpt(misses_more_of_a_kind),
    "compression": Excerpt(is_notable_with_compression),
    "evictions": Excerpt(is_slower),
    "pauses-saves": Excerpt(hidden=("p99, ms", "p99 without a save")),
    "restarts": Excerpt(restarts_slower, ("load ratio", "replay ratio", "save ratio", "full sync ratio")),
    "recovery": Excerpt(
        lambda row: float(row["ratio"]) > 1 or row["job"] == "`restore`", ("keys/s", "CPU s")
    ),
    "bursts": BURSTS,
    "sustained": BURSTS,
}


def excerpt_of(name: str) -> Excerpt:
    return EXCERPTS.get(re.sub(r"-\d+$", "", name), Excerpt())
