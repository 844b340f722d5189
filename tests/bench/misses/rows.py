"""Compares the results of replays: ratios, goals and tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby
from statistics import geometric_mean

from bench import report
from bench.machine import SUBJECT
from bench.misses.replay import Result
from bench.misses.workloads import KIND_KEYS, KINDS, MIXED_CACHE, mixed_cache

OURS = (SUBJECT, "weighted")
MOST_IN_A_ROW = 1.03
MOST_MEAN = {("equal", 10): 0.90, ("mixed", 10): 0.80}  # by sizes and percent
GUARANTEED_S = 25  # in the mixed cache: under a quarter of the time for which LRU keeps a key


@dataclass(frozen=True)
class Row:
    workload: str
    sizes: str  # empty for a special case
    percent: int  # of a trace's data, that the cache has room for
    room_bytes: int
    reads: int
    results: dict[tuple[str, str], Result] = field(default_factory=dict)  # by server and policy

    @property
    def name(self) -> str:
        return name_of(self.workload, self.sizes, self.percent)

    def best_peer(self, figure: str = "misses") -> tuple[str, str]:
        peers = (each for each in self.results if each != OURS)
        return min(peers, key=lambda each: getattr(self.results[each], figure))

    def ratio(self, figure: str = "misses") -> float:
        return getattr(self.results[OURS], figure) / getattr(self.results[self.best_peer(figure)], figure)

    def missed_percent(self, policy: str) -> float:
        """On the server that does best with the policy."""
        return (
            100 * min(each.misses for (_, used), each in self.results.items() if used == policy) / self.reads
        )


def name_of(workload: str, sizes: str, percent: int) -> str:
    return f"{workload} {sizes} {percent}%" if sizes else workload


def mean(rows: Sequence[Row], sizes: str, percent: int, figure: str = "misses") -> float:
    """0 without such rows."""
    ratios = [row.ratio(figure) for row in rows if (row.sizes, row.percent) == (sizes, percent)]
    return geometric_mean(ratios) if ratios else 0


def missed_goals(rows: Sequence[Row], checks_means: bool) -> list[str]:
    figures = [(f"misses, {row.name}", row.ratio(), MOST_IN_A_ROW) for row in rows]
    figures += [
        (f"missed bytes, {row.name}", row.ratio("missed_bytes"), MOST_IN_A_ROW)
        for row in rows
        if row.sizes == "mixed"
    ]
    if checks_means:
        for column, most in MOST_MEAN.items():
            figures.append((f"misses, {name_of('geometric mean', *column)}", mean(rows, *column), most))
    missed = [f"{name}: {ratio:.3f} > {most}" for name, ratio, most in figures if ratio > most]
    for row in rows:
        if row.workload == MIXED_CACHE:
            for kind, misses in zip(KINDS, row.results[OURS].misses_by_kind, strict=True):
                if misses and 0 < kind.delay_s <= GUARANTEED_S:
                    missed.append(f"misses, {row.name}, {kind.name}: {misses} > 0")
    return missed


def trace_table(rows: Sequence[Row]) -> report.Table:
    columns = sorted({(row.sizes, row.percent) for row in rows})

    def cell(some: Sequence[Row], sizes: str, percent: int) -> str:
        misses, missed_bytes = mean(some, sizes, percent), mean(some, sizes, percent, "missed_bytes")
        if not misses:
            return ""
        return f"{misses:.2f} ({missed_bytes:.2f})" if sizes == "mixed" else f"{misses:.2f}"

    groups = [(name, list(some)) for name, some in groupby(rows, lambda row: row.workload)]
    return report.Table(
        "misses-traces",
        ["ratio of misses (of bytes)", *(f"{sizes}, {percent}%" for sizes, percent in columns)],
        [
            [name, *(cell(some, *column) for column in columns)]
            for name, some in [*groups, ("**geometric mean**", rows)]
        ],
    )


def case_table(rows: Sequence[Row]) -> report.Table:
    cells = []
    for row in rows:
        _, best = row.best_peer()
        percents = (f"{row.missed_percent(policy):.1f}%" for policy in (OURS[1], best))
        cells.append([row.name, f"{row.ratio():.2f}", *percents, f"allkeys-{best}"])
    return report.Table(
        "misses-cases", ["case", "ratio", "Gossamer misses", "the best peer misses", "with"], cells
    )


def kind_table(row: Row) -> report.Table:
    """The misses of each kind of key, on the server that has the fewest with each policy."""
    reads = Counter(request.key // KIND_KEYS for request in mixed_cache() if not request.is_write)
    by_policy: dict[str, list[Sequence[int]]] = {}
    for (_, policy), result in row.results.items():
        by_policy.setdefault(f"allkeys-{policy}", []).append(result.misses_by_kind)
    cells = []
    for index, kind in enumerate(KINDS):
        delay = f", read after {kind.delay_s} s" if kind.delay_s else ""
        counts = [reads[index], *(min(each[index] for each in servers) for servers in by_policy.values())]
        cells.append([f"{kind.name}, {kind.size:,} B{delay}", *(f"{count:,}" for count in counts)])
    return report.Table("misses-kinds", [f"misses in the {row.name}", "reads", *by_policy], cells)


def memory_use(rows: Sequence[Row]) -> str:
    shares: dict[str, list[float]] = {}
    for row in rows:
        for result in row.results.values():
            shares.setdefault(result.server.split()[0], []).append(result.used_bytes / row.room_bytes)
    ranges = (f"{server} {min(each):.0%} to {max(each):.0%}" for server, each in shares.items())
    return f"Share of the room in use, by `used_memory`: {', '.join(ranges)}."


def tables(rows: Sequence[Row]) -> list[report.Table | str]:
    blocks: list[report.Table | str] = []
    if traces := [row for row in rows if row.sizes]:
        blocks.append(trace_table(traces))
    if cases := [row for row in rows if not row.sizes]:
        blocks.append(case_table(cases))
    blocks += [kind_table(row) for row in cases if row.workload == MIXED_CACHE]
    return [*blocks, memory_use(rows)]
