"""A server's replication status, from its INFO, and the ranking by which every tool and pod chooses a replica."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeVar

from gossamer.base.copies import Copy, has_collapsed, objection
from gossamer.base.info import copy_in, info_fields, is_numbered, number_in, subfields
from gossamer.base.limits import RETAINED_MAX_BYTES
from gossamer.ops.common.client import Refused, Reply, Word, address_in, text_of
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply

NO_HISTORY: Final = "0" * 40
T = TypeVar("T")


class ServerInfo(Protocol):
    """A connection, or anything else that sends a command to one server. An error reply raises Refused."""

    def call(self, *words: Word) -> Reply: ...


class ReplicationStatus:
    """What the fields of a server's INFO say about its replication."""

    def __init__(self, fields: dict[str, str]) -> None:
        self.has_answered = bool(fields)
        self.role = fields.get("role", "")
        self.is_primary = self.role == "master"
        self.is_replica = self.role == "slave"
        self.is_loading = fields.get("loading") == "1"
        self.quorum = QuorumStatus(fields)
        # `stream` is like `copy`, but has the offset of the stream that it sends, which a failed sync does not reset.
        self.stream = sent = copy_in(fields)
        self.offset = number_in(fields, "slave_repl_offset", sent.offset)
        self.copy = Copy(sent.keys, sent.replication_id, self.offset, sent.previous_id, sent.previous_offset)
        # Its replication ID before its last promotion; empty if there was none.
        self.promoted_from = fields.get("master_replid2", "").replace(NO_HISTORY, "")
        # A FAILOVER that it was sent has not ended.
        self.is_handing_over = fields.get("master_failover_state", "no-failover") != "no-failover"

        # A primary's state under `safe-start-guard`: waiting, outdated, conflict or serving.
        self.guard = fields.get("safe_start_state", "")
        self.guard_refuses_writes = self.guard in ("waiting", "outdated")
        self.guard_refuses_replicas = self.guard_refuses_writes or self.guard == "conflict"

        # Its replicas. A stream reader, such as `backup follow`, is one that listens on no port.
        entries = [subfields(value) for name, value in fields.items() if is_numbered(name, "slave")]
        readers = [each for each in entries if each.get("port") == "0"]
        self.replicas = [  # without stream readers; each with whether it is online
            (address, each.get("state") == "online")
            for each in entries
            if (address := address_in(each.get("ip"), each.get("port"))) and address.port
        ]
        # By host: the seconds since a replica's last acknowledgement.
        self.replica_lags_s = {each.get("ip", ""): number_in(each, "lag") for each in entries}
        self.connected_replicas = number_in(fields, "connected_slaves")  # with stream readers
        self.stream_readers = len(readers)
        self.reader_offsets = {number_in(each, "offset") for each in readers if each.get("state") == "online"}
        has_backlog = fields.get("repl_backlog_active") == "1"
        self.has_lost_replicas = has_backlog and fields.get("connected_slaves") == "0"
        self.backlog_bytes = number_in(fields, "repl_backlog_size")  # the configured size
        # `min-replicas-to-write` applies, and counts stream readers.
        self.requires_replicas = "min_slaves_good_slaves" in fields

        # The rest describes a replica.
        host, port = fields.get("master_host"), fields.get("master_port")
        self.primary = address_in(host, port) if self.is_replica else None
        self.priority = number_in(fields, "slave_priority", 100)  # 0: it must not be promoted
        self.is_linked = fields.get("master_link_status") == "up"
        self.is_link_down = fields.get("master_link_status") == "down"  # false for a primary
        self.is_writable = fields.get("slave_read_only") == "0"
        self.is_syncing = fields.get("master_sync_in_progress") == "1"
        self.sync_progress = (  # bytes of the snapshot that it has received, and that it has loaded
            number_in(fields, "master_sync_read_bytes"),
            number_in(fields, "loading_loaded_bytes"),
        )
        self.unlinked_s = number_in(fields, "master_link_down_since_seconds")
        self.refusal = fields.get("master_sync_refused", "")  # why its guard refuses the primary's data set
        self.sync_error = fields.get("master_sync_last_error", "")  # why it could not load the snapshot
        self.divergence = ""  # why its data differs from the primary's
        if fields.get("replica_diverged") == "1":
            self.divergence = fields.get("replica_diverged_reason") or "it could not apply a write"
        self.is_in_sync = self.is_linked and not self.divergence
        # The writes that Redis or Valkey went on without; a full sync does not reset the count.
        is_gossamer = "gossamer_version" in fields
        self.rejected_writes = 0 if is_gossamer else number_in(fields, "unexpected_error_replies")

    def kept_bytes_for(self, *replicas: ReplicationStatus) -> int:
        """How much of this server's stream each of the replicas may miss without needing a full sync."""
        are_members = all(each.quorum.is_self_electing for each in (self, *replicas) if each.has_answered)
        return max(self.backlog_bytes, RETAINED_MAX_BYTES if are_members else 0)


def stream_status(fields: dict[str, str], address: Address) -> ReplicationStatus:
    """For a tool that waits until it has reached a server's offset, which therefore must not default to 0."""
    if not fields.get("master_repl_offset", "").isdecimal():
        raise Refused(
            address, ErrorReply(b"its INFO has no master_repl_offset, which following writes needs")
        )
    return ReplicationStatus(fields)


def status_of(server: ServerInfo, *sections: str) -> ReplicationStatus:
    return ReplicationStatus(info_fields(text_of(server.call("INFO", *sections))))


def would_lose(candidate: Copy, existing: Copy) -> str:
    """Why replacing `existing` by `candidate` would lose most keys; empty if it would not."""
    if has_collapsed(existing.keys, candidate.keys) and objection(candidate, existing):
        return (
            f"it has {candidate.keys:,} keys instead of {existing.keys:,}, and lacks writes of that history"
        )
    return ""


def copy_rank(copy: Copy, others: Iterable[Copy]) -> tuple[bool, int, int]:
    """Higher is better. Offsets alone mislead: after a restart, they belong to another replication history."""
    return not any(would_lose(copy, other) for other in others), copy.offset, copy.keys


def best_replica(
    replicas: Sequence[T], read: Callable[[T], ReplicationStatus], is_handover: bool = False
) -> T:
    """The one to promote. In a handover the primary is running, and a linked replica catches up first."""
    statuses = [read(replica) for replica in replicas]

    def rank(status: ReplicationStatus) -> tuple[int, ...]:
        is_complete, *progress = copy_rank(status.copy, [each.copy for each in statuses])
        catches_up = is_handover and status.is_linked
        return (
            status.quorum.is_member,
            is_complete or catches_up or status.quorum.is_member,  # a member fetches what it lacks
            not status.divergence,
            catches_up,
            catches_up and not status.rejected_writes,
            *status.quorum.position,
            *progress,
        )

    return replicas[statuses.index(max(statuses, key=rank))]
