"""This server's replicas (it may be a replica itself): their offsets, and which of them need a snapshot.

Owns the states of the replicas (docs/design/replication.md) and the stream. Must not know sockets, files or
processes: TransferBackend makes the snapshots.

Invariants: `by_client` holds every client that receives the stream, and no closed client. A replica in WAIT_END,
BULK or ONLINE has a `position`, and unless it wants only the snapshot, the backlog keeps every byte from there on. The
stream is one of the engine's feeds (the receivers of executed writes) exactly while it has a backlog.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.event_log import EventLog
from gossamer.commands.table import Command
from gossamer.config.config import bounded
from gossamer.engine.client import CLIENT_REPLY_SUPPRESSED, Client
from gossamer.engine.clients.pausing import BY_MIGRATION
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import ReplicationBackend
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_TOO_FEW_REPLICAS
from gossamer.replication.capabilities import Capabilities, explanation
from gossamer.replication.key_count import KeyCountRequest
from gossamer.replication.quorum.hooks import QuorumHooks
from gossamer.replication.replica import (
    BULK,
    HANDSHAKE,
    ONLINE,
    STATE_NAMES,
    TRANSMITTED,
    WAIT_END,
    WAIT_START,
    Replica,
)  # fmt: skip
from gossamer.replication.safe_start import SafeStart
from gossamer.replication.snapshot_versions import NONE_OLDER, OLDER_NEXT, SnapshotVersions
from gossamer.replication.stream import ReplicationStream
from gossamer.replication.write_protection import WriteProtection

WITHHELD_MAX_S: Final = 2
NOT_RETAINED: Final = i64(0x7FFFFFFFFFFFFFFF)
RECONNECT_US: Final = 10_000_000  # how long a disconnected replica is expected to return


@mypyc_attr(allow_interpreted_subclasses=True)
class TransferBackend:
    """Makes snapshots for replicas."""

    def may_start(self) -> bool:
        """Whether a snapshot may start now, which requires that no child process runs."""
        raise NotImplementedError

    def make_way_for_member(self) -> None:
        """Interrupt the routine work that keeps a quorum member's snapshot from starting."""

    def start(self, replicas: list[Replica], to_disk: bool) -> bool:
        """Start a snapshot for these replicas, which share one filter and version; False on failure."""
        raise NotImplementedError

    def runs_to_disk(self) -> bool:
        """Whether a snapshot for a disk-based transfer is still being written."""
        raise NotImplementedError

    def forget(self, replica: Replica) -> None:
        """Clean up after a replica has disconnected. A transfer that no other replica waits for may be cancelled."""
        raise NotImplementedError


