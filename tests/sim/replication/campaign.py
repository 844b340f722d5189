"""The replication campaign: thousands of simulations with random faults, and the mutants.

    PYTHONPATH=src:tests python -m sim.replication.campaign --seeds 5000          the code, then the mutants
    PYTHONPATH=src:tests python -m sim.replication.campaign --seed 17             one simulation, traced event by event
    PYTHONPATH=src:tests python -m sim.replication.campaign --seed 17 --mutant "no SELECT at all"

Owns: the figures and tables. The rules are in `run.py`, the mutants in `mutants.py`.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor

from gossamer.base import build
from sim.replication.mutants import MUTANTS, detect
from sim.replication.seeds import run_of
from sim.simulation import patched, print_detections
from support.cycles import reporting_cycles

# The commands of a seed differ between the build modes, so a replay needs the same mode.
PATH = "tests" if build.compiled() else "src:tests"
REPLAY = f"replay: PYTHONPATH={PATH} python -m sim.replication.campaign --seed"
MUTANT_SEEDS = 500  # seeds within which each mutant has to be detected
BATCH = 25


def batch(first: int, count: int) -> tuple[Counter[str], list[str]]:
    """Some simulations: what was seen, and a line for each that broke a rule."""
    seen: Counter[str] = Counter()
    problems: list[str] = []
    for seed in range(first, first + count):
        with reporting_cycles(problems, f"seed {seed}"):
            run = run_of(seed)
        seen.update(run.simulator.counts)
        seen["simulations"] += 1
        seen["writes"] += run.writes
        if run.violations:
            problems.append(f"seed {seed}: {run.violations[0]}\n    {REPLAY} {seed}")
    return seen, problems


def campaign(first: int, seeds: int, parallel: int) -> list[str]:
    """Run the simulations, print the figures; a line for each that broke a rule."""
    started = time.monotonic()
    seen: Counter[str] = Counter()
    problems: list[str] = []
    starts = range(first, first + seeds, BATCH)
    sizes = [min(BATCH, first + seeds - start) for start in starts]
    with ProcessPoolExecutor(parallel) as pool:
        for some, bad in pool.map(batch, starts, sizes):
            seen += some
            problems += bad
            for line in bad:
                print("BROKEN", line, flush=True)
            if seen["simulations"] % 1000 < BATCH:
                print(
                    f"  {seen['simulations']:,} simulations, {time.monotonic() - started:.0f} s", flush=True
                )
    print(f"{seen['simulations']:,} simulations in {time.monotonic() - started:.0f} s")
    for name in sorted(seen):
        print(f"  {seen[name]:>12,} {name}")
    print(f"{len(problems)} of {seen['simulations']:,} simulations broke a rule", flush=True)
    return problems


def run_mutants(names: list[str], parallel: int) -> list[str]:
    """Print the table; the mutants that were not detected."""
    if build.compiled():
        sys.exit("mutants are made from the sources: use PYTHONPATH=src:tests, or --sound-only")
    with ProcessPoolExecutor(parallel) as pool:
        detections = list(pool.map(detect, names, [range(MUTANT_SEEDS)] * len(names)))
    return print_detections(detections, MUTANT_SEEDS)


def replay(seed: int, mutant: str) -> int:
    """Print the trace of one simulation; return whether a rule was broken."""
    with patched(MUTANTS[mutant]) if mutant else contextlib.nullcontext():
        run = run_of(seed)
    for line in run.simulator.story:
        print(line)
    for violation in run.violations:
        print("BROKEN", violation)
    return 1 if run.violations else 0


def main() -> int:
    arguments = argparse.ArgumentParser(
        description="Simulate replication: cuts, crashes, promotions, partitions."
    )
    arguments.add_argument("--seeds", type=int, default=5000)
    arguments.add_argument("--first", type=int, default=0, help="the first seed")
    arguments.add_argument("--seed", type=int, help="replay one and tell it")
    arguments.add_argument(
        "--mutant", "--variant", choices=list(MUTANTS), default="", help="with --seed: a mutant"
    )
    arguments.add_argument("--mutants", "--broken", action="store_true", help="the mutants only")
    arguments.add_argument("--sound-only", action="store_true", help="leave the mutants out")
    arguments.add_argument("--only", choices=list(MUTANTS), action="append", help="of the mutants")
    arguments.add_argument("--parallel", type=int, default=os.cpu_count() or 1)
    options = arguments.parse_args()
    if os.environ.get("PYTHONHASHSEED") != "0":
        # The order in which keys are walked follows from hashes: without that a seed does not determine the
        # run.
        module = [sys.executable, "-m", "sim.replication.campaign", *sys.argv[1:]]
        os.execve(sys.executable, module, {**os.environ, "PYTHONHASHSEED": "0"})
    if options.seed is not None:
        return replay(options.seed, options.mutant)
    problems = [] if options.mutants else campaign(options.first, options.seeds, options.parallel)
    if not options.sound_only:
        problems += run_mutants(options.only or list(MUTANTS), options.parallel)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
