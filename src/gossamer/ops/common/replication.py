"""A server's replication status, from its INFO, and the ranking of copies of a data set."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gossamer.base.copies import Copy, has_collapsed, objection
from gossamer.base.info import is_numbered
from gossamer.base.limits import REPLICA_SOFT_BYTES
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, address_in, mode_in
from gossamer.ops.common.inquiries import ServerInfo, info_of, with_key_counts
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply

NEAR_BYTES: Final = 8 << 20  # a replica applies this much in a fraction of a second
HEARD_WITHIN_S: Final = 2  # a replica acknowledges every second


class ReplicationStatus:
    """What a server's INFO says about its replication.

    A flag is true only if the server reports that state. The offset and the key count raise Unreported.
    """

    def __init__(self, fields: Info) -> None:
        self.info = fields
        self.has_answered = bool(fields)
        self.role = fields.get("role")
        self.is_primary = self.role == "master"
        self.is_replica = self.role == "slave"
        self.is_loading = fields.get("loading") == "1"
        self.quorum = QuorumStatus(fields)
        # A Gossamer server that is loading its own files. It cannot say yet if it is a member, and reports `master`.
        self.is_starting = self.quorum.recovery is not None and not self.quorum.state and not self.is_replica
        self.replication_id = fields.identifier("master_replid")
        self.promoted_from = fields.identifier("master_replid2")  # its ID before its last promotion
        self.history_ids = {each for each in (self.replication_id, self.promoted_from) if each}
        # A FAILOVER that it was sent has not ended.
        self.is_handing_over = fields.get("master_failover_state") not in (None, "no-failover")

        # A primary's state under `safe-start-guard`: waiting, outdated, conflict or serving.
        self.guard = fields.get("safe_start_state")
        self.guard_refuses_writes = self.guard in ("waiting", "outdated")
        self.guard_refuses_replicas = self.guard_refuses_writes or self.guard == "conflict"

        # Its replicas. A stream reader, such as `backup follow`, is one that listens on no port.
        entries = [fields.parts(name) for name in fields if "slave" in name and is_numbered(name, "slave")]
        readers = [each for each in entries if each.get("port") == "0"]
        self.entries = {
            address: each
            for each in entries
            if (address := address_in(each.get("ip"), each.get("port"))) and address.port
        }
        # Without stream readers; each with whether it is online.
        self.replicas = [(address, each.get("state") == "online") for address, each in self.entries.items()]
        # By host: the seconds since a replica's last acknowledgement.
        self.replica_lags_s = {
            host: lag_s
            for each in entries
            if (host := each.get("ip")) and (lag_s := each.number("lag")) is not None
        }
        self.connected_replicas = fields.number("connected_slaves") or len(entries)  # with stream readers
        self.stream_readers = len(readers)
        self.reader_offsets = {each.number("offset") for each in readers if each.get("state") == "online"}
        has_backlog = fields.get("repl_backlog_active") == "1"
        self.has_lost_replicas = has_backlog and fields.get("connected_slaves") == "0"
        # `min-replicas-to-write` applies, and counts stream readers.
        self.requires_replicas = "min_slaves_good_slaves" in fields

        # The rest describes a replica.
        host, port = fields.get("master_host"), fields.get("master_port")
        self.primary = address_in(host, port) if self.is_replica else None
        self.is_linked = fields.get("master_link_status") == "up"
        self.is_link_down = fields.get("master_link_status") == "down"  # false for a primary
        self.is_read_only = fields.get("slave_read_only") == "1"
        self.is_syncing = fields.get("master_sync_in_progress") == "1"
        self.recovery = self.quorum.recovery
        self.sync_progress = (  # bytes of the snapshot that it has received, and that it has loaded
            fields.number("master_sync_read_bytes"),
            fields.number("loading_loaded_bytes"),
            self.recovery.done_bytes if self.recovery else None,
        )
        self.unlinked_s = fields.number("master_link_down_since_seconds")
        self.refusal = fields.get("master_sync_refused")  # why its guard refuses the primary's data set
        self.sync_error = fields.get("master_sync_last_error")  # why it could not load the snapshot
        # Set while it reports priority 0 because it is empty and has not synchronized: its configured priority.
        self.priority_once_synced = fields.number("replica_priority_once_synced")
        self.divergence = ""  # why its data differs from the primary's
        if fields.get("replica_diverged") == "1":
            self.divergence = fields.get("replica_diverged_reason") or "it could not apply a write"
        self.is_in_sync = self.is_linked and not self.divergence
        # The writes that Redis or Valkey went on without; a full sync does not reset the count.
        self.rejected_writes = (
            0 if "gossamer_version" in fields else fields.number("unexpected_error_replies")
        )

    @property
    def known_offset(self) -> int | None:
        return self.info.number("slave_repl_offset" if self.is_replica else "master_repl_offset")

    @property
    def offset(self) -> int:
        """The end of the writes that it has applied."""
        if self.is_replica and (offset := self.known_offset) is not None:
            return offset
        return self.info.required_number("master_repl_offset")

    @property
    def stream(self) -> Copy:
        """Like `copy`, but with the offset of the stream that it sends, which a failed sync does not reset."""
        return self.info.copy()

    @property
    def copy(self) -> Copy:
        sent = self.stream
        return sent.at(sent.keys, sent.replication_id, self.offset)

    @property
    def priority(self) -> int:
        """A replica's priority; 0: it must not be promoted. A primary reports none, and has the default."""
        return self.info.required_number("slave_priority") if self.is_replica else 100

    def is_far_behind(self, primary: ReplicationStatus) -> bool:
        """After a full sync, a replica's link is up long before it has caught up."""
        return self.known_offset is not None and (primary.known_offset or 0) - self.known_offset >= NEAR_BYTES

    def hears_from(self, replica: Address) -> bool:
        """Whether this server reports that a replica is online, and has just acknowledged."""
        entry = self.entries.get(replica, NO_INFO)
        lag_s = entry.number("lag")
        return entry.get("state") == "online" and lag_s is not None and lag_s <= HEARD_WITHIN_S

    def kept_bytes_for(self, *replicas: ReplicationStatus) -> int | None:
        """How much of this server's stream each of the replicas may miss without needing a full sync."""
        if (backlog_bytes := self.info.number("repl_backlog_size")) is None:
            return None
        if not self.is_in_group_with(*replicas):
            return backlog_bytes
        return max(backlog_bytes, REPLICA_SOFT_BYTES) + self.disk_bytes_for(*replicas)

    def disk_bytes_for(self, *replicas: ReplicationStatus) -> int:
        """The part of `kept_bytes_for` that is on disk. Only members have one."""
        are_members = replicas and self.is_in_group_with(*replicas)
        return (self.info.number("repl_backlog_disk_limit") or 0) if are_members else 0

    def backlog_directive_for(self, *replicas: ReplicationStatus) -> str:
        """The directive that raises `kept_bytes_for`."""
        return "repl-backlog-disk-size" if self.disk_bytes_for(*replicas) else "repl-backlog-size"

    def is_in_group_with(self, *replicas: ReplicationStatus) -> bool:
        return all(each.quorum.is_self_electing for each in (self, *replicas) if each.has_answered)


