"""100 seeded years of the manual's backup jobs, and each fault at each store operation of a backup, prune and archive.

all                          the mutants, the sweep, and the years (the default)
years                        --count years, from --seed on
events [EVENT...]            each event alone, for each topology, setup and workload, or --count of these cases
sweep [TASK...]              each fault at each operation of backup, prune, archive and incident, or --count of each
mutants                      break the tools, and expect a violation
one SEED                     one year, with its transcript; so do the following two
script TOPOLOGY SETUP EVENT [WORKLOAD [same-day|later]]
fault TASK FAULT NUMBER
"""

import argparse
import gc
import multiprocessing
import os
import random
import sys
from collections import Counter
from itertools import product
from pathlib import Path

from sim.backups.application import WORKLOADS
from sim.backups.events import Events
from sim.backups.mutants import MUTANTS
from sim.backups.sites import SETUPS, TOPOLOGIES
from sim.backups.sweep import TASKS, Faulted, single_faults
from sim.backups.year import Script, Year, play

YEARS = 100


def play_briefly(case):
    return play(case)._replace(transcript=[])


def passed_earlier(path):
    """The cases whose last line in a file of results says that they have passed."""
    lines = Path(path).read_text().splitlines() if os.path.exists(path) else []
    verdicts = {case: verdict for verdict, case, *_ in (line.split("\t") for line in lines)}
    return {case for case, verdict in verdicts.items() if verdict == "passed"}


def run(name, cases, options, lifetime=50):
    """Returns the number of failures. Each is printed as the arguments that replay it."""
    counts, passed = Counter(), passed_earlier(options.results)
    if 0 < options.count < len(cases):
        cases = random.Random(options.seed).sample(cases, options.count)
    cases = [case for case in cases if str(case) not in passed]
    gc.freeze()
    with multiprocessing.get_context("fork").Pool(options.jobs, maxtasksperchild=lifetime) as pool:
        for result in pool.imap_unordered(play_briefly, cases):
            counts.update(result.counts, cases=1, failed=bool(result.violations))
            verdict, cost = "FAILED" if result.violations else "passed", f"{result.counts['cpu_s']:.1f} s"
            detail = repr(result.violations[0]) if result.violations else " ".join(result.case.kind)
            with open(options.results, "a") as results:
                print(verdict, result.case, cost, options.label, detail, sep="\t", file=results)
            if result.violations or isinstance(result.case, Year):
                print(f"{verdict} {result.case}: {cost}, {detail}", flush=True)
    print(f"{name:10}", "  ".join(f"{what} {number:.0f}" for what, number in counts.items()), flush=True)
    return counts["failed"]


def run_mutants():
    missed = 0
    for name, mutant in MUTANTS.items():
        is_detected = mutant.is_detected()
        missed += not is_detected
        print(f"{mutant.rule if is_detected else 'NOT DETECTED':42} {name}", flush=True)
    return missed


def main():
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "0"})
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    modes = ["all", "years", "events", "sweep", "mutants", "one", "script", "fault"]
    parser.add_argument("mode", nargs="?", choices=modes, default="all")
    parser.add_argument("words", nargs="*")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=0)
    parser.add_argument("--days", type=int, default=Year(0).days, help="the length of a year")
    parser.add_argument("--events", type=int, default=Year(0).events, help="about so many in a year")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    parser.add_argument(
        "--results", default=os.devnull, help="append to this file, and skip its passed cases"
    )
    parser.add_argument("--label", default="", help="stored with each result, such as the commit")
    options = parser.parse_args()
    mode, words = options.mode, options.words
    replays = {
        "one": lambda seed: Year(int(seed), options.days, options.events),
        "script": lambda *words: Script(*words, seed=options.seed),
        "fault": lambda task, fault, number: Faulted(task, fault, int(number)),
    }
    if mode in replays:
        result = play(replays[mode](*words))
        print(
            *result.transcript,
            f"digest {result.digest}, {result.counts['cpu_s']:.2f} s of CPU time",
            sep="\n",
        )
        return bool(result.violations)
    failed = run_mutants() if mode in ("all", "mutants") else 0
    if mode == "events":
        kinds = product(TOPOLOGIES, SETUPS, words or Events.WEIGHTS, WORKLOADS, ("later", "same-day"))
        kinds = [kind for kind in kinds if kind[2] in Events.ACCIDENTS or kind[4] == "later"]
        failed += run("events", [Script(*kind, seed=options.seed) for kind in kinds], options)
    for task in (words or TASKS) if mode in ("all", "sweep") else ():
        failed += run(task, single_faults(task), options)
    if mode in ("all", "years"):
        seeds = range(options.seed, options.seed + (options.count or YEARS))
        failed += run("years", [Year(seed, options.days, options.events) for seed in seeds], options, 1)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
