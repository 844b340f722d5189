"""Compares large keys of a live copy at one point of the replication stream.

Reading such a key takes so long that one which keeps changing is never equal on both sides. So it is read together
with the source's offset, and the stream waits there while the target is read. Keys that cannot be read in pieces share
a snapshot of their node. The stream waits only for its beginning, not for its transfer.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.copy_shards import ITERATION_S, Barrier, ReadKeys, ShardCopy, SourceShards
from gossamer.ops.copy.offset_reader import OffsetReader
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import KeyTally, Name
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import KeySizes, fitting
from gossamer.ops.data.key_snapshot import SNAPSHOT_FAILURES, KeySnapshot
from gossamer.ops.data.large_values import LargeValues
from gossamer.ops.data.router import WAIT_LIMIT_S
from gossamer.ops.data.watched_key import NotInPieces
from gossamer.rdb.transfer.entries import Entry

# The keys of one snapshot. Both it and the stream wait while the target's are read, which `repl-timeout` limits.
SNAPSHOT_KEYS_BYTES: Final = 1 << 30


def sift_large_keys(comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None]) -> None:
    """Read each large suspect once, and drop it if it is equal. `synchronize` lets the streams catch up."""
    LargeSuspects(comparison, shards, synchronize).sift()


def digest_or_none(entry: Entry | None) -> Digest | None:
    return digest_of(entry) if entry else None


class LargeSuspects:
    """Names are the source's."""

    def __init__(self, comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None]) -> None:
        source, target = comparison.source.router, comparison.target.router
        assert source is not None and target is not None
        self.comparison, self.shards, self.synchronize = comparison, shards, synchronize
        self.source, self.target = source, target
        self.large = LargeValues(KeySizes(source), wants_offsets=True)

    def sift(self) -> None:
        comparison, large = self.comparison, self.large
        names = [
            comparison.scope.in_source(name)
            for name in sorted(comparison.large)
            if name in comparison.suspects
        ]
        sizes = large.sizes.of_large(names)
        busy: list[Name] = []
        for name, size_bytes in sizes.items():
            try:
                self.compare(name, size_bytes if large.sizes.is_large(name, size_bytes) else 0)
            except NotInPieces:
                busy.append(name)
        for address, left in large.by_owner(busy).items():
            while left:
                count = fitting([sizes[name] for name in left], SNAPSHOT_KEYS_BYTES)
                for name in self.compare_in_snapshot(address, left[:count]):
                    self.compare(name, 0)
                left = left[count:]

    def compare(self, name: Name, pieces_bytes: int) -> None:
        """With a size, the source is read only in pieces. Raises NotInPieces then."""
        with self.stream_stop() as stop_at:
            if pieces_bytes:
                reading = self.large.in_pieces(name, pieces_bytes)
            else:
                (reading,) = OffsetReader(self.source).read([name], self.shards.infos, KeyTally())
            stop_at(reading.node, reading.offset)
            held = KeyReader(self.target, holds_streams=True).read_one(self.in_target(name))
        self.comparison.drop_if_equal(
            self.in_target(name), digest_or_none(reading.entry), digest_or_none(held)
        )

    def compare_in_snapshot(self, address: Address, names: list[Name]) -> list[Name]:
        """Returns the keys that it could not compare."""
        left, held = set(names), {}
        with ExitStack() as resources:
            with self.stream_stop() as stop_at:
                try:
                    snapshot = resources.enter_context(closing(KeySnapshot(self.source, address)))
                except SNAPSHOT_FAILURES:
                    return names  # `LargeValues` tells the user if it cannot get one either
                stop_at(address, snapshot.offset)
                reader, copies = KeyReader(self.target, holds_streams=True), list(map(self.in_target, names))
                for name, entry in reader.read_large(reader.sizes.of_large(copies)):
                    held[name] = digest_or_none(entry)
                    del entry
            with suppress(*SNAPSHOT_FAILURES):  # likewise
                for entry in snapshot.entries(names):
                    name = entry.db_index, entry.key
                    self.comparison.drop_if_equal(
                        self.in_target(name), digest_of(entry), held[self.in_target(name)]
                    )
                    left.remove(name)
                    del entry
        return sorted(left)

    def in_target(self, name: Name) -> Name:
        return self.comparison.scope.target_db(name[0]), name[1]

    @contextmanager
    def stream_stop(self) -> Iterator[Callable[[Address | None, int], None]]:
        """The streams stand still within the block. The function that it gives lets one advance to an offset.

        If that stream cannot stop there, the target is read anyway.
        """
        self.synchronize()
        barrier = Barrier()
        with ExitStack() as holding:
            holding.enter_context(self.shards.applier.lock)

            def stop_at(node: Address | None, offset: int) -> None:
                copy = next((each for each in self.shards.shards if each.name == str(node)), None)
                if copy is not None and copy.applied is not None and copy.applied.offset < offset:
                    heapq.heappush(copy.read_keys, ReadKeys(offset, [], [], barrier))
                    holding.close()
                    await_stream(copy, barrier)

            try:
                yield stop_at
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
