"""Search and time series on several shards, compared with one server while slots move and primaries are killed."""

import argparse
import sys
import traceback
from collections import Counter

from campaigns.shards.processes import run_processes
from campaigns.shards.simulated import run_seed
from campaigns.shards.writing import run_writes


def main():
    parser = argparse.ArgumentParser(prog="make campaign NAME=shards ARGS=...", description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument(
        "--runs", type=int, default=24, help="seeds in the test kit; 12 cover all configurations"
    )
    parser.add_argument("--rounds", type=int, default=25, help="faults in each of them")
    parser.add_argument(
        "--slots", type=int, default=1000, help="to move between real processes; 0 skips that"
    )
    parser.add_argument("--documents", type=int, default=2000, help="on the real processes")
    options = parser.parse_args()
    counts, failed = Counter(), []
    for seed in range(options.seed, options.seed + options.runs):
        try:
            counts += run_seed(seed, options.rounds)
            counts += run_writes(seed, 1 + options.rounds // 4)
        except Exception:
            failed.append(seed)
            traceback.print_exc(limit=-2)
            print(f'repeat it: make shards ARGS="--seed {seed} --runs 1 --slots 0"\n', flush=True)
    if options.slots:
        run_processes(options.seed, options.documents, options.slots)
    totals = ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
    print(f"{options.runs - len(failed)} of {options.runs} seeds passed: {totals}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
