"""The live copy (copy/live_copy.py) from the active site into the standby, for as long as nothing interrupts it.

Owns the start from the standby's records, and the heartbeat. After any error, a new `StandbyCopy` continues.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from itertools import chain, groupby
from typing import Final

from gossamer.base.copies import Copy
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable, Word
from gossamer.ops.common.discovery import SLOTS, Connect, Shard
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.replication import stream_status
from gossamer.ops.common.reports import Info
from gossamer.ops.copy.applier import Applier
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.copy_shards import DISCOVERY_PERIOD_S, SourceShards
from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.copy.source_guard import ShardPosition, SourceGuard, SourceLostData, endangered, recorded
from gossamer.ops.data.compare import MISSING, OTHER_BOOKKEEPING
from gossamer.ops.data.dataset import DataError, KeyTally, Name, in_order, loss_lines
from gossamer.ops.data.destination import EVICTED
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.data.removed_keys import NOWHERE, default_directory, save_removed, write_live_keys
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.restore.options import BackupRestoreOptions
from gossamer.ops.standby.definitions import kept_as
from gossamer.ops.standby.durability import make_durable
from gossamer.ops.standby.findings import Findings
from gossamer.ops.standby.full_memory import (
    CACHE_TEXT,
    are_caches,
    evicted_since,
    write_record,
)
from gossamer.ops.standby.index_comparison import IndexComparison
from gossamer.ops.standby.pair import Pair
from gossamer.ops.standby.progress import StoredProgress
from gossamer.ops.standby.recorder import StandbyRecorder, continuous
from gossamer.ops.standby.records import ANCHOR, Heartbeat, record_key
from gossamer.ops.standby.remedies import ALLOW_LOSS, Remedies, WithRemedies, promote_command, rejoin_command
from gossamer.ops.standby.site import Site, StandbyChanged, Superseded
from gossamer.ops.standby.stamps import Stamps
from gossamer.ops.standby.stored_losses import CACHE_EVICTED, decode_losses
from gossamer.rdb.loss import Loss

ROUND_S: Final = 0.1  # the pause between two checkpoints
HEARTBEAT_S: Final = 0.5
QUIET_HEARTBEAT_S: Final = 1.4  # at least this long between two that have no new report
IDLE_ROUND_S: Final = 1.0  # between two checks that an idle site has had no writes
IDLE_DISCOVERY_S: Final = 10.0  # between two whole rounds meanwhile
ENDING_S: Final = 1.0


def log_names(log: KeyLog, names: list[Name]) -> None:
    for db_index, group in groupby(sorted(names), lambda name: name[0]):
        keys = [key for _, key in group]
        log.append_keys(db_index, keys, [-1] * len(keys))


def is_worth_saving(what: Loss) -> bool:
    """Whether the standby may have data in a key that differs so."""
    return what not in (MISSING, OTHER_BOOKKEEPING)


class Ended(Exception):
    """The copy was ended on purpose."""


class ActiveSiteLostData(SourceLostData, WithRemedies):
    """The standby has keys that the active site has lost, so the operator decides which site goes on."""


class StandbyGuard(SourceGuard):
    """Also takes a shard without its record for one that has come back empty, however few keys it had."""

    def __init__(self, job: CopyJob, pair: Pair, stamps: Stamps) -> None:
        super().__init__(job)
        self.pair, self.stamps = pair, stamps
        if job.options.removed_directory != NOWHERE:
            self.directory = job.options.removed_directory or default_directory()

    def check_shard(self, copied: ShardPosition, shard: Shard, history: Copy, slots: set[int]) -> None:
        active = self.pair.active
        active.refresh()
        active.read()
        is_blank = active.has_lost_records() or bool(
            slots.intersection(active.slots) - active.slots_with_role()
        )
        if is_blank and self.pair.standby.key_count():
            raise self.refusal(
                f"{shard.primary.address} has come back without its data, or is another server"
            )
        has_failed_over = history.previous_id == copied.history.replication_id
        if self.stamps.has_gone_back(slots) and not has_failed_over:
            copied = replace(copied, is_refused=True)
        super().check_shard(copied, shard, history, slots)

    def remember_refusal(self, copied: ShardPosition) -> None:
        self.store_refusal(True)

    def store_refusal(self, has_refused: bool) -> None:
        standby = self.pair.standby
        if standby.known_state.has_refused != has_refused:
            standby.read_as_owner()
            standby.write(replace(standby.known_state, has_refused=has_refused))
            standby.renew_marks()
            if has_refused:
                make_durable(standby, self.job.print_line)

    def check_stored(self, histories: bytes) -> None:
        """Before a copy continues. A refusal ends with --allow-shrink, or when the active site has the data again."""
        has_refused = self.pair.standby.known_state.has_refused
        is_due = has_refused or histories not in (b"", b"[]") or self.pair.active.has_lost_records()
        if is_due and not self.job.options.allows_shrink:
            positions = recorded(histories, self.reading.system)
            self.dropped = [replace(each, is_refused=has_refused) for each in positions]
            self.check()
            self.dropped = positions
        self.store_refusal(False)

    def refusal(self, text: str) -> SourceLostData:
        active, standby = self.pair.active, self.pair.standby
        standby.read()
        remedies = Remedies(active, standby)
        if StoredProgress.of(standby).was_complete:
            message = remedies.message(
                f"{text}. {standby} keeps its keys. To go on with them, run ",
                promote_command(standby),
                "; to discard them, start `gossamer standby run` once with --allow-shrink",
            )
        else:  # its keys may be from before a promotion
            message = remedies.message(
                f"{text}. {standby} keeps its keys, but has no complete copy. "
                f"To save them and go on with {active}, run ",
                promote_command(active, ALLOW_LOSS),
                " and ",
                rejoin_command(standby, active),
            )
        return ActiveSiteLostData.saying(message)


class StandbyCopy(CopyJob):
    """Use it with `closing`: `start` it, and then call `advance` again and again."""

    def __init__(self, pair: Pair, options: BackupRestoreOptions, findings: Findings) -> None:
        super().__init__(pair.active.target, pair.standby.target, Progress(), findings.print_line, options)
        self.pair, self.findings = pair, findings
        self.stop = runtime.new_event()
        self.resources = ExitStack()
        self.threads: list[threading.Thread] = []
        self.is_switching = False
        self.survives_full_target = True
        self.has_saved_foreign_keys = False
        self.discovery_s = self.round_s = self.beat_s = 0.0
        self.written: list[int] | None = None  # the offsets of the last writes before the last round
        self.reported_as: tuple[int, bytes] | None = (
            None  # the client ID and the report of the last heartbeat
        )
        self.recorder: StandbyRecorder | None = None
        self.failure: BaseException | None = None

    def router(self, site: Site, connect: Connect | None = None) -> SystemRouter:
        return self.resources.enter_context(site.new_router(connect) if connect else site.new_router())

    def start(self) -> None:
        """Take the standby over from any other process, and continue from its records."""
        active, standby = self.pair.active, self.pair.standby
        self.claim()
        active.follow_owner()
        report = standby.anchor().report()
        self.findings.needs_audit |= report.needs_audit
        is_same = self.findings.standby == str(standby)  # a heartbeat may not have stored the last ones
        self.findings.losses = decode_losses(report.losses) | (self.findings.losses if is_same else {})
        self.findings.standby = str(standby)
        self.heartbeats = self.router(standby, standby.connect_writer)
        self.resources.callback(self.release)
        self.every(HEARTBEAT_S, self.beat)
        if not self.is_switching:
            self.findings.note_protection(standby.protection.protect(standby.router.addresses).values())
        self.reading, self.writing = self.router(active), self.router(standby, continuous(standby, True))
        forwarding = self.router(standby, continuous(standby, False))
        forwarding.on_primaries(lambda link: link.open())
        stored = self.stored_progress()
        self.stamps = Stamps(active, stored.stamps)
        guard = StandbyGuard(self, self.pair, self.stamps)
        self.applier = Applier(self.router(active), forwarding, self.scope)
        self.shards = self.resources.enter_context(closing(SourceShards(self, self.applier, guard)))
        self.mirror = Mirror(self.shards)
        self.indexes = IndexComparison(lambda: self.applier.definitions.aliases)
        guard.check_stored(stored.histories)
        self.save_evicted_keys(stored.switch_evicted)
        if stored.checkpoint is not None:
            # A switchover interrupts a working copy. After a crash or a failover, its last writes are often missing.
            self.applier.trusts_sent = self.is_switching and stored.sent is not None
            self.mirror.resume(stored.checkpoint, stored.sent)
        elif standby.key_count():
            self.applier.request_repair("the standby has keys, but no checkpoint")
        self.applier.recorder = self.recorder = StandbyRecorder(
            standby, self.mirror, stored, self.stamps.written
        )
        self.check()
        self.report_evictions(stored.evicted, self.mirror.info_snapshot.nodes.values())
        self.shards.start_resumed()

    def claim(self) -> None:
        """A switchover tries again if `run` has claimed the standby at the same moment."""
        standby = self.pair.standby
        state = standby.known_state
        try:
            standby.claim(state, beats=True)
        except Superseded:
            now = standby.read()
            if (
                not self.is_switching
                or now is None
                or (now.role, now.generation) != (state.role, state.generation)
            ):
                raise
            standby.claim(now, beats=True)

    def report_evictions(self, before: dict[str, int], infos: Iterable[Info]) -> None:
        """Those since the last checkpoint, which no process has watched."""
        if count := evicted_since(before, infos):
            tally = KeyTally()
            tally.losses.add(EVICTED, b"it evicted %d keys" % count)
            self.report(tally)

    def save_evicted_keys(self, before: dict[str, int]) -> None:
        """Those that the new active site has evicted since a switchover compared it. Its stream deletes them here."""
        infos = list(self.reading.on_primaries(info_of).values()) if before else []
        if evicted_since(before, infos) and not are_caches(self.mirror.info_snapshot.nodes.values(), infos):
            self.save_differing_keys(f"{self.source} has evicted keys since the switchover")

    def save_differing_keys(self, reason: str) -> None:
        if self.options.removed_directory != NOWHERE and self.pair.standby.key_count():
            with closing(self.compare()) as comparison:
                names = (name for name, _ in endangered(comparison, set(range(SLOTS))))
                if first := next(names, None):
                    path = self.shards.guard.save(chain([first], names))
                    self.print_line(f"warning: {reason}; the standby's keys that differ are in {path}")

    def stored_progress(self) -> StoredProgress:
        """Read the records once the connections are open, so that no failover can pass unnoticed in between."""
        standby = self.pair.standby
        standby.read_as_owner()
        return StoredProgress.of(standby)

    def advance(self) -> None:
        """Reach the next checkpoint."""
        self.check()
        discovers = runtime.monotonic() >= self.discovery_s
        self.written, self.round_s = self.written_offsets(), runtime.monotonic()
        self.mirror.synchronize(discovers)
        if discovers:
            self.discovery_s = runtime.monotonic() + DISCOVERY_PERIOD_S

    def follow(self, is_last: bool = False) -> None:
        """Like `advance`, but it sends few requests while the active site has no writes."""
        self.check()
        now_s = runtime.monotonic()
        if not is_last and self.is_idle() and now_s - self.round_s < IDLE_DISCOVERY_S:
            if now_s - self.mirror.complete_s < IDLE_ROUND_S:
                return
            if self.has_all_writes() and self.is_idle():
                with self.applier.lock:
                    self.mirror.complete_s = now_s
                    self.applier.recorder.record()
                return
        self.advance()
        if is_last or self.stamps.is_due(self.shards):
            self.stamps.renew(self.shards)

    def written_offsets(self) -> list[int]:
        return [each.written_offset for each in self.shards.shards]

    def is_idle(self) -> bool:
        if self.written != self.written_offsets() or any(each.problem for each in self.shards.shards):
            return False
        return self.applier.is_exact() and not (
            self.applier.has_new_libraries or self.stamps.is_due(self.shards)
        )

    def has_all_writes(self) -> bool:
        """Whether every primary is at the position that its stream has reached here."""
        infos = self.reading.on_primaries(lambda link: info_of(link, "replication")).values()
        reached = {each.feed.replication_id: each.done_offset for each in self.shards.shards}
        return all(
            status.is_primary
            and not status.quorum.is_unavailable
            and status.info.history().offset <= reached.get(status.replication_id or "", -1)
            for status in map(stream_status, infos)
        )

    def wake(self) -> None:
        """For other threads: begin a whole round, even if the active site is idle."""
        self.written = None

    def restore_records(self) -> None:
        """For other threads: the standby has evicted a record."""
        if self.recorder is not None:
            self.recorder.recorded_s = 0.0
        self.wake()

    def wait_for_checkpoint(self) -> None:
        """For other threads: wait until the standby has every write that was made before now."""
        now_s = runtime.monotonic()
        while self.mirror.complete_s < now_s:
            self.check()
            if self.round_s < now_s:
                self.wake()
            runtime.sleep(ROUND_S / 4)

    def before_snapshot(self) -> None:
        """If applications could write to the standby, save what they may have written: it is about to be replaced."""
        if self.findings.needs_audit and not self.has_saved_foreign_keys:
            self.save_differing_keys(f"{self.target} was writable")
            self.has_saved_foreign_keys = True
        elif self.recorder is not None and not self.recorder.was_complete:
            active = (
                self.pair.active
            )  # it may have lost keys that `rejoin` did not save, because both sites had them
            active.adopt_topology()
            active.read()
            if active.has_lost_records():
                self.save_differing_keys(f"{active} was flushed or has lost data")

    def before_repair(self) -> None:
        self.before_snapshot()

    def before_overwrite(self, differing: list[tuple[Name, Loss]]) -> None:
        super().before_overwrite(differing)
        if self.rewrites is not None:
            with closing(KeyLog()) as keys:
                log_names(keys, [name for name, what in differing if is_worth_saving(what)])
                self.save_keys(self.writing, keys)

    def save_keys(self, standby: SystemRouter, keys: KeyLog) -> None:
        if keys.count:
            reason = f"{number_of(keys.count, 'key')} of {self.target} will be replaced or deleted"
            write = partial(write_live_keys, standby, keys, self.print_line)
            save_removed(self.options.removed_directory, reason, write, self.print_line, keys.count == 1)

    def on_target_failover(self) -> None:
        raise StandbyChanged(f"{self.target} has failed over or restarted")

    def report(self, tally: KeyTally) -> None:
        if EVICTED in tally.losses.counts and are_caches(
            self.shards.infos.values(), self.mirror.info_snapshot.nodes.values()
        ):
            del tally.losses.counts[EVICTED]
            self.findings.losses[CACHE_EVICTED] = CACHE_TEXT
        for (loss, _), line in zip(in_order(tally.losses), loss_lines(tally.losses), strict=True):
            self.findings.loss_s = runtime.monotonic()
            self.findings.losses.setdefault(
                kept_as(loss, tally.losses.examples[loss]), f"the standby lacks data: {line}"
            )
        super().report(tally)

    # -- other threads --------------------------------------------------------------------------------------

    def fail(self, error: BaseException) -> None:
        self.failure = self.failure or error
        if self.recorder is not None:
            self.recorder.fail(error)
        self.stop.set()

    def check(self) -> None:
        """Raise the first error of any thread."""
        if self.recorder is not None:
            self.recorder.check()
        if self.failure is not None:
            raise self.failure

    def every(self, period_s: float, action: Callable[[], None]) -> None:
        """Repeat an action in a thread of its own. Its error ends the copy."""

        def repeat() -> None:
            try:
                action()
                while not self.stop.wait(period_s):
                    action()
            except Exception as error:
                self.fail(error)

        self.threads.append(runtime.new_thread(target=repeat, name=action.__name__, daemon=True))
        self.threads[-1].start()

    def beat(self) -> None:
        """Write the heartbeat. Also stores a checkpoint, because `advance` may wait for a site or a repair."""
        self.write_heartbeat()
        if self.recorder is None:
            return
        is_due = runtime.monotonic() - self.recorder.recorded_s >= HEARTBEAT_S
        if is_due and self.applier.lock.acquire(timeout=HEARTBEAT_S):
            try:
                if self.recorder.failure is None:
                    self.recorder.record()
            finally:
                self.applier.lock.release()

    def write_heartbeat(self) -> None:
        key, report = record_key(ANCHOR), self.findings.report().encode()
        client_id = self.heartbeats.call(0, key, "CLIENT", "ID")
        assert isinstance(client_id, int)
        is_reported = self.reported_as == (client_id, report)
        if is_reported and runtime.monotonic() - self.beat_s < QUIET_HEARTBEAT_S:
            return
        clock, self.beat_s = self.heartbeats.clock(self.heartbeats.owner_of(key)), runtime.monotonic()
        heartbeat = Heartbeat(self.pair.standby.token, clock.now_ms(), client_id, self.is_switching)
        words: list[Word] = ["heartbeat", heartbeat.encode()]
        if not is_reported:
            words += ["report", report]
        if self.recorder is not None:
            self.recorder.clock = clock
            if idle := self.recorder.idle:
                words += ["idle", idle]
        is_new = write_record(self.heartbeats, key, *words)
        self.reported_as = None if is_new and is_reported else (client_id, report)  # it may have been evicted

    def release(self) -> None:
        """Let another process take over at once. It would also do so after a timeout."""
        link = self.heartbeats.link(self.heartbeats.owner_of(record_key(ANCHOR)))
        if link.connection is not None and not any(thread.is_alive() for thread in self.threads[:1]):
            link.connection.set_timeout(ENDING_S)
            heartbeat = Heartbeat(self.pair.standby.token, 0).encode()
            with suppress(Unreachable, Refused, DataError):
                link.select(0).call("HSET", record_key(ANCHOR), "heartbeat", heartbeat)

    def finish(self) -> None:
        """Store a last checkpoint between two batches of writes, and write no more."""
        assert self.recorder is not None
        with self.applier.lock:
            self.recorder.recorded = None
            self.recorder.record()
            self.recorder.fail(Ended())

    def close(self) -> None:
        self.fail(Ended())
        deadline_s = runtime.monotonic() + ENDING_S
        for thread in self.threads:
            thread.join(max(deadline_s - runtime.monotonic(), 0))
        self.resources.close()
