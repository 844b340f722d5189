"""Compares keys of a live copy at one point of the replication stream.

The target lags, so a key that keeps changing is never equal on both sides at one time. So it is read together with
the source's offset, and the stream waits there while the target is read. Large keys that cannot be read in pieces share
a snapshot of their node. The stream waits neither for its transfer nor for its beginning, which another save of that
node can delay by minutes: the node would drop a replica that reads nothing for so long.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.copy_shards import ITERATION_S, Barrier, ReadKeys, ShardCopy, SourceShards
from gossamer.ops.copy.offset_reader import BATCH_KEYS, OffsetReader
from gossamer.ops.data.compare import Comparison, Suspect
from gossamer.ops.data.dataset import KeyTally, Name
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import BATCH_BYTES, KeySizes, fitting
from gossamer.ops.data.key_snapshot import SNAPSHOT_FAILURES, KeySnapshot
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.large_values import LargeValues, Reading
from gossamer.ops.data.router import WAIT_LIMIT_S
from gossamer.ops.data.watched_key import NotInPieces
from gossamer.rdb.transfer.entries import Entry

# The keys of one snapshot. Both it and the stream wait while the target's are read, which `repl-timeout` limits.
SNAPSHOT_KEYS_BYTES: Final = 1 << 30


def sift_at_offsets(
    comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None], only_large: bool = False
) -> None:
    """Read each suspect once, and drop it if it is equal. `synchronize` lets the streams catch up."""
    with KeyTable() as names:
        for batch in comparison.suspects.batches():
            names.add_all((name, None) for name in batch if not only_large or name in comparison.large)
        OffsetComparison(comparison, shards, synchronize).sift(names)


def digest_or_none(entry: Entry | None) -> Digest | None:
    return digest_of(entry) if entry else None


class StoppedStreams:
    """No stream is applied while `holding` has the applier's lock, or while one of them is at a barrier."""

    def __init__(self, shards: SourceShards, holding: ExitStack) -> None:
        self.shards, self.holding = shards, holding
        self.is_lost = False  # a stream has not reached its barrier, so all of them run again

    def advance(self, node: Address | None, offset: int) -> None:
        """Let a node's stream go on to an offset, and stop there if it can."""
        copy = next((each for each in self.shards.shards if each.name == str(node)), None)
        if self.is_lost or copy is None or copy.applied is None or copy.applied.offset >= offset:
            return
        barrier = Barrier()
        heapq.heappush(copy.read_keys, ReadKeys(offset, [], [], barrier))
        self.holding.close()
        self.holding.callback(barrier.is_lifted.set)
        if not await_stream(copy, barrier):
            self.is_lost = True
            self.holding.close()


def await_stream(copy: ShardCopy, barrier: Barrier) -> bool:
    """Wait until the stream is at the barrier. Returns False if it has ended, failed over or stalled."""
    replication_id, offset, moved_s = copy.feed.replication_id, copy.done_offset, runtime.monotonic()
    while not barrier.is_reached.wait(ITERATION_S) and copy.thread.is_alive():
        if copy.done_offset != offset:
            offset, moved_s = copy.done_offset, runtime.monotonic()
        if copy.feed.replication_id != replication_id or runtime.monotonic() - moved_s > WAIT_LIMIT_S:
            break
    return barrier.is_reached.is_set()


