"""Summarises snapshots in parallel: one process per file, or several for a large file, each with some of its keys.

Owns the division of the work. Must not know what the totals are for. Sources that are not local files are
read in this process, one after the other: a live system should not get requests from all cores at once.
"""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from dataclasses import dataclass
from io import StringIO
from typing import Any, Final

from gossamer.ops.common.progress import Progress
from gossamer.ops.data.sources import Source, file_source
from gossamer.ops.files.rdb_reading import Selection, measure_source
from gossamer.ops.files.rdb_report import Report
from gossamer.rdb.analysis.summary import Summary
from gossamer.system.kind import CAN_FORK
from gossamer.system.resources import usable_cores

WORTH_SHARING_BYTES: Final = 16 << 20
POLL_S: Final = 0.1


@dataclass(frozen=True)
class ReportRequest:
    """What to summarise, and how."""

    selection: Selection = Selection()
    separators: bytes = b":"
    largest: int = 20
    server: str = "auto"


@dataclass(frozen=True)
class Unit:
    """The work of one process: a file's keys are divided into `shares` parts, and it handles number `share`."""

    path: str
    share: int
    shares: int


class SharedProgress(Progress):
    """Reports to the main process how many bytes were read."""

    def __init__(self, done: Any, shares: int) -> None:
        super().__init__(StringIO(), False)
        self.done = done
        self.shares = shares

    def advance(self, more_bytes: int) -> None:
        with self.done.get_lock():
            self.done.value += more_bytes / self.shares


DONE: list[Any] = []  # in a worker process: the counter that all workers share


def share_progress(done: object) -> None:
    DONE.append(done)


def sum_unit(unit: Unit, request: ReportRequest) -> dict[str, object]:
    return sum_source(
        file_source(unit.path), request, SharedProgress(DONE[0], unit.shares), unit.share, unit.shares
    )


def sum_source(
    source: Source, request: ReportRequest, progress: Progress, share: int = 0, shares: int = 1
) -> dict[str, object]:
    """The totals of one snapshot, or of a share of its keys."""
    summary = Summary(source.clock.now_ms(), request.separators, request.largest)
    measure_source(
        source, summary, progress, request.selection.key_filter(share, shares), False, request.server
    )
    return summary.export()


def units_of(sources: Sequence[Source], jobs: int) -> Iterator[Unit]:
    """Divide the files among the cores: a large file gets several shares if there are cores for it."""
    for source in sources:
        shares = max(jobs // len(sources), 1) if source.size_bytes >= WORTH_SHARING_BYTES else 1
        for share in range(shares):
            yield Unit(source.path, share, shares)


def summarize(sources: Sequence[Source], request: ReportRequest, progress: Progress, jobs: int = 0) -> Report:
    """The report over all snapshots."""
    report = Report(request.largest, request.separators)
    files = [source for source in sources if source.path]
    units = list(units_of(files, jobs or usable_cores()))
    if len(units) > 1 and jobs != 1:
        add_in_parallel(report, units, sum(source.size_bytes for source in files), request, progress, jobs)
        sources = [source for source in sources if not source.path]
    for source in sources:
        report.add(source.name, sum_source(source, request, progress))
    return report


def add_in_parallel(
    report: Report, units: list[Unit], total_bytes: int, request: ReportRequest, progress: Progress, jobs: int
) -> None:
    context = multiprocessing.get_context("fork" if CAN_FORK else "spawn")
    done = context.Value("d", 0)
    title = os.path.basename(units[0].path) if len({unit.path for unit in units}) == 1 else "snapshots"
    workers = min(jobs or usable_cores(), len(units))
    with (
        progress.showing(title, total_bytes),
        ProcessPoolExecutor(workers, context, share_progress, (done,)) as pool,
    ):
        names = {pool.submit(sum_unit, unit, request): unit.path for unit in units}
        try:
            waiting = set(names)
            while waiting:
                ready, waiting = wait(waiting, POLL_S, FIRST_COMPLETED)
                progress.advance(int(done.value) - progress.done_bytes)
                for future in ready:
                    report.add(names[future], future.result())
        finally:
            pool.shutdown(cancel_futures=True)
