"""One server's replication: its primary side, its replica side, and their work in each event loop iteration.

Owns: the data set's replication position at startup and in each snapshot, and sending the stream to the replicas. A
server calls `before_flush()` at the end of each iteration and `on_cron()` several times a second.

`quorum` implements `durability quorum` (replication/quorum/): the primary and its replicas are members of a group, and
a write is acknowledged once a majority has it.
"""

from collections.abc import Callable
from typing import final

from mypy_extensions import i64

from gossamer.base.event_log import EventLog
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import (
    INFO_MEMORY,
    INFO_PERSISTENCE,
    INFO_REPLICATION,
    INFO_STATS,
    InfoFields,
)
from gossamer.engine.server_flags import SERVER_ASYNC_LOADING, SERVER_LOADING
from gossamer.persistence.info import add_loading_info_fields
from gossamer.persistence.persistence import Persistence
from gossamer.replication.backlog import Backlog
from gossamer.replication.disk_backlog import DiskBacklog
from gossamer.replication.file_guard import GROUP_FIELD, FileGuard
from gossamer.replication.incoming_snapshot import IncomingSnapshot
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.lag_limits import LagLimits
from gossamer.replication.outgoing_snapshots import ITERATION_BYTES, PIECE_BYTES, OutgoingSnapshots, unsent
from gossamer.replication.position import PRIMARY_COMPAT_FIELD, position_of, primary_compat_of
from gossamer.replication.primary_link import CONNECTING, PrimaryLink
from gossamer.replication.quorum.hooks import EVERYTHING
from gossamer.replication.quorum.info import add_quorum_info_fields
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.recovery import recovery_progress
from gossamer.replication.replica import BULK, ONLINE, Replica
from gossamer.replication.replicas import Replicas
from gossamer.replication.role import Role


