"""The Sentinel campaign: thousands of simulations with random faults, and the mutants.

    PYTHONPATH=src:tests python -m sim.sentinel.campaign --seeds 5000            the machine, then the mutants
    PYTHONPATH=src:tests python -m sim.sentinel.campaign --seed 17               one simulation, traced event by event
    PYTHONPATH=src:tests python -m sim.sentinel.campaign --seed 17 --mutant "votes twice per epoch"

Owns: the figures and tables. The invariants are in `rules.py`, the mutants in `mutants.py`.
"""

from __future__ import annotations

import argparse
import contextlib
import sys
import time

from sim.sentinel.mutants import MUTANTS, RARELY_CAUGHT, broken, detect
from sim.sentinel.run import Run
from sim.simulation import print_detections
from support.cycles import reporting_cycles

REPLAY = "replay: PYTHONPATH=src:tests python -m sim.sentinel.campaign --seed"
MUTANT_SEEDS = 500  # seeds within which each mutant has to be detected
PROGRESS = 1000


class Figures:
    """What was seen in all simulations together."""

    def __init__(self) -> None:
        self.simulations = 0
        self.faults = 0
        self.lives = 0
        self.tries = 0
        self.elections = 0
        self.virtual_ms = 0
        self.healing_ms: list[int] = []

    def add(self, run: Run) -> None:
        self.simulations += 1
        self.faults += sum(1 for _, node, _, _ in run.simulator.history if node is None)
        self.lives += sum(
            1 for _, node, kind, _ in run.simulator.history if node is not None and kind == b"start"
        )
        self.tries += run.rules.tries
        self.elections += run.rules.elections
        self.virtual_ms += run.simulator.now - run.started_ms
        if run.settled_ms:
            self.healing_ms.append(run.settled_ms - run.healed_ms)

    def lines(self, elapsed_s: float) -> list[str]:
        healing = sorted(self.healing_ms) or [0]
        p50, p99 = (healing[int(len(healing) * share)] / 1000 for share in (0.5, 0.99))
        return [
            f"{self.simulations:,} simulations in {elapsed_s:.0f} s "
            f"({elapsed_s * 1000 / max(self.simulations, 1):.0f} ms each), "
            f"{self.virtual_ms / 3_600_000:.1f} hours of their time",
            f"{self.faults:,} faults, {self.lives:,} restarts of Sentinels from their disks",
            f"{self.tries:,} failovers tried, {self.elections:,} leaders elected",
            f"agreement after the last fault: p50 {p50:.0f} s, p99 {p99:.0f} s, most {healing[-1] / 1000:.0f} s",
        ]


def campaign(first: int, seeds: int) -> list[str]:
    """Run the simulations, print the figures; a line for each that broke a rule."""
    started = time.monotonic()
    figures = Figures()
    problems: list[str] = []
    for seed in range(first, first + seeds):
        with reporting_cycles(problems, f"seed {seed}"):
            run = Run(seed)
        figures.add(run)
        if run.violations:
            problems.append(f"seed {seed}: {run.violations[0]}\n    {REPLAY} {seed}")
            print("BROKEN", problems[-1], flush=True)
        if figures.simulations % PROGRESS == 0:
            print(f"  {figures.simulations:,} simulations, {time.monotonic() - started:.0f} s", flush=True)
    for line in figures.lines(time.monotonic() - started):
        print(line)
    print(f"{len(problems)} of {figures.simulations:,} simulations broke a rule", flush=True)
    return problems


def run_mutants() -> list[str]:
    """Print the table; the mutants that were not detected."""
    detections = [detect(name, range(MUTANT_SEEDS)) for name in MUTANTS]
    return print_detections(detections, MUTANT_SEEDS)


def replay(seed: int, mutant: str) -> int:
    """Print the trace of one simulation; return whether a rule was broken."""
    with broken({**MUTANTS, **RARELY_CAUGHT}[mutant]) if mutant else contextlib.nullcontext():
        run = Run(seed)
    print(run.title())
    for line in run.story():
        print(line)
    for violation in run.violations:
        print("BROKEN", violation)
    return 1 if run.violations else 0


def main() -> int:
    arguments = argparse.ArgumentParser(
        description="Simulate Sentinels: crashes, partitions, pauses, clocks, disks."
    )
    arguments.add_argument("--seeds", type=int, default=5000)
    arguments.add_argument("--first", type=int, default=0, help="the first seed")
    arguments.add_argument("--seed", type=int, help="replay one and tell it")
    arguments.add_argument(
        "--mutant", "--variant", choices=[*MUTANTS, *RARELY_CAUGHT], default="", help="with --seed: a mutant"
    )
    arguments.add_argument("--mutants", "--broken", action="store_true", help="the mutants only")
    arguments.add_argument("--sound-only", action="store_true", help="leave the mutants out")
    options = arguments.parse_args()
    if options.seed is not None:
        return replay(options.seed, options.mutant)
    problems = [] if options.mutants else campaign(options.first, options.seeds)
    if not options.sound_only:
        problems += run_mutants()
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
