"""The part `commands` of `make campaign NAME=bench`: its options, its reports and its bounds."""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import geometric_mean, median

from bench import report
from bench.commands.cases import CASES, Case
from bench.commands.measure import PIPELINE, RUN_US, Result, measure, started
from bench.generator import LoadFailed

LEAST_MEAN = 1.1
LEAST_ROW = 0.8
DOUBTFUL = 0.9  # rows below it get more runs
GROUPS = tuple(dict.fromkeys(case.group for case in CASES))


def add_arguments(parser: argparse.ArgumentParser, words: Callable[[str], list[str]]) -> None:
    group = parser.add_argument_group("the part `commands`")
    group.add_argument("--groups", type=words, default=[], help=f"of {','.join(GROUPS)}")
    group.add_argument(
        "--clock", choices=("cpu", "wall"), default="cpu",
        help="compare the servers' CPU time per request, which also works on a busy machine, or elapsed time",
    )  # fmt: skip
    group.add_argument("--save", type=Path, metavar="FILE", help="write the rows to FILE, the worst first")
    group.add_argument("--again", type=Path, metavar="FILE", help="only the rows of a saved FILE")
    group.add_argument("--below", type=float, metavar="RATIO", help="with --again: only rows below RATIO")


def selected(chosen: argparse.Namespace) -> list[Case]:
    if unknown := set(chosen.groups) - set(GROUPS):
        raise SystemExit(f"unknown groups: {', '.join(sorted(unknown))}")
    if chosen.below is not None and chosen.again is None:
        raise SystemExit("--below needs --again FILE")
    cases = [case for case in CASES if not chosen.groups or case.group in chosen.groups]
    cases = [case for case in cases if not chosen.rows or any(w in case.name.lower() for w in chosen.rows)]
    if chosen.again is not None:
        saved = [line.split("\t") for line in chosen.again.read_text(encoding="utf-8").splitlines()]
        names = {row[-1] for row in saved if chosen.below is None or float(row[0]) < chosen.below}
        cases = [case for case in cases if case.name in names]
    return cases


def costs(result: Result, servers: Sequence[str], clock: str) -> str:
    return " / ".join(f"{median(result.costs(s, clock)):.2f}" if s in result.runs else "-" for s in servers)


def line(result: Result, servers: Sequence[str], clock: str) -> str:
    case = result.case
    return f"{result.ratio(clock):.2f}\t{costs(result, servers, clock):>27}\t{case.group}\t{case.name}"


def summary(results: Sequence[Result], clock: str) -> list[str]:
    def cells(name: str, ratios: list[float]) -> list[str]:
        slow = sum(ratio < LEAST_ROW for ratio in ratios)
        return [name, str(len(ratios)), f"{geometric_mean(ratios):.2f}", f"{min(ratios):.2f}", str(slow)]

    groups = {group: [r.ratio(clock) for r in results if r.case.group == group] for group in GROUPS}
    groups["**all**"] = [result.ratio(clock) for result in results]
    header = ["group", "rows", "geometric mean", "lowest", f"rows under {LEAST_ROW}"]
    return report.table(header, [cells(name, ratios) for name, ratios in groups.items() if ratios])


def headline(results: Sequence[Result], clock: str) -> str:
    """What the page says of the rows, which are all in the CSV file."""
    ratios = [result.ratio(clock) for result in results]
    slow = Counter(result.case.group for result in results if result.ratio(clock) < LEAST_ROW)
    groups = ", ".join(f"{group} {count}" for group, count in slow.most_common())
    return (
        f"Over {len(ratios)} rows the geometric mean is **{geometric_mean(ratios):.2f}** and the lowest ratio "
        f"{min(ratios):.2f}. Rows under {LEAST_ROW}: {f'{slow.total()} ({groups})' if slow else 'none'}."
    )


def missed_bounds(results: Sequence[Result], clock: str) -> list[str]:
    figures = [(result.case.name, result.ratio(clock), LEAST_ROW) for result in results]
    figures.append(("geometric mean of the commands", geometric_mean(f[1] for f in figures), LEAST_MEAN))
    return [f"{name}: {ratio:.3f} < {least}" for name, ratio, least in figures if ratio < least]


def write_pages(
    output: Path, results: Sequence[Result], servers: Sequence[str], clock: str, how: str
) -> None:
    header = ["group", "requests", "data", "ratio", *(f"{name}_{clock}_us" for name in servers)]
    rows = []
    for result in sorted(results, key=lambda each: each.ratio(clock)):
        case = result.case
        times = [f"{median(result.costs(s, clock)):.2f}" if s in result.runs else "" for s in servers]
        rows.append([case.group, case.title, case.dataset.name, f"{result.ratio(clock):.2f}", *times])
    report.publish(output, "commands", how, headline(results, clock), report.Table("commands", header, rows))


def run(
    chosen: argparse.Namespace, commands: dict[str, list[str]], output: Path | None
) -> tuple[list[str], list[str]]:
    """Measure and print the selected rows; returns the missed bounds and the rows that failed."""
    clock, turns, servers = chosen.clock, chosen.command_pairs, list(commands)
    cases = selected(chosen)
    print(f"commands: {len(cases)} rows; ratio, µs per request of {' / '.join(servers)}", flush=True)
    results, failed = [], []
    with started(commands) as contenders:
        for case in cases:
            result = Result(case)
            try:
                measure(contenders, result, turns)
                if result.ratio(clock) < DOUBTFUL and not chosen.quick:
                    measure(contenders, result, 2 * turns)
            except LoadFailed as failure:
                failed.append(f"{case.name}: {failure}")
                print(f"failed: {failed[-1]}", flush=True)
                continue
            results.append(result)
            print(line(result, servers, clock), flush=True)
        descriptions = [contender.server.description() for contender in contenders.values()]
    if not results:
        return [], failed
    print("\n".join(summary(results, clock)))
    if chosen.save is not None:
        ordered = sorted(results, key=lambda result: result.ratio(clock))
        chosen.save.write_text("".join(f"{line(r, servers, clock)}\n" for r in ordered), encoding="utf-8")
    if output is not None and (chosen.write or len(cases) == len(CASES)):
        how = (
            f"pipeline {PIPELINE}, medians of {turns} runs of {RUN_US // 1000} ms "
            f"({3 * turns} for rows that began under {DOUBTFUL})"
        )
        write_pages(output, results, servers, clock, report.provenance(descriptions, how))
    return missed_bounds(results, clock), failed
