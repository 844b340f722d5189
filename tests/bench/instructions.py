"""Fails if requests need more instructions or system calls than in the last release; about ten minutes.

    make campaign NAME=bench-instructions
    make campaign NAME=bench-instructions ARGS="HEAD~1 --rows hset,sessions"

Unlike a time, a count does not depend on the machine's load, so a change of 1% is visible. It says nothing of cache
misses, of the kernel's work, or of work that a timer starts; `make campaign NAME=bench` measures those.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import geometric_mean

from bench.callgrind import Counts, preloaded_library
from bench.instruction_rows import Row, all_rows
from bench.instruction_runs import count_rows
from campaigns.prerequisites import require_programs
from campaigns.releases import PREVIOUS_RELEASE, install_of
from support.servers import PACKAGE_ROOT

ROW_LIMIT = 1.05
MEAN_LIMIT = 1.01
FIGURES = ("instructions", "system_calls")
FUNCTIONS_SHOWN = 5
RECOUNT_FACTOR = 8


@dataclass(frozen=True)
class Comparison:
    row: Row
    old: Counts
    new: Counts

    def ratio(self, figure: str) -> float:
        return getattr(self.new, figure) / getattr(self.old, figure)

    def is_slower(self) -> bool:
        return any(self.ratio(figure) >= ROW_LIMIT for figure in FIGURES)

    def line(self) -> str:
        count = self.row.request_count
        instructions = f"{self.old.instructions / count:9.0f} {self.new.instructions / count:9.0f}"
        calls = f"{self.old.system_calls / count:6.2f} {self.new.system_calls / count:6.2f}"
        changes = [f"{self.ratio(figure) - 1:+7.1%}" for figure in FIGURES]
        return f"{instructions} {changes[0]} {calls} {changes[1]}  {self.row.name}"

    def growth_by_function(self) -> list[str]:
        grown = (self.new.by_function - self.old.by_function).most_common(FUNCTIONS_SHOWN)
        return [f"{count / self.row.request_count:+19.0f} in {function}" for function, count in grown]


def compare(old_install: Path, new_install: Path, rows: Sequence[Row]) -> tuple[list[Comparison], list[str]]:
    """The rows that both have run, and the errors of the new install."""
    with ProcessPoolExecutor(2) as pool:
        old, new = pool.map(count_rows, (old_install, new_install), (rows, rows))
    comparisons, errors = [], []
    for row in rows:
        old_counts, new_counts = old[row.name], new[row.name]
        if isinstance(new_counts, str):
            errors.append(f"{row.name}: {new_counts}")
        elif isinstance(old_counts, str):
            print(f"Not compared: {row.name}. The older server replied {old_counts}")
        else:
            comparisons.append(Comparison(row, old_counts, new_counts))
    return comparisons, errors


def compare_twice(
    old_install: Path, new_install: Path, rows: Sequence[Row]
) -> tuple[list[Comparison], list[str]]:
    """compare(), with a second and longer count of the rows that seem slower, on new servers.

    A short row can coincide with a step of Lua's garbage collector, or with a growth of the heap, in one server only.
    """
    comparisons, errors = compare(old_install, new_install, rows)
    longer = [
        replace(each.row, rounds=RECOUNT_FACTOR * each.row.rounds) for each in comparisons if each.is_slower()
    ]
    if not longer:
        return comparisons, errors
    print("\n  ".join(["counting again:", *(row.name for row in longer)]), flush=True)
    recounted, later_errors = compare(old_install, new_install, longer)
    return [each for each in comparisons if not each.is_slower()] + recounted, errors + later_errors


def report(comparisons: Sequence[Comparison]) -> list[str]:
    """Print all rows, the worst last. Returns the limits that are exceeded."""
    print(f"{'instructions':>27} {'system calls':>21}  per request: before, now, and the change")
    exceeded = []
    for comparison in sorted(comparisons, key=lambda each: max(map(each.ratio, FIGURES))):
        print(comparison.line())
        if comparison.is_slower():
            print("\n".join(comparison.growth_by_function()))
            exceeded.append(f"{comparison.row.name}: {ROW_LIMIT - 1:.0%} or more")
    for figure in FIGURES:
        mean = geometric_mean(comparison.ratio(figure) for comparison in comparisons)
        line = f"{figure.replace('_', ' ')}, geometric mean of {len(comparisons)} rows: {mean - 1:+.2%}"
        print(line)
        if mean >= MEAN_LIMIT:
            exceeded.append(line)
    return exceeded


def rows_named(text: str) -> list[Row]:
    words = text.lower().split(",")
    if rows := [row for row in all_rows() if any(word in row.name.lower() for word in words)]:
        return rows
    raise argparse.ArgumentTypeError(f"no row has one of the words {text}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    what = "a release, a commit, or a directory from `pip install --no-deps --target`"
    parser.add_argument("old", nargs="?", default=PREVIOUS_RELEASE, help=f"{what} (%(default)s)")
    parser.add_argument("new", nargs="?", default=str(PACKAGE_ROOT), help="the same (the installed checkout)")
    parser.add_argument(
        "--rows", type=rows_named, default="", help="only rows whose name has one of these words, with commas"
    )
    chosen = parser.parse_args()
    require_programs("valgrind")
    preloaded_library()
    installs = install_of(chosen.old), install_of(chosen.new)
    for install in installs:
        if not any(install.glob("gossamer__mypyc.*")):
            sys.exit(f"{install} has no compiled Gossamer")
    comparisons, failures = compare_twice(*installs, chosen.rows)
    failures += report(comparisons) if comparisons else ["no row was compared"]
    if failures:
        sys.exit("\n".join(f"FAILED {failure}" for failure in failures))


if __name__ == "__main__":
    main()
