"""The longest wait of another client while an index of 500,000 documents is freed.

The pause depends on the layout of the heap, so each command is measured in several servers. Run nothing beside it.
"""

import argparse
import sys

from bench.machine import SUBJECT, BenchmarkServer
from bench.pauses import NOISE, Results, Trial
from support.servers import program_of

BOUND_MS = 10


def longest_pause_ms(command: str) -> float:
    results = Results([SUBJECT], ["1"])
    with BenchmarkServer(SUBJECT, program_of("gossamer"), ["--compat", "redis:8.8"]) as server:
        server.start()
        trial = Trial(server, "1", results)
        with trial.watching(NOISE, 5):
            pass
        trial.index(command)
        server.crash()
    return results.pauses["dropping it"]["1", SUBJECT]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="of each command")
    runs = parser.parse_args().runs
    longest_ms = 0.0
    for command in ("FT.DROPINDEX text", "FLUSHALL ASYNC"):
        pauses_ms = [longest_pause_ms(command) for _ in range(runs)]
        print(f"{command}: {', '.join(f'{ms:.1f}' for ms in pauses_ms)} ms", flush=True)
        longest_ms = max(longest_ms, *pauses_ms)
    return 0 if longest_ms < BOUND_MS else 1


if __name__ == "__main__":
    sys.exit(main())
