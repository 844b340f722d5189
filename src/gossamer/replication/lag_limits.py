"""Decides which replicas are far behind the stream, and disconnects those that are too far.

`client-output-buffer-limit replica` bounds a replica's lag. The backlog's disk space (disk_backlog.py) extends the
default limit, as long as the replica makes progress. Beyond the limit itself a replica is only "far behind": it stays
connected, but `min-replicas-to-write` does not count it, because that directive relies on the limit to bound a loss.
"""

from typing import final

from mypy_extensions import i64

from gossamer.config.config import REPLICA
from gossamer.engine.clients.listing import closing_text
from gossamer.engine.engine import Engine
from gossamer.replication.backlog import Backlog
from gossamer.replication.disk_backlog import DiskBacklog
from gossamer.replication.outgoing_snapshots import OutgoingSnapshots, unsent
from gossamer.replication.replica import BULK, ONLINE, WAIT_END, Replica
from gossamer.replication.replicas import Replicas


@final
class LagLimits:
    def __init__(self, transfers: OutgoingSnapshots, disk_backlog: DiskBacklog) -> None:
        self.engine: Engine = transfers.engine
        self.transfers: OutgoingSnapshots = transfers
        self.replicas: Replicas = transfers.replicas
        self.disk_backlog: DiskBacklog = disk_backlog

    def check(self, replica: Replica, backlog: Backlog) -> None:
        """Apply the limits, after the replica was sent what its connection accepts."""
        if replica.state not in (WAIT_END, BULK, ONLINE) or replica.client.closed:
            return
        pending: i64 = self.pending_bytes(replica, backlog)
        if pending <= 0 and replica.position >= backlog.first:
            replica.buffer_limit.since_us = replica.disk_limit.since_us = 0
            self.set_far_behind(replica, False)
            return
        hard, soft, seconds = self.engine.config.output_buffer_limit(REPLICA)
        if replica.position < backlog.first:
            hard, soft, seconds = self.disk_backlog.sizes.default_limit
        size = self.engine.config.settings.repl_backlog_size
        hard = max(hard, size) if hard else 0
        soft = max(soft, size) if soft else 0
        if replica.state == WAIT_END and ((hard and pending >= hard // 8) or (soft and pending >= soft // 2)):
            self.transfers.persistence.jobs.hurry()
        if replica.rdb_only:
            return
        now_us: i64 = self.engine.loop_state.now_us
        lag: i64 = pending + max(backlog.oldest() - replica.position, 0)
        self.set_far_behind(replica, replica.buffer_limit.is_exceeded(lag, hard, soft, seconds, now_us))
        uses_disk: bool = pending >= soft and self.disk_backlog.serves(replica, backlog)
        if uses_disk:
            soft += int(self.disk_backlog.usable_bytes())
            hard = max(hard, soft)
        if replica.position < backlog.oldest() and replica.read_log is None:
            self.disconnect(replica, "the part of the backlog that it needs is no longer on disk")
        elif replica.disk_limit.is_exceeded(pending, hard, soft, seconds, now_us):
            limit = f"repl-backlog-disk-size allows {self.disk_backlog.limit_bytes()} bytes on disk"
            is_cause: bool = uses_disk and not self.disk_backlog.has_failed
            self.disconnect(replica, f"it is {pending} bytes behind, and {limit}" if is_cause else "")

    def pending_bytes(self, replica: Replica, backlog: Backlog) -> i64:
        # The quorum bounds what is uncommitted, and needs its members to commit a write that exceeds the limit.
        end: i64 = (
            min(backlog.end, self.replicas.quorum.visible_offset()) if replica.quorum_log else backlog.end
        )
        pending: i64 = end - max(replica.position, backlog.oldest()) + 1  # what is older costs no space
        return pending + unsent(replica.client) if replica.state == ONLINE else pending

    def set_far_behind(self, replica: Replica, is_far_behind: bool) -> None:
        if is_far_behind != replica.is_far_behind:
            replica.is_far_behind = is_far_behind
            self.replicas.refuse_or_allow_writes()

    def each_second(self) -> None:
        """Disconnect the replicas that exceed the backlog's memory, and have made no progress for `repl-timeout`."""
        backlog = self.replicas.stream.backlog
        for replica in self.replicas.attached():
            if backlog is None or not self.is_stalled(replica, backlog):
                replica.stalled_seconds = 0
                continue
            replica.stalled_seconds += 1
            if replica.stalled_seconds > self.engine.config.settings.repl_timeout:
                self.disconnect(replica, "it has made no progress for repl-timeout")

    def is_stalled(self, replica: Replica, backlog: Backlog) -> bool:
        """Whether a lagging replica has neither taken a byte nor shown that it is loading, since the last call."""
        if replica.state not in (BULK, ONLINE):
            return False  # it waits for this server, or has the timeout of a diskless transfer
        snapshot = self.transfers.files.get(replica.client.client_id)
        progress: i64 = replica.position - unsent(replica.client) + replica.keepalives
        if snapshot is not None:
            progress -= snapshot.left_bytes
        has_progressed: bool = progress != replica.checked_progress
        replica.checked_progress = progress
        memory_bytes: i64 = max(backlog.size_bytes, self.disk_backlog.sizes.memory_bytes)
        is_lagging: bool = self.pending_bytes(replica, backlog) >= memory_bytes
        return is_lagging and not has_progressed and self.disk_backlog.serves(replica, backlog)

    def disconnect(self, replica: Replica, cause: str) -> None:
        log = self.engine.backends.log
        self.engine.statistics.output_buffer_limit_disconnections += 1
        if cause:
            log.warning(f"Disconnecting replica {replica.label()}: {cause}")
        log.warning(
            closing_text(
                replica.client, "scheduled to be closed ASAP for overcoming of output buffer limits."
            )
        )
        replica.client.transport.close()
