"""Every routine job on 4 GB with default settings and 5 MB of writes a second; needs 22 GB of memory, 55 GB of disk.

Each system is filled once. After a job, every copy is compared with the acknowledged writes. Memory and disk are the
totals of all servers and tools. The logs stay beside results.csv; timeline.log has the steps and the long waits.
"""

from __future__ import annotations

import argparse
import csv
import os
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Final

from campaigns.arguments import one_of
from campaigns.catalog import ROOT
from campaigns.not_run import not_run
from campaigns.prerequisites import require_servers
from campaigns.size.data import DataSet
from campaigns.size.group import Group
from campaigns.size.replicated import Cluster, Sentinels
from campaigns.size.system import Result, System
from campaigns.size.tools import Tools, ToolsFromRedis

SYSTEMS: Final = {
    "group": Group,
    "sentinel": Sentinels,
    "cluster": Cluster,
    "tools": Tools,
    "redis": ToolsFromRedis,
}
JOBS: Final = [f"{name}/{job}" for name, system in SYSTEMS.items() for job in system.JOBS]
MEMORY_PER_GB: Final = 5.5
DISK_PER_GB: Final = 13.75
FIGURES: Final = (
    "duration_s",
    "longest_wait_s",
    "written_mb_per_s",
    "full_syncs",
    "peak_memory_gb",
    "peak_disk_gb",
)


class Report:
    def __init__(self, path: Path, settings: dict[str, object]) -> None:
        self.path, self.settings = path, settings
        self.failed: list[str] = []
        if not path.exists():
            self.append("time", *settings, "job", *FIGURES, "notes", "problems")
        print(f"{'':8} {'job':24}", *FIGURES, flush=True)

    def append(self, *cells: object) -> None:
        with self.path.open("a", newline="") as file:
            csv.writer(file).writerow(cells)

    def add(self, job: str, result: Result) -> None:
        figures = {name: round(getattr(result, name), 2) for name in FIGURES}
        texts = "; ".join(result.notes), "; ".join(result.problems)
        self.append(time.strftime("%F %T"), *self.settings.values(), job, *figures.values(), *texts)
        print(time.strftime("%T"), f"{job:24}", *(f"{value:{len(name)}}" for name, value in figures.items()))
        for line in [*result.notes, *(f"FAILED: {problem}" for problem in result.problems)]:
            print(f"{'':10} {line}")
        sys.stdout.flush()
        if result.problems:
            self.failed.append(job)


def completes(system: System, step: Callable[[], object]) -> bool:
    """False if the step returns False or raises an exception, which becomes a problem of the current job."""
    system.log(f"== {step.__name__}")
    try:
        return step() is not False
    except Exception as error:
        system.log(traceback.format_exc())
        system.result.problems.append(f"{type(error).__name__}: {error}")
        return False


def run_jobs(name: str, system: System, jobs: list[str], report: Report) -> None:
    if not completes(system, system.set_up):
        report.add(f"{name}/set-up", system.result)
        return
    completed, is_usable = {""}, True
    for job in jobs:
        system.result = Result()
        if not is_usable or system.JOBS[job] not in completed:
            system.result.problems.append("not run, because an earlier job failed")
        elif completes(system, getattr(system, job.replace("-", "_"))):
            completed.add(job)
        else:
            is_usable = completes(system, system.recover)
        report.add(f"{name}/{job}", system.result)


def selected_jobs(name: str, wanted: list[str]) -> list[str]:
    needs = SYSTEMS[name].JOBS
    named = [job for job in needs if name in wanted or f"{name}/{job}" in wanted]
    return [job for job in needs if job in named or job in map(needs.get, named)]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"The jobs: {', '.join(JOBS)}")
    parser.add_argument(
        "jobs",
        nargs="*",
        type=one_of([*SYSTEMS, *JOBS]),
        default=list(SYSTEMS),
        metavar="SYSTEM[/JOB]",
        help="default: all",
    )
    parser.add_argument("--gigabytes", type=float, default=4.0, help="of values; four keys have 5%% each")
    parser.add_argument("--write-rate", type=float, default=5.0, metavar="MB", help="a second")
    parser.add_argument(
        "--set", nargs=2, action="append", default=[], metavar=("DIRECTIVE", "VALUE"), help="for every server"
    )
    parser.add_argument(
        "--output", type=Path, default=ROOT / "build" / "size", help="for data, logs and results.csv"
    )
    options = parser.parse_args()
    if options.gigabytes < 0.01 or options.write_rate < 0.5:
        parser.error("--gigabytes must be at least 0.01, and --write-rate at least 0.5")
    return options


def require_room(directory: Path, gigabytes: float) -> None:
    memory_gb = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    if memory_gb < MEMORY_PER_GB * gigabytes:
        not_run(f"{gigabytes:g} GB of values need {MEMORY_PER_GB * gigabytes:g} GB of memory")
    if shutil.disk_usage(directory).free / 1e9 < DISK_PER_GB * gigabytes:
        not_run(
            f"{gigabytes:g} GB of values need {DISK_PER_GB * gigabytes:g} GB of free space in {directory}"
        )


def main() -> None:
    options = parse_arguments()
    names = list(dict.fromkeys(each.partition("/")[0] for each in options.jobs))
    if "redis" in names:
        require_servers(ToolsFromRedis.source_kind)
    options.output.mkdir(parents=True, exist_ok=True)
    require_room(options.output, options.gigabytes)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("size: terminated"))
    directory = options.output.resolve() / time.strftime("%Y%m%d-%H%M%S")
    directory.mkdir(parents=True)
    print(f"The logs are in {directory}")
    data = DataSet(options.gigabytes)
    arguments = [word for name, value in options.set for word in (f"--{name}", value)]
    settings = ", ".join(f'{name} "{value}"' for name, value in options.set)
    report = Report(directory.parent / "results.csv", {"gigabytes": options.gigabytes, "settings": settings})
    for name in names:
        system = SYSTEMS[name](directory / name, data, options.write_rate * 1e6, arguments)
        try:
            run_jobs(name, system, selected_jobs(name, options.jobs), report)
        finally:
            system.close()
    if report.failed:
        sys.exit(f"size: failed: {', '.join(report.failed)}")
    print("size: every job passed")


if __name__ == "__main__":
    main()
