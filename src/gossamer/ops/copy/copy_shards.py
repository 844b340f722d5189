"""Replicates from every shard of a live copy's source, across failovers, backlog overruns and resharding.

A live copy (live_copy.py) keeps a target equal to a running source. For each shard, a thread writes the snapshot to
the target, and then hands the replication stream to the `Applier`. A thread is matched to its shard
by replication ID, which survives a failover. After a restart of the tool, a thread continues from a checkpoint
(copy_checkpoint.py) instead of a snapshot.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from gossamer.base.copies import CONTINUES, Copy, relation
from gossamer.base.peers import HELLO_CHANNEL
from gossamer.ops.backup.primaries import ShardFeed
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import Shard, covered_slots
from gossamer.ops.common.inquiries import databases_of, info_of
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.replication import ReplicationStatus, stream_status
from gossamer.ops.common.reports import Info
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.copy.applier import Applier
from gossamer.ops.copy.copy_checkpoint import Position, Stream
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.source_guard import ShardPosition, SourceGuard, ranges_of, record_of
from gossamer.ops.data.dataset import STANDBY_PREFIX, DataError, KeyTally, Name, Part
from gossamer.ops.data.destination import Destination
from gossamer.ops.data.indexes import has_shared_definitions, warn_of_shards
from gossamer.ops.data.live_source import is_forbidden
from gossamer.ops.data.reader import DataReader, slot_ranks
from gossamer.ops.data.replica_feed import Gap
from gossamer.ops.data.replica_snapshot import SnapshotRefused
from gossamer.ops.data.router import WAIT_LIMIT_S, RouterLink
from gossamer.ops.data.server_info import has_had_expiring_elements, may_have_expiring_sets
from gossamer.ops.data.shards import data_shards
from gossamer.ops.data.sync_failures import SyncFailures
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.ops.topology.tracking import OtherSystem
from gossamer.rdb.transfer.entry_batches import split_by_slots
from gossamer.resp.write_stream import Unit

ITERATION_S: Final = 0.1
DISCOVERY_PERIOD_S: Final = 1.0
PROMOTION_WAIT_S: Final = 12.0  # redis-sentinel demotes the old primary after about ten seconds
RESTARTS_MAX: Final = 10
CATCHING_UP: Final = "catching up"
STREAM_ENDED: Final = "a replication stream of the source has ended"
SHOWN_BACKLOG_BYTES: Final = 1 << 20
READS_AT_ONCE: Final = 8
BEHIND_BYTES: Final = 1 << 14  # after a read of this size, more has probably arrived


class SourceChanged(Exception):
    """A source shard may have lost data since the last topology check; nothing read since then may be written."""


def offset_of(position: Position) -> int:
    return position.offset


def slots_of(shard: Shard) -> set[int] | None:
    return covered_slots(shard.primary.slots) if shard.primary.node_id else None


def confirmed_info(primary: RouterLink) -> Info:
    """A primary's INFO. Raises Unreachable if it has no quorum, because it may still lack the last writes."""
    fields = info_of(primary)
    if (status := QuorumStatus(fields)).is_unavailable:
        raise Unreachable(primary.address, f"no quorum: {status.problem}")
    return fields


def is_data(unit: Unit) -> bool:
    """False for the records that `gossamer standby` keeps in the source, and for the Sentinels' messages."""
    return not all(
        len(argv) > 1
        and (argv[1].startswith(STANDBY_PREFIX) or (argv[1] == HELLO_CHANNEL and argv[0] == b"PUBLISH"))
        for _, argv in unit
    )


class Barrier:
    """Stops a stream at an offset, with the applier's lock held, while another thread reads the target."""

    def __init__(self) -> None:
        self.is_reached, self.is_lifted = runtime.new_event(), runtime.new_event()


@dataclass(order=True)
class ReadKeys:
    """Keys that were read from the source at an offset that its stream has not reached here."""

    offset: int
    names: list[Name] = field(compare=False)
    # The commands that give them those values, when it does. Without any, the target has the values already.
    writes: list[Unit] = field(compare=False)
    barrier: Barrier | None = field(compare=False, default=None)


