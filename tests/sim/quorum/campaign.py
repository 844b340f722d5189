"""The evidence for `durability quorum`: random simulations, scripted scenarios, and the mutants that they must expose.

    PYTHONPATH=src:tests python -m sim.quorum.campaign                          everything
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 17                one modelled simulation, event by event
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 17 --kind stack  one of whole servers, or a scenario
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 17 --kind group  one with the elector
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 17 --kind clones one with cloned disks
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 17 --kind names  one with DNS and NAT
    PYTHONPATH=src:tests python -m sim.quorum.campaign --seed 0 --mutant "R3 resumes as the leader"

Owns the figures and tables. The checks are in `history.py` and the modules named `*run.py`.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from concurrent.futures import Executor, ProcessPoolExecutor

from gossamer.base import build
from sim.quorum.clone_run import CLONE_SCENARIOS, CloneRun, run_clones
from sim.quorum.group_mutants import CLONE_MUTANTS, GROUP_MUTANTS
from sim.quorum.group_run import run_group
from sim.quorum.group_scenarios import GROUP_SCENARIOS, play_group
from sim.quorum.lag_run import LAG_MUTANTS, LAG_SCENARIOS, run_lag
from sim.quorum.mutants import QUORUM_MUTANTS
from sim.quorum.name_mutants import NAME_MUTANTS
from sim.quorum.name_run import NameRun
from sim.quorum.name_scenarios import NAME_SCENARIOS, run_names
from sim.quorum.network import Network
from sim.quorum.run import Run
from sim.quorum.scenarios import SCENARIOS, play
from sim.quorum.stack_run import StackRun
from sim.quorum.stack_scenarios import STACK_SCENARIOS, play_stack
from sim.simulation import Detection, detect, patched, print_detections
from support.cycles import reporting_cycles

MUTANTS = QUORUM_MUTANTS | GROUP_MUTANTS | CLONE_MUTANTS | NAME_MUTANTS | LAG_MUTANTS
ALL_SCENARIOS = [
    *SCENARIOS,
    *GROUP_SCENARIOS,
    *STACK_SCENARIOS,
    *CLONE_SCENARIOS,
    *NAME_SCENARIOS,
    *LAG_SCENARIOS,
]
MUTANT_SEEDS = 20  # of its scenario
BATCH = 25


def run_simulation(kind: str, seed: int) -> Network | CloneRun | NameRun:
    """`kind` is "model", "group", "stack", "clones", "names", "lag" or the name of a scenario."""
    if kind == "lag" or kind in LAG_SCENARIOS:
        return run_lag(kind, seed)
    if kind == "names" or kind in NAME_SCENARIOS:
        return run_names(kind, seed)
    if kind == "clones" or kind in CLONE_SCENARIOS:
        return run_clones(kind, seed)
    if kind == "group" or kind in GROUP_SCENARIOS:
        return run_group(seed) if kind == "group" else play_group(kind, seed)
    if kind in ("model", "stack"):
        return Run(seed).simulator if kind == "model" else StackRun(seed).simulator
    return play(kind, seed) if kind in SCENARIOS else play_stack(kind, seed)


def run_batch(job: tuple[str, range]) -> tuple[Counter[str], Counter[str], list[str]]:
    kind, seeds = job
    counts: Counter[str] = Counter()
    worst_ms: Counter[str] = Counter()
    problems: list[str] = []
    for seed in seeds:
        try:
            with reporting_cycles(problems, f"--kind {kind} --seed {seed}"):
                simulator = run_simulation(kind, seed)
        except Exception as error:
            error.add_note(f"replay: --kind {kind} --seed {seed}")
            raise
        counts.update(simulator.counts)
        worst_ms |= Counter(simulator.worst_ms)
        problems += [f"--kind {kind} --seed {seed}: {text}" for text in simulator.history.violations[:1]]
    return counts, worst_ms, problems


def run_all(pool: Executor, title: str, kinds: list[str], seeds: range) -> list[str]:
    started = time.monotonic()
    jobs = [(kind, seeds[start : start + BATCH]) for kind in kinds for start in range(0, len(seeds), BATCH)]
    counts: Counter[str] = Counter()
    problems: list[str] = []
    worst_ms: Counter[str] = Counter()
    for some, waits, failed in pool.map(run_batch, jobs):
        worst_ms |= waits
        counts += some
        problems += failed
        for line in failed:
            print("VIOLATION", line, flush=True)
    total = len(kinds) * len(seeds)
    print(f"{total - len(problems):,} of {total:,} {title} hold ({time.monotonic() - started:.0f} s)")
    for name in sorted(counts) if len(kinds) == 1 else []:
        print(f"  {counts[name]:>12,} {name}", flush=True)
    for cause in sorted(worst_ms) if len(kinds) == 1 else []:
        print(f"  {worst_ms[cause]:>9,} ms at most to a confirmed write after {cause}", flush=True)
    return problems


def expose(name: str) -> Detection:
    """A mutant of a safety rule counts as exposed only by a safety violation."""
    kind, patches = MUTANTS[name]
    is_safety_rule = name[0] in "RC" and name[1].isdigit()

    def violations_of(seed: int) -> list[str]:
        found = run_simulation(kind, seed).history.violations
        return [text for text in found if not (is_safety_rule and text.startswith("no service"))]

    with patched(patches):
        return detect(name, range(MUTANT_SEEDS), violations_of)


def replay(kind: str, seed: int, mutant: str | None) -> int:
    scenario, patches = MUTANTS[mutant] if mutant else ("model", [])
    with patched(patches):
        simulator = run_simulation(kind or scenario, seed)
    for when_ms, text in simulator.story:
        print(f"{when_ms / 1000:9.3f}  {text}")
    for text in simulator.history.violations:
        print("VIOLATION", text)
    return 1 if simulator.history.violations else 0


def main() -> int:
    parser = argparse.ArgumentParser(description="Simulate durability quorum under faults.")
    parser.add_argument("--seeds", type=int, default=20_000, help="of the modelled simulation")
    parser.add_argument("--group-seeds", type=int, help="with the elector; default: as many as --seeds")
    parser.add_argument("--stack-seeds", type=int, help="of whole servers; default: a fiftieth of --seeds")
    parser.add_argument(
        "--clone-seeds", type=int, help="with cloned disks; default: as many as --stack-seeds"
    )
    parser.add_argument(
        "--lag-seeds", type=int, help="with lagging members; default: as many as --stack-seeds"
    )
    parser.add_argument("--name-seeds", type=int, help="with DNS and NAT; default: as many as --stack-seeds")
    parser.add_argument("--scenario-seeds", type=int, default=10, help="of each scenario")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--no-mutants", action="store_true")
    parser.add_argument("--only", nargs="+", choices=list(MUTANTS), metavar="NAME", help="of the mutants")
    parser.add_argument("--seed", type=int, help="replay one simulation")
    kinds = ["model", "group", "stack", "clones", "names", "lag", *ALL_SCENARIOS]
    parser.add_argument(
        "--kind", choices=kinds, metavar="model|group|stack|clones|names|lag|SCENARIO", help="with --seed"
    )
    parser.add_argument("--mutant", "--variant", choices=list(MUTANTS), metavar="NAME", help="with --seed")
    parser.add_argument("--parallel", type=int, default=os.cpu_count() or 1)
    options = parser.parse_args()
    if build.compiled() and (options.mutant or (options.seed is None and not options.no_mutants)):
        parser.error("mutants are made from the sources: use PYTHONPATH=src:tests, or --no-mutants")
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of keys in a snapshot follows from their hashes
        module = [sys.executable, "-m", "sim.quorum.campaign", *sys.argv[1:]]
        os.execve(sys.executable, module, {**os.environ, "PYTHONHASHSEED": "0"})
    if options.seed is not None:
        return replay(options.kind, options.seed, options.mutant)
    stack_seeds = options.seeds // 50 if options.stack_seeds is None else options.stack_seeds
    group_seeds = options.seeds if options.group_seeds is None else options.group_seeds
    clone_seeds = stack_seeds if options.clone_seeds is None else options.clone_seeds
    lag_seeds = stack_seeds if options.lag_seeds is None else options.lag_seeds
    name_seeds = stack_seeds if options.name_seeds is None else options.name_seeds
    problems: list[str] = []
    with ProcessPoolExecutor(options.parallel) as pool:
        for title, kinds, count in (
            ("modelled simulations", ["model"], options.seeds),
            ("simulations with the elector", ["group"], group_seeds),
            ("simulations of whole servers", ["stack"], stack_seeds),
            ("simulations with cloned disks", ["clones"], clone_seeds),
            ("simulations with DNS and NAT", ["names"], name_seeds),
            ("simulations with lagging members", ["lag"], lag_seeds),
            ("scenarios", ALL_SCENARIOS, options.scenario_seeds),
        ):
            problems += run_all(pool, title, kinds, range(options.first, options.first + count))
        if not options.no_mutants:
            problems += print_detections(list(pool.map(expose, options.only or MUTANTS)), MUTANT_SEEDS)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
