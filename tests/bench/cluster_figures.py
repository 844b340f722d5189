"""Cluster failovers, slot moves and faults, measured against their targets and beside Redis 7.0 and Valkey 8.0.

Owns: the list of what is measured, and the report. As a program:

    PYTHONPATH=src:tests python -m bench.cluster_figures --runs 10          a tenth of everything
    PYTHONPATH=src:tests python -m bench.cluster_figures --only 26,28

Where permitted, it runs in namespaces of its own (namespaces.py): whatever ends it, no server outlives it.

Invariants: exits with 1 where a bound is broken or something could not be measured; the rest is measured
anyway.
"""

from __future__ import annotations

import argparse
import os
import time
import traceback
from collections.abc import Callable
from typing import Final, NamedTuple

from bench import cluster_routes, cluster_successions, cluster_troubles
from bench.bounds import conclude
from bench.cluster_measures import FULL_RUNS, REAL, Measure, Size
from campaigns.arguments import some_of
from campaigns.prerequisites import require_servers
from gossamer.base import build
from support.network import namespaces


class Figure(NamedTuple):
    title: str
    measure: Callable[[Size], list[Measure]]
    full_s: int  # with the runs of a full campaign, on two cores
    least_s: int  # with one run of each: clusters have to start


FIGURES: Final[dict[int, Figure]] = {
    6: Figure("transactions while their slot moves", cluster_routes.transactions, 60, 5),
    8: Figure("clients that wait for what moves away", cluster_routes.waiting_clients, 60, 10),
    9: Figure("caches of clients while slots move", cluster_routes.caches, 60, 5),
    10: Figure("channels", cluster_routes.channels, 60, 10),
    19: Figure("several makes in one cluster", cluster_successions.mixed_clusters, 60, 40),
    20: Figure("votes between makes", cluster_successions.elections, 200, 10),
    26: Figure("primaries that are killed", cluster_successions.killed_primaries, 300, 15),
    27: Figure("primaries that are told to end", cluster_successions.ended_primaries, 100, 10),
    28: Figure("failovers by hand under load", cluster_successions.failovers_by_hand, 200, 10),
    29: Figure("a primary in a minority", cluster_troubles.minorities, 100, 12),
    30: Figure("new addresses for all nodes", cluster_troubles.new_addresses, 150, 20),
    31: Figure("nodes that are busy for long", cluster_troubles.busy_nodes, 600, 30),
    33: Figure("a node that reads nothing", cluster_troubles.stopped_peers, 20, 20),
}


def numbers(text: str) -> list[int]:
    return list(map(int, some_of(list(map(str, FIGURES)))(text)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--runs", type=int, default=FULL_RUNS, help="failovers of each kind; all else in proportion"
    )
    parser.add_argument(
        "--only", type=numbers, default=[*FIGURES], help="numbers of figures, as in the report"
    )
    wanted = parser.parse_args()
    require_servers(*REAL)
    if os.environ.get(namespaces.ENTERED) or namespaces.unshare_command() is not None:
        namespaces.enter("bench.cluster_figures")
    size = Size(wanted.runs)
    chosen = {number: FIGURES[number] for number in wanted.only}
    share = min(1.0, wanted.runs / FULL_RUNS)
    estimate_s = sum(figure.least_s + share * (figure.full_s - figure.least_s) for figure in chosen.values())
    print(f"gossamer: {build.mode()}; about {estimate_s / 60:.0f} minutes", flush=True)
    missed, failed = [], []
    for number, figure in chosen.items():
        began_s = time.monotonic()
        try:
            measures = figure.measure(size)
        except (AssertionError, OSError, RuntimeError, StopIteration) as error:
            traceback.print_exc()
            measures = []
            failed.append(figure.title)
            print(f"{number:3}  BROKEN  {figure.title}: {type(error).__name__}: {error}", flush=True)
        print(f"{number:3}  {figure.title} ({time.monotonic() - began_s:.0f} s)")
        for measure in measures:
            if not measure.holds():  # a measure without a unit counts lost writes, stale reads and the like
                (missed if measure.unit else failed).append(f"{measure.make}, {measure.what}")
            print("    ", measure.text(), flush=True)
    conclude(missed, failed)


if __name__ == "__main__":
    main()
