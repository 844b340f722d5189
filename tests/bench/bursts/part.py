"""The parts `bursts` and `sustained`, for each kind of server in turn. A trial that fails loses no other."""

from __future__ import annotations

import argparse
import math
import resource
import signal
import sys
import time
import traceback
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench import report
from bench.bursts import cluster, connections, handshakes, messages, sentinels
from bench.bursts.trial import TITLES, Burst, Trial
from bench.machine import SUBJECT, BenchmarkServer

BURSTS = (*sentinels.BURSTS, *connections.BURSTS, *handshakes.BURSTS, *messages.BURSTS, *cluster.BURSTS)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--alone", action="store_true", help="bursts: leave out Redis and Valkey")


def text_of(figure: float) -> str:
    if isinstance(figure, bool):
        return "yes" if figure else "no"
    if figure == math.inf:
        return "not reached"
    return f"{figure:,.0f}" if isinstance(figure, int) or figure >= 10 else f"{figure:.2f}"


class Result:
    """One burst on every server."""

    def __init__(self, burst: Burst, names: Sequence[str]) -> None:
        self.burst, self.names = burst, names
        self.figures: dict[str, dict[str, float]] = {}  # by server
        self.errors: dict[str, str] = {}

    def measure(self, trial: Trial) -> None:
        try:
            with trial.cleanup:
                try:
                    self.burst.measure(trial)
                except Exception:
                    print(trial.first_server.log_tail(1500) if trial.first_server else "", file=sys.stderr)
                    raise
            self.figures[trial.name] = trial.figures
        except Exception as error:
            traceback.print_exc()
            self.errors[trial.name] = (str(error) or type(error).__name__).splitlines()[0]

    def by_server(self, figure: str) -> dict[str, float]:
        return {name: figures[figure] for name, figures in self.figures.items()}

    def is_missed(self, figure: str) -> bool:
        bound, found = self.burst.figures[figure], self.by_server(figure)
        return bound is not None and {SUBJECT, bound.peer} <= found.keys() and not bound.holds(found)

    def rows(self) -> list[list[str]]:
        rows = []
        for figure, bound in self.burst.figures.items():
            cells = dict.fromkeys(self.errors, "failed")
            cells |= {name: text_of(value) for name, value in self.by_server(figure).items()}
            verdict = (bound.text if bound else "") + (", **missed**" if self.is_missed(figure) else "")
            rows.append([self.burst.name, figure, *[cells.get(name, "-") for name in self.names], verdict])
        return rows

    def failures(self) -> list[str]:
        return [f"{self.burst.name}, {TITLES.get(name, name)}: {text}" for name, text in self.errors.items()]

    def missed_bounds(self) -> list[str]:
        return [
            f"{self.burst.name}, {figure}: {text_of(self.figures[SUBJECT][figure])}"
            for figure in self.burst.figures
            if self.is_missed(figure)
        ]


def description(name: str, command: list[str]) -> str:
    with BenchmarkServer(name, command) as server:
        server.start()
        return server.description()


def run(
    part: str,
    bursts: Sequence[Burst],
    chosen: argparse.Namespace,
    commands: Mapping[str, list[str]],
    output: Path | None,
) -> tuple[list[str], list[str]]:
    """Returns the missed bounds and the trials that failed."""
    if not bursts:
        return [], []
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the servers are stopped
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    names = [SUBJECT] if chosen.alone else list(commands)
    options = "a fifth of each size" if chosen.quick else "one run"
    provenance = report.provenance([description(name, commands[name]) for name in names], options)
    header = ["burst", "figure", *[TITLES.get(name, name) for name in names], "bound"]
    print(f"{part}: {provenance}", flush=True)
    results = []
    for burst in bursts:
        began_s, result = time.monotonic(), Result(burst, names)
        for name in names:
            if name not in burst.left_out:
                result.measure(Trial(name, commands[name], chosen.quick))
        results.append(result)
        took = f"measured in {time.monotonic() - began_s:.0f} s"
        print("", *report.table(header, result.rows()), *result.failures(), took, sep="\n", flush=True)
    failures = [line for result in results for line in result.failures()]
    if output is not None:
        rows = [row for each in results for row in each.rows()]
        report.publish(output, part, provenance, report.Table(part, header, rows))
    return [line for result in results for line in result.missed_bounds()], failures
