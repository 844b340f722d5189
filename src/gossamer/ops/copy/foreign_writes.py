"""Tells the keys that another client wrote into a live copy's target from those that differ because of the lag."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing

from gossamer.ops.copy.applier import Applier
from gossamer.ops.copy.change_log import ChangeLog
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.copy_shards import SourceShards
from gossamer.ops.copy.offset_comparison import sift_at_offsets
from gossamer.ops.data.compare import OTHER_BOOKKEEPING, Comparison
from gossamer.ops.data.dataset import Name
from gossamer.rdb.loss import Loss


def compare_beside(job: CopyJob, applier: Applier) -> Comparison:
    """Compare all keys while the copy goes on, except those that it overwrites meanwhile.

    The caller passes the result to `checked_differences`, and closes it.
    """
    with closing(ChangeLog(applier.finder.names)) as changes, applier.logging(changes):
        return job.compare(applier.pop_overwritten(changes), defers_large=True)


def checked_differences(
    comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None]
) -> Iterator[tuple[Name, Loss, bool]]:
    """Each key that still differs at one offset, how it differs, and whether the source cannot be the cause.

    `synchronize` returns once the target has the source's writes up to the time of its call.
    """
    if not comparison.sift(reads_again=True, with_large=False):
        return
    applier = shards.applier
    flushes = applier.flushes.copy()
    with applier.watching() as watcher:
        sift_at_offsets(comparison, shards, synchronize)
        synchronize()
        touched = applier.pop_touched(watcher)
    flushed = applier.flushes.copy() - flushes
    with touched:
        for name, what in comparison.differing_keys():
            is_explained = applier.scope.in_source(name) in touched or name[0] in flushed or -1 in flushed
            yield name, what, what != OTHER_BOOKKEEPING and not is_explained
