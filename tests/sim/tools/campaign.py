"""Every fault at every step of every tool that changes a server, and 5,000 seeded histories with two faults.

    all [PATTERN...]             every single fault, and then --count histories with two (the default)
    list [PATTERN...]            the scenarios, with their numbers of steps and single faults
    single [PATTERN...]          every single fault, or --count of each scenario
    double [PATTERN...]          --count histories that reach two faults, with the seeds after --seed
    mutants [PATTERN...]         remove each fix, and expect a violation
    one SCENARIO [FAULT...]      one history, with its transcript

With --doctor, the operator abandons the task after its first run, and follows the plans of `gossamer doctor`.
Such a history is repeated for each alternative in them.
With --peer, the servers are processes with their default settings. They mostly wait, so use many --jobs.
"""

import argparse
import gc
import multiprocessing
import os
import random
import re
import signal
import sys
from collections import Counter, defaultdict
from fnmatch import fnmatch
from itertools import chain

from gossamer.base import build
from sim.tools.branches import CAN_BRANCH, play_branches
from sim.tools.histories import Case, play, scenarios, single_faults, two_faults, without_faults
from sim.tools.mutants import mutants

CPU_LIMIT_S = 60  # of one history
DOUBLE_COUNT = 5000
BRANCHES = 50  # single faults that share one run up to their steps


def prepare_worker(jobs, counter):
    """Give it a share of the ports, and a handler for the CPU limit."""

    def stop(*_):
        raise RuntimeError(f"the history has used {CPU_LIMIT_S} s of CPU time")

    with counter.get_lock():
        counter.value += 1
        os.environ.update(GOSSAMER_TEST_WORKER=str(counter.value), GOSSAMER_TEST_WORKERS=str(jobs))
    signal.signal(signal.SIGVTALRM, stop)


def play_limited(cases):
    signal.setitimer(signal.ITIMER_VIRTUAL, CPU_LIMIT_S, 5)
    return play_branches(cases) if cases[1:] else [play(*cases)]


class Sweep:
    def __init__(self, options):
        self.options = options
        self.failures = defaultdict(list)  # by scenario and kind of violation
        self.counts = defaultdict(Counter)
        self.remainders = {}  # by case

    def run(self, batches):
        """Returns how many had all their faults."""
        gc.collect()
        gc.freeze()
        context, jobs, complete = multiprocessing.get_context("fork"), self.options.jobs, 0
        lifetime = None if self.options.peer else 100
        batches = [
            [case._replace(way=case.way or self.options.doctor) for case in batch] for batch in batches
        ]
        alternatives = []
        with context.Pool(jobs, prepare_worker, (jobs, context.Value("i")), lifetime) as pool:
            for result in chain.from_iterable(pool.imap_unordered(play_limited, batches)):
                complete += result.is_complete
                self.record(result)
                if result.case.way <= 1:
                    alternatives += [[result.case._replace(way=way)] for way in range(2, result.ways + 1)]
        if alternatives:
            self.run(alternatives)
        return complete

    def record(self, result):
        case = result.case
        self.remainders[case._replace(way=0)] = result.remainder
        self.counts[case.scenario].update(
            single=len(case.faults) == 1,
            double=len(case.faults) == 2 and result.is_complete,
            alternatives=case.way > 1,
            incomplete=not result.is_complete,
            reported_losses=" ADMITTED " in result.transcript,
            undecidable_reports=" UNDECIDABLE " in result.transcript,
            failed=bool(result.violations),
            cpu_s=result.cpu_s,
        )
        if result.violations:
            kind = re.sub(r"\b[0-9a-f]{40}\b|\d+", "N", " | ".join(text[:110] for text in result.violations))
            self.failures[case.scenario, kind].append(case)
            print(f"FAILED {case}: {result.violations[0][:160]}", flush=True)
            if case.peer and len(self.failures[case.scenario, kind]) == 1:  # a replay may differ
                print(result.transcript, flush=True)

    def single(self, names, count):
        options, batches = self.options, []
        size = BRANCHES if CAN_BRANCH and not options.peer else 1
        for name in names:
            cases = [case for case in single_faults(name, options.peer) if re.search(options.only, str(case))]
            if 0 < count < len(cases):
                cases = random.Random(options.seed).sample(cases, count)
            batches += [cases[first : first + size] for first in range(0, len(cases), size)]
        number, parts = options.part
        self.run(batches[number - 1 :: parts])

    def double(self, names):
        seed = self.options.seed + 1
        missing = wanted = self.options.count or DOUBLE_COUNT
        while missing > 0:
            assert seed - self.options.seed < 100 + 5 * wanted, "too few histories reach their second fault"
            seeds, seed = range(seed, seed + missing), seed + missing
            missing -= self.run(
                [[two_faults(names[n % len(names)], n, self.options.peer, self.remainders)] for n in seeds]
            )
        print(f"two faults: seeds {self.options.seed + 1} to {seed - 1}")

    def report(self):
        for (name, kind), cases in sorted(self.failures.items()):
            print(f"\n{len(cases)} in {name}: {kind}", *cases[:4], sep="\n    ")
        for name, counts in [*sorted(self.counts.items()), ("all", sum(self.counts.values(), Counter()))]:
            print(f"{name:28}", "  ".join(f"{what} {number:.0f}" for what, number in counts.items()))
        return bool(self.failures)


