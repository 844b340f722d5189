"""The result of a cluster measurement (target and measured value), and its time budget.

Owns: the size of a campaign, the lines that it prints, clusters side by side. Must not know: what is
measured.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from support.systems.clusters import NODE_TIMEOUT_MS

TIMEOUT_S: Final = NODE_TIMEOUT_MS / 1000
OURS: Final = "gossamer"
REAL: Final = ("redis-server", "valkey-server")
MAKES: Final = (OURS, *REAL)
COMPAT: Final = {"redis-server": "redis:7.0", "valkey-server": "valkey:8.0"}
FULL_RUNS: Final = 100


class Size(NamedTuple):
    """The campaign's size: `runs` is 100 failovers in a full one."""

    runs: int

    def of(self, full: int) -> int:
        """So many of what a full campaign has `full` of."""
        return max(1, math.ceil(full * self.runs / FULL_RUNS))


class Measure(NamedTuple):
    """One line of the report."""

    make: str
    what: str
    found: float
    at_most: float | None = None  # without a bound it is only shown beside the others
    at_least: float | None = None
    unit: str = ""

    def holds(self) -> bool:
        """Whether it is as asked."""
        is_low = self.at_most is None or self.found <= self.at_most
        return is_low and (self.at_least is None or self.found >= self.at_least)

    def text(self) -> str:
        unit = f" {self.unit}" if self.unit else ""
        asked = []
        if self.at_least is not None:
            asked.append(f">= {self.at_least:g}{unit}")
        if self.at_most is not None:
            asked.append(f"<= {self.at_most:g}{unit}")
        verdict = "" if self.holds() else "   BROKEN"
        return (
            f"{self.make:28} {self.what:50} {f'{self.found:.4g}{unit}':>12}   {' and '.join(asked)}{verdict}"
        )


def side_by_side[T](tasks: Sequence[Callable[[], T]]) -> list[T]:
    """Run them at the same time: most of their time goes into waiting. The first error is raised when all are over."""
    with ThreadPoolExecutor(len(tasks)) as pool:
        return [future.result() for future in [pool.submit(task) for task in tasks]]


def shares(count: int, parts: int) -> list[int]:
    """`count` divided among so many clusters at most, none without any."""
    parts = min(parts, count)
    return [count // parts + (part < count % parts) for part in range(parts)]
