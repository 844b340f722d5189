"""The tools on real servers: each seed draws a job, two topologies, data, a restriction and an event.

The rule: exit status 0 means that the data is equal; otherwise there is a clear error, no traceback, and nothing
is destroyed. Ordinary cases must succeed. A seed fixes the draw; the timing of the event varies.

    python -m campaigns.toolbox.run --seeds 0-499 --parallel 4 --results FILE
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from campaigns.toolbox.accidents import job_of
from campaigns.toolbox.jobs import JOBS
from campaigns.toolbox.rounds import Plan, Refusal, Round, Violation, draw
from support.servers import PACKAGE_ROOT, ServerAbsent

PASSED = ("equal", "refused")


def play(plan: Plan, tools: str = str(PACKAGE_ROOT)) -> dict[str, Any]:
    """One round. Its outcome is "equal", "refused", "violation", or "error" if it could not be carried out."""
    with tempfile.TemporaryDirectory(prefix="tools-") as folder, ExitStack() as stack:
        round_ = Round(plan, Path(folder), stack, tools)
        outcome, detail = "equal", ""
        try:
            round_.start()
            try:
                job_of(plan)(round_)
            except Refusal as refusal:
                outcome, detail = "refused", str(refusal)
            round_.expect_source_intact()
        except Violation as violation:
            outcome, detail = "violation", str(violation)
        except ServerAbsent:
            raise
        except Exception:
            outcome, detail = "error", traceback.format_exc(-3)
        if outcome not in PASSED:
            for run in round_.runs:
                detail += f"\n$ gossamer {' '.join(run.words)} -> {run.process.poll()}\n{run.output()[-600:].strip()}"
    return {"seed": plan.seed, "outcome": outcome, "detail": detail, "disturbed": round_.was_disturbed}


def seeds_of(text: str) -> list[int]:
    ranges = [part.partition("-") for part in text.split(",")]
    return [seed for first, _, last in ranges for seed in range(int(first), int(last or first) + 1)]


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seeds", type=seeds_of, default="0-499", help="such as 0-99,250")
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS, help="skip the seeds of other jobs")
    parser.add_argument("--parallel", type=int, default=4)
    parser.add_argument("--results", type=Path, help="append the results here, and skip the seeds it has")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="start no round after this time")
    parser.add_argument("--tools", default=str(PACKAGE_ROOT), help="the PYTHONPATH of the tools under test")
    arguments = parser.parse_args()
    plans = [plan for plan in map(draw, arguments.seeds) if plan.job in arguments.jobs]
    lines = (
        arguments.results.read_text().splitlines() if arguments.results and arguments.results.exists() else []
    )
    results = {result["seed"]: result for result in map(json.loads, lines)}
    deadline_s = time.monotonic() + arguments.seconds

    def in_time(plan: Plan) -> dict[str, Any] | None:
        return play(plan, arguments.tools) if time.monotonic() < deadline_s else None

    pool = ThreadPoolExecutor(arguments.parallel)
    try:
        futures = [pool.submit(in_time, plan) for plan in plans if plan.seed not in results]
        for result in filter(None, (future.result() for future in as_completed(futures))):
            results[result["seed"]] = result
            if result["outcome"] not in PASSED:
                print(f"\n{result['outcome'].upper()} {draw(result['seed'])}\n{result['detail']}", flush=True)
            if arguments.results:
                with arguments.results.open("a") as file:
                    print(json.dumps(result), file=file)
    finally:
        pool.shutdown(cancel_futures=True)
    done = [results[plan.seed] for plan in plans if plan.seed in results]
    failed = [str(result["seed"]) for result in done if result["outcome"] not in PASSED]
    print(f"\n{len(done)} of {len(plans)} rounds: {dict(Counter(result['outcome'] for result in done))}")
    print(f"events that met a running tool: {sum(result['disturbed'] for result in done)}")
    print(f"failed seeds: {','.join(failed) or 'none'}")
    return int(bool(failed) or len(done) < len(plans))


if __name__ == "__main__":
    sys.exit(main())