@final
class Replication:
    """`replicas` are this server's replicas; `link` connects to its primary, if any."""

    def __init__(self, engine: Engine, persistence: Persistence, environment: ReplicationEnvironment) -> None:
        self.engine: Engine = engine
        self.persistence: Persistence = persistence
        self.log: EventLog = engine.backends.log
        self.transfers: OutgoingSnapshots = OutgoingSnapshots(engine, persistence, environment)
        self.replicas: Replicas = Replicas(
            engine, self.transfers, engine.backends.hooks.random_bytes(20).hex().encode()
        )
        self.replicas.capabilities.environment = environment
        self.transfers.replicas = self.replicas
        self.transfers.find_history = self.history_aux
        self.disk_backlog: DiskBacklog = DiskBacklog(persistence, self.replicas, environment)
        self.lag_limits: LagLimits = LagLimits(self.transfers, self.disk_backlog)
        self.sync: IncomingSnapshot = IncomingSnapshot(engine, persistence, self.replicas, environment)
        self.link: PrimaryLink = self.sync.link
        self.role: Role = Role(engine, self.replicas, self.link)
        self.file_guard: FileGuard = FileGuard(persistence, self.replicas.safe_start.history)
        self.quorum: QuorumService = QuorumService(persistence, self.role, self.sync, environment)
        self.link.incoming.on_marker = self.on_marker
        self.last_second: i64 = 0
        self.find_primary: Callable[[], tuple[bytes, i64] | None] = (
            no_cluster_primary  # in cluster mode: the node that this one replicates
        )
        engine.backends.replication = self.replicas
        engine.backends.add_info_source(
            INFO_REPLICATION | INFO_STATS | INFO_MEMORY | INFO_PERSISTENCE, self.add_info_fields
        )
        persistence.snapshots.content.find_replication_aux = self.history_aux
        persistence.when_loaded.append(self.begin)
        for name in ("replica-read-only", "replica-serve-stale-data"):
            engine.config.on_change(name, self.link.set_server_flags)
        for name in ("min-replicas-to-write", "min-replicas-max-lag"):
            engine.config.on_change(name, self.replicas.refuse_or_allow_writes)
        engine.config.on_change("replica-priority", self.link.on_priority_changed)
        engine.config.on_change("repl-backlog-size", self.resize_backlog)
        engine.config.on_change("safe-start-guard", self.follow_guard)
        self.replicas.protection.load(persistence.disk)
        for name in ("dir", "dbfilename"):
            engine.config.on_change(name, self.replicas.protection.follow_directory)

    # -- replication position -----------------------------------------------------------------------------

    def begin(self) -> None:
        """Start replication after loading, from the position that the loaded file may record."""
        file_position = position_of(self.persistence.loaded_aux, len(self.engine.keyspace.databases))
        wanted = self.engine.config.primary() or self.find_primary()
        self.link.health.load(self.persistence.disk)
        if wanted is not None:
            self.engine.state.primary_compat = primary_compat_of(self.persistence.loaded_aux)
            self.role.begin_as_replica(wanted[0], wanted[1], file_position)
        else:
            if not (self.quorum.is_wanted() and self.persistence.loaded_position):
                self.link.health.recover()  # a quorum member first fetches a complete data set
            if file_position.replication_id:
                self.replicas.restore_history(file_position.replication_id, file_position.offset)
        self.follow_guard()
        if self.engine.config.settings.safe_start_guard:
            self.replicas.safe_start.begin(self.persistence.loaded_aux)
        elif self.engine.backends.cluster is not None:
            self.replicas.safe_start.history.restore_ancestors(self.persistence.loaded_aux)
        self.quorum.begin()

    def follow_guard(self) -> None:
        """Apply `safe-start-guard`: when it is on, every write advances the offset and the AOF records the position."""
        safe_start = self.replicas.safe_start
        aof = self.persistence.aof
        if self.engine.config.settings.safe_start_guard:
            aof.annotate_history = safe_start.history.annotation
            if not self.engine.is_replica and self.persistence.loading is None:
                self.replicas.open_stream()
        elif aof.annotate_history is not None:
            aof.annotate_history = None
            safe_start.decide()

    def history_aux(self) -> list[tuple[bytes, bytes]]:
        """The aux fields that record the current replication ID, offset and selected database in a snapshot."""
        stream = self.replicas.stream
        fields = self.replicas.safe_start.history.aux()
        if self.engine.config.settings.group_members:
            fields.append((GROUP_FIELD, b"1"))
        if stream.backlog is None or (self.engine.is_replica and not self.link.can_partial_resync):
            return fields
        database = self.link.selected() if self.engine.is_replica else max(stream.database, 0)
        fields += [
            (b"repl-stream-db", b"%d" % database),
            (b"repl-id", stream.replication_id),
            (b"repl-offset", b"%d" % stream.offset()),
        ]
        fields += self.quorum.snapshot_fields()
        primary = self.engine.state.primary_compat
        if primary is not None and primary.name != self.engine.limits.compat.name:
            fields.append((PRIMARY_COMPAT_FIELD, primary.name.encode()))
        return fields

    def on_marker(self, text: bytes) -> None:
        self.quorum.on_marker(text)
        self.replicas.protection.on_marker(text)

    def resize_backlog(self) -> None:
        backlog = self.replicas.stream.backlog
        if backlog is not None:
            backlog.size_bytes = self.engine.config.settings.repl_backlog_size

    # -- each iteration ----------------------------------------------------------------------------------------

    def write_and_replicate(self) -> None:
        """Before replies are sent, pass this iteration's writes to the AOF and the replicas."""
        quorum = self.quorum
        if not quorum.has_timer:
            self.persistence.before_flush()
            self.feed_replicas()
            return
        quorum.receive()
        quorum.release_replies()
        self.feed_replicas()  # first, so that the other members fsync while this server does
        quorum.group.flush()
        self.persistence.before_flush()
        quorum.after_sync()

    def feed_replicas(self) -> None:
        if self.replicas.stream.backlog is not None:
            try:
                self.before_flush()
            except Exception as bug:
                self.log.bug("feeding replicas", bug)
                self.drop_replicas()

    def before_flush(self) -> None:
        """Send every replica its pending data, as far as its connection accepts it."""
        replicas = self.replicas
        stream = replicas.stream
        if replicas.acknowledgement_wanted:
            replicas.acknowledgement_wanted = False
            stream.feed_acknowledgement_request()
        stream.seal()
        self.transfers.pass_on()
        backlog = stream.backlog
        if backlog is None:
            return
        for replica in list(replicas.by_client.values()):
            if replica.state == BULK and not replicas.is_withheld(replica):
                self.transfers.send_file(replica)
            if replica.state == ONLINE and not replica.awaits_acknowledgement:
                self.send_stream(replica)
            self.lag_limits.check(replica, backlog)
        self.disk_backlog.trim(backlog)

    def send_stream(self, replica: Replica) -> None:
        """Send a replica its pending part of the stream, as far as its connection accepts it."""
        backlog = self.replicas.stream.backlog
        client = replica.client
        if not client.closed and not self.replicas.may_be_sent(replica, replica.position):
            client.transport.close()
            return
        if backlog is not None and replica.read_log is not None:
            self.send_log(replica, backlog)
            return
        sent: i64 = 0
        last: i64 = EVERYTHING if replica.quorum_log else self.quorum.visible_offset()
        while backlog is not None and replica.position <= min(backlog.end, last) and unsent(client) == 0:
            if client.closed:
                return
            if sent >= ITERATION_BYTES:
                client.mark_pending()  # so that the next iteration does not block in poll
                return
            gathered: i64 = 0
            while gathered < PIECE_BYTES and replica.position <= last:
                data = backlog.read(replica.position, min(last - replica.position, PIECE_BYTES - 1) + 1)
                if not data:
                    break
                client.reply.raw(data)
                replica.position += len(data)
                gathered += len(data)
            if gathered == 0:
                return  # the next bytes are on their way from the disk
            sent += gathered
            client.transport.flush()

    def send_log(self, replica: Replica, backlog: Backlog) -> None:
        """Send a member the next piece of the stream from the AOF, until the backlog has the rest."""
        client, read_log = replica.client, replica.read_log
        if read_log is None or client.closed or unsent(client) > 0:
            return
        client.mark_pending()  # so that the next iteration does not block in poll
        if backlog.holds(replica.position):
            replica.read_log = None
            return
        data = read_log(replica.position)
        if data is None:
            client.transport.close()
        elif data:
            client.reply.raw(data)
            replica.position += len(data)
            client.transport.flush()

    # -- other --------------------------------------------------------------------------------------------

    def on_cron(self, now_ms: i64) -> None:
        """Reap children, and run both sides' periodic work once a second."""
        self.transfers.reap()
        self.disk_backlog.on_cron()
        self.role.failover.advance()
        self.replicas.safe_start.advance()
        self.replicas.protection.announce()
        if now_ms // 1000 != self.last_second:
            self.last_second = now_ms // 1000
            self.replicas.each_second()
            self.disk_backlog.each_second()
            self.lag_limits.each_second()
            self.replicas.protection.close_refused_writers()
            self.sync.deliver()  # first, or buffered bytes would look like a primary timeout
            if not self.engine.server_flags.bits & SERVER_LOADING or self.link.state >= CONNECTING:
                self.link.each_second()

    def drop_replicas(self) -> None:
        """Disconnect all replicas after an unexpected exception while feeding them. They will reconnect and resync."""
        self.transfers.drop_replicas()

    def close(self) -> None:
        """Release everything at shutdown."""
        self.quorum.close()
        self.sync.close()
        self.transfers.close()
        self.disk_backlog.close()

    def add_info_fields(self, info_fields: InfoFields) -> None:
        """Add the INFO replication fields."""
        self.replicas.add_info_fields(info_fields)
        self.disk_backlog.add_info_fields(info_fields)
        info_fields[b"master_failover_state"] = self.role.failover.name()
        self.replicas.safe_start.add_info_fields(info_fields)
        self.replicas.protection.add_info_fields(info_fields)
        self.link.add_info_fields(info_fields)
        recovery = recovery_progress(self.quorum)
        if recovery:
            info_fields[b"recovery_progress"] = recovery
        if self.quorum.is_on():
            add_quorum_info_fields(info_fields, self.quorum)
        sync = self.sync
        if sync.loading is not None:
            is_async_load = self.engine.server_flags.bits & SERVER_ASYNC_LOADING
            info_fields[b"async_loading" if is_async_load else b"loading"] = 1
            add_loading_info_fields(info_fields, sync.loading, self.persistence)


def no_cluster_primary() -> tuple[bytes, i64] | None:
    """The default outside a cluster: no primary is assigned."""
    return None
