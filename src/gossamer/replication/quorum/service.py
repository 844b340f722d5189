"""`durability quorum` in a server: connects the state machine to the role, the log, connections and clients.

The state machine is in machine.py; the protocol's safety does not depend on this module. Messages are queued as they
arrive and given to the machine at the end of a loop iteration, never inside a command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError, ConfigError
from gossamer.base.event_log import EventLog
from gossamer.config.group import MEMBERS_MIN
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, Client
from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_LOADING, SERVER_NO_QUORUM
from gossamer.persistence.aof_batches import MEMBERSHIP_FIELD
from gossamer.persistence.persistence import LoadingFailed, Persistence
from gossamer.replication.group.hooks import GroupHooks
from gossamer.replication.incoming_snapshot import IncomingSnapshot
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.position import offset_of, position_of
from gossamer.replication.primary_link import CONNECT, CONNECTED, HANDSHAKE, LOADING, TRANSFER, PrimaryLink
from gossamer.replication.quorum.catching_up import CatchingUp
from gossamer.replication.quorum.channel import STATUS_PREFIX
from gossamer.replication.quorum.control_link import ControlLink, own_address
from gossamer.replication.quorum.controls import Controls
from gossamer.replication.quorum.hooks import EVERYTHING, QuorumHooks
from gossamer.replication.quorum.log import ENTRY_PREFIX, Log, entry_bytes
from gossamer.replication.quorum.log_index import LogIndex
from gossamer.replication.quorum.log_supply import LogSupply
from gossamer.replication.quorum.machine import TICK_MS, Quorum, refusal_to_replace
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    OFF,
    PENDING,
    MalformedMessage,
    Member,
    Membership,
    Report,
    Status,
    Vote,
    Words,
    as_word,
    copy_suffix,
    decode_membership,
    no_position,
    read_position,
)
from gossamer.replication.quorum.node import TIMEOUT_TICKS, QuorumBackend
from gossamer.replication.quorum.repair import Repair
from gossamer.replication.quorum.state_file import StateFile
from gossamer.replication.quorum.truncation import Truncation
from gossamer.replication.replica import Replica
from gossamer.replication.replicas import Replicas
from gossamer.replication.role import Role

NEEDS_AOF: Final = "durability quorum requires appendonly yes"
UNCOMMITTED_MAX_BYTES: Final = 32 << 20  # commands wait while more bytes than this are uncommitted
SLOW_WRITE_FACTOR: Final = 3  # how many times as long as the primary a replica may take for a write
TRANSFER_BYTES_PER_TICK: Final = 1 << 20  # the least that a replica is expected to receive and store
RESERVED_LINKS: Final = 32  # descriptors that clients leave to members, even under a low limit of open files
SECOND_TICKS: Final = 1000 // TICK_MS
DEMOTION_TICKS: Final = 30 * SECOND_TICKS  # within which Sentinels make a former primary a replica
STARTING_TICKS: Final = (
    2 * TIMEOUT_TICKS
)  # for a member to find its primary, and to learn how far behind it is


def never_left(member: Member) -> bool:
    return False


def any_replica(report: Report) -> bool:
    return True


def no_listener() -> None:
    pass


@final
class QuorumService(QuorumHooks):
    """The quorum of one server. Without `durability quorum` it has no timer, and is not called for requests."""

    def __init__(
        self,
        persistence: Persistence,
        role: Role,
        sync: IncomingSnapshot,
        environment: ReplicationEnvironment,
    ) -> None:
        engine = role.engine
        self.engine: Engine = engine
        self.persistence: Persistence = persistence
        self.role: Role = role
        self.link: PrimaryLink = role.link
        self.replicas: Replicas = role.replicas
        self.sync: IncomingSnapshot = sync
        self.environment: ReplicationEnvironment = environment
        self.events: EventLog = engine.backends.log
        self.log: Log = Log(engine, persistence, role.link)
        self.state: StateFile = StateFile(persistence)
        self.repair: Repair = Repair(persistence, self.state)
        persistence.check_log = self.repair.check_piece
        persistence.rewrites.are_files_needed = self.is_log_needed
        self.machine: Quorum = Quorum(ServerQuorumBackend(self))
        self.catching_up: CatchingUp = CatchingUp(self.machine)
        self.supply: LogSupply = LogSupply(persistence, role.replicas.stream, self.catching_up)
        self.truncation: Truncation = Truncation(persistence, role.link, self.machine, self.state)
        self.control: ControlLink = ControlLink(self.machine, role, environment)
        self.is_started: bool = False  # the data set was loaded
        self.has_timer: bool = False
        self.waiting_ticks: i64 = 0  # ticks since data commands began to wait for an election
        self.pong_ticks: i64 = 0  # ticks for which Sentinels still get PONG, after they chose this primary
        self.is_congested: bool = False  # it serves, but is stalled or has too many uncommitted bytes
        self.ticked_us: i64 = 0  # the time and the end of the stream at the last tick
        self.ticked_offset: i64 = 0
        self.group: GroupHooks = GroupHooks()  # replaced while `group-members` is set
        # In cluster mode, these callbacks are replaced.
        self.has_left: Callable[[Member], bool] = never_left
        # Whether a primary without a group may take over the group and the data of the replica that sent a report.
        self.may_adopt_from: Callable[[Report], bool] = any_replica
        self.when_changed: Callable[[], None] = no_listener  # called when the state or `is_serving` changes
        # As a primary
        self.local_host: bytes = b""  # the local address to which the last replica connected
        self.controls: Controls = Controls(self.machine, self.events)
        self.inbox: list[tuple[Client, Report | None, i64, i64]] = []  # a report, or a term and an offset
        role.replicas.quorum = self
        engine.config.on_change("durability", self.apply_directive)
        engine.config.listeners.setdefault("appendonly", []).insert(
            0, self.check_aof
        )  # first, so that the check runs before the AOF is closed

    def is_wanted(self) -> bool:
        return self.engine.config.settings.durability == b"quorum"

    def is_on(self) -> bool:
        return self.machine.state != OFF

    def expects_member(self) -> bool:
        """Whether a member may be about to connect."""
        machine = self.machine
        if machine.state == OFF:
            return False
        if self.group.is_on():
            return True  # every member connects to every other
        if machine.state == FOLLOWER:  # an unelected primary may come to fetch writes
            upstream = machine.upstream
            return upstream is not None and upstream.state != LEADER
        membership = machine.membership
        linked = [each for each in machine.attached_members() if each.is_linked]
        return membership is None or len(linked) + 1 < max(len(membership.members), MEMBERS_MIN)

    def reserved_links(self) -> int:
        return RESERVED_LINKS if self.is_on() else 0

    # -- switching on and off -----------------------------------------------------------------------------

    def check_aof(self) -> None:
        if self.is_wanted() and not self.engine.config.settings.appendonly:
            raise ConfigError(NEEDS_AOF)

    def begin(self) -> None:
        """Start the protocol, once the data set is loaded and the server has its role. Raises LoadingFailed."""
        self.is_started = True
        self.engine.config.saved_durability = self.engine.config.settings.durability
        fields = self.persistence.loaded_position
        if not self.is_wanted():
            if fields:
                self.events.warning(
                    "The AOF belongs to a quorum, but durability is not quorum: this server is not a member, "
                    "and the members will not replicate from it"
                )
            return
        if not self.engine.config.settings.appendonly:
            raise LoadingFailed(f"FATAL: {NEEDS_AOF}")
        aof = self.persistence.aof
        # What a killed process left unsynced: only the last batch may ever be incomplete on the disk.
        if fields and aof.file is not None and not aof.sync_now(aof.file, aof.written_bytes):
            raise LoadingFailed("FATAL: this quorum member cannot sync its AOF")
        if not self.engine.is_replica:
            self.role.stop_writing()
        membership = self.resume_log(fields)
        self.truncation.index = None if membership is None else self.repair.index
        self.switch_on(membership, CANDIDATE if self.role.is_primary() else FOLLOWER)

    def resume_log(self, fields: dict[bytes, bytes]) -> Membership | None:
        """Continue at the position of the AOF that was just loaded."""
        self.forget_loaded_log()
        saved_position = position_of(fields, len(self.engine.keyspace.databases))
        membership = self.membership_in(fields) if saved_position.replication_id else None
        if membership is not None:
            self.role.resume_history(saved_position)
            self.log.last_offset = saved_position.offset
            self.log.last_id = saved_position.replication_id
            self.log.written_offset = saved_position.offset
            self.supply.begin(self.repair.index)
        return membership

    def forget_loaded_log(self) -> None:
        self.supply.begin(LogIndex())
        self.truncation.index = None

    def membership_in(self, fields: dict[bytes, bytes]) -> Membership | None:
        text = fields.get(MEMBERSHIP_FIELD, b"")
        try:
            return decode_membership(text) if text else None
        except MalformedMessage as error:
            self.events.warning(f"The quorum membership cannot be read ({error}): continuing as a new node")
            return None

    def own_vote(self) -> Vote | None:
        """The loaded vote, saved with its present place. R15: a copy of a member's directory gets a new ID."""
        vote = self.state.vote
        if vote is None:
            return None
        backend = self.machine.backend
        if self.state.is_copy:
            self.events.warning(
                f"This directory is a copy of that of the member {vote.member_id.decode()}: "
                "taking a new member ID, so as not to be its twin"
            )
            vote = Vote(backend.new_id() + copy_suffix(vote.member_id), 0, b"", 0)
        backend.save(vote)
        return vote

    def apply_directive(self) -> None:
        """CONFIG SET durability. Raises ConfigError."""
        if self.is_wanted() == self.is_on():
            return
        if not self.is_started or self.engine.server_flags.bits & SERVER_LOADING:
            raise ConfigError("durability cannot be changed while the data set is loading")
        if self.engine.loop_state.depth > 0:
            raise ConfigError("durability cannot be changed inside a transaction")
        if not self.is_wanted():
            self.switch_off()
            return
        self.check_aof()
        try:
            self.state.load()
        except OSError as error:
            raise ConfigError(f"cannot read {self.state.name()}: {error.strerror}") from error
        if self.engine.is_replica:
            self.switch_on(None, FOLLOWER)
            # Reconnect, because a quorum member's handshake differs.
            self.link.abort_link("durability quorum was switched on")
        elif (
            self.replicas.count_possible_members() >= MEMBERS_MIN - 1
            or self.engine.config.settings.group_members
        ):
            self.events.notice("Writes are acknowledged as before until two replicas have durability quorum")
            self.switch_on(None, PENDING)
        else:
            self.role.stop_writing()
            self.switch_on(None, CANDIDATE)

    def switch_on(self, membership: Membership | None, state: i64) -> None:
        self.engine.reply_hold.is_on = True
        for client in self.engine.clients.values():
            if client.last_command is None:
                client.set_flag(CLIENT_NO_DATA_ACCESS, True)
        aof = self.persistence.aof
        aof.batch_header = self.batch_header
        aof.follow()
        self.link.set_server_flags()
        self.machine.address = own_address(self.link, b"")
        self.persistence.snapshots.is_recovering = True  # until a tick finds otherwise
        self.machine.enable(self.own_vote(), membership, state)
        self.persistence.rewrites.add_checksums()
        self.start_timer()
        self.control.connect()

    def switch_off(self) -> None:
        hold = self.engine.reply_hold
        hold.release_all()
        self.machine.disable()
        aof = self.persistence.aof
        aof.flush(True)  # records that the group has ended
        aof.batch_header = None
        aof.follow()
        hold.is_on = False
        self.forget_loaded_log()
        self.persistence.snapshots.is_recovering = False
        self.repair.end()
        self.close()
        self.link.set_server_flags()

    def leave(self) -> None:
        """Leave the group on a cluster reset or a move to another shard. A leader ends it for its replicas too."""
        self.repair.end()
        if self.has_group():
            self.events.notice("Leaving the quorum")
            if self.machine.state == LEADER:
                self.log.append(None)
            self.machine.leave()
        else:
            self.machine.forget_group()  # drops an accepted proposal, if any

    def close(self) -> None:
        self.control.close()
        self.state.close()

    def batch_header(self, size: i64, is_new_file: bool) -> bytes:
        return self.log.header(self.machine.membership, size, is_new_file)

    # -- hooks called by replication ----------------------------------------------------------------------

    def has_group(self) -> bool:
        return self.machine.membership is not None

    def group_id(self) -> bytes:
        """The group of this node's log, also while that is being loaded; empty if it has none."""
        membership = self.machine.membership
        if membership is not None:
            return membership.group
        vote = self.state.vote
        return (
            self.state.synced.group if not self.is_started and vote is not None and vote.log_term > 0 else b""
        )

    def member_login(self, address: bytes) -> list[bytes]:
        return self.group.member_login(address)

    def identity_request(self) -> list[bytes]:
        return self.group.identity_request()

    def before_follow(self) -> None:
        if not self.group.is_on():
            self.close_waiting_clients()
        self.machine.become_follower()
        self.control.reset()

    def after_follow(self) -> None:
        self.group.on_followed()
        self.control.connect()

    def on_promoted(self) -> None:
        self.control.close()
        self.group.on_promoted()
        self.machine.address = own_address(self.link, self.local_host)  # replicas may be attached already
        self.machine.become_primary(self.control.primary_had_no_group())

    def on_promoted_again(self) -> None:
        if self.machine.state != OFF and self.machine.is_member(self.machine.vote.member_id):
            self.pong_ticks = DEMOTION_TICKS
            self.update_admission()

    def introduction(self) -> list[bytes]:
        # R14: data that was set aside counts, so that an empty primary cannot found a group with this node.
        has_data: bool = self.engine.keyspace.size() > 0 or self.awaits_repair()
        text = b"%b %d %d" % (
            self.machine.position().encode(),
            int(has_data),
            int(self.truncation.is_possible()),
        )
        return [b"REPLCONF", b"quorum-log", text]

    def refusal_to_supply(self, replica: Replica) -> str:
        machine = self.machine
        refusal = self.group.refusal_to_supply(replica)
        if refusal:
            return refusal
        if replica.quorum_log:
            try:
                words = Words(replica.quorum_log)
                theirs = read_position(words)
                has_keys: bool = words.number() != 0
            except MalformedMessage as error:
                return f"the replica's position cannot be read: {error}"
            if machine.state == OFF:
                return refusal_to_replace(theirs, no_position(), no_position())
            return machine.refusal_to_supply(theirs, has_keys)
        if machine.state == CANDIDATE or (machine.state == LEADER and not machine.is_serving):
            return "this primary is not confirmed by a majority of its quorum group"
        return ""

    def shares_log(self, replica: Replica, offset: i64) -> bool:
        if not replica.quorum_log:
            return False
        theirs = read_position(Words(replica.quorum_log))  # `refusal_to_supply` has checked it
        return theirs.offset + 1 == offset and self.catching_up.is_prefix(theirs)

    def log_reader(self, replica: Replica, offset: i64) -> Callable[[i64], bytes | None] | None:
        return self.supply.reader(replica, offset)

    def divergence_reply(self, replica: Replica, offset: i64) -> bytes:
        return self.supply.divergence_reply(replica, offset)

    def on_diverged(self, text: bytes) -> None:
        self.truncation.cut(text, self.on_reloaded)

    def on_reloaded(self) -> None:
        self.machine.load(self.resume_log(self.persistence.loaded_position))
        if self.link.state == CONNECT:
            self.link.connect()

    def before_failover(self, target: bytes) -> None:
        self.group.before_failover(target)

    def may_take_over(self, replica: Replica, offset: i64) -> bool:
        """With `group-members`, a member may at once when it has synced the log, and no reply is held any more."""
        machine = self.machine
        if not self.group.is_on() or not self.has_group():
            return replica.acknowledged == offset
        if not self.group.prepare_handover():
            return False
        if machine.committed < offset or self.engine.reply_hold.queue or self.engine.loop_state.pending:
            return False
        return any(
            [
                each.sender.address == replica.endpoint()
                and each.acknowledged == offset
                and self.group.may_succeed(each.sender.member_id)
                for each in machine.attached_members()
            ]
        )

    def visible_offset(self) -> i64:
        return EVERYTHING if self.machine.membership is None else self.machine.committed

    def on_marker(self, text: bytes) -> None:
        if self.is_on() and text.startswith(ENTRY_PREFIX):
            before = self.machine.position()
            self.machine.apply(self.membership_in({MEMBERSHIP_FIELD: text[len(ENTRY_PREFIX) :]}))
            if self.machine.position().term != before.term:
                before.offset -= entry_bytes(text)
                self.catching_up.record_term_end(before)

    def snapshot_fields(self) -> list[tuple[bytes, bytes]]:
        membership = self.machine.membership
        return [] if membership is None else [(MEMBERSHIP_FIELD, membership.encode())]

    def on_snapshot_loaded(self, fields: dict[bytes, bytes]) -> None:
        self.forget_loaded_log()
        if self.is_on():
            self.machine.load(self.membership_in(fields))

    def restore_data(self) -> bool:
        if self.machine.membership is None:
            return False
        self.events.warning("The full sync failed after the data set was flushed: loading the AOF again")
        self.reload_log()
        return True

    def undo_unsynced(self) -> bool:
        if self.machine.membership is None:
            return False
        self.events.warning("Loading the AOF again, because a write may have been applied in part")
        self.persistence.aof.detach()  # its buffer holds writes that belong to no position
        self.persistence.suspend_appending()
        self.link.drop_history()
        self.reload_log()
        self.sync.resume_appending()
        return True

    def reload_log(self) -> None:
        self.repair.check_again()
        if self.persistence.reload_aof() is not None:
            raise LoadingFailed("FATAL: this quorum member cannot load its AOF again. Exiting.")
        self.machine.load(self.resume_log(self.persistence.loaded_position))

    def awaits_repair(self) -> bool:
        return self.repair.reason != "" and not self.has_group() and self.engine.keyspace.size() == 0

    # -- each loop iteration ------------------------------------------------------------------------------

    def is_busy(self) -> bool:
        return self.engine.loop_state.runs_command() or self.sync.stepping

    def receive(self) -> None:
        """Give the machine the messages that have arrived."""
        if self.is_busy():
            return
        inbox = self.inbox
        if inbox:
            self.inbox = []
            for client, report, term, offset in inbox:
                if client.closed:
                    continue
                if report is None:
                    self.controls.on_acknowledgement(client, term, offset)
                else:
                    self.receive_report(client, report)
        self.control.receive()

    def receive_report(self, client: Client, report: Report) -> None:
        sender = report.sender
        if not self.group.may_vote(client, sender):
            self.controls.on_ignored_report(client)
            return
        if sender.address.startswith(b":"):
            sender.address = as_word(client.address.rpartition(b":")[0]) + sender.address
        if self.has_group() or not report.position.group or self.may_adopt_from(report):
            self.controls.on_report(client, report)

    def after_sync(self) -> None:
        """After an AOF write: acknowledge what is durable, and send the replies that are committed."""
        machine = self.machine
        if machine.state == OFF:
            return
        position = self.log.durable_position()
        if position is not None and self.log.written_membership is machine.membership:
            if position.offset != machine.durable.offset or position.term != machine.durable.term:
                self.state.record_synced(machine.vote.member_id, position)
                machine.synced(position)
                self.repair.end()
        self.release_replies()

    def release_replies(self) -> None:
        machine = self.machine
        if machine.is_serving:
            self.engine.reply_hold.release(machine.committed, machine.lease_until_us)
            uncommitted: i64 = self.replicas.stream.offset() - machine.committed
            is_congested: bool = machine.is_stalled or uncommitted > UNCOMMITTED_MAX_BYTES
            if is_congested != self.is_congested or (
                machine.is_stalled and self.engine.reply_hold.is_congested
            ):
                self.is_congested = is_congested
                self.update_admission()

    def start_timer(self) -> None:
        if not self.has_timer:
            self.has_timer = True
            self.ticked_us = self.engine.clock.monotonic_us()
            self.environment.add_timer(TICK_MS, self.tick)

    def tick(self) -> int:
        machine = self.machine
        self.receive()
        self.controls.tick()
        if machine.state == OFF and self.controls.is_empty() and not self.inbox:
            self.has_timer = False
            return -1
        self.waiting_ticks += 1
        self.pong_ticks = max(self.pong_ticks - 1, 0)
        machine.give_up_ticks = self.engine.config.settings.quorum_timeout * SECOND_TICKS
        self.allow_for_slow_writes()
        machine.tick()
        self.catching_up.tick()
        self.hold_save_points()
        if self.controls.observers:
            self.write_status(list(self.controls.observers), b"", machine.status())
        self.control.tick()
        if machine.ticks % SECOND_TICKS == 0:
            self.state.sync_in_background()
        if self.link.is_electable() and self.control.silence_ms() >= 1000:
            self.link.health.recover()  # the primary whose writes it could not apply is gone, so it may succeed it
        self.update_admission()
        # Only once a second, or clients that reconnect at once would use up their retries.
        if self.is_overdue() and not self.lacks_setup() and self.waiting_ticks % SECOND_TICKS == 0:
            self.close_waiting_clients()
        return TICK_MS

    def catch_up_target(self) -> i64:
        """The end of the log that this node follows or fetches, if it is far behind that; otherwise 0."""
        machine = self.machine
        if self.link.state != CONNECTED:
            return 0
        source, upstream = machine.source, machine.upstream
        if source is not None and source.member_id in machine.peers:
            return machine.peers[source.member_id].report.position.offset
        if upstream is None or not upstream.position.exceeds(machine.position()):
            return 0
        return upstream.position.offset if self.catching_up.is_behind(machine.acknowledged()) else i64(0)

    def is_log_needed(self) -> bool:
        """Whether a member may have to resume from this log, or this node to cut it. A rewrite would prevent both."""
        machine = self.machine
        membership = machine.membership
        if membership is None:
            return False
        if any([each.read_log is not None for each in self.replicas.attached()]):
            return True
        if machine.state == FOLLOWER:
            return self.link.state != CONNECTED or self.group.misses_member()
        linked = [each for each in machine.attached_members() if each.is_linked]
        return len(linked) + 1 < len(membership.members)

    def hold_save_points(self) -> None:
        """A periodic save would take the processor and the disk from a member that the group is waiting for."""
        machine = self.machine
        is_starting: bool = machine.ticks < STARTING_TICKS and not machine.is_serving
        is_syncing: bool = self.link.state == TRANSFER or self.link.state == LOADING
        self.persistence.snapshots.is_recovering = self.is_on() and (
            is_starting or is_syncing or self.catch_up_target() > 0
        )

    def allow_for_slow_writes(self) -> None:
        """Extend the timeouts by the duration and the size of the writes since the last tick, up to `repl-timeout`."""
        now_us: i64 = self.engine.clock.monotonic_us()
        offset: i64 = self.replicas.stream.offset()
        if self.machine.is_serving and offset > self.ticked_offset:
            missed_ticks: i64 = max((now_us - self.ticked_us) // (TICK_MS * 1000) - 1, 0)
            ticks: i64 = (
                missed_ticks * SLOW_WRITE_FACTOR + (offset - self.ticked_offset) // TRANSFER_BYTES_PER_TICK
            )
            if ticks > 0:
                self.machine.allow_time(ticks, self.engine.config.settings.repl_timeout * SECOND_TICKS)
        self.ticked_us = now_us
        self.ticked_offset = offset

    # -- clients ------------------------------------------------------------------------------------------

    def service_changed(self) -> None:
        """Called when the machine's state or `is_serving` has changed."""
        machine = self.machine
        engine = self.engine
        hold = engine.reply_hold
        if hold.is_serving and not machine.is_serving:
            committed: i64 = hold.committed if machine.state == LEADER else machine.committed
            hold.release(committed, hold.lease_until_us)
            closed: i64 = hold.stop_serving(list(engine.clients.values()))
            if closed:
                self.events.notice(f"Closed {int(closed)} clients whose replies no majority has confirmed")
            if machine.state != FOLLOWER and engine.backends.cluster is None and not self.group.is_on():
                self.close_data_clients([client for client, _ in engine.waits.blocked()])
        if not engine.server_flags.bits & SERVER_NO_QUORUM or self.is_congested:
            self.waiting_ticks = 0
        self.is_congested = False
        if machine.membership is not None:
            self.replicas.safe_start.decide()  # the group's own rules protect its data
        hold.suspends_expiry = machine.state == LEADER and not machine.is_serving
        engine.update_expiry()
        if machine.is_serving:
            self.events.notice(f"A majority has confirmed term {int(machine.vote.term)}: serving")
            hold.start_serving()
        self.group.service_changed()
        self.when_changed()
        self.update_admission()

    def is_unavailable(self) -> bool:
        machine = self.machine
        return (machine.state == CANDIDATE or machine.state == LEADER) and not machine.is_serving

    def lacks_setup(self) -> bool:
        """Whether this primary needs an operator, not time: as when it has no group and is not fetching one."""
        return (not self.has_group() and self.machine.source is None) or self.group.refusal_to_serve() != b""

    def is_overdue(self) -> bool:
        """Whether data commands have waited long enough for this primary to serve."""
        if self.group.refusal_to_serve():
            return self.is_unavailable()
        limit: i64 = i64(TIMEOUT_TICKS) if self.lacks_setup() else self.machine.give_up_ticks
        return self.is_unavailable() and (self.machine.is_stalled or self.waiting_ticks >= limit)

    def needs_successor(self) -> bool:
        """Whether Sentinels should count this primary as down. A failover would only interrupt a transfer."""
        machine = self.machine
        if self.group.refusal_to_serve():
            return True
        if self.pong_ticks > 0:
            return False
        if machine.is_stalled:
            return True
        if not self.is_unavailable() or (machine.source is not None and self.link.state > HANDSHAKE):
            return False
        if self.lacks_setup():
            # If no replica attaches, it may be a primary that has lost its disk and is cut off from its group.
            return machine.has_conflict() or (
                not machine.peers and self.waiting_ticks >= machine.give_up_ticks
            )
        membership = machine.membership
        if machine.state == LEADER and membership is not None:
            is_syncing: bool = any(
                [each.quorum_log != b"" and not each.has_acknowledged for each in self.replicas.attached()]
            )
            if is_syncing or self.catching_up.makes_progress() or len(membership.members) < MEMBERS_MIN:
                return False
        # After a restart it is down until it serves, or each round of a crash loop would reset the Sentinels' timers.
        return not machine.was_promoted or self.waiting_ticks >= TIMEOUT_TICKS

    def other_members(self) -> list[bytes]:
        """Their addresses."""
        membership = self.machine.membership
        if membership is None or self.lacks_setup():
            return []
        own = membership.find(self.machine.vote.member_id)
        address = self.machine.address if own is None else own.address
        return [member.address for member in membership.members if member.address not in (address, b"")]

    def update_admission(self) -> None:
        """Decide whether data commands run, wait or are refused, and whether PING fails.

        Cluster clients retry after CLUSTERDOWN. Other clients take any error as final, so `tick` closes them instead.
        """
        engine = self.engine
        hold = engine.reply_hold
        is_cluster: bool = engine.backends.cluster is not None
        is_unavailable: bool = self.is_unavailable()
        is_refusing: bool = self.is_overdue() and (is_cluster or self.lacks_setup())
        was_waiting: bool = engine.server_flags.bits & SERVER_NO_QUORUM != 0 and hold.refusal is None
        prefix = b"CLUSTERDOWN No quorum: " if is_cluster else b"NOREPLICAS No quorum: "
        refusal: bytes | None = None
        if is_refusing:
            refusal = prefix + self.problem()
            for client, _ in engine.waits.blocked():
                if not client.flags & CLIENT_NO_DATA_ACCESS:
                    engine.waits.unblock(client, refusal)  # a timeout would imply that there was no data
        hold.refusal = refusal
        hold.has_group = self.has_group()
        hold.ping_error = prefix + self.problem() if not is_cluster and self.needs_successor() else None
        if hold.ping_error is not None:
            hold.other_members = self.other_members()
        hold.fails_every_ping = self.is_overdue() and (
            self.has_group() or not self.lacks_setup() or self.machine.has_conflict()
        )
        engine.server_flags.set(SERVER_NO_QUORUM, is_unavailable or self.is_congested)
        was_congested: bool = hold.is_congested
        hold.is_congested = self.is_congested and not (is_unavailable or self.machine.is_stalled)
        is_over: bool = is_refusing or not engine.server_flags.bits & SERVER_NO_QUORUM
        if was_waiting and (is_over or was_congested != hold.is_congested):
            engine.waits.readmit()

    def close_waiting_clients(self) -> None:
        """Close the clients that wait for this primary to serve, so that they look for the primary again.

        As a replica, it would give them stale data. A cluster node redirects them instead.
        """
        engine = self.engine
        if engine.server_flags.bits & SERVER_NO_QUORUM and engine.backends.cluster is None:
            forwarded = engine.forwarding.waiting
            waiting = [
                each for each in engine.clients.values() if each.is_waiting() and not each.is_relayed()
            ]
            self.close_data_clients([each for each in waiting if each not in forwarded])

    def close_data_clients(self, clients: list[Client]) -> None:
        for client in clients:
            if not client.flags & CLIENT_NO_DATA_ACCESS:
                client.transport.close()

    def problem(self) -> bytes:
        """Why this primary does not serve."""
        machine = self.machine
        membership = machine.membership
        refusal = self.group.refusal_to_serve()
        if refusal:
            return refusal
        if machine.source is not None:
            return b"this primary is fetching writes from " + machine.source.address
        if machine.has_conflict():
            return b"the replicas belong to a quorum group, and this primary has other data"
        if self.awaits_repair():
            return (
                b"its log was damaged and must be fetched from another member: " + self.repair.reason.encode()
            )
        linked = [peer for peer in machine.peers.values() if peer.report.is_linked]
        proposal = machine.current_proposal()
        if membership is None and proposal is not None and len(linked) >= MEMBERS_MIN - 1:
            addresses = b" ".join([member.address for member in proposal.members])
            return b"a group is being founded and needs more of its members: " + addresses
        if membership is None or len(membership.members) < MEMBERS_MIN:
            return b"two replicas with durability quorum must synchronize first (%d so far)" % len(linked)
        attached: i64 = len(machine.attached_members()) + int(machine.is_member(machine.vote.member_id))
        if attached < membership.majority():
            counts = (attached, len(membership.members), membership.majority())
            return b"%d of %d members are attached and %d are needed" % counts
        if not self.log.is_intact():
            return b"this primary lacks writes that it could not apply"
        if machine.commit_limit != EVERYTHING:
            return b"waiting for a majority of the members to save the group's users and settings: see their logs"
        return b"waiting for a majority of the members to confirm this primary's writes"

    # -- control connections of replicas ------------------------------------------------------------------

    def on_report(self, client: Client, report: Report) -> None:
        """REPLCONF QUORUM REPORT"""
        if not self.is_started:
            raise CommandError(b"LOADING The data set is being loaded")
        sender = report.sender
        if not client.quorum_member:
            client.no_evict = True
            self.local_host = client.server_address().rpartition(b":")[0]
            self.machine.address = own_address(self.link, self.local_host)
            self.start_timer()
        client.quorum_member = sender.member_id
        client.mark_as_peer()
        self.inbox.append((client, report, 0, 0))

    def send_status(self, member_id: bytes, status: Status) -> None:
        self.write_status(self.controls.receivers(member_id), member_id, status)

    def write_status(self, clients: list[Client], member_id: bytes, status: Status) -> None:
        upstream = self.machine.upstream
        status.primary = b""
        if upstream is not None and upstream.sender != member_id and upstream.state in (CANDIDATE, LEADER):
            status.primary = as_word(self.link.host) + b":%d" % self.link.port
        for client in clients:
            client.reply.raw(STATUS_PREFIX + status.encode() + b"\r\n")
            client.mark_pending()


@final
class ServerQuorumBackend(QuorumBackend):
    def __init__(self, service: QuorumService) -> None:
        self.service: QuorumService = service
        self.save_error: str = ""

    def now_us(self) -> i64:
        return self.service.engine.clock.monotonic_us()

    def new_id(self) -> bytes:
        return self.service.engine.backends.hooks.random_bytes(8).hex().encode()

    def save(self, vote: Vote) -> bool:
        service = self.service
        try:
            service.state.save(vote)
        except OSError as error:
            if str(error) != self.save_error:
                service.events.warning(
                    f"Cannot write {service.state.name()}, so this node does not vote: {error}"
                )
            self.save_error = str(error)
            return False
        self.save_error = ""
        return True

    def log_offset(self) -> i64:
        return self.service.log.offset()

    def is_intact(self) -> bool:
        return self.service.log.is_intact()

    def is_linked(self) -> bool:
        link = self.service.link
        return link.state > HANDSHAKE if link.is_fetching else link.state == CONNECTED

    def has_keys(self) -> bool:
        return self.service.engine.keyspace.size() > 0

    def has_followers(self) -> bool:
        return self.service.replicas.count_possible_members() >= MEMBERS_MIN - 1

    def awaits_repair(self) -> bool:
        return self.service.awaits_repair()

    def has_left(self, member: Member) -> bool:
        return self.service.has_left(member)

    def may_join(self, member: Member) -> bool:
        return self.service.group.may_join(member)

    def append(self, membership: Membership | None) -> None:
        self.service.log.append(membership)

    def start_writing(self) -> None:
        self.service.catching_up.record_term_end(self.service.machine.position())
        self.service.role.start_writing()

    def stop_writing(self) -> None:
        self.service.role.stop_writing()

    def fetch(self, source: Member | None) -> None:
        role = self.service.role
        if source is None:
            role.stop_fetching()
            return
        host, _, port = source.address.rpartition(b":")
        role.fetch(host.strip(b"[]"), offset_of(port))

    def send_status(self, member_id: bytes, status: Status) -> None:
        self.service.send_status(member_id, status)

    def send_report(self, report: Report) -> None:
        self.service.control.send(b"REPORT", report.encode())

    def send_acknowledgement(self, term: i64, offset: i64) -> None:
        self.service.control.send(b"ACK", b"%d %d" % (term, offset))

    def service_changed(self) -> None:
        self.service.service_changed()

    def notice(self, text: str) -> None:
        self.service.events.notice(text)