class ShardCopy:
    """Follows one shard of the source, in its own thread."""

    def __init__(self, job: CopyJob, applier: Applier, shard: Shard, is_defining: bool) -> None:
        self.job = job
        self.applier = applier
        self.is_defining = is_defining  # the definitions that the shards share are copied from this one
        self.address = shard.primary.address  # at the start
        self.name = str(shard.primary.address)
        self.slots = ranges_of(shard)
        self.owned = slots_of(shard)
        self.epoch = shard.primary.config_epoch
        self.feed = ShardFeed(job.source, shard)
        self.tally = KeyTally()
        self.is_loaded = runtime.new_event()
        self.stopping = runtime.new_event()
        self.problem: BaseException | None = None
        self.process = ""  # the run ID of the primary that last continued the stream
        self.matched_id = ""  # the replication ID that the stream had then
        self.is_behind = False  # more writes were probably waiting at the last read
        self.done_offset = -1
        self.written_offset = -1  # the offset after the last write; only PINGs follow it
        self.ends: list[int] = []  # the offset after each unit that was read last
        self.origin = runtime.token_hex(4)  # names the stream, whatever its addresses and replication IDs
        # The applier's lock guards the rest.
        self.applied: Position | None = None  # once the snapshot is loaded
        self.sent = Position("", -1)  # no key of the target has a later write
        self.doubt_offset = -1  # an interrupted copy may have applied the writes up to here
        self.read_keys: list[ReadKeys] = []  # a heap
        self.thread = runtime.new_thread(target=self.run, name=f"copy of {self.name}")

    def continue_from(self, stream: Stream, shard: Shard, sent: Position) -> None:
        """Begin at a checkpoint. The slots are those of that time, until the stream has caught up."""
        self.origin, self.slots, self.applied = stream.origin, stream.slots, stream.position
        self.owned = None if self.owned is None else covered_slots(stream.slots)
        self.sent, self.doubt_offset, self.written_offset = sent, sent.offset, stream.written_offset
        self.feed.begin_after(shard.primary, stream.position.replication_id, stream.position.offset)

    def run(self) -> None:
        try:
            if self.applied is None:
                db_index = self.load()
                self.written_offset = self.feed.offset
                with self.applier.lock:
                    self.applied = self.sent = Position(self.feed.replication_id, self.feed.offset, db_index)
            stream = WriteStream(self.applied.db_index, self.applied.offset)
            self.is_loaded.set()
            while not self.stopping.is_set():
                self.done_offset = self.feed.offset
                self.ends = []
                units, parser = self.read_units(stream), stream.parser
                reached = Position(self.feed.replication_id, parser.complete_offset, parser.complete_db_index)
                if reached != self.applied:
                    self.apply(units, reached)
        except BaseException as error:  # raised in the calling thread
            self.problem = error
        finally:
            self.feed.close()
            self.is_loaded.set()

    def apply(self, units: list[Unit], reached: Position) -> None:
        applier = self.applier
        with applier.stream_turn, applier.lock:
            assert self.applied is not None
            if reached.replication_id != self.applied.replication_id:
                # A failover may have lost writes that the values which were just copied include.
                self.give_up_read_keys()
                applier.mark_stale(applier.settling)
            self.raise_sent(reached)
            if start := bisect_right(self.ends, self.doubt_offset):
                applier.skip(units[:start], self.origin, self.owned, self.is_defining)
            while self.read_keys and self.read_keys[0].offset <= reached.offset:
                keys = heapq.heappop(self.read_keys)
                end = max(start, bisect_right(self.ends, keys.offset))
                applier.add(units[start:end] + keys.writes, self.origin, self.owned, self.is_defining)
                if not keys.writes:
                    applier.ahead.difference_update(keys.names)
                if keys.barrier is not None:
                    applier.flush()
                    keys.barrier.is_reached.set()
                    keys.barrier.is_lifted.wait()
                start = end
            applier.add(units[start:], self.origin, self.owned, self.is_defining)
            applier.flush()
            self.applied = reached

    def has_all_writes(self, slot: int) -> bool:
        """Whether no other stream can change the keys of a slot."""
        return self.owned is None or (slot in self.owned and slot not in self.applier.forwarder.importers)

    def raise_sent(self, position: Position) -> None:
        if position.offset >= self.sent.offset:
            self.sent = position

    def add_read_keys(self, keys: ReadKeys) -> None:
        """The caller has held the lock since before it read them, and calls the applier's `flush`."""
        assert self.applied is not None
        if keys.offset < max(self.applied.offset, self.doubt_offset):  # the node is behind the stream
            self.applier.mark_stale(keys.names)
            return
        if not keys.writes:
            self.applier.stale.difference_update(keys.names)
            self.applier.settling.difference_update(keys.names)
        if keys.offset == self.applied.offset:
            self.applier.add(keys.writes, self.origin, self.owned, self.is_defining)
        else:
            self.applier.ahead.update(() if keys.writes else keys.names)
            heapq.heappush(self.read_keys, keys)

    def give_up_read_keys(self) -> None:
        """The stream will not reach the offsets at which keys were read. Only its own thread gives up a barrier."""
        with self.applier.lock:
            for keys in self.read_keys:
                self.applier.ahead.difference_update(keys.names)
                self.applier.mark_stale(keys.names)
            self.read_keys = sorted(
                keys for keys in self.read_keys if keys.barrier and not keys.barrier.is_lifted.is_set()
            )

    def stream(self) -> Stream | None:
        """What a checkpoint stores; None until the snapshot is loaded."""
        if self.applied is None:
            return None
        written_offset = min(self.written_offset, self.applied.offset)
        return Stream(self.origin, self.slots, self.applied, written_offset, self.is_defining)

    def read_units(self, stream: WriteStream) -> list[Unit]:
        """The writes that have arrived; more of them at once while the copy is behind."""
        units: list[Unit] = []
        for number in range(READS_AT_ONCE):
            data = self.feed.read(0 if number else ITERATION_S)
            if self.feed.connection is not None:
                self.is_behind = len(data) >= BEHIND_BYTES
            if arrived := stream.units(data):
                if any(map(is_data, arrived)):
                    self.written_offset = self.feed.offset
                units += arrived
                self.ends += stream.parser.ends
            if len(data) < BEHIND_BYTES:
                break
        return units

    def load(self) -> int:
        """Write the snapshot. Returns the database in which the stream begins."""
        job, applier, tally = self.job, self.applier, self.tally
        part = Part(self.name, -1, 0, self.feed.begin, is_live=True)
        part.key_estimate = self.key_estimate()
        ranks = None if self.owned is None else slot_ranks(replace(part, slots=self.slots))
        reader = DataReader([part], job.scope, tally, job.progress)
        destination = Destination(job.writing, tally, True, job.options.allows_loss)
        if job.survives_full_target:
            destination.writer.on_full = lambda entry: None
        with closing(destination), closing(reader.batches()) as batches:
            for number, batch in enumerate(batches):
                if number == 0:
                    warn_of_shards(job.writing, reader.extras, job.scope, job.print_line)
                if self.stopping.is_set():
                    raise DataError("stopped before everything was copied")
                owned, others = (batch, []) if ranks is None else split_by_slots(batch, ranks)
                destination.writer.add_all(owned)
                for entry in others:
                    applier.record_import(self.origin, (job.scope.source_db(entry.db_index), entry.key))
            destination.writer.flush()
        reader.extras.report(tally.losses, carries_modules=False, carries_definitions=True)
        applier.load_definitions(reader.extras, self.is_defining, tally.losses)
        applier.has_new_libraries |= bool(reader.extras.libraries)
        return first_database(reader.aux)

    def key_estimate(self) -> int:
        if self.job.progress.enabled:
            with suppress(Unreachable, Refused):
                return sum(databases_of(self.job.reading.link(self.address)).values())
        return -1

    def update(self, shard: Shard) -> bool:
        """Adopt the shard's current slots. Returns whether a slot may have moved, even if it has moved back."""
        before = self.owned, self.epoch
        self.owned, self.epoch = slots_of(shard), shard.primary.config_epoch
        self.name, self.slots = str(shard.primary.address), ranges_of(shard)
        return before != (self.owned, self.epoch)

    def has_seen_promotion(self) -> bool:
        """Whether the stream goes on with a new ID, which discovery may not show yet."""
        return self.problem is None and self.matched_id not in ("", self.feed.replication_id)

    def followed(self) -> ShardPosition:
        offset = self.feed.offset  # read before the ID, which the thread may change meanwhile
        return ShardPosition(self.name, self.slots, Copy(0, self.feed.replication_id, offset), self.process)

    def written(self) -> ShardPosition:
        """Like `followed`, but with the offset of the last write, so that trailing PINGs do not count."""
        followed = self.followed()
        if self.written_offset >= 0:
            followed.history.offset = min(followed.history.offset, self.written_offset)
        return followed

    def stop(self) -> None:
        self.stopping.set()
        if self.thread.ident is not None:
            self.thread.join()