def stream_status(fields: Info) -> ReplicationStatus:
    """For a tool that follows a server's writes. Raises Refused unless the server reports where they end."""
    for name, read in (("master_repl_offset", fields.number), ("master_replid", fields.identifier)):
        if read(name) is None:
            text = f"its INFO has no {name}, which following writes needs"
            raise Refused(fields.address, ErrorReply(text.encode()))
    return ReplicationStatus(fields)


def status_of(server: ServerInfo, *sections: str) -> ReplicationStatus:
    """Without `sections`, it includes the key counts. Raises Unreported if the server does not tell its role."""
    info = info_of(server, *sections)
    if "role" not in info and mode_in(info.get) != "sentinel":
        raise info.lacks("role")
    return ReplicationStatus(info if sections or "role" not in info else with_key_counts(server, info))


def would_lose(candidate: Copy, existing: Copy) -> str:
    """Why replacing `existing` by `candidate` would lose most keys; empty if it would not."""
    if has_collapsed(existing.keys, candidate.keys) and objection(candidate, existing):
        return (
            f"it has {number_of(candidate.keys, 'key')} instead of {existing.keys}, "
            "and lacks writes of that history"
        )
    return ""


def copy_rank(copy: Copy, others: Iterable[Copy]) -> tuple[bool, int, int]:
    """Higher is better. Offsets alone mislead: after a restart, they belong to another replication history."""
    return not any(would_lose(copy, other) for other in others), copy.offset, copy.keys
