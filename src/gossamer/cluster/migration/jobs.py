"""Atomic slot migration: slots change owner together with all their keys (CLUSTER MIGRATESLOTS, as Valkey 9).

Owns one node's migrations ("jobs"), as source and as target, and their state transitions. The source connects to the
target's client port. ExportLink sends the keys and writes.

    source: ESTABLISH -> target: +OK            the source still owns the slots; imported keys are hidden
    source: ACK, every key and every write, SNAPSHOT-EOF -> target: REQUEST-PAUSE
    source: pauses writes, sends the rest, PAUSED -> target: once its replicas have it all, REQUEST-FAILOVER
    source: FAILOVER-GRANTED -> target: claims the slots with a new epoch and broadcasts the claim
    source: receives the claim, resumes writes (now redirected to the target), deletes the keys
    target: pauses writes until the source has confirmed the claim (unconfirmed.py)

That is Valkey's protocol, whose pause ends by timeout. A Gossamer source also sends CAPA HANDOVER, and a
Gossamer target then answers REQUEST-HANDOVER instead of REQUEST-PAUSE: handover.py takes over after PAUSED.

Invariants: the target claims slots only while the source is paused, and has every write by then; keys
imported by a failed job are deleted, also after a crash (`ClusterBackend.keep_arriving`); each side gives up
after `repl-timeout` without traffic.

A node never has one job REQUESTED and another GRANTED: its new epoch would win back the slots that it has
just granted. Of two paused jobs, the one with the smaller name goes first, so that a cycle of nodes cannot deadlock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.event_log import LOG_NOTICE, LOG_WARNING
from gossamer.cluster import epochs, failure, gossip
from gossamer.cluster.core import Core
from gossamer.cluster.migration import arriving_writes, handover, unconfirmed
from gossamer.cluster.migration.job import (
    CANCELLED,
    CONNECTING,
    FAILED,
    GRANTED,
    ON_PRIMARY,
    PAUSED,
    RECEIVING,
    REQUESTED,
    SNAPSHOTTING,
    STREAMING,
    SUCCESS,
    WAITING_FOR_ACK,
    WAITING_FOR_PAUSED,
    WAITING_TO_PAUSE,
    ExportLinks,
    MigrationJob,
    SlotRanges,
)
from gossamer.cluster.migration.record import CONFIRMED, OFFERED, RELEASED
from gossamer.cluster.nodes import Node, without
from gossamer.cluster.wire import PING
from gossamer.engine.client import REPLY_OFF, Client
from gossamer.engine.clients.pausing import BY_MIGRATION
from gossamer.engine.observation.command_log import wire_bytes
from gossamer.engine.waits.reasons import SCRIPT, SNAPSHOT
from gossamer.resp.errors import quoted
from gossamer.resp.writer import ReplyWriter

if TYPE_CHECKING:
    from gossamer.engine.engine import Engine

ACK_EVERY_MS: Final = 1000
PAUSE_MS: Final = 10_000  # how long the target has to receive PAUSED and answer
GRANTED_MS: Final = 2000  # the minimum pause after a grant, for the new owner's claim to arrive
DRAIN_MS: Final = 1000  # pause after this time, even if the send buffer is still large
REPLICAS_MS: Final = 2000  # how long the target waits for its replicas to receive every write
# How long a handover pauses all writes. After that, only writes to its slots are refused.
HANDOVER_PAUSE_MS: Final = 1000
REPLICA_LAG_BYTES: Final = 8 << 20  # a replica applies this much in a fraction of a second
SMALL_BYTES: Final = 64 * 1024
TOO_MUCH_BYTES: Final = 32 << 20  # a larger send buffer pauses writers
VERSION_WITH_JOBS: Final = 9
NOT_PROCESSED: Final = b"Failed to process command during slot migration: "


@final
class SlotJobs:
    """The migrations of one node, newest first."""

    def __init__(self, core: Core, engine: Engine) -> None:
        self.core: Core = core
        self.engine: Engine = engine
        self.links: ExportLinks = ExportLinks()
        self.jobs: list[MigrationJob] = []
        self.imported_bytes: i64 = 0
        self.holds_writes: bool = False

    def unix_ms(self) -> i64:
        return self.engine.loop_state.unix_us() // 1000

    def active(self) -> list[MigrationJob]:
        return [job for job in self.jobs if not job.is_over()]

    def is_moving(self, slot: int, is_import: bool) -> bool:
        if self.core.state.handover_of(slot) is not None:
            return True
        return any([job.is_import == is_import and slot in job.slots for job in self.active()])

    def is_claiming(self) -> bool:
        """Whether this node is about to claim slots with a new epoch."""
        return any([job.state == REQUESTED and not job.hands_over for job in self.jobs])

    def enter(self, job: MigrationJob, state: bytes) -> None:
        text = b"Slot migration %b (%b) state transition: %b -> %b"
        self.core.log(LOG_NOTICE, text % (job.name, job.ranges_text(), job.state, state))
        job.state = state
        job.changed_ms = self.unix_ms()

    def add(self, job: MigrationJob) -> None:
        job.last_received_ms = job.ack_sent_ms = self.core.now_ms
        self.jobs.insert(0, job)
        self.core.left_slots.difference_update(job.slots)

    # -- the source ---------------------------------------------------------------------------------------

    def export(self, ranges: SlotRanges, target: Node) -> None:
        """Start migrating slots to a node."""
        job = MigrationJob(self.core.backend.random_id(), False, ranges, self.unix_ms())
        job.source = self.core.state.myself.node_id
        job.target = target.node_id
        self.add(job)
        job.link = self.links.open(job, target)

    def on_established(self, job: MigrationJob) -> None:
        """Start sending the keys, after the target has accepted ESTABLISH."""
        link = job.link
        if link is not None:
            job.last_received_ms = self.core.now_ms
            link.send_syncslots(b"CAPA HANDOVER")
            link.send_syncslots(b"ACK")
            self.enter(job, SNAPSHOTTING)
            link.send_keys()

    def on_keys_sent(self, job: MigrationJob) -> None:
        link = job.link
        if link is not None:
            link.send_syncslots(b"SNAPSHOT-EOF")
            self.enter(job, STREAMING)

    def on_target_subcommand(self, job: MigrationJob, word: bytes) -> None:
        """Handle CLUSTER SYNCSLOTS `word` from the target."""
        job.last_received_ms = self.core.now_ms
        if word == b"ack":
            job.acked_ms = self.unix_ms()
        elif word.startswith(b"task:"):
            job.task_id = word[5:]
        elif word in (b"request-pause", b"request-handover") and job.state == STREAMING:
            job.hands_over = word == b"request-handover"
            job.asked_ms = self.core.now_ms
            self.enter(job, WAITING_TO_PAUSE)
            self.try_pause(job)
        elif word == b"request-failover" and job.state == PAUSED and not job.hands_over:
            self.grant(job)
        else:
            self.fail(job, b"Unexpected state machine transition")

    def try_pause(self, job: MigrationJob) -> None:
        """Pause writes so that the send buffer can drain: as soon as the buffer is small, or else after DRAIN_MS."""
        link = job.link
        now_ms: i64 = self.core.now_ms
        if link is None or self.core.manual.end_ms or self.is_claiming():
            return
        # Wait while a slow script is running: it has not propagated its writes yet.
        if self.engine.loop_state.running is not None:
            return
        lag_bytes: i64 = self.core.state.settings.migration_lag_bytes
        if lag_bytes < 0 or link.unsent_bytes() <= lag_bytes or now_ms - job.asked_ms > DRAIN_MS:
            job.paused_ms = now_ms
            if not job.hands_over:
                job.pause_ends_ms = now_ms + PAUSE_MS
            elif not self.begin_handover(job):
                return
            self.update_pause()
            link.send_syncslots(b"PAUSED")
            self.enter(job, PAUSED)

    def begin_handover(self, job: MigrationJob) -> bool:
        peer = self.core.state.nodes.get(job.source if job.is_import else job.target)
        if peer is None:
            self.fail(job, b"The other node was removed from the cluster")
            return False
        job.paused_ms = self.core.now_ms
        job.record = handover.begin(self.core, job.name, sorted(job.slots), peer, not job.is_import)
        return True

    def is_granted(self, job: MigrationJob) -> bool:
        """Whether the target may claim the slots without further consent from this source."""
        record = job.record
        return job.state == GRANTED or (record is not None and record.stage != OFFERED)

    def grant(self, job: MigrationJob) -> None:
        link = job.link
        assert link is not None
        job.grant_is_due = True
        if self.is_claiming():
            return
        if self.engine.pausing.holders == 0 or job.pause_ends_ms <= self.core.now_ms:
            self.fail(job, b"Unpaused before failover completed")
            return
        job.pause_ends_ms = max(job.pause_ends_ms, self.core.now_ms + GRANTED_MS)
        link.send_syncslots(b"FAILOVER-GRANTED")
        self.enter(job, GRANTED)

    def update_pause(self) -> None:
        """Pause writes while slots change owner or the send buffer is too large; otherwise resume them."""
        wanted: bool = self.core.state.unconfirmed is not None and not self.core.state.is_verifying_claim()
        for job in self.active():
            waiting: i64 = job.link.unsent_bytes() if job.link is not None else i64(0)
            limit: i64 = SMALL_BYTES if self.holds_writes else i64(TOO_MUCH_BYTES)
            if job.pause_ends_ms or waiting > limit:
                wanted = True
            if job.record is not None and self.core.now_ms - job.paused_ms < HANDOVER_PAUSE_MS:
                wanted = wanted or job.is_import or self.core.state.myself.owns(job.ranges[0][0])
        if wanted != self.holds_writes:
            self.holds_writes = wanted
            if wanted:
                self.engine.pausing.hold_writes(BY_MIGRATION)
            else:
                self.engine.pausing.release_writes(BY_MIGRATION)

    def cancel(self, chosen: list[MigrationJob]) -> int:
        """End these jobs, unless their slots are changing owner already. Returns how many were ended."""
        early = [job for job in chosen if not job.is_over() and not self.is_granted(job)]
        for job in early:
            self.finish(job, CANCELLED, b"")
        return len(early)

    # -- the target ---------------------------------------------------------------------------------------

    def establish(self, client: Client, job: MigrationJob) -> None:
        """Start an import: a source has sent ESTABLISH, or this replica's primary has forwarded it."""
        self.add(job)
        if client.is_replay_source:
            job.state = ON_PRIMARY
        else:
            job.client = client
            job.target = self.core.state.myself.node_id
            client.is_replay_source = True
            client.set_reply_mode(REPLY_OFF)
            self.core.backend.delete_keys(sorted(job.slots))  # leftovers of an earlier migration
            self.notify_replicas(job.establish_words())
        if not self.hide():
            self.fail(job, b"Cannot remember the import")

    def hide(self) -> bool:
        """Hide imported keys from clients, and mark them on disk for deletion after a crash.

        False if that fails.
        """
        arriving: frozenset[int] = frozenset()
        for job in self.active():
            if job.is_import and not job.awaits_source:
                arriving |= job.slots
        for record in self.core.state.handovers.values():
            if not record.is_source:
                arriving |= frozenset(record.slots)
        if arriving != self.engine.state.hidden_slots:
            self.engine.state.hidden_slots = arriving
            try:
                self.core.backend.keep_arriving(sorted(arriving))
            except OSError as error:
                reason = error.strerror or str(error)
                self.core.log(LOG_WARNING, b"Cannot write which slots arrive: " + reason.encode())
                return False
        return True

    def run(self, client: Client, argv: list[bytes]) -> None:
        """Run a request from the source, either a write or SYNCSLOTS. No reply is sent."""
        job = self.job_of(client)
        if job is None:
            return
        job.last_received_ms = self.core.now_ms
        command = self.engine.commands.find(argv)
        if command is None or not arriving_writes.is_allowed(client, command, argv, job.slots):
            self.fail(job, NOT_PROCESSED + quoted(argv[0][:64]) + b" is no known write to these slots")
            return
        if self.engine.loop_state.runs_command():  # a slow script is running
            self.engine.waits.hold(client, SCRIPT, command, argv)
            self.engine.waits.wake(client)
            return
        if self.engine.guard.is_on and self.engine.snapshot_waits.must_wait(client, command, argv):
            self.engine.waits.hold(client, SNAPSHOT, command, argv)
            return
        self.imported_bytes += wire_bytes(argv)
        if not arriving_writes.has_memory(self.engine, command):
            self.fail(job, b"Ran out of memory (OOM) during slot import")
            return
        out = client.reply.out
        mark: i64 = len(out)
        errors: i64 = self.engine.statistics.error_replies
        if command.full_name == b"cluster|syncslots":
            self.engine.process(client, argv)
        else:
            arriving_writes.run(self.engine, client, argv)
        refusal = out.getvalue()[mark : mark + 200]
        out.truncate(mark)
        client.send_kept_pushes()
        if refusal.startswith(b"-"):
            self.fail(job, NOT_PROCESSED + refusal[1:].split(b"\r")[0])
        elif command.full_name == b"exec" and self.engine.statistics.error_replies > errors:
            self.fail(job, NOT_PROCESSED + b"a command of a transaction failed")

    def job_of(self, client: Client) -> MigrationJob | None:
        """The running import whose source is this client."""
        for job in self.jobs:
            if job.client is client:
                return job
        return None

    def on_source_subcommand(self, client: Client, word: bytes) -> bool:
        """Handle CLUSTER SYNCSLOTS `word` from the source; False if the client is not a source."""
        job = self.job_of(client)
        if job is None:
            return False
        job.last_received_ms = self.core.now_ms
        if word == b"ack":
            job.acked_ms = self.unix_ms()
            if job.state == WAITING_FOR_ACK:
                self.enter(job, RECEIVING)
        elif word == b"snapshot-eof" and job.state == RECEIVING:
            self.try_request_pause(job, client)
        elif word == b"capa handover" and job.state == WAITING_FOR_ACK:
            self.accept_handover(job, client)
        elif word == b"paused" and job.state == WAITING_FOR_PAUSED and job.hands_over:
            if self.begin_handover(job):
                self.update_pause()
                self.enter(job, REQUESTED)
                handover.advance(self.core, False)
        elif word == b"paused" and job.state == WAITING_FOR_PAUSED and job.paused_ms == 0:
            job.paused_ms = self.core.now_ms
            job.last_offset = self.engine.backends.replication.offset()
            self.engine.backends.replication.ask_for_acknowledgements()
            self.try_request(job)
        elif word == b"failover-granted" and job.state == REQUESTED and not job.hands_over:
            self.claim_slots(job)
        elif word != b"capa":
            self.fail(job, b"Unexpected state machine transition")
        return True

    def accept_handover(self, job: MigrationJob, client: Client) -> None:
        job.hands_over = True
        replica = handover.missing_replica(self.core)
        if replica is not None:
            text = b"Replica %b of the target is down, and could be elected without the keys: restart or forget it"
            self.fail(job, text % replica.node_id)
        elif job.task_id != job.name:
            self.answer(client, b"TASK:" + job.task_id)

    def try_request_pause(self, job: MigrationJob, client: Client) -> None:
        """Let the replicas catch up with the imported keys first: once writes are paused, they have only seconds."""
        now_ms: i64 = self.core.now_ms
        replication = self.engine.backends.replication
        lag_bytes: i64 = replication.greatest_lag_bytes()
        if job.least_lag_bytes < 0 or lag_bytes < job.least_lag_bytes:
            job.least_lag_bytes = lag_bytes
            job.least_lag_ms = now_ms
        is_gaining: bool = now_ms - job.least_lag_ms < self.engine.config.settings.repl_timeout * 1000
        if lag_bytes > REPLICA_LAG_BYTES and is_gaining and not self.core.group.exists():
            replication.ask_for_acknowledgements()
            return
        job.claim_deadline_ms = now_ms + PAUSE_MS - GRANTED_MS
        self.answer(client, b"REQUEST-HANDOVER" if job.hands_over else b"REQUEST-PAUSE")
        self.enter(job, WAITING_FOR_PAUSED)

    def try_request(self, job: MigrationJob) -> None:
        """Ask for the slots once the replicas have every write: one may soon have to replace this node."""
        replication = self.engine.backends.replication
        has_time: bool = self.core.now_ms - job.paused_ms < REPLICAS_MS
        if job.client is None or (
            has_time and replication.count_at(job.last_offset) < replication.count_at(0)
        ):
            return
        if self.core.state.is_verifying_claim() or not self.core.group.has_committed(job.last_offset):
            return
        for other in self.jobs:
            if other.state == GRANTED or (other.state == PAUSED and other.name < job.name):
                return
        job.claim_deadline_ms = max(job.claim_deadline_ms, self.core.now_ms + GRANTED_MS)
        self.answer(job.client, b"REQUEST-FAILOVER")
        self.enter(job, REQUESTED)

    def answer(self, client: Client, word: bytes) -> None:
        """Send CLUSTER SYNCSLOTS `word` to the source."""
        writer = ReplyWriter(self.engine.limits.compat)
        writer.bulk_array([b"CLUSTER", b"SYNCSLOTS", word])
        client.push_writer(True).raw(writer.out.getvalue())
        client.mark_pending()

    def claim_slots(self, job: MigrationJob) -> None:
        """Claim the slots: every write has arrived and the source is paused."""
        core = self.core
        if core.now_ms >= job.claim_deadline_ms:
            self.fail(job, b"The grant came too late: the source may take writes again")
            return
        state = core.state
        source = state.nodes.get(job.source)
        former_epoch: i64 = state.myself.config_epoch
        former_slots = state.myself.slots
        epochs.bump_without_consensus(core)
        state.assign_slots(state.myself, sorted(job.slots), b"")
        unconfirmed.record(core, without(state.myself.slots, former_slots), job.source, former_epoch)
        if not core.save_now() and source is not None:
            state.assign_slots(source, sorted(job.slots), b"")
            self.fail(job, b"Cannot save the cluster configuration")
            return
        failure.update_state(core)
        gossip.announce(core)
        if source is not None and source.link is not None:
            gossip.send_heartbeat(core, source.link, PING)
        self.finish(job, SUCCESS, b"")
        self.update_pause()

    def notify_replicas(self, words: list[bytes]) -> None:
        """Forward a SYNCSLOTS command, so that replicas hide the keys too, and drop them if promoted."""
        if self.core.group.exists() and not self.core.group.is_leading():
            return
        if self.engine.backends.replication.count_slot_aware_replicas(VERSION_WITH_JOBS) >= 0:
            self.engine.effects.add_message(0, words)
            if self.engine.loop_state.running is None:
                self.engine.effects.flush(False)

    def imports_text(self) -> bytes:
        """The running imports, for snapshots sent to replicas. Each looks like `name 5-9 12-12,`."""
        imports = [job for job in self.active() if job.is_import]
        return b"".join([job.name + b" " + job.ranges_text() + b"," for job in imports])

    def read_imports(self, text: bytes) -> None:
        """After a full resync, replace this replica's imports with its primary's."""
        for job in self.active():
            self.fail(job, b"Full resynchronization occurred")
        for item in text.split(b",")[:-1]:
            name, *words = item.split()
            self.follow_import(name, words)

    def follow_import(self, name: bytes, words: list[bytes]) -> None:
        """Track an import of this replica's primary. `words` are the slot ranges."""
        ranges = [word.partition(b"-") for word in words]
        if all([first.isdigit() and last.isdigit() and int(last) < SLOT_COUNT for first, _, last in ranges]):
            job = MigrationJob(
                name, True, [(int(first), int(last)) for first, _, last in ranges], self.unix_ms()
            )
            job.state = ON_PRIMARY
            self.add(job)
            self.hide()

    # -- the end ------------------------------------------------------------------------------------------

    def fail(self, job: MigrationJob, message: bytes) -> None:
        self.finish(job, FAILED, message)

    def finish(self, job: MigrationJob, state: bytes, message: bytes) -> None:
        """End a migration, whether it succeeded or not."""
        if job.is_over():
            return
        core = self.core
        job.message = message
        job.pause_ends_ms = 0
        if job.paused_ms:
            job.pause_length_ms = core.now_ms - job.paused_ms
        if job.record is not None:
            handover.cancel(core, job.record)
            job.record = None
        was_on_primary: bool = job.state == ON_PRIMARY
        self.enter(job, state)
        core.log(
            LOG_WARNING if state == FAILED else LOG_NOTICE,
            b"Slot migration %b: %b %b" % (job.name, state, message),
        )
        if job.link is not None:
            job.link.close()
            job.link = None
        if job.client is not None:
            job.client.close_soon()
            job.client = None
        self.update_pause()
        if not job.is_import or job.awaits_source:
            return
        if core.state.myself.is_primary():
            if state != SUCCESS:
                strays = [slot for slot in sorted(job.slots) if core.state.is_stray(slot)]
                core.backend.delete_keys(strays)
                if len(strays) < len(job.slots):
                    state = SUCCESS  # on any other state, replicas would delete the keys that were kept
            words = [b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", state, b"NAME", job.name]
            self.notify_replicas([*words, b"MESSAGE", message] if message else words)
        elif not was_on_primary:
            core.log(LOG_NOTICE, b"The new primary says what becomes of slot migration " + job.name)
        self.hide()

    def on_flushed(self) -> None:
        """Fail all jobs: the data set was flushed, so the keys already sent are stale."""
        self.fail_all(b"Data was flushed")

    def fail_all(self, message: bytes) -> None:
        for job in self.active():
            self.fail(job, message)

    def on_handovers_changed(self) -> None:
        """End the jobs whose handover has ended."""
        for job in self.active():
            record = job.record
            if record is not None and record.name not in self.core.state.handovers:
                if record.stage == (CONFIRMED if job.is_import else RELEASED):
                    self.finish(job, SUCCESS, b"")
                else:
                    self.fail(job, b"The handover was aborted: the slots stay with the source")
        self.hide()
        self.update_pause()

    def check_owners(self) -> None:
        """End the jobs whose slots have a new owner."""
        state = self.core.state
        for job in self.active():
            owners = {state.owners[slot] for slot in job.slots}
            owner = owners.pop() if len(owners) == 1 else None
            owner_id = owner.node_id if owner is not None else b""
            if job.state == ON_PRIMARY:
                if state.myself.is_primary():
                    self.fail(job, b"A failover occurred during slot import")
                elif owner is state.my_primary():
                    self.finish(job, SUCCESS, b"")
            elif job.record is not None and state.myself.is_primary():
                self.update_pause()
            elif not state.myself.is_primary() and (owner_id != job.target or job.hands_over):
                self.fail(job, b"This node is no primary any more")
            elif not job.is_import and owner_id == job.target:
                # Save before deleting the keys, because a restarted target relies on this node's claim.
                self.core.save_now()
                self.finish(job, SUCCESS, b"")
            elif owner_id != job.source:
                self.fail(
                    job, b"Slots are no longer owned by " + (b"source node" if job.is_import else b"myself")
                )

    # -- time ---------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the jobs and drop old finished ones; called ten times a second."""
        if not self.jobs:
            return
        self.check_owners()
        over = [old for old in self.jobs if old.is_over()]
        for old in over[self.core.state.settings.kept_migrations :]:
            self.jobs.remove(old)
        for job in self.active():
            if job.state != ON_PRIMARY:
                self.check_job(job)
        self.update_pause()

    def check_job(self, job: MigrationJob) -> None:
        now_ms: i64 = self.core.now_ms
        client = job.client
        if job.record is not None:
            if self.is_granted(job):
                if job.state == PAUSED:
                    self.enter(job, GRANTED)
            elif now_ms - job.paused_ms > self.core.state.settings.migration_offer_ms:
                self.fail(job, b"The target did not reach this node on the cluster bus")
        elif job.pause_ends_ms and (now_ms >= job.pause_ends_ms or self.engine.pausing.holders == 0):
            text = b"Unpaused before migration completed (migration may have succeeded with lost writes)"
            self.fail(job, text if job.state == GRANTED else b"Timed out before streaming completed")
        elif job.state == GRANTED:
            return  # wait for the target's claim, even if the connection is lost
        elif now_ms - job.last_received_ms > self.engine.config.settings.repl_timeout * 1000:
            self.fail(job, b"Timed out after too long with no interaction")
        elif job.state == WAITING_TO_PAUSE:
            self.try_pause(job)
        elif job.state == PAUSED and job.grant_is_due:
            self.grant(job)
        elif client is not None and client.closed:
            text = b"Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the source node for "
            self.fail(job, text + b"more information.")
        elif client is not None and job.state == RECEIVING and job.least_lag_bytes >= 0:
            self.try_request_pause(job, client)
        elif job.state == WAITING_FOR_PAUSED and job.paused_ms:
            self.try_request(job)
        if job.is_over() or job.record is not None or now_ms - job.ack_sent_ms < ACK_EVERY_MS:
            return
        job.ack_sent_ms = now_ms
        if client is not None and job.state != WAITING_FOR_ACK:
            self.answer(client, b"ACK")
        elif job.link is not None and job.state != CONNECTING:
            job.link.send_syncslots(b"ACK")