def run_mutants(is_wanted):
    missed = 0
    for mutant in mutants():
        if not is_wanted(mutant.name):
            continue
        if mutant.is_in_server and build.compiled():
            print(f"{'needs the sources':18} {mutant.name}")
            continue
        is_detected = mutant.is_detected()
        missed += not is_detected
        print(f"{mutant.rule if is_detected else 'NOT DETECTED':18} {mutant.name}", flush=True)
    return missed > 0


def part(text):
    number, parts = map(int, text.split("/"))
    if not 1 <= number <= parts:
        raise ValueError(text)
    return number, parts


def main():
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "0"})
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("mode", nargs="?", choices=["all", "list", "single", "double", "mutants", "one"])
    parser.add_argument("words", nargs="*")
    parser.add_argument("--peer", default="", help="such as redis-server-8.8 or valkey-server-9")
    parser.add_argument(
        "--doctor", type=int, nargs="?", const=1, default=0, help="2 is the first alternative"
    )
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=0)
    parser.add_argument(
        "--part", type=part, default=(1, 1), help="2/12: the second twelfth of the single faults"
    )
    parser.add_argument("--only", default="", help="a regular expression that a single fault must match")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    parser.add_argument("--logs", nargs="*", default=[], help="with `one`: print the logs of these servers")
    options = parser.parse_args()

    def is_wanted(name):
        return any(fnmatch(name, pattern) for pattern in options.words or ["*"])

    if options.mode == "mutants":
        return run_mutants(is_wanted)
    names = [
        n
        for n, kind in scenarios().items()
        if is_wanted(n) and (kind.runs_on_peers or not options.peer)
        if kind.is_for_doctor or not options.doctor
    ]
    if not names:
        parser.error(f"no such scenario: {' '.join(options.words)}")
    if options.mode == "one":
        result = play(
            Case(names[0], tuple(options.words[1:]), options.seed, options.peer, options.doctor), options.logs
        )
        print(result.transcript, *([] if result.case.faults else result.steps), sep="\n")
        print(
            f"digest {result.digest}, {result.cpu_s:.2f} s of CPU time, every fault reached: {result.is_complete}"
        )
        return bool(result.violations)
    if options.mode == "list":
        for name in names:
            steps, faults = without_faults(name, options.peer).steps, single_faults(name, options.peer)
            print(f"{name:28}{len(steps):5} steps{len(faults):6} faults")
        return 0
    sweep = Sweep(options)
    if options.mode != "double":
        sweep.single(names, options.count if options.mode == "single" else 0)
    if options.mode != "single":
        sweep.double(names)
    return sweep.report()


if __name__ == "__main__":
    sys.exit(main())
