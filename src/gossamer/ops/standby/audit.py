"""Compares the two sites while the copy goes on, and repairs what other clients have written into the standby."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

from gossamer.ops.common.progress import Progress
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.foreign_writes import checked_differences, compare_beside
from gossamer.ops.data.compare import EXTRA, MISSING
from gossamer.ops.data.dataset import Name, PrintLine, label, loss_lines
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.standby.copying import StandbyCopy, is_worth_saving, log_names
from gossamer.ops.standby.pair import Pair
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses

BATCH_KEYS: Final = 20_000
BY_SITE: Final = {MISSING: "keys only in the active site", EXTRA: "keys only in the standby"}


def comparing_job(pair: Pair, print_line: PrintLine) -> CopyJob:
    """A job whose `compare` has its own connections. The caller closes `reading` and `writing`."""
    job = CopyJob(pair.active.target, pair.standby.target, Progress(), print_line)
    job.reading, job.writing = pair.active.new_router(), pair.standby.new_router()
    return job


def in_batches(items: Iterator[tuple[Name, Loss, bool]]) -> Iterator[list[tuple[Name, Loss, bool]]]:
    while batch := list(islice(items, BATCH_KEYS)):
        yield batch


class Audit(NamedTuple):
    compared_keys: int
    differences: str  # describes the foreign writes; empty if there were none
    evicted_keys: int  # by both sites, meanwhile


def audit(copy: StandbyCopy) -> Audit:
    """Runs beside the thread that calls `copy.advance`. Afterwards, each key was seen equal or was written again."""
    job = comparing_job(copy.pair, copy.print_line)
    job.stop = copy.stop
    with job.reading, job.writing:
        while True:
            copy.wait_for_checkpoint()
            if (result := audit_once(copy, job)) is not None:
                return result


def audit_once(copy: StandbyCopy, job: CopyJob) -> Audit | None:
    """None if the copy was repaired meanwhile, which explains any difference."""
    repairs, found, has_extra_keys = copy.mirror.repairs, Losses(), False
    with (
        closing(compare_beside(job, copy.applier)) as comparison,
        closing(KeyLog()) as endangered,
        closing(KeyLog()) as differing,
    ):
        for batch in in_batches(checked_differences(comparison, copy.shards, copy.wait_for_checkpoint)):
            log_names(differing, [name for name, _, _ in batch])
            if (rewrites := copy.rewrites) is not None:
                # A key may have differed only while it was being copied.
                batch = [each for each in batch if each[2] or each[0] not in rewrites]
                for name, what, _ in batch:
                    rewrites.add_differing(name, what)
            log_names(endangered, [name for name, what, _ in batch if is_worth_saving(what)])
            for name, what, is_foreign in batch:
                if is_foreign:
                    has_extra_keys |= what == EXTRA
                    found.add(what, label(*name))
        if copy.mirror.repairs != repairs:
            return None
        # A write that the copy has lost explains an old value, but no key that only the standby has.
        if has_extra_keys or copy.is_switching or copy.findings.needs_audit:
            copy.save_keys(job.writing, endangered)
        for names in differing.batches(BATCH_KEYS):
            copy.applier.mark_stale(names)
            copy.wait_for_checkpoint()
        evicted_keys = sum(each.keys for each in comparison.evictions())
        return Audit(comparison.source_keys, "; ".join(loss_lines(found, BY_SITE)), evicted_keys)
