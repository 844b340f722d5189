"""Writes one backup for `backup follow`: the snapshots, then the archive of every shard's replication stream.

An archive consists of segments (files with a part of a stream) and checkpoints (files that say up to which time all
writes are stored); archive.py has the format.

A moment is a point in time to restore to. One thread per shard receives the stream and records arrival times. Another
thread confirms that all writes up to a moment have arrived, and stores them:

    confirm   note the time T, ask every primary for its offset, wait until the streams have reached them
    store     write the segments and the late periods, then a checkpoint for T, then acknowledge

A late period is one whose writes arrived too late for their times to be known; no moment in it can be restored.

Invariants: a moment can be restored only if the archiver was replicating every primary that held keys. An offset is
acknowledged to a primary only once a stored checkpoint covers it.
"""

from __future__ import annotations

import json
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from gossamer.base.errors import ProtocolError
from gossamer.ops.backup.archive import (
    SEGMENT_BYTES,
    Flush,
    KeyCount,
    Marker,
    SegmentWriter,
    ShardFlush,
    archive_of,
    flush_marker,
    moment_text,
    restart_marker,
    shard_flush_marker,
    stream_folder,
    stream_marker,
)
from gossamer.ops.backup.create import Backup, BackupError, has_first_slot, refuse_stale, store_snapshot
from gossamer.ops.backup.flush_watch import SIMULTANEOUS_MS, FlushWatch, RecentSlots, split_at_flushes
from gossamer.ops.backup.key_moves import FLUSHES, KeyMoves
from gossamer.ops.backup.observations import flush_by_shards
from gossamer.ops.backup.primaries import Positions, Primaries, ShardFeed
from gossamer.ops.backup.recovery_notes import Notes
from gossamer.ops.backup.states import State
from gossamer.ops.backup.unknown_commands import known_names, remedy_for, unknown_among
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.stalls import GaveUp, RetryLimit, StatusLog
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.replica_feed import Gap
from gossamer.ops.data.shards import SlotsMoved
from gossamer.ops.data.staleness import replica_staleness
from gossamer.ops.data.write_stream import first_database
from gossamer.ops.stores.backup_records import MANIFEST, mask_ranges, slot_mask, snapshot_damage
from gossamer.ops.stores.stores import Absent, Store, StoreError
from gossamer.ops.topology.identity import UPTIME_PRECISION_S, node_ids_of, was_replica

ITERATION_S: Final = 0.1
CONFIRM_S: Final = 1.0
LATE_MS: Final = 1000  # the precision of a restore; writes that take longer to arrive are late
WAIT_LIMIT_S: Final = 10.0  # for a stream to catch up, or to continue after a failover
MIGRATION_TIMEOUT_MS: Final = 3_600_000  # for an atomic migration whose end never shows in the stream
STALLED_S: Final = 3.0  # after this long without storing, the archiver stops counting as a healthy replica
# The most that is buffered while the store fails; the server buffers the rest.
HELD_BYTES: Final = 4 * SEGMENT_BYTES
INSPECT_S: Final = 60.0  # between two listings of the backup's own snapshots
RECENT_COUNTS: Final = 16
RECENT_RESTART_S: Final = 3600  # after an older one, ordinary writes would explain any difference
PING: Final = b"*1\r\n$4\r\nping\r\n"