@final
class Replicas(ReplicationBackend):
    """All replicas of one server, by client id."""

    def __init__(self, engine: Engine, backend: TransferBackend, replication_id: bytes) -> None:
        self.engine: Engine = engine
        self.backend: TransferBackend = backend
        self.log: EventLog = engine.backends.log
        self.stream: ReplicationStream = ReplicationStream(replication_id)
        self.stream.free_later = engine.state.lazyfree.free_later
        self.oldest_valkey_version: i64 = -1  # of all replicas so far; -1 before the first
        self.by_client: dict[i64, Replica] = {}
        self.without_replicas_since_us: i64 = 0
        self.disconnected_us: dict[bytes, int] = {}  # when a Gossamer replica disconnected, by its endpoint
        self.acknowledgement_wanted: bool = False
        self.versions: SnapshotVersions = SnapshotVersions()
        self.capabilities: Capabilities = Capabilities(engine)
        self.seconds: i64 = 0
        self.safe_start: SafeStart = SafeStart(engine, self.stream, self.disconnect_replicas)
        self.protection: WriteProtection = WriteProtection(engine, self.stream)
        self.quorum: QuorumHooks = QuorumHooks()
        self.retained_from: i64 = NOT_RETAINED  # the offset from which an absent member of the group will ask
        self.serves: bool = True  # false on a replica whose own link is down

    def new_id(self) -> bytes:
        return self.engine.backends.hooks.random_bytes(20).hex().encode()

    def replica_of(self, client: Client) -> Replica:
        """The record for a client that sent replication commands. It counts as a replica only after PSYNC."""
        replica = self.by_client.get(client.client_id)
        if replica is None:
            replica = Replica(client)
            self.by_client[client.client_id] = replica
        return replica

    def attached(self) -> list[Replica]:
        """The replicas that have asked for the stream, oldest first."""
        return [replica for replica in self.by_client.values() if replica.state != HANDSHAKE]

    def count(self) -> i64:
        return len(self.attached())

    def count_possible_members(self) -> i64:
        """The number of Gossamer replicas that are attached or may be reconnecting.

        A replica reconnects when `durability quorum` is switched on there, which may be just before it is switched on
        here.
        """
        self.expire_disconnected()
        attached = [replica.endpoint() for replica in self.attached() if replica.stops_at_errors]
        return len(attached) + len([each for each in self.disconnected_us if each not in attached])

    def expire_disconnected(self) -> None:
        oldest_us: i64 = self.engine.loop_state.now_us - RECONNECT_US
        self.disconnected_us = {
            endpoint: at_us for endpoint, at_us in self.disconnected_us.items() if at_us > oldest_us
        }

    # -- the role of this server --------------------------------------------------------------------------

    def become_replica(self) -> None:
        """Stop feeding local writes into the stream, which comes from the primary from now on."""
        stream = self.stream
        self.safe_start.decide()
        stream.seal()
        if stream in self.engine.effects.feeds:
            self.engine.effects.feeds.remove(stream)
        self.keep_stream()
        self.refuse_or_allow_writes()

    def become_primary(self, continues_history: bool) -> None:
        """Start our own stream under a new ID. With `continues_history`, replicas may partially resync."""
        stream = self.stream
        if continues_history:
            stream.promote(self.new_id())
        else:
            past = stream.as_ancestor()
            stream.restart(self.new_id(), stream.offset())
            stream.past = past
        self.safe_start.history.unchanged = None
        if self.engine.config.settings.safe_start_guard:
            self.keep_stream()
        if stream.backlog is not None and stream not in self.engine.effects.feeds:
            self.engine.effects.feeds.append(stream)
        self.disconnect_replicas()
        self.without_replicas_since_us = self.engine.loop_state.now_us
        self.refuse_or_allow_writes()

    def keep_stream(self) -> None:
        """Create the backlog, without feeding local writes into it."""
        if self.stream.backlog is None:
            self.stream.open(self.engine.config.settings.repl_backlog_size)

    def abandon_stream(self) -> None:
        """Disconnect the replicas and drop the history, before a full sync replaces the data set."""
        self.disconnect_replicas()
        self.stream.restart(self.new_id(), 0)
        self.safe_start.history.unchanged = None

    def disconnect_replicas(self) -> None:
        """Disconnect the replicas, so that they resync against the new state."""
        for replica in self.attached():
            replica.client.transport.close()

    def restore_history(self, replication_id: bytes, offset: i64) -> None:
        """At a primary's start, restore the position from its file, so that replicas can partially resync."""
        stream = self.stream
        stream.restart(replication_id, offset)
        stream.promote(self.new_id())
        self.keep_stream()
        self.engine.effects.feeds.append(stream)
        self.without_replicas_since_us = self.engine.loop_state.now_us

    # -- synchronisation ----------------------------------------------------------------------------------

    def synchronize(self, client: Client, replication_id: bytes, offset: i64, by_psync: bool) -> None:
        """PSYNC or SYNC: try a partial resync from the offset, or start a full sync."""
        replica = self.replica_of(client)
        if replica.state != HANDSHAKE or replica.is_being_probed:
            return
        objection = self.quorum.refusal_to_supply(replica)
        if objection:
            client.reply.error(b"NOMASTERLINK Quorum: " + objection.encode())
            return
        # A quorum candidate may fetch writes from this replica even while its link is down.
        if not self.serves and not (replica.quorum_log and self.quorum.has_group()):
            client.reply.error(b"NOMASTERLINK Can't SYNC while not connected with my master")
            return
        replica.acknowledges = by_psync
        replica.wanted_id = replication_id
        replica.wanted_offset = offset
        environment = self.capabilities.environment
        if environment is not None and self.safe_start.needs_key_count(replica, offset):
            if replica.reported_keys < 0:
                KeyCountRequest(self.engine, replica, self.on_probed).start(environment)
                return
            replica.keys = replica.reported_keys
        refusal = self.safe_start.refusal(replica, replication_id, offset)
        if refusal and self.safe_start.resumes_candidate(replica, offset):
            client.reply.simple(b"CONTINUE " + replication_id)
            client.close_soon()
            return
        if refusal:
            client.reply.error(refusal)
            return
        if self.capabilities.probe(replica, self.on_probed):
            return
        missing = self.capabilities.first_unsupported(
            replica, self.capabilities.in_data, self.engine.loop_state.now_us
        )
        if missing:  # with this error code, a replica keeps its data and retries
            client.reply.error(b"NOMASTERLINK Cannot send the data set: " + explanation(replica, missing))
            return
        divergence = self.quorum.divergence_reply(replica, offset)
        if divergence:
            client.reply.error(divergence)
            return
        client.is_replica = True
        if replica.is_server and not 0 <= self.oldest_valkey_version <= replica.valkey_version:
            self.oldest_valkey_version = replica.valkey_version
        if replica.port != 0 or replica.quorum_log:  # not a tool that fetches a snapshot
            client.mark_as_peer()
        client.set_flag(CLIENT_REPLY_SUPPRESSED, True)
        self.log.notice(f"Replica {replica.label()} asks for synchronization")
        if by_psync and self.try_partial_resync(replica, replication_id, offset):
            if replica.stops_at_errors:  # a Gossamer server
                self.protection.on_partial_resync(replica.is_write_protected)
            return
        if by_psync and replication_id != b"?":
            self.engine.statistics.sync_partial_refused += 1
        self.engine.statistics.sync_full += 1
        self.open_stream()
        replica.state = WAIT_START
        configured = self.engine.config.settings.rdb_version
        replica.version = self.versions.choose(replica.endpoint(), replica.reports_valkey, configured)
        replica.since_us = self.engine.loop_state.now_us
        replica.acknowledged_us = self.engine.loop_state.now_us
        if not self.join(replica):
            self.start_transfers()

    def on_probed(self, replica: Replica) -> None:
        self.synchronize(replica.client, replica.wanted_id, replica.wanted_offset, replica.acknowledges)
        replica.client.mark_pending()

    def is_withheld(self, replica: Replica) -> bool:
        """Whether the replica's snapshot must wait: it has uncommitted writes, and the replica is no quorum member."""
        return not replica.quorum_log and replica.position - 1 > self.quorum.visible_offset()

    def may_be_sent(self, replica: Replica, offset: i64) -> bool:
        """Whether the replica can apply the stream from this offset on. Logs the reason if not."""
        if replica.supported is None:
            return True
        missing = self.capabilities.first_unsupported(replica, self.stream.required, offset)
        if missing:
            self.log.warning(
                f"Cannot continue the replication stream: {explanation(replica, missing).decode()}"
            )
        return not missing

    def refusal(self, command: Command, argv: list[bytes]) -> bytes | None:
        return None if self.engine.is_replica else self.capabilities.refusal(self.attached(), command, argv)

    def try_partial_resync(self, replica: Replica, replication_id: bytes, offset: i64) -> bool:
        """Start a partial resync if the backlog covers the offset, or for a quorum's member the AOF."""
        stream = self.stream
        backlog = stream.backlog
        if backlog is None:
            return False
        if not stream.shares_history(replication_id, offset) and not self.quorum.shares_log(replica, offset):
            return False
        stream.seal()
        read_log = None if backlog.holds(offset) else self.quorum.log_reader(replica, offset)
        if read_log is None and not backlog.holds(offset):
            self.log.notice(f"Unable to partial resync with replica {replica.label()} for lack of backlog")
            return False
        if not self.may_be_sent(replica, offset):
            return False
        self.engine.statistics.sync_partial += 1
        replica.position = offset
        replica.read_log = read_log
        replica.is_far_behind = offset < backlog.first  # until lag_limits.py has looked
        answer = b"+CONTINUE"
        if replica.supports_psync2:
            answer += b" " + stream.replication_id
        replica.client.reply.raw(answer + b"\r\n")
        replica.client.mark_pending()
        self.put_online(replica)
        self.log.notice(
            f"Partial resynchronization request from {replica.label()} accepted. Sending "
            f"{int(backlog.end - offset + 1)} bytes of backlog starting from offset {int(offset)}."
        )
        return True

    def on_flushed_all(self) -> None:
        """Disconnect the replicas that wait for a snapshot: a new one of the empty data set is quick to make."""
        for replica in self.attached():
            if replica.state == WAIT_END:
                replica.client.transport.close()

    def open_stream(self) -> None:
        """Start recording writes in a backlog, under a new ID: unrecorded writes make a partial resync unsafe."""
        stream = self.stream
        if stream.backlog is None:
            stream.change_id(self.new_id())
            self.keep_stream()
            self.engine.effects.feeds.append(stream)

    def close_stream(self) -> None:
        self.engine.effects.feeds.remove(self.stream)
        self.stream.close()
        self.stream.change_id(self.new_id())

    def join(self, replica: Replica) -> bool:
        """Share a snapshot that is already being written to a file for another replica."""
        if not self.backend.runs_to_disk():
            return False
        for other in self.by_client.values():
            has_stream: bool = replica.rdb_only or other.needs_stream()
            if other.state == WAIT_END and has_stream and other.shares_snapshot_with(replica):
                self.begin_bulk(replica, other.position)
                self.log.notice("Waiting for end of BGSAVE for SYNC")
                return True
        return False

    def begin_bulk(self, replica: Replica, position: i64) -> None:
        """Assign the replica a snapshot that contains everything before `position`."""
        replica.state = WAIT_END
        replica.position = position
        if replica.acknowledges:
            head = b"+FULLRESYNC " + self.stream.replication_id + b" %d\r\n" % (position - 1)
            replica.client.reply.raw(head)
            replica.client.mark_pending()

    def start_transfers(self) -> None:
        """Start a snapshot for the waiting replicas, if one may start now."""
        for member in [
            each for each in self.by_client.values() if each.state == WAIT_START and each.quorum_log
        ]:
            if self.quorum.refusal_to_supply(member):  # this server has lost its log since the PSYNC
                member.client.transport.close()
        waiting = [replica for replica in self.by_client.values() if replica.state == WAIT_START]
        members = [replica for replica in waiting if replica.quorum_log]
        if members:
            waiting = members
            self.backend.make_way_for_member()
        if not waiting or not self.backend.may_start():
            return
        config = self.engine.config
        first = waiting[0]
        chosen = [r for r in waiting if r.shares_snapshot_with(first)]
        to_disk = not config.settings.repl_diskless_sync or not all([r.supports_eof for r in chosen])
        if first.filter and all([r.supports_eof for r in chosen]):
            to_disk = False
        if not to_disk and not first.quorum_log:  # no delay for a member: commits may be waiting for it
            longest_us: i64 = max([self.engine.loop_state.now_us - replica.since_us for replica in chosen])
            most = config.settings.repl_diskless_sync_max_replicas
            if longest_us < config.settings.repl_diskless_sync_delay * 1_000_000:
                if not most or len(chosen) < most:
                    return
        self.stream.seal()
        if not self.engine.is_replica:
            self.stream.database = -1
        position: i64 = self.stream.offset() + 1
        if not self.backend.start(chosen, to_disk):
            for replica in chosen:
                replica.client.reply.error(b"ERR BGSAVE failed, replication can't continue")
                replica.client.close_soon()
            return
        for replica in chosen:
            self.begin_bulk(replica, position)

    def put_online(self, replica: Replica) -> None:
        replica.state = ONLINE
        replica.acknowledged_us = self.engine.loop_state.now_us
        self.refuse_or_allow_writes()

    def transferred(self, replica: Replica, awaits_acknowledgement: bool) -> None:
        """Put the replica online, now that its connection has the whole snapshot."""
        if replica.rdb_only:
            replica.state = TRANSMITTED
            return
        # A fast replica may load and acknowledge the snapshot before this server notices that its child has exited.
        # A client that used SYNC must acknowledge too: redis-cli finds the end mark only if nothing follows it.
        replica.awaits_acknowledgement = awaits_acknowledgement and not replica.has_acknowledged
        self.put_online(replica)
        self.log.notice(f"Synchronization with replica {replica.label()} succeeded")

    # -- acknowledgements ---------------------------------------------------------------------------------

    def acknowledge(self, client: Client, offset: i64, durable: i64) -> None:
        replica = self.by_client.get(client.client_id)
        if replica is None or replica.state == HANDSHAKE:
            return
        replica.acknowledged = max(replica.acknowledged, offset)
        replica.durable = max(replica.durable, durable)
        replica.acknowledged_us = self.engine.loop_state.now_us
        replica.seen_input_bytes = client.input_total_bytes
        if not replica.has_acknowledged:
            replica.has_acknowledged = True
            self.versions.accept(replica.endpoint())
        if replica.state == ONLINE:
            replica.awaits_acknowledgement = False
            if self.engine.server_flags.bits & SERVER_TOO_FEW_REPLICAS:
                self.refuse_or_allow_writes()

    def offset(self) -> i64:
        return self.stream.offset()

    def count_slot_aware_replicas(self, version: i64) -> i64:
        replicas = [each for each in self.by_client.values() if each.state != HANDSHAKE and each.is_server]
        if not replicas:  # one that returns may read the commands from the backlog
            return 0 if self.oldest_valkey_version >= version else -1
        if not all([replica.valkey_version >= version for replica in replicas]):
            return -1
        return sum([1 for replica in replicas if replica.state == ONLINE])

    def count_at(self, offset: i64) -> i64:
        return sum([1 for r in self.by_client.values() if r.state == ONLINE and r.acknowledged >= offset])

    def greatest_lag_bytes(self) -> i64:
        offsets = [int(r.acknowledged) for r in self.by_client.values() if r.is_server and r.acknowledged > 0]
        return self.offset() - min(offsets) if offsets else i64(0)

    def acknowledged_offsets(self) -> list[int]:
        online = [each for each in self.by_client.values() if each.state == ONLINE]
        return [int(each.acknowledged) for each in online] + [int(each.durable) for each in online]

    def count_durable_at(self, offset: i64) -> i64:
        return sum([1 for r in self.by_client.values() if r.state == ONLINE and r.durable >= offset])

    def ask_for_acknowledgements(self) -> None:
        if self.engine.is_replica or self.engine.pausing.holders & ~BY_MIGRATION:
            return
        self.acknowledgement_wanted = self.stream.backlog is not None

    def count_good(self) -> int:
        """The number of replicas whose last ACK is within min-replicas-max-lag, and that are not far behind."""
        longest_us = self.engine.config.settings.min_replicas_max_lag * 1_000_000
        good = 0
        for replica in self.by_client.values():
            if (
                replica.state == ONLINE
                and not replica.is_far_behind
                and self.engine.loop_state.now_us - replica.acknowledged_us <= longest_us
            ):
                good += 1
        return good

    def refuse_or_allow_writes(self) -> None:
        """Reject writes while there are fewer good replicas than `min-replicas-to-write`."""
        least = self.engine.config.settings.min_replicas_to_write
        on = not self.engine.is_replica and least > 0 and self.engine.config.settings.min_replicas_max_lag > 0
        self.engine.server_flags.set(SERVER_TOO_FEW_REPLICAS, on and self.count_good() < least)

    # -- time ---------------------------------------------------------------------------------------------

    def forget(self, client: Client) -> None:
        replica = self.by_client.pop(client.client_id, None)
        if replica is not None and replica.state != HANDSHAKE:
            self.log.notice(f"Connection with replica {replica.label()} lost.")
            self.without_replicas_since_us = self.engine.loop_state.now_us
            if replica.stops_at_errors:
                self.expire_disconnected()
                self.disconnected_us[replica.endpoint()] = self.engine.loop_state.now_us
            self.learn_version(replica)
            self.backend.forget(replica)
            self.refuse_or_allow_writes()

    def learn_version(self, replica: Replica) -> None:
        """If a disconnected replica never acknowledged its snapshot, record that it may not support the RDB version."""
        endpoint = replica.endpoint()
        if not replica.version or replica.has_acknowledged or replica.rdb_only or not endpoint:
            return
        if replica.client.is_closed_by_server:
            return
        if replica.quorum_log and self.engine.forwarding.is_on:
            return  # an election has closed the connection
        is_whole = replica.state == ONLINE
        is_partial = replica.state == BULK or (replica.state == WAIT_END and not self.backend.runs_to_disk())
        if not is_whole and not is_partial:
            return
        outcome = self.versions.refuse(endpoint, replica.version, is_whole)
        if outcome == OLDER_NEXT:
            self.log.notice(
                f"Replica {replica.label()} did not acknowledge a snapshot of RDB version {replica.version}: "
                "the next one is older, if that holds the data set"
            )
        elif outcome == NONE_OLDER:
            self.log.notice(
                f"Replica {replica.label()} acknowledges no snapshot. If it is older than Redis 7.0 it cannot hold "
                "function libraries and what streams remember: with rdb-version 9 it is sent the rest"
            )

    def each_second(self) -> None:
        """Send keepalives, close timed-out replicas, start delayed snapshots, and free an unused backlog."""
        config = self.engine.config
        self.seconds += 1
        attached = self.attached()
        timeout_us: i64 = config.settings.repl_timeout * 1_000_000
        for replica in attached:
            self.capabilities.probe(replica, self.on_probed)
            replica.record_keepalive(self.engine.loop_state.now_us)
            heard_us: i64 = max(replica.acknowledged_us, replica.keepalive_us)
            silent = self.engine.loop_state.now_us - heard_us > timeout_us
            if replica.state == ONLINE and replica.acknowledges and silent:
                self.log.notice(f"Disconnecting timedout replica (streaming sync): {replica.label()}")
                replica.client.transport.close()
            elif (
                replica.state == WAIT_END
                and replica.left_of_snapshot > 0
                and self.engine.loop_state.now_us - max(replica.progress_us, replica.keepalive_us)
                > timeout_us
            ):
                self.log.notice(f"Disconnecting timedout replica (full sync): {replica.label()}")
                replica.client.transport.close()  # otherwise it would stall the other replicas forever
            elif replica.state in (WAIT_END, BULK) and self.is_withheld(replica):
                replica.withheld_seconds += 1
                if replica.withheld_seconds > WITHHELD_MAX_S:  # its snapshot would block members' full syncs
                    self.log.notice(f"Disconnecting {replica.label()}: its snapshot has uncommitted writes")
                    replica.client.transport.close()
            elif replica.state == WAIT_START or (replica.state == WAIT_END and self.backend.runs_to_disk()):
                replica.client.reply.raw(b"\n")  # keepalive while the snapshot is being written
                replica.client.mark_pending()
        if (
            attached
            and not self.engine.is_replica
            and self.engine.pausing.holders == 0  # a PING would delay a failover target from catching up
            and self.seconds % config.settings.repl_ping_replica_period == 0
        ):
            self.stream.feed_ping()
        self.start_transfers()
        self.refuse_or_allow_writes()
        ttl_us: i64 = bounded(config.settings.repl_backlog_ttl * 1_000_000)
        idle: bool = not attached and not self.engine.is_replica and not config.settings.safe_start_guard
        if idle and not self.quorum.is_on() and self.stream.backlog is not None and ttl_us > 0:
            if self.engine.loop_state.now_us - self.without_replicas_since_us > ttl_us:
                self.close_stream()
                self.log.notice(
                    "Replication backlog freed: there were no replicas for repl-backlog-ttl seconds"
                )

    def needed(self) -> i64:
        """The oldest byte of the stream that a replica or an absent member has yet to be sent."""
        oldest: i64 = min(self.stream.offset() + 1, self.retained_from)
        for replica in self.by_client.values():
            if replica.position < oldest and replica.needs_stream():
                oldest = replica.position
        return oldest

    # -- INFO and status ----------------------------------------------------------------------------------

    def add_info_fields(self, info_fields: InfoFields) -> None:
        stream = self.stream
        attached = self.attached()
        info_fields[b"connected_slaves"] = len(attached)
        if (
            self.engine.config.settings.min_replicas_to_write
            and self.engine.config.settings.min_replicas_max_lag
        ):
            info_fields[b"min_slaves_good_slaves"] = self.count_good()
        for number, replica in enumerate(attached):
            info_fields[b"slave%d" % number] = self.describe(replica)
        info_fields[b"master_replid"] = stream.replication_id
        info_fields[b"master_replid2"] = stream.second_id
        info_fields[b"master_repl_offset"] = stream.offset()
        info_fields[b"second_repl_offset"] = stream.second_offset
        info_fields[b"sync_full"] = self.engine.statistics.sync_full
        info_fields[b"sync_partial_ok"] = self.engine.statistics.sync_partial
        info_fields[b"sync_partial_err"] = self.engine.statistics.sync_partial_refused
        if stream.backlog is not None:
            info_fields[b"repl_backlog_active"] = 1
            info_fields[b"repl_backlog_first_byte_offset"] = stream.backlog.oldest()
            info_fields[b"repl_backlog_histlen"] = stream.offset() - stream.backlog.oldest() + 1
            held: i64 = stream.offset() - stream.backlog.first + 1
            beyond: i64 = held - stream.backlog.size_bytes if attached else 0
            info_fields[b"mem_total_replication_buffers"] = held
            info_fields[b"mem_clients_slaves"] = max(0, beyond)
            info_fields[b"mem_replication_backlog"] = held - max(0, beyond)

    def describe(self, replica: Replica) -> bytes:
        lag: i64 = 0
        if replica.state == ONLINE:
            lag = (self.engine.loop_state.now_us - replica.acknowledged_us) // 1_000_000
        return b"ip=%b,port=%d,state=%b,offset=%d,lag=%d" % (
            replica.host(), replica.port, STATE_NAMES[replica.state], replica.acknowledged, lag,
        )  # fmt: skip
