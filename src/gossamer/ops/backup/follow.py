"""`gossamer backup follow`: makes a backup and then archives every write, to restore the data of any second.

Owns when a new backup begins: when the last one is old enough, when the stream has a gap, or when there are
new shards. For each shard, one thread receives the stream and stores it; the calling thread watches them.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.backup.archive import SEGMENT_BYTES, SegmentWriter, stream_folder
from gossamer.ops.backup.create import (
    Backup,
    BackupError,
    Options,
    Say,
    candidates,
    server_name,
    shard_line,
    store_snapshot,
    summary_line,
)
from gossamer.ops.backup.records import Manifest
from gossamer.ops.backup.retention import apply_retention
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import Connect, Node, Shard, discover
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.data.replica_feed import ReplicaFeed
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.stores.stores import Store, StoreError

LOOK_S: Final = 10.0  # between two checks of the system
TURN_S: Final = 0.2
HELD_BYTES: Final = 4 * SEGMENT_BYTES  # kept here while the store fails; the server keeps the rest
FAILURES: Final = (Unreachable, Refused, SnapshotRefused, StoreError, CorruptError, BackupError)


@dataclass
class FollowOptions:
    backup: Options
    segment_s: float = 1.0
    base_s: float = 86400.0


class ShardNodes:
    """Finds the current nodes of one shard, also after failovers."""

    def __init__(self, target: Target, shard: Shard, connect: Connect) -> None:
        self.target = target
        self.connect = connect
        self.nodes = candidates(shard)
        self.known = {node.address for node in shard.nodes()}
        self.is_first = True

    def __call__(self) -> Sequence[Node]:
        if self.is_first:
            self.is_first = False
            return self.nodes
        seeds = list(self.target.seeds)
        if not self.target.sentinel_name:
            seeds += sorted(self.known - set(seeds))
        for seed in seeds:
            try:
                system = discover(replace(self.target, seeds=(seed,)), self.connect)
            except (Unreachable, Refused):
                continue
            for shard in system.shards:
                if self.known & {node.address for node in shard.nodes()}:
                    self.known |= {node.address for node in shard.nodes()}
                    self.nodes = candidates(shard)
                    return self.nodes
        return self.nodes


class ShardFollower:
    """Stores one shard, in its own thread."""

    def __init__(self, archive: Archive, index: int) -> None:
        self.archive = archive
        self.index = index
        self.record = archive.backup.record_of(index)
        self.is_based = threading.Event()
        self.is_live = threading.Event()
        self.problem: Exception | None = None
        self.thread = threading.Thread(target=self.run, name=f"shard-{index}")

    def run(self) -> None:
        archive = self.archive
        backup = archive.backup
        nodes = ShardNodes(backup.target, backup.shards[self.index], backup.connect)
        feed = ReplicaFeed(nodes, backup.target.access, backup.connect)
        try:
            store = archive.open_store()
            self.take_snapshot(feed, store)
            self.is_based.set()
            folder = stream_folder(backup.manifest.name, self.index)
            writer = SegmentWriter(store, folder, self.record.offset, backup.options.key)
            self.take_stream(feed, writer)
        except Exception as error:  # kept for the watching thread: no caller would see it here
            self.problem = error
        finally:
            feed.close()
            self.is_based.set()
            self.is_live.set()

    def take_snapshot(self, feed: ReplicaFeed, store: Store) -> None:
        backup = self.archive.backup
        snapshot = feed.begin()
        record = self.record
        record.taken_ms = int(time.time() * 1000)
        record.replication_id, record.offset = feed.replication_id, feed.offset
        assert feed.node is not None
        record.node, record.role = str(feed.node.address), feed.node.role
        with backup.connect(feed.node.address, backup.target.access) as connection:
            backup.manifest.server = server_name(connection)
        store_snapshot(snapshot, store, backup.manifest.name, backup.options.key, record)

    def take_stream(self, feed: ReplicaFeed, writer: SegmentWriter) -> None:
        """Store the stream until told to stop. If the store fails, try again.

        Meanwhile the stream is kept here, up to HELD_BYTES, and after that by the server.
        """
        archive = self.archive
        due_s = time.monotonic() + archive.segment_s
        punctuality = Punctuality(writer, self.record.taken_ms)
        is_failing = False
        try:
            while not archive.stopping.is_set():
                if writer.pending_bytes < HELD_BYTES:
                    data = feed.read(min(TURN_S, archive.segment_s))
                    if data:
                        writer.add(data)
                else:
                    feed.acknowledge()
                    archive.stopping.wait(TURN_S)
                is_due = time.monotonic() >= due_s or writer.pending_bytes >= SEGMENT_BYTES
                if not is_due and punctuality.is_noted(feed):
                    continue
                due_s = time.monotonic() + archive.segment_s
                try:
                    punctuality.note(feed)
                    writer.flush()
                    is_failing = False
                except StoreError as error:
                    if not is_failing:
                        archive.say(f"{error}; it is tried again")
                    is_failing = True
                if feed.is_live():
                    self.is_live.set()
        finally:
            punctuality.note(feed)
            writer.flush()


class Punctuality:
    """Notes in the archive when the stream was late. A note is stored before the late data."""

    def __init__(self, writer: SegmentWriter, taken_ms: int) -> None:
        self.writer = writer
        self.heard_ms = taken_ms  # up to this time, all writes had arrived
        self.offset = writer.offset
        self.open_note = ""

    def is_noted(self, feed: ReplicaFeed) -> bool:
        return feed.is_live() != bool(self.open_note)

    def note(self, feed: ReplicaFeed) -> None:
        now_ms = int(time.time() * 1000)
        if feed.is_live():
            if self.open_note:
                missed = self.writer.offset != self.offset
                self.writer.end_late(self.open_note, max(now_ms, self.writer.now_ms) if missed else -1)
                self.open_note = ""
            self.heard_ms = max(self.writer.now_ms, self.heard_ms)
        elif not self.open_note:
            self.offset = self.writer.offset
            self.open_note = self.writer.begin_late(self.heard_ms)


class Archive:
    """One backup, and the stream of writes after it."""

    def __init__(self, backup: Backup, open_store: Callable[[], Store], segment_s: float, say: Say) -> None:
        self.backup = backup
        self.open_store = open_store
        self.segment_s = segment_s
        self.say = say
        self.stopping = threading.Event()
        self.followers = [ShardFollower(self, index) for index in range(len(backup.shards))]
        self.begun_s = time.monotonic()

    def begin(self, stop: threading.Event) -> Manifest | None:
        """Store the snapshots one after the other. Returns the manifest, or None if told to stop."""
        for index, follower in enumerate(self.followers):
            follower.thread.start()
            while not follower.is_based.wait(TURN_S):
                if stop.is_set():
                    return None
            if follower.problem is not None:
                raise follower.problem
            self.backup.manifest.shards.append(follower.record)
            self.say(shard_line(index, len(self.followers), follower.record))
        self.backup.manifest.follows = True
        manifest = self.backup.finish()
        for follower in self.followers:
            while not follower.is_live.wait(TURN_S):
                if stop.is_set():
                    return None
        return manifest

    def problem(self) -> Exception | None:
        return next((each.problem for each in self.followers if each.problem is not None), None)

    def stop(self) -> None:
        """Store the rest of the stream, and end the threads."""
        self.stopping.set()
        for follower in self.followers:
            if follower.thread.ident is not None:
                follower.thread.join()


def has_other_shards(archive: Archive) -> bool:
    """Whether the cluster has a new shard with slots, which is not archived yet."""
    backup = archive.backup
    known: set[Address] = {node.address for shard in backup.shards for node in shard.nodes()}
    try:
        system = discover(backup.target, backup.connect)
    except (Unreachable, Refused):
        return False
    return system.kind == "cluster" and any(
        shard.primary.slots and not known & {node.address for node in shard.nodes()}
        for shard in system.shards
    )


def follow(
    target: Target,
    open_store: Callable[[], Store],
    options: FollowOptions,
    stop: threading.Event,
    say: Say,
    connect: Connect = Connection,
) -> None:
    """Archive until told to stop. Raises one of FAILURES if the first backup fails."""
    archive: Archive | None = None
    has_begun = False
    try:
        while not stop.is_set():
            try:
                following = begin_archive(target, open_store, options, stop, say, connect)
            except FAILURES as error:
                if not has_begun:
                    raise
                say(f"{error}; it is tried again")
                stop.wait(LOOK_S)
                continue
            if archive is not None:
                archive.stop()  # only now, so that no write falls between the two archives
            archive, has_begun = following, True
            if archive is not None:
                watch(archive, options, stop, say)
                if archive.problem() is not None:
                    archive.stop()
    finally:
        if archive is not None:
            archive.stop()


def begin_archive(
    target: Target,
    open_store: Callable[[], Store],
    options: FollowOptions,
    stop: threading.Event,
    say: Say,
    connect: Connect,
) -> Archive | None:
    store = open_store()
    archive = Archive(Backup(target, store, options.backup, say, connect), open_store, options.segment_s, say)
    manifest: Manifest | None = None
    try:
        manifest = archive.begin(stop)
    finally:
        if manifest is None:
            archive.stop()
    if manifest is None:
        return None
    say(summary_line(manifest) + "; every write is archived from now on")
    apply_retention(store, manifest, options.backup.keep, options.backup.key, say)
    return archive


def watch(archive: Archive, options: FollowOptions, stop: threading.Event, say: Say) -> None:
    """Wait until a new backup is due, and say why it is."""
    looked_s = time.monotonic()
    while not stop.wait(TURN_S):
        problem = archive.problem()
        if problem is not None:
            say(f"{problem}; a new backup begins")
            return
        if time.monotonic() - archive.begun_s > options.base_s:
            return
        if time.monotonic() - looked_s > LOOK_S:
            looked_s = time.monotonic()
            if has_other_shards(archive):
                say("the cluster has another shard; a new backup begins")
                return