class Receiver:
    """Stores one shard's snapshot, then receives its replication stream in a thread of its own."""

    def __init__(self, archive: Archiver, index: int, store: Store, stop: threading.Event) -> None:
        backup = archive.backup
        self.archive = archive
        self.index = index
        self.feed = ShardFeed(backup.target, backup.shards[index])
        self.feed.stored_offset = 0
        with cleanup_on_error(self.feed.close):
            self.store_first_snapshot(store, stop)
        # Let the store fail at once: the archiver itself retries without a limit, and confirms moments meanwhile.
        store.retries.period_s = 0.0
        folder = stream_folder(backup.manifest.name, index)
        self.writer = SegmentWriter(store, folder, self.record.offset, backup.options.key)
        self.frames: deque[tuple[int, bytes]] = deque()  # not handed to the writer yet
        self.offset = self.record.offset  # the end of `frames`
        self.confirmed_offset = self.offset
        self.counts: deque[KeyCount] = deque(maxlen=RECENT_COUNTS)
        self.is_counted = False  # whether the primary counts this archiver for min-replicas-to-write

    def store_first_snapshot(self, store: Store, stop: threading.Event) -> None:
        backup, feed = self.archive.backup, self.feed
        snapshot = feed.begin()
        assert feed.node is not None
        refuse_stale(replica_staleness(feed.node, ReplicationStatus(feed.info), feed.shard, feed.access))
        self.record = backup.record_of(self.index, feed.node, snapshot, self.archive.timeline.now_ms())
        slots, site = backup.new_slot_counts(), self.archive.timeline.moves.site
        aux = store_snapshot(
            snapshot,
            store,
            backup.manifest.name,
            backup.options.key,
            self.record,
            stop=stop,
            slots=slots,
            site=site,
        )
        # A replica passes its primary's stream on as it is, so a FLUSHDB may come before any SELECT.
        self.archive.timeline.moves.selected[self.index] = first_database(aux)
        backup.check_record(self.record, feed.node, feed.info, slots)
        if has_first_slot(feed.shard):
            refuse_stale(
                site.staleness(self.record.taken_ms + self.record.clock_lead_ms, allows_restart=True)
            )

    def checkpoint(self, at_ms: int) -> None:
        if covered := [count for count in self.counts if count.offset <= self.confirmed_offset]:
            self.writer.record_count(covered[-1])
        self.writer.checkpoint(at_ms, self.confirmed_offset)

    def key_count(self) -> int:
        return self.counts[-1].keys if self.counts else self.record.key_count()

    def held_bytes(self) -> int:
        return self.offset - self.writer.stored_offset

    def run(self) -> None:
        archive, feed = self.archive, self.feed
        read_s = runtime.monotonic()
        try:
            while not archive.stopped.is_set():
                feed.is_silent = self.is_counted and runtime.monotonic() - archive.stored_s > STALLED_S
                if self.held_bytes() >= HELD_BYTES:
                    feed.pause(ITERATION_S)
                    continue
                was_live, data = feed.is_live(), feed.read(ITERATION_S)
                previous_s, read_s = read_s, runtime.monotonic()
                if read_s - previous_s > LATE_MS / 1000:  # this process was paused, while writes queued up
                    was_live = False
                    feed.pause(0)
                if data:
                    archive.timeline.receive(self, data, was_live)
        finally:
            feed.close()


class Timeline:
    """Timestamps the writes of all shards with one clock, and tracks which moments can be restored."""

    def __init__(self, shards: int, receivers: list[Receiver]) -> None:
        self.receivers = receivers
        self.confirmed_ms = 0  # 0 until the manifest is stored
        self.is_confirmed = False  # whether any moment has been confirmed
        self.late: list[tuple[int, int]] = []  # not stored yet
        self.late_until_ms = 0
        self.arrived = runtime.new_condition()  # guards the following, and the receivers' frames
        self.moves = KeyMoves(shards)
        self.flushes = FlushWatch()
        self.clock_ms = 0
        self.epoch_s = runtime.unix_time() - runtime.monotonic()
        self.has_clock_jumped = False
        self.write_ms = 0  # the arrival of the last write
        self.late_write_ms = 0  # the arrival of the last late write

    def now_ms(self) -> int:
        """Unix time in ms. It ignores a jump of the system clock, so the snapshots' `clock_lead_ms` stays valid."""
        with self.arrived:
            epoch_s = runtime.unix_time() - runtime.monotonic()
            self.has_clock_jumped = abs(epoch_s - self.epoch_s) > LATE_MS / 1000
            if not self.has_clock_jumped:
                self.epoch_s = epoch_s
            now_s = runtime.monotonic() + self.epoch_s if self.has_clock_jumped else runtime.unix_time()
            self.clock_ms = max(self.clock_ms, int(now_s * 1000))
            return self.clock_ms

    def receive(self, receiver: Receiver, data: bytes, is_on_time: bool) -> None:
        with self.arrived:
            at_ms = self.now_ms()
            for piece in split_at_flushes(data):
                for db_index in self.moves.feed(receiver.index, piece, at_ms):
                    # A flush gets a millisecond of its own, so that a restore can include every write before it.
                    keys = sum(each.key_count() for each in self.receivers)
                    if self.flushes.record(Flush(at_ms + 1, keys, db_index), receiver.index):
                        self.clock_ms = at_ms = at_ms + 1
                receiver.frames.append((at_ms, piece))
            receiver.offset += len(data)
            if len(data) != len(PING) or data.lower() != PING:
                self.write_ms = at_ms
                self.late_write_ms = self.late_write_ms if is_on_time else at_ms
            self.arrived.notify()

    def advance(self, to_ms: int, late_ms: int) -> None:
        """Confirm the moments up to `to_ms`, except those before `late_ms`."""
        from_ms = max(self.confirmed_ms, self.late_until_ms)
        if late_ms > from_ms:
            self.late_until_ms = self.moves.span_around(late_ms)[1]
            self.late.append((from_ms, self.late_until_ms))
        first_ms, last_ms = self.moves.span_around(to_ms)
        self.confirmed_ms = max(self.confirmed_ms, to_ms if first_ms == last_ms else first_ms - 1)
        self.write_frames(self.confirmed_ms)
        if self.confirmed_ms >= self.late_until_ms:
            for receiver in self.receivers:
                receiver.confirmed_offset = receiver.writer.offset
        self.is_confirmed = self.is_confirmed or self.confirmed_ms >= min(self.late, default=(0, 0))[1]

    def write_frames(self, until_ms: int) -> None:
        """Pass the frames that arrived up to `until_ms` to the segment writers."""
        with self.arrived:
            for receiver in self.receivers:
                while receiver.frames and receiver.frames[0][0] <= until_ms:
                    at_ms, data = receiver.frames.popleft()
                    receiver.writer.add(data, self.moves.span_around(at_ms)[1])
            self.late += [(a - 1, b) for a, b in self.moves.forget(until_ms) if b - a > LATE_MS]


