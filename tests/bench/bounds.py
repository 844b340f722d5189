"""Whether a time, a rate or an amount of memory that misses its bound fails a benchmark or campaign.

With GOSSAMER_BENCH_BOUNDS=0 it is only printed. CI sets that, because its sizes are tiny and its machine is busy.
A check of data, such as for lost writes, must never go through this module.
"""

import os
from collections.abc import Iterable
from typing import NoReturn

from campaigns.not_run import finish


def judged(missed: Iterable[str]) -> list[str]:
    """Those of the missed bounds that count as failures."""
    if os.environ.get("GOSSAMER_BENCH_BOUNDS") != "0":
        return list(missed)
    for each in missed:
        print(f"missed, but not judged: {each}", flush=True)
    return []


def conclude(missed: Iterable[str], failed: Iterable[str] = ()) -> NoReturn:
    """End a benchmark with its missed bounds and its other failures."""
    problems = [
        *(f"missed a bound: {each}" for each in judged(missed)),
        *(f"failed: {each}" for each in failed),
    ]
    for problem in problems:
        print(problem, flush=True)
    finish(bool(problems))
