"""`stat` and `doctor` through routine jobs on Gossamer, Redis and Valkey: fails on a warning that is not true.

    python -m campaigns.ordinary_days.run --jobs failover rolling-restart/cluster --makes valkey --keep DIRECTORY

`--keep` leaves each job's logs, the reports of `doctor`, and a recording for `gossamer stat --replay`.
Those of a failed job are always kept, by default in build/ordinary-days.
"""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from campaigns.catalog import ROOT
from campaigns.not_run import finish, leave_out
from campaigns.ordinary_days.jobs import JOBS, visit
from campaigns.ordinary_days.systems import MAKES, Size, System
from campaigns.ordinary_days.watch import Alarm, Watch
from campaigns.prerequisites import absent_servers
from support.servers import PACKAGE_ROOT, ServerAbsent

# All servers run on this host.
ALWAYS_TRUE = {"same-host", "primaries-same-host", "quorum-same-host"}
# On a busy machine these can be true at any moment, so they are printed for a person to judge.
OF_THE_MACHINE = {
    "cpu", "quorum-lag", "quorum-slow-disk", "slow-answers", "slow-commands", "slow-disk", "slow-fork",
    "slow-network", "stalls", "starved", "tilt",
}  # fmt: skip


@dataclass
class Outcome:
    looks: dict[str, int]
    false_alarms: list[Alarm]
    error: str
    report: str


def play(name: str, make: str, folder: Path, size: Size, tools: str = str(PACKAGE_ROOT)) -> Outcome:
    job, error, began = JOBS[name], "", time.monotonic()
    with ExitStack() as stack:
        system = System(stack, folder, make, size, tools)
        watch = Watch(system)
        try:
            system.start(job.topology, job.lines)
            system.keep_doing(visit)
            with watch.running():
                time.sleep(size.phase_s / 2)
                job.perform(system)
                time.sleep(size.phase_s)
        except ServerAbsent:
            raise
        except Exception:
            error = traceback.format_exc(-3)
    alarms = [each for each in watch.alarms if each.kind not in ALWAYS_TRUE]
    false_alarms = [each for each in alarms if each.kind not in {*job.true_kinds, *OF_THE_MACHINE}]
    lines = [f"{name} on {make}: {time.monotonic() - began:.0f} s, looks: {watch.looks}"]
    examples = {alarm[:3]: alarm for alarm in reversed(alarms)}
    for sort, count in Counter(alarm[:3] for alarm in alarms).items():
        first = examples[sort]
        verdict = "FALSE" if first in false_alarms else "busy" if first.kind in OF_THE_MACHINE else "true"
        finding = f"{first.severity} [{first.kind}] {first.where}: {first.text}. {first.why}"
        lines.append(f"  {verdict} {first.tool} x{count} {finding}")
    return Outcome(
        watch.looks, false_alarms, error, "\n".join([*lines, *([f"  ERROR {error}"] if error else [])])
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    choices = sorted({*JOBS, *(name.partition("/")[0] for name in JOBS)})
    parser.add_argument("--jobs", nargs="+", choices=choices, default=list(JOBS), metavar="JOB[/TOPOLOGY]")
    parser.add_argument("--makes", nargs="+", choices=MAKES, default=list(MAKES))
    parser.add_argument("--parallel", type=int, default=2)
    parser.add_argument("--keep", type=Path, help="the directory for the jobs' files")
    parser.add_argument("--tools", default=str(PACKAGE_ROOT), help="the PYTHONPATH of the tools under test")
    parser.add_argument(
        "--phase-seconds",
        type=float,
        default=Size.phase_s,
        help="of a snapshot, and of the watch after a job",
    )
    arguments = parser.parse_args()
    absent = absent_servers(*map(MAKES.get, arguments.makes))
    for kind in absent:
        leave_out(f"{kind} is not installed")
    days = [
        (name, make)
        for make in arguments.makes
        if MAKES[make] not in absent
        for name, job in JOBS.items()
        if {name, name.partition("/")[0]} & set(arguments.jobs)
        and (job.topology != "group" or make == "gossamer")
    ]
    if not days and not absent:
        parser.error("none of these jobs applies to these makes")

    def passes(day: tuple[str, str]) -> bool:
        with tempfile.TemporaryDirectory(prefix="ordinary-") as temporary:
            folder = (arguments.keep or Path(temporary)).resolve() / "-".join(day).replace("/", "-")
            folder.mkdir(parents=True)
            outcome = play(*day, folder, Size(phase_s=arguments.phase_seconds), arguments.tools)
            print(outcome.report, flush=True)
            has_passed = not outcome.false_alarms and not outcome.error
            if not has_passed and not arguments.keep:  # a false warning may be too rare to get again
                kept = ROOT / "build" / "ordinary-days" / f"{folder.name}-{time.time():.0f}"
                print(f"  its files are in {shutil.move(folder, kept)}", flush=True)
        return has_passed

    with ThreadPoolExecutor(arguments.parallel) as pool:
        passed = sum(pool.map(passes, days))
    print(f"{passed} of {len(days)} jobs ended without a false warning")
    finish(passed < len(days))


if __name__ == "__main__":
    main()
