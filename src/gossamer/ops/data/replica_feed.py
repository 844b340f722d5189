"""Receives one shard as a replica does: the snapshot, then every write, over lost connections and failovers.

Owns the position in the stream (replication id and offset), and how the stream is resumed. Must not know how
the data is used.

    feed = ReplicaFeed(nodes, access)       # `nodes` gives the primary last; it is called again after a lost connection
    snapshot = feed.begin()                 # read it to its end
    feed.read(1.0)                          # bytes of the stream, or none after 1 s; raises Gap, GaveUp

Invariant: the bytes returned by `read` end at `offset`; no byte is returned twice, and none is missing. While
`is_live()`, they arrive without delay. After a snapshot or a lost connection, they are late until we have
caught up with the server.

The server treats acknowledged data as replicated (WAIT). A consumer that keeps data in memory for a while
sets `stored_offset`, and nothing beyond it is acknowledged to a primary. A replica gets the received offset,
because only its shutdown waits for that, and its promotion ends the connection.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import Connect, DiscoveredNode
from gossamer.ops.common.errors import NeedsOperator
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.link_limits import BACKLOG, Limit, LinkEvidence, megabytes, setting_at
from gossamer.ops.common.messages import Message
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.common.replication import ReplicationStatus, stream_status
from gossamer.ops.common.reports import NO_INFO, Info, release_of
from gossamer.ops.common.stalls import RetryLimit, StatusLog
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused, next_line, send_options
from gossamer.ops.data.server_info import may_mix_databases
from gossamer.ops.data.shards import (
    best_first,
    has_other_history,
    is_current,
    refuse_unconfirmed,
    status_if_reachable,
)

ACKNOWLEDGE_S: Final = 1.0
EAGER_S: Final = 0.1  # between acknowledgements while catching up: the server awaits one to start the stream
SILENCE_S: Final = 30.0  # a primary sends something every 10 s by default
PAUSE_S: Final = 0.5  # between two attempts to connect
READ_BYTES: Final = 1 << 18
# Valkey's CLUSTER SETSLOT waits for every replica that announces a later version than this.
UNAWAITED_VERSION: Final = "7.2.4"


class Gap(Exception):
    """The server no longer has all missed writes. `limit` is set if the stream never caught up after its snapshot."""

    def __init__(self, node: str, reason: Message | str, limit: Limit | None = None) -> None:
        cause = reason if isinstance(reason, Message) else Message((reason,))
        self.message = cause.after(f"{node}: the stream has a gap: ")
        super().__init__(str(self.message))
        self.limit = limit


class ReplicationDenied(SnapshotRefused, NeedsOperator):
    """The server does not offer PSYNC to this user."""


class ReplicaFeed:
    """One shard as a replica receives it; see the top of this module."""

    def __init__(
        self, nodes: Callable[[], Sequence[DiscoveredNode]], access: Access, connect: Connect = Connection
    ) -> None:
        self.nodes = nodes
        self.access = access
        self.connect = connect
        self.node: DiscoveredNode | None = None
        self.info = NO_INFO  # INFO of the node, just before its snapshot
        self.connection: Connection | None = None
        self.replication_id = ""
        self.offset = 0
        self.rest = b""
        self.last_received_s = 0.0
        self.stalled_at: Address | None = None  # the node of the last connection, if that fell silent
        self.acknowledged_s = 0.0
        self.snapshot: ReplicaSnapshot | None = None
        self.evidence: LinkEvidence | None = None  # about the last connection
        self.is_syncing = False  # we have not caught up since the snapshot
        self.has_started = False  # the server has started the stream
        self.target_offset = -1  # the offset at which we have caught up; -1 while unknown
        self.stored_offset: int | None = None
        self.is_from_replica = False  # as reported after the stream has started
        self.acknowledged = -1
        self.acknowledgement: list[str] = []  # the REPLCONF ACK for the current node, without the offset
        self.retry_limit = RetryLimit()
        self.log_refusal = StatusLog(print_error)
        # If set, we neither acknowledge nor reconnect, so that min-replicas-to-write does not count us.
        self.is_silent = False

    def begin(self) -> ReplicaSnapshot:
        """The snapshot from the first node that gives one. If none does, raises the error of the last one."""
        problem: Exception | None = None
        nodes = best_first(self.nodes(), self.access)
        for node in nodes:
            try:
                return self.begin_at(node, nodes[-1])
            except (Unreachable, Refused, SnapshotRefused) as error:
                problem = error
        if isinstance(problem, SnapshotRefused) and problem.is_denial():
            hint = "following writes needs replication; a plain backup or restore reads by SCAN instead"
            raise ReplicationDenied(f"{problem}; {hint}", problem.reply)
        raise problem or SnapshotRefused("no node is left that could give a snapshot")

    def begin_at(self, node: DiscoveredNode, primary: DiscoveredNode) -> ReplicaSnapshot:
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(self.connect(node.address, self.access))
            self.info = info_of(connection)
            status = stream_status(self.info)
            if status.divergence:
                raise SnapshotRefused(f"{node.address} differs from its primary: {status.divergence}")
            theirs = status if node is primary else status_if_reachable(primary, self.access)
            if has_other_history(status, theirs):
                raise SnapshotRefused(f"{node.address} does not follow {primary.address}")
            if status.is_far_behind(theirs) and not is_current(node, primary, self.access):
                raise SnapshotRefused(f"{node.address} is far behind {primary.address}")
            if may_mix_databases(self.info):
                raise SnapshotRefused(f"{node.address} may hold keys in the wrong database")
            if status.quorum.state:
                refuse_unconfirmed(connection)
            snapshot = ReplicaSnapshot(connection, True, self.info)
            on_failure.pop_all()
        self.node, self.connection, self.snapshot = node, connection, snapshot
        self.replication_id, self.offset = snapshot.replication_id, snapshot.offset
        self.acknowledgement = acknowledgement_for(self.info, snapshot.has_version)
        self.note_connection(node, self.info)
        self.is_syncing = True
        return snapshot

    def note_connection(self, node: DiscoveredNode, info: Info) -> None:
        self.evidence = LinkEvidence(node.address, self.access, info, self.connect)
        self.evidence.share = 1.0
        self.is_from_replica = False
        self.acknowledged_s = 0.0

    def begin_after(self, node: DiscoveredNode, replication_id: str, offset: int) -> None:
        """Instead of `begin`: take over the position of an earlier reader. `read` raises Gap if that is too late."""
        self.node, self.replication_id, self.offset = node, replication_id, offset

    def read(self, timeout_s: float) -> bytes:
        """The next bytes of the stream; none after the timeout, or while the connection is lost."""
        if self.snapshot is not None:
            assert self.snapshot.is_complete
            self.snapshot.end_keepalives()
            self.rest, self.snapshot = self.snapshot.rest, None
            self.last_received_s = runtime.monotonic()
            self.has_started = False
            self.target_offset = -1
        if self.is_silent and self.connection is None:
            runtime.sleep(timeout_s)
            return b""
        data, self.rest = self.rest, b""
        try:
            if self.connection is None:
                self.resume()
                data, self.rest = self.rest, b""
            assert self.connection is not None
            self.acknowledge()
            if self.target_offset < 0:
                self.find_target_offset()
            if not data and self.connection.has_bytes(timeout_s):
                data = self.connection.receive_bytes(READ_BYTES)
            self.retry_limit.record(None)
        except (Unreachable, Refused, SnapshotRefused) as error:
            self.close()
            self.retry_limit.record(error)
            if self.retry_limit.is_counting():
                self.log_refusal(f"warning: {error}; retrying")
        if data:
            self.offset += len(data)
            self.last_received_s = runtime.monotonic()
        elif runtime.monotonic() - self.last_received_s > SILENCE_S:
            if self.connection is not None:
                self.stalled_at = self.connection.address
            self.close()
        self.is_syncing &= not self.is_live()
        if self.connection is None and not data:
            runtime.sleep(min(timeout_s, PAUSE_S))
        return data

    def pause(self, duration_s: float) -> None:
        """Keep the connection alive without reading. What is read afterwards is late."""
        self.target_offset = -1
        try:
            self.acknowledge()
        except Unreachable:
            self.close()
        runtime.sleep(duration_s)

    def is_live(self) -> bool:
        """Whether we have caught up with what the server had when we connected."""
        return self.connection is not None and 0 <= self.target_offset <= self.offset

    def find_target_offset(self) -> None:
        """Ask the node for its current offset, once it sends us the stream.

        The stream starts with our first acknowledgement after the node has noticed that the snapshot is
        complete.
        """
        assert self.node is not None
        try:
            with self.connect(self.node.address, self.access) as connection:
                status = stream_status(info_of(connection, "replication"))
                # A tool has no port, so we recognise ourselves by the offset that we have acknowledged.
                if not self.has_started and self.acknowledged in status.reader_offsets:
                    self.has_started = True
                    self.acknowledge(True)
                    status = stream_status(info_of(connection, "replication"))
        except Refused as error:
            raise Unreachable(self.node.address, str(error)) from error
        if self.has_started:
            self.target_offset = status.info.history().offset
            self.is_from_replica = status.is_replica

    def acknowledge(self, at_once: bool = False) -> None:
        """Send our offset, as replicas do each second: a server disconnects a silent replica."""
        now_s = runtime.monotonic()
        pause_s = 0.0 if at_once else ACKNOWLEDGE_S if self.is_live() else EAGER_S
        stored_offset = None if self.is_from_replica else self.stored_offset
        offset = self.offset if stored_offset is None else stored_offset
        is_due = now_s - self.acknowledged_s >= pause_s or stored_offset not in (None, self.acknowledged)
        if self.connection is not None and is_due and not self.is_silent:
            if self.evidence is not None and self.acknowledged_s:
                self.evidence.pause_s = max(self.evidence.pause_s, now_s - self.acknowledged_s)
            self.connection.send([*self.acknowledgement, offset])
            self.acknowledged = offset
            self.acknowledged_s = now_s

    def resume(self) -> None:
        """Continue the stream from any node that can. Raises Gap for another history, or else the last error."""
        gap: Gap | None = None
        problem: Exception | None = None
        # A replica that is cut off from its primary continues the stream, but has nothing to send.
        for node in sorted(self.nodes(), key=lambda node: node.address == self.stalled_at):
            try:
                connection = self.connect(node.address, self.access)
            except (Unreachable, Refused) as error:
                problem = error
                continue
            try:
                info = info_of(connection)
                if node.role == "replica" and not self.is_in_backlog(info):
                    connection.close()  # it would begin a snapshot, although its primary may continue
                    continue
                if self.has_left_backlog(info):
                    connection.close()  # PSYNC would make it fork for nothing
                    gap = self.gap_at(node, info, info.history().offset - self.offset)
                    continue
                self.acknowledgement = acknowledgement_for(info, send_options(connection, True))
                connection.send(["PSYNC", self.replication_id, self.offset + 1])
                line, rest = next_line(connection)
            except (Unreachable, Refused) as error:
                problem = error
                connection.close()
                continue
            words, status = line.decode("latin-1").split(), ReplicationStatus(info)
            if words[:1] == ["+CONTINUE"]:
                self.node, self.connection, self.rest = node, connection, rest
                self.stalled_at = None
                self.replication_id = (
                    words[1] if len(words) > 1 else status.replication_id or self.replication_id
                )
                self.last_received_s = runtime.monotonic()
                self.note_connection(node, info)
                self.has_started = True
                return
            connection.close()
            if words[:1] == ["+FULLRESYNC"]:
                is_related = self.replication_id in (words[1], status.promoted_from)
                gap = self.gap_at(node, info, int(words[2]) - self.offset if is_related else 0)
            elif line.startswith(b"-"):
                kind = ReplicationDenied if is_denial(line[1:]) else SnapshotRefused
                problem = kind(f"{node.address}: {text_of(line[1:])}", line[1:])
        assert self.node is not None
        raise gap or problem or Unreachable(self.node.address, "no node continues the stream")

    def gap_at(self, node: DiscoveredNode, info: Info, missed_bytes: int) -> Gap:
        if missed_bytes <= 0:
            return Gap(str(node.address), "its replication history is a different one")
        reason = f"repl-backlog-size of {number_of(missed_bytes, 'byte')} would have been enough"
        if self.evidence and (limit := self.evidence.exceeded(self.evidence.info(), missed_bytes)):
            message = limit.message().after(f"{reason}. {limit.address} had closed the connection: ")
        else:
            present = (
                setting_at(node.address, self.access, BACKLOG, self.connect) if self.is_syncing else None
            )
            limit = Limit(node.address, BACKLOG, megabytes(2 * missed_bytes), reason, present)
            if missed_bytes > (info.number("repl_backlog_size") or 0):  # otherwise it was emptied
                message = limit.message()
            else:
                missed = f"it does not have the {number_of(missed_bytes, 'byte')} that follow the last received ones"
                message, limit = Message((f"{missed}, as after a restart or a failover",)), None
        return Gap(str(node.address), message, limit if self.is_syncing else None)

    def has_left_backlog(self, info: Info) -> bool:
        """Whether a server of our history reports that it has discarded our position. Gossamer may keep more."""
        is_known = "gossamer_version" not in info and info.get("master_replid") == self.replication_id
        return is_known and (info.number("repl_backlog_first_byte_offset") or 0) > self.offset + 1

    def is_in_backlog(self, info: Info) -> bool:
        """False if a replica of our history reports that it lacks our position. A quorum member keeps more."""
        status = ReplicationStatus(info)
        if not status.is_linked or status.replication_id != self.replication_id:
            return True
        first = None if status.quorum.state else info.number("repl_backlog_first_byte_offset")
        return (first is None or first <= self.offset + 1) and self.offset <= info.history().offset

    def close(self) -> None:
        """End the connection. The next `read` resumes the stream."""
        if self.snapshot is not None:
            self.snapshot.end_keepalives()
        if self.connection is not None:
            self.connection.close()
        self.connection = None
        self.target_offset = -1


def acknowledgement_for(info: Info, has_version: bool) -> list[str]:
    """The REPLCONF ACK command for a server, without the offset.

    For a Valkey cluster it also announces UNAWAITED_VERSION: KNOWN_VERSION, which was announced before, matters only
    for the snapshot. The version and the ACK go in one command, because REPLCONF ACK gets no reply.
    """
    is_valkey = "valkey_version" in info and "gossamer_version" not in info
    waits = is_valkey and info.get("cluster_enabled") == "1" and release_of(info) >= [8]
    return ["REPLCONF", *(["version", UNAWAITED_VERSION] if waits and has_version else []), "ACK"]
