"""Compares large keys of a live copy at one point of the replication stream.

Reading such a key blocks a server, and takes so long that one which keeps changing is never equal on both sides. So
it is read together with the source's offset (offset_reader.py), and the stream waits there while the target is read.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable

from gossamer.ops.common import runtime
from gossamer.ops.copy.copy_shards import ITERATION_S, Barrier, ReadKeys, ShardCopy, SourceShards
from gossamer.ops.copy.offset_reader import OffsetReader
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import KeyTally, Name
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.router import WAIT_LIMIT_S
from gossamer.rdb.transfer.entries import Entry


def sift_large_keys(comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None]) -> None:
    """Read each large suspect once, and drop it if it is equal. `synchronize` lets the streams catch up."""
    for name in sorted(comparison.large):
        if name in comparison.suspects:
            synchronize()
            comparison.drop_if_equal(name, *read_at_offset(name, comparison, shards))


def read_at_offset(
    name: Name, comparison: Comparison, shards: SourceShards
) -> tuple[Entry | None, Entry | None]:
    """The key in the source and in the target. If the stream cannot stop at the offset, the target is read anyway."""
    source, target, barrier = comparison.source.router, comparison.target.router, Barrier()
    assert source is not None and target is not None
    try:
        with shards.applier.lock:  # so that no stream passes the offset
            names = [comparison.scope.in_source(name)]
            (reading,) = OffsetReader(source).read(names, shards.infos, KeyTally())
            copy = next((each for each in shards.shards if each.name == str(reading.node)), None)
            if copy is None or copy.applied is None or copy.applied.offset >= reading.offset:
                return reading.entry, KeyReader(target).read_batch([name])[0]
            heapq.heappush(copy.read_keys, ReadKeys(reading.offset, [], [], barrier))
        await_stream(copy, barrier)
        return reading.entry, KeyReader(target).read_batch([name])[0]
    finally:
        barrier.is_lifted.set()


def await_stream(copy: ShardCopy, barrier: Barrier) -> None:
    """Wait until the stream is at the barrier, or has ended, failed over or stalled."""
    replication_id, offset, moved_s = copy.feed.replication_id, copy.done_offset, runtime.monotonic()
    while not barrier.is_reached.wait(ITERATION_S) and copy.thread.is_alive():
        if copy.done_offset != offset:
            offset, moved_s = copy.done_offset, runtime.monotonic()
        if copy.feed.replication_id != replication_id or runtime.monotonic() - moved_s > WAIT_LIMIT_S:
            return