class OffsetComparison:
    """Names are the source's, except in `sift`."""

    def __init__(self, comparison: Comparison, shards: SourceShards, synchronize: Callable[[], None]) -> None:
        source, target = comparison.source.router, comparison.target.router
        assert source is not None and target is not None
        self.comparison, self.shards, self.synchronize = comparison, shards, synchronize
        self.source, self.target = source, target
        self.large = LargeValues(KeySizes(source), wants_offsets=True)
        self.reader = OffsetReader(source)

    def sift(self, suspects: KeyTable) -> None:
        in_source, slow = self.comparison.scope.in_source, self.comparison.slow_keys()
        busy: dict[Name, int] = {}
        for batch in suspects.batches(BATCH_KEYS):
            others = [in_source(name) for name in batch if name not in slow]
            sizes = self.large.sizes.of_large([in_source(name) for name in batch if name in slow])
            sizes.update(zip(others, self.large.sizes.of(others), strict=True))
            large = {name: size for name, size in sizes.items() if self.large.sizes.is_large(name, size)}
            for _, names in self.batches(
                {name: sizes[name] for name in sizes if name not in large}, BATCH_BYTES
            ):
                self.compare_batch(names)
            for name, size_bytes in large.items():
                try:
                    with self.stopped_streams() as streams:
                        self.compare([self.large.in_pieces(name, size_bytes)], streams)
                except NotInPieces:
                    busy[name] = size_bytes
        for address, names in self.batches(busy, SNAPSHOT_KEYS_BYTES):
            for name in self.compare_in_snapshot(address, names):
                self.compare_batch([name])

    def batches(self, sizes: dict[Name, int], limit_bytes: int) -> Iterator[tuple[Address, list[Name]]]:
        for address, left in self.large.by_owner(list(sizes)).items():
            while left:
                count = fitting([sizes[name] for name in left], limit_bytes)
                yield address, left[:count]
                left = left[count:]

    def compare_batch(self, names: list[Name]) -> None:
        with self.stopped_streams() as streams:
            self.compare(self.reader.read(names, self.shards.infos, KeyTally()), streams)

    def compare(self, readings: list[Reading], streams: StoppedStreams) -> None:
        node = next((each.node for each in readings if each.node is not None), None)
        groups: dict[int, list[Name]] = defaultdict(list)
        for reading in readings:
            groups[reading.offset if reading.node == node else -1].append(self.in_target(reading.name))
        reader, held = KeyReader(self.target, holds_streams=True), {}
        for offset in sorted(groups):
            streams.advance(node, offset)
            held.update({name: digest_or_none(entry) for name, entry in reader.read(groups[offset])})
        streams.holding.close()
        for reading in readings:
            self.drop_if_equal(reading.name, reading.entry, held)

    def compare_in_snapshot(self, address: Address, names: list[Name]) -> list[Name]:
        """Returns the keys that it could not compare."""
        left, held = set(names), {}
        with ExitStack() as resources:
            with self.stopped_streams() as streams:
                try:
                    snapshot = resources.enter_context(closing(self.begin_snapshot(address, streams)))
                except SNAPSHOT_FAILURES:
                    return names  # `LargeValues` tells the user if it cannot get one either
                reader, copies = KeyReader(self.target, holds_streams=True), list(map(self.in_target, names))
                streams.advance(address, snapshot.offset)
                for name, entry in reader.read_large(reader.sizes.of_large(copies)):
                    held[name] = digest_or_none(entry)
                    del entry
            with suppress(*SNAPSHOT_FAILURES):  # likewise
                for entry in snapshot.entries(names):
                    name = entry.db_index, entry.key
                    self.drop_if_equal(name, entry, held)
                    left.remove(name)
                    del entry
        return sorted(left)

    def begin_snapshot(self, address: Address, streams: StoppedStreams) -> KeySnapshot:
        """Meanwhile the stream follows the node, but only to offsets after which the snapshot had still not begun."""
        offset = -1

        def follow() -> None:
            nonlocal offset
            streams.advance(address, offset)
            offset = info_of(self.source.link(address), "replication").history().offset

        return KeySnapshot(self.source, address, while_waiting=follow)

    def drop_if_equal(self, name: Name, entry: Entry | None, held: dict[Name, Digest | None]) -> None:
        """That a key was changing no longer explains its difference."""
        name, suspects = self.in_target(name), self.comparison.suspects
        suspects.add(name, replace(Suspect.of_record(suspects.pop(name)), is_changing=False).record())
        self.comparison.drop_if_equal(name, digest_or_none(entry), held[name])

    def in_target(self, name: Name) -> Name:
        return self.comparison.scope.target_db(name[0]), name[1]

    @contextmanager
    def stopped_streams(self) -> Iterator[StoppedStreams]:
        self.synchronize()
        with ExitStack() as holding, self.shards.comparing():
            holding.enter_context(self.shards.applier.lock)
            yield StoppedStreams(self.shards, holding)