class Archiver:
    """One backup, and the stream of writes after it."""

    def __init__(self, backup: Backup, open_store: Callable[[], Store], every_s: float) -> None:
        self.backup = backup
        self.open_store = open_store
        self.every_s = every_s
        self.print_line = backup.print_line
        self.primaries = Primaries(backup.target, backup.system)
        self.confirmed_primary = self.primaries.named_primary()  # at the last confirmation
        self.receivers: list[Receiver] = []
        self.threads: list[threading.Thread] = []
        self.uploads = GrowingPool()
        self.stopping, self.stopped = runtime.new_event(), runtime.new_event()
        self.has_ended = False  # no confirmation follows; `stopping` is set before the last ones
        self.is_live = runtime.new_event()  # set once the first moment can be restored
        self.problem: Exception | None = None  # why a new backup is needed
        self.delay = ""  # why moments are not being confirmed
        self.failure: Exception | None = None  # why the tool must end
        self.caught_up_s = runtime.monotonic()
        self.source_limit, self.store_limit = RetryLimit(), RetryLimit()
        self.log_delay, self.log_store = StatusLog(self.print_line), StatusLog(self.print_line)
        self.log_sentinels = StatusLog(self.print_line)
        self.is_source_down = False
        self.store_error = ""
        self.started_s = self.stored_s = self.matched_s = runtime.monotonic()
        self.checkpoint_ms = 0
        self.inspected_s = self.started_s
        self.marked: set[bytes] = set()  # the commands that `mark_commands` has seen
        self.slots = RecentSlots()
        self.damage = ""  # why nothing of this backup can be restored any more
        self.timeline = Timeline(len(backup.shards), self.receivers)

    def start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except (Gap, ProtocolError) as error:
                self.problem = error
            except Exception as error:  # raised by `check`
                self.failure = self.failure or error

        self.threads.append(runtime.new_thread(target=run))
        self.threads[-1].start()

    def check(self) -> None:
        """Raise the error of any thread that a new backup would not cure."""
        if self.failure is not None:
            raise self.failure

    def record_attempt(self, limit: RetryLimit, error: Exception | None) -> None:
        """The thread outlives the limit, because it must still store the last writes."""
        try:
            limit.record(error)
        except GaveUp as failure:
            self.failure = self.failure or failure

    def begin(self, stop: threading.Event, previous: Archiver | None) -> None:
        """Store the snapshots, the manifest and the first checkpoint. Raises BackupError if stopped early."""
        manifest = self.backup.manifest
        self.backup.refuse_stale_site()
        with cleanup_on_error(self.primaries.close):
            self.refuse_replaced_primary()
        known_names()  # loaded now, so that it delays no write
        self.start(self.run)
        for index in range(len(self.backup.shards)):
            receiver = Receiver(self, index, self.open_store(), stop)
            self.receivers.append(receiver)
            self.start(receiver.run)
            self.backup.add(receiver.record)
        manifest.follows = manifest.has_checkpoints = True
        try:
            self.backup.source.layout.check_unchanged()
        except SlotsMoved:  # starting over would leave no archive for as long as the resharding lasts
            manifest.method = "replay"
            self.print_line("slots moved meanwhile; a restore of this backup will replay its archive")
        self.backup.finish(lambda earlier: self.mark_restart(earlier, previous))
        self.matched_s = self.caught_up_s = runtime.monotonic()
        self.timeline.confirmed_ms = max(shard.taken_ms for shard in manifest.shards)
        while not self.is_live.wait(ITERATION_S) and not stop.is_set() and self.problem is None:
            self.check()

    def refuse_replaced_primary(self) -> None:
        """Discovery finds the old primary until its Sentinel has reconfigured every replica, or learned of it."""
        if self.primaries.sentinels:
            found, named = self.backup.shards[0].primary, self.primaries.sentinels.current_shard().primary
            if found.address != named.address:
                raise BackupError(
                    f"no backup: the Sentinels are replacing {found.address} by {named.address}"
                )

    def mark_restart(self, earlier: Sequence[State], previous: Archiver | None) -> None:
        """Mark the shards that restarted or were replaced since the last archive: they may lack its writes."""
        backup = self.backup
        end = next((state for state in reversed(earlier) if state.window is not None), None)
        if end is None:
            return
        gap_s = (self.timeline.now_ms() - end.at_ms) / 1000 + UPTIME_PRECISION_S
        has_known_node = any(f"node {each}" in end.backup.identifiers for each in node_ids_of(backup.system))
        offsets = {s.replication_id: at.offset for s, at in zip(end.backup.shards, end.shards, strict=True)}
        offsets |= {r.feed.replication_id: r.confirmed_offset for r in previous.receivers} if previous else {}
        for index, report in enumerate(backup.reports):
            is_known = any(f"node {node.node_id}" in end.backup.identifiers for node in report.shard.nodes())
            if has_known_node and not is_known:
                continue  # the shard was added to the cluster
            info = report.primary
            history = info.history()
            is_same = f"process {info.run_id}" in end.backup.identifiers or history.replication_id in offsets
            uptime_s = info.number("uptime_in_seconds")
            if is_same or uptime_s is None:
                continue
            is_related = has_known_node or was_replica(info) or history.previous_id in offsets
            is_other = uptime_s >= gap_s and not is_related
            if not is_other and uptime_s >= min(gap_s, RECENT_RESTART_S):
                continue
            if history.previous_id in offsets and history.previous_offset >= offsets[history.previous_id]:
                continue
            backup.store.put(restart_marker(backup.manifest.name, index, end.backup.name), b"")
            event = (
                "is another server than before. If it lacks writes"
                if is_other
                else "has restarted. If it lost writes"
            )
            self.print_line(
                f"note: {backup.shards[index].primary.address} {event}, the archive of "
                f"{end.backup.name} has them, and is pinned"
            )

    def stop(self) -> str:
        """Store the rest of the stream and end the threads. Returns a message if some writes are not archived."""
        asked_ms = self.timeline.now_ms()
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if self.damage:
            return f"no archived write can be restored: {self.damage}"
        if self.is_live.is_set() and self.checkpoint_ms >= max(asked_ms, self.timeline.late_until_ms):
            return ""
        is_stored = self.is_live.is_set() and self.checkpoint_ms >= self.timeline.write_ms
        # A source may be shut down together with its archiver. After a longer silence, it may be running elsewhere.
        if is_stored and self.is_source_down and not (self.is_stalled() or self.source_limit.is_counting()):
            return ""
        reason = self.failure or self.store_error or self.delay or self.problem or "the stream is late"
        if not self.is_live.is_set():
            return f"no writes were archived: {reason}"
        return f"writes after {moment_text(self.checkpoint_ms)} are not archived: {reason}"

    def is_stalled(self) -> bool:
        return runtime.monotonic() - self.caught_up_s > WAIT_LIMIT_S

    # -- the confirming and storing thread ------------------------------------------------------------------

    def run(self) -> None:
        due_s = 0.0
        try:
            while not self.stopping.wait(self.pause_s()):
                self.confirm()
                is_first = self.timeline.confirmed_ms > 0 and not self.is_live.is_set() and not self.delay
                is_urgent = any(r.is_counted or r.held_bytes() >= SEGMENT_BYTES for r in self.receivers)
                has_news = self.timeline.flushes.unmarked or self.timeline.flushes.unreported
                if is_first or is_urgent or has_news or runtime.monotonic() >= due_s:
                    due_s = runtime.monotonic() + self.every_s
                    self.store()
                    if self.store_error:
                        due_s = min(due_s, runtime.monotonic() + WAIT_LIMIT_S)
                self.report_problems()
            if self.timeline.confirmed_ms:
                self.confirm_the_end()
                self.has_ended = True
                for _ in attempts(STALLED_S, CONFIRM_S):  # what is not stored now is lost
                    self.store()
                    if not self.store_error or self.damage:
                        break
                if not self.store_error and not self.damage:
                    with suppress(StoreError):  # retention then keeps the archive a day longer
                        self.mark("closed")
        finally:
            self.stopped.set()
            self.primaries.close()

    def report_problems(self) -> None:
        if self.stopping.is_set():  # after SIGHUP, printing may fail
            return
        if self.timeline.confirmed_ms and self.is_stalled():
            since, reason = moment_text(self.timeline.confirmed_ms), self.delay or "a stream has not started"
            self.log_delay(f"warning: the archive has not advanced since {since}: {reason}")
        if sentinels := self.primaries.sentinels:
            problem = sentinels.problem()
            self.log_sentinels(
                problem and f"warning: no Sentinel answers, so a failover may be noticed late: {problem}"
            )
        if self.store_error:
            self.log_store(f"{self.store_error}; retrying")
        else:
            refusal = max((each.writer.delete_refusal for each in self.receivers), default="")
            self.log_store(
                refusal and f"warning: the archive's superseded files cannot be deleted: {refusal}"
            )

    def pause_s(self) -> float:
        is_starting = not self.is_live.is_set() and not self.delay and not self.store_error
        return min(self.every_s, ITERATION_S if is_starting else CONFIRM_S)

    def confirm_the_end(self) -> None:
        """Confirm the final writes: one confirmation waits for them, and a later one covers their arrival time."""
        if self.confirm_until(lambda: self.timeline.is_confirmed and not self.delay):
            goal_ms = self.timeline.now_ms()
            if self.timeline.flushes.unmarked:  # its slots are known only from a later confirmation
                goal_ms += SIMULTANEOUS_MS
            self.confirm_until(lambda: self.timeline.confirmed_ms >= goal_ms)

    def confirm_until(self, condition: Callable[[], bool]) -> bool:
        """Returns False after STALLED_S, or once the source is down and all that it sent has arrived."""
        for _ in attempts(STALLED_S, ITERATION_S / 10):
            is_drained = all(receiver.feed.connection is None for receiver in self.receivers)
            self.confirm()
            if self.is_source_down and is_drained:
                break
            if condition():
                return True
            if self.delay:
                runtime.sleep(ITERATION_S)
        return False

    def confirm(self) -> None:
        """Try to confirm the present moment. Either way, hand what has arrived to the writers."""
        timeline = self.timeline
        asked_ms = timeline.now_ms() - 1
        if not timeline.confirmed_ms or not all(receiver.feed.has_started for receiver in self.receivers):
            timeline.write_frames(asked_ms)
            return
        if timeline.has_clock_jumped and self.problem is None:
            self.problem = BackupError("the clock has jumped")
        was_delayed = bool(self.delay) or not (timeline.is_confirmed or timeline.late_until_ms)
        try:
            self.catch_up(asked_ms)
            self.delay, self.caught_up_s = "", runtime.monotonic()
            self.confirmed_primary = self.primaries.named_primary()
            self.record_attempt(self.source_limit, None)
        except (Unreachable, Refused, BackupError) as error:
            self.delay = str(error)
            self.record_attempt(self.source_limit, error)
        is_replaced = self.primaries.named_primary() != self.confirmed_primary
        with timeline.arrived:
            if not self.delay:
                is_late = (
                    timeline.now_ms() - asked_ms > LATE_MS
                    or timeline.moves.migration_ms > timeline.confirmed_ms
                )
                timeline.advance(
                    asked_ms, timeline.write_ms if is_late or was_delayed else timeline.late_write_ms
                )
            elif self.is_source_down and self.backup.system.kind != "cluster" and not is_replaced:
                # One stream is consistent wherever it ends. Its primary may have been replaced since we asked.
                timeline.advance(min(timeline.write_ms, asked_ms + 1), timeline.late_write_ms)
            else:
                timeline.write_frames(asked_ms)

    def catch_up(self, asked_ms: int) -> None:
        """Wait until everything that the primaries have written so far has arrived."""
        timeline = self.timeline
        try:
            self.is_source_down = False
            positions = self.primaries.positions()
        except Unreachable, Refused:
            self.is_source_down, self.matched_s = True, runtime.monotonic()
            raise
        goals = self.match(positions)
        with timeline.arrived:
            wait_limit_s = WAIT_LIMIT_S if self.problem is None and self.failure is None else CONFIRM_S
            # A receiver with a full buffer reads nothing until this thread has stored that.
            timeline.arrived.wait_for(
                lambda: all(r.offset >= goal or r.held_bytes() >= HELD_BYTES for r, goal in goals),
                wait_limit_s,
            )
            if any(r.offset < goal for r, goal in goals):
                raise BackupError("the stream lags behind its primary")
            moves = timeline.moves
            site_ms = asked_ms + min(receiver.record.clock_lead_ms for receiver in self.receivers)
            refuse_stale(moves.site.staleness(site_ms, allows_restart=True))
            if moves.is_ambiguous:
                self.problem = BackupError("an atomic slot import has mixed up the stream's databases")
                raise self.problem
            is_settled = not moves.migrations and moves.migration_ms <= asked_ms and positions.slots_agree
            if (moves.migrations or moves.migration_ms > timeline.confirmed_ms) and not is_settled:
                error = BackupError("an atomic slot migration is running")
                if asked_ms - moves.migration_ms > MIGRATION_TIMEOUT_MS:
                    self.problem = error
                raise error
        slots = {each.index: positions.slots.get(each.feed.replication_id, 0) for each in self.receivers}
        self.slots.observe(slots, asked_ms, bool(timeline.flushes.unmarked))
        for receiver, offset in goals:
            if (keys := positions.keys.get(receiver.feed.replication_id)) is not None:
                receiver.counts.append(KeyCount(offset, keys))

    def match(self, positions: Positions) -> list[tuple[Receiver, int]]:
        """Pair each receiver with its primary's offset. Raises BackupError if a primary with keys is not followed."""
        followed = {receiver.feed.replication_id: receiver for receiver in self.receivers}
        different = followed.keys() ^ positions.offsets.keys()
        is_resized = len(followed) != len(positions.offsets)
        error = BackupError("the cluster's shards have changed" if is_resized else "a primary was replaced")
        if not different:
            self.matched_s = runtime.monotonic()
        elif runtime.monotonic() - self.matched_s > (CONFIRM_S if is_resized else WAIT_LIMIT_S):
            self.problem = self.problem or error
        if different - positions.empty:
            raise error
        for stream, receiver in followed.items():
            if stream in positions.counting and not receiver.is_counted:
                self.print_line(
                    f"warning: the primary of shard {receiver.index + 1} counts this archiver for "
                    "min-replicas-to-write; writes are stored every second, and it stops counting if that fails"
                )
            receiver.is_counted = stream in positions.counting
        return [(receiver, positions.offsets[stream]) for stream, receiver in followed.items()]

    def store(self) -> None:
        """Store the buffered segments, then the checkpoint. After a failure, the next call retries."""
        timeline = self.timeline
        try:
            if timeline.confirmed_ms and self.find_damage():
                return
            self.mark_commands()
            self.mark_flushes()
            self.in_parallel(lambda receiver: receiver.writer.flush())
            if timeline.is_confirmed and timeline.confirmed_ms > self.checkpoint_ms:
                while timeline.late:
                    self.receivers[0].writer.record_late(*timeline.late[-1])
                    timeline.late.pop()
                self.in_parallel(lambda receiver: receiver.checkpoint(timeline.confirmed_ms))
                self.checkpoint_ms = timeline.confirmed_ms
                for receiver in self.receivers:
                    receiver.feed.stored_offset = receiver.confirmed_offset
                self.is_live.set()
            self.report_flushes()
        except StoreError as error:
            self.store_error = str(error)
            self.record_attempt(self.store_limit, error)
            return
        self.record_attempt(self.store_limit, None)
        if self.store_error:
            self.print_line("the store works again")
        self.store_error, self.stored_s = "", runtime.monotonic()

    def mark(self, kind: Marker) -> None:
        self.receivers[0].writer.store.put(stream_marker(self.backup.manifest.name, kind), b"")

    def mark_commands(self) -> None:
        """Store a marker for the first flush in the stream, and for unknown commands."""
        with self.timeline.arrived:
            names = self.timeline.moves.names - self.marked
        if names & FLUSHES and not self.backup.options.allows_shrink:
            self.mark("flushed")
        if new := unknown_among(names):
            self.mark("unknown-commands")
            self.print_line(f"warning: {remedy_for(new)}")
        self.marked |= names

    def mark_flushes(self) -> None:
        name, flushes = self.backup.manifest.name, self.timeline.flushes
        has_shards = len(self.backup.shards) > 1
        for flush, part in flushes.unmarked.copy():
            if has_shards and not (self.slots.covers(part) or self.delay or self.has_ended):
                break  # the next confirmation shows its slots
            writer = self.receivers[0].writer
            if not flushes.is_marked(flush):
                writer.store.put(flush_marker(name, flush), b"")
            if has_shards:
                writer.store.put(shard_flush_marker(name, part), self.flushed_slots(part))
            for surplus, parts in flushes.note_marked().items():
                markers = [shard_flush_marker(name, each) for each in parts] if has_shards else []
                writer.discard([flush_marker(name, surplus), *markers])

    def flushed_slots(self, part: ShardFlush) -> bytes:
        """The content of a shard's marker: its slots, `null` if unknown, or nothing if the manifest has them."""
        if not self.slots.covers(part):
            return b"null"
        slots = self.slots.possible[part.shard]
        if slots == slot_mask(self.receivers[part.shard].record.slots):
            return b""
        return json.dumps(mask_ranges(slots)).encode()

    def report_flushes(self) -> None:
        """Log each flush once the archive has reached it, so that the printed command works at once."""
        manifest, options = self.backup.manifest, self.backup.options
        waiting = self.timeline.flushes.unreported
        is_stuck = self.is_live.is_set() and (self.has_ended or bool(self.delay))
        delay_ms = SIMULTANEOUS_MS if len(self.backup.shards) > 1 else 0  # other shards may follow
        while waiting and (waiting[0][1] + delay_ms <= self.checkpoint_ms or is_stuck):
            flush, at_ms = waiting[0]
            store = self.receivers[0].writer.store
            notes = Notes(store, manifest, options.key, options.key_file)
            for found in flush_by_shards(store, manifest, archive_of(store, manifest), flush):
                if found.until_ms == at_ms:
                    self.print_line(notes.line(found))
            waiting.popleft()

    def find_damage(self) -> bool:
        """Whether the manifest or a snapshot is gone. The stream is then useless, and a new backup is needed."""
        store, manifest = self.receivers[0].writer.store, self.backup.manifest
        if not self.damage:
            found = []
            try:
                store.get(f"{manifest.name}/{MANIFEST}")
            except Absent:
                found.append(f"{MANIFEST} is missing")
            if self.stopping.is_set() or runtime.monotonic() - self.inspected_s > INSPECT_S:
                found += snapshot_damage(manifest, store.files(manifest.name))
                self.inspected_s = runtime.monotonic()
            if found:
                self.damage = f"{store.where(manifest.name)} was removed or damaged: {found[0]}"
                self.problem = BackupError(self.damage)
        return bool(self.damage)

    def in_parallel(self, step: Callable[[Receiver], None]) -> None:
        for future in runtime.wait_for_futures(
            [self.uploads.submit(step, receiver) for receiver in self.receivers]
        ):
            future.result()