class SourceShards:
    """The threads of all shards."""

    def __init__(self, job: CopyJob, applier: Applier, guard: SourceGuard) -> None:
        self.job = job
        self.reading = job.reading
        self.applier = applier
        self.shards: list[ShardCopy] = []
        self.restarts = 0  # threads started since all shards last caught up
        self.failures = SyncFailures()
        self.is_following = False
        self.guard = guard
        self.is_broken = False  # a stream has ended; a repair is due once the guard has accepted the source
        self.snapshots = 0  # how many were begun, also by earlier runs
        self.is_verified = False  # every key that may differ is known: no snapshot or repair is under way
        self.infos: dict[Address, Info] = {}  # of the primaries, from the last `match`
        self.asked_s = 0.0  # when that began
        self.comparisons: list[object] = []  # one entry for each thread that is stopping the streams

    @contextmanager
    def comparing(self) -> Iterator[None]:
        """Within the block, the streams wait for the caller, so that a lack of progress is no fault of the source."""
        self.comparisons.append(entry := object())
        try:
            yield
        finally:
            self.comparisons.remove(entry)

    def record(self) -> bytes:
        """The replication IDs and offsets of the data in the target, serialized. Any thread may call this."""
        current = [copy.written() for copy in list(self.shards) if copy.feed.replication_id]
        return record_of([*current, *self.guard.dropped])

    def resume(self, streams: list[Stream], sent: dict[str, Position] | None) -> None:
        """Continue the streams of a checkpoint. Any other shard is copied later, and a repair follows.

        Without `sent`, the interrupted copy may have applied any write that the source has made so far.
        """

        def end_of(stream: Stream) -> Position:
            return max(stream.position, (sent or {}).get(stream.origin, stream.position), key=offset_of)

        left = list(streams)
        for shard in self.match(refreshes=False)[0]:
            history = stream_status(self.infos[shard.primary.address]).info.history()
            for stream in left:
                end = end_of(stream)
                if relation(history, Copy(0, end.replication_id, end.offset)) == CONTINUES:
                    copy = ShardCopy(self.job, self.applier, shard, stream.is_defining)
                    now = Position(history.replication_id, history.offset)
                    copy.continue_from(stream, shard, now if sent is None else end)
                    self.shards.append(copy)
                    left.remove(stream)
                    break
            else:
                if ranges_of(shard):
                    self.applier.request_repair(f"{shard.primary.address} does not continue the checkpoint")
        for end in map(end_of, left):  # the source may continue the checkpoint, but lack later writes
            self.guard.extend(Copy(0, end.replication_id, end.offset))
        if left:
            self.applier.request_repair(STREAM_ENDED)
        self.applier.are_definitions_shared = has_shared_definitions(self.reading)

    def start_resumed(self) -> None:
        for copy in self.shards:
            copy.thread.start()

    def catch_up(self, discovers: bool = True) -> float:
        """Wait until the streams have been applied up to the current offsets of the source's primaries.

        Returns a time before which all of those writes were made. Without `discovers`, the topology is read only
        if a primary shows that it has changed.
        """
        try:
            return self.wait_for_offsets(discovers)
        finally:
            self.job.progress.end()

    def unchanged_goals(self) -> dict[ShardCopy, tuple[Shard, int]] | None:
        if not self.is_following or any(copy.problem for copy in self.shards):
            return None
        primaries, continued = self.match(refreshes=False)
        are_primaries = not any(ReplicationStatus(each).is_replica for each in self.infos.values())
        return continued if are_primaries and len(continued) == len(primaries) == len(self.shards) else None

    def wait_for_offsets(self, discovers: bool) -> float:
        goals: dict[ShardCopy, tuple[Shard, int]] = {}
        offsets, moved_s, asked_s = [-1], runtime.monotonic(), 0.0
        while True:
            found = None if discovers or goals else self.unchanged_goals()
            if found is None:
                found, discovers = self.start_shard_threads(), True
            if any(goal[1] < goals.get(copy, goal)[1] for copy, goal in found.items()):
                goals = {}  # a failover has lost the awaited writes
            goals = {copy: goals.get(copy, goal) for copy, goal in found.items()}
            asked_s = asked_s or self.asked_s
            discovery_s = runtime.monotonic() + DISCOVERY_PERIOD_S
            while runtime.monotonic() < discovery_s:
                self.applier.recorder.check()
                if all(copy.done_offset >= offset for copy, (_, offset) in goals.items()):
                    if discovers:
                        self.adopt_slots(goals)
                    self.restarts, self.is_following = 0, True
                    self.failures.clear()
                    return asked_s
                runtime.sleep(ITERATION_S / 10)
            behind = [copy.done_offset for copy, (_, offset) in goals.items() if copy.done_offset < offset]
            self.show_backlog(goals)
            if behind != offsets or self.comparisons:
                offsets, moved_s = behind, runtime.monotonic()
            elif runtime.monotonic() - moved_s > WAIT_LIMIT_S:
                raise DataError(f"the writes of {self.reading.target} no longer arrive")

    def adopt_slots(self, goals: dict[ShardCopy, tuple[Shard, int]]) -> None:
        """All streams have passed the moment of this topology, so the imports that it shows as done are over."""
        with self.applier.lock:
            moved = [copy.update(shard) for copy, (shard, _) in goals.items()]
            if self.restarts and any(moved):  # a moved slot may be in two snapshots, or none
                self.applier.request_repair("slots of the source have moved during a snapshot")
            importers = self.applier.forwarder.importers
            for slot, origins in list(importers.items()):
                origins &= {copy.origin for copy in goals if slot not in (copy.owned or ())}
                if not origins:
                    del importers[slot]

    def show_backlog(self, goals: dict[ShardCopy, tuple[Shard, int]]) -> None:
        progress = self.job.progress
        left_bytes = sum(max(offset - copy.feed.offset, 0) for copy, (_, offset) in goals.items())
        if progress.title == CATCHING_UP:
            progress.advance(max(progress.total_bytes - left_bytes - progress.done_bytes, 0))
        elif left_bytes >= SHOWN_BACKLOG_BYTES:
            progress.begin(CATCHING_UP, left_bytes)

    def start_shard_threads(self) -> dict[ShardCopy, tuple[Shard, int]]:
        """Give every shard a thread. Returns each thread with its shard and the offset of its primary."""
        while True:
            for _ in attempts(PROMOTION_WAIT_S, ITERATION_S):
                failed = [copy for copy in self.shards if copy.problem is not None]
                primaries, continued = self.match()
                if not any(copy.has_seen_promotion() for copy in self.shards if copy not in continued):
                    break
            self.applier.are_definitions_shared = has_shared_definitions(self.reading)
            for copy in [copy for copy in self.shards if copy in failed or copy not in continued]:
                self.drop(copy)
            self.guard.check([copy.followed() for copy in self.shards])
            if self.is_broken:
                self.applier.request_repair(STREAM_ENDED)
            self.is_broken = False
            found = {copy: goal for copy, goal in continued.items() if copy in self.shards}
            followed = [shard for shard, _ in found.values()]
            if new := [shard for shard in primaries if shard not in followed]:
                self.start(new[0])
            elif self.applier.are_definitions_shared and not self.has_defining_shard():
                self.drop(self.shards[0])  # only a new snapshot tells which changes the target has missed
            else:
                self.guard.clear()
                return found

    def has_defining_shard(self) -> bool:
        return any(copy.is_defining for copy in self.shards)

    def match(self, refreshes: bool = True) -> tuple[list[Shard], dict[ShardCopy, tuple[Shard, int]]]:
        """Match each thread to the shard whose primary has all the writes that the thread has received.

        Returns all shards, and for each matched thread its shard and that primary's offset.
        """
        positions = {copy: copy.followed() for copy in self.shards}  # before the primaries are asked
        asked_s = runtime.monotonic()
        if refreshes:
            self.reading.refresh()
        infos = self.reading.on_primaries(confirmed_info)
        log_wait = StatusLog(self.job.print_line)
        while any(ReplicationStatus(each).is_loading for each in infos.values()):  # it has no history yet
            log_wait(f"waiting until {self.reading.target} has loaded its data")
            if self.job.stop.wait(ITERATION_S):
                raise DataError(f"stopped while {self.reading.target} was loading its data")
            infos = self.reading.on_primaries(confirmed_info)
        primaries = data_shards(self.reading.system)
        self.infos, self.asked_s = infos, asked_s
        if any(map(may_have_expiring_sets, infos.values())):
            self.applier.forwarder.early_expiry.has_expiring_sets = True
        self.applier.has_expiring_elements |= any(map(has_had_expiring_elements, infos.values()))
        continued: dict[ShardCopy, tuple[Shard, int]] = {}
        for shard in primaries:
            fields = infos[shard.primary.address]
            state = stream_status(fields).info.history()
            for copy, followed in positions.items():
                if copy not in continued and followed.is_continued_by(state):
                    continued[copy] = shard, state.offset
                    copy.process, copy.matched_id = fields.run_id or "", followed.history.replication_id
                    break
        return primaries, continued

    def confirm_source(self) -> dict[Address, ShardCopy]:
        """Raise SourceChanged if a source shard may have lost data, so that what was just read is not trusted.

        Returns the thread of each primary.
        """
        continued = self.match(refreshes=False)[1]
        if len(continued) < len(self.shards):
            raise SourceChanged
        return {shard.primary.address: copy for copy, (shard, _) in continued.items()}

    def start(self, shard: Shard) -> None:
        """Start a shard's thread and wait for its snapshot, so that the servers do not all fork at once.

        The new thread uses both routers while this one waits.
        """
        self.restarts += 1
        if self.restarts > len(self.reading.addresses) + RESTARTS_MAX:
            raise DataError(f"cannot follow {shard.primary.address}: its replication keeps starting over")
        self.job.before_snapshot()
        copy = ShardCopy(self.job, self.applier, shard, not self.has_defining_shard())
        with self.applier.lock:
            self.snapshots, self.is_verified = self.snapshots + 1, False
            self.applier.recorder.record()
            self.shards.append(copy)
        copy.thread.start()
        while not copy.is_loaded.wait(ITERATION_S):
            if self.job.stop.is_set() and not self.is_following:
                raise DataError("stopped before everything was copied")
        if copy.problem is None:
            self.job.report(copy.tally)
            self.job.print_line(f"{copy.name}: {number_of(copy.tally.written, 'key')} copied")
            # A new shard's keys came from other shards, whose deletions may be applied after this snapshot.
            if self.is_following and copy.tally.read:
                self.applier.request_repair(f"{copy.name} has sent a new snapshot")

    def drop(self, copy: ShardCopy) -> None:
        """End a thread whose shard is gone, or whose stream cannot continue."""
        copy.stop()
        copy.give_up_read_keys()
        self.applier.recorder.check()  # if the target has failed, the last checkpoint must stay
        if copy.feed.replication_id:
            applier = self.applier
            is_exact = not (copy.is_behind or applier.stale or applier.settling or applier.needs_repair)
            self.guard.dropped.append(replace(copy.written(), is_exact=is_exact))
        with self.applier.lock:
            self.shards.remove(copy)
        self.is_broken = True
        problem = copy.problem
        if problem is not None:
            if not isinstance(problem, Gap | Unreachable | SnapshotRefused) or is_forbidden(problem):
                raise problem
            if isinstance(problem, OtherSystem) and problem.address in self.job.writing.addresses:
                raise problem  # a new snapshot of the source cannot help
            self.failures.record(problem)
            self.job.print_line(f"{problem}; copying this shard again")
            runtime.sleep(DISCOVERY_PERIOD_S)

    def close(self) -> None:
        for copy in self.shards:
            copy.stopping.set()
        for copy in self.shards:
            copy.stop()
