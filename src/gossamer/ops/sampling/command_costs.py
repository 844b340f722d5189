"""Which commands take the servers' time, from the commandstats and latencystats of two samples.

A sample (`samples.py`) is a server's INFO at one moment.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.console import printable
from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.samples import NodeSample, number_of

SHOWN: Final = 10
NEVER_CALLED: Final = Info({"calls": "0", "usec": "0"})  # the statistics list only commands that have run
# Monitors and replicas send these. On a quiet server they would determine the mean.
NOT_TIMED: Final = frozenset(
    "acl client cluster config hotkeys info latency memory psync replconf slowlog".split()
)


@dataclass
class CommandCost:
    """One command, on one server or over all."""

    name: str
    calls: float = 0.0  # per second
    time_us: float = 0.0  # per second
    p99_us: float | None = None  # on the slowest server, since its statistics were last reset


def costs_between(before: NodeSample, after: NodeSample, elapsed_s: float) -> Iterator[CommandCost]:
    """The commands that one server has run between two samples."""
    if not any(field.startswith("cmdstat_") for field in before.fields):
        return  # the totals since the start would count as growth
    for field, text in after.fields.items():
        if text == before.fields.get(field) or not field.startswith("cmdstat_"):
            continue
        new = after.info.parts(field)
        old = before.info.parts(field) if field in before.info else NEVER_CALLED
        calls, time_us = (new.growth_since(old, part) for part in ("calls", "usec"))
        if calls is None or time_us is None or calls <= 0 or time_us < 0:
            continue  # the statistics were reset
        name = field.removeprefix("cmdstat_")
        p99 = number_of(after.info.parts(f"latency_percentiles_usec_{name}").get("p99"))
        yield CommandCost(printable(name), calls / elapsed_s, time_us / elapsed_s, p99 or None)


def mean_time(costs: Iterable[CommandCost]) -> tuple[float, float | None]:
    """The calls per second of the application's commands, and their mean time in microseconds."""
    timed = [cost for cost in costs if cost.name.partition("|")[0] not in NOT_TIMED]
    calls = sum(cost.calls for cost in timed)
    return calls, sum(cost.time_us for cost in timed) / calls if calls else None


def costliest(costs: Iterable[CommandCost]) -> list[CommandCost]:
    """The commands that use most time, given those of each server."""
    sums: dict[str, CommandCost] = {}
    for cost in costs:
        summed = sums.setdefault(cost.name, CommandCost(cost.name))
        summed.calls += cost.calls
        summed.time_us += cost.time_us
        if cost.p99_us:
            summed.p99_us = max(summed.p99_us or 0.0, cost.p99_us)
    return sorted(sums.values(), key=lambda cost: -cost.time_us)[:SHOWN]
