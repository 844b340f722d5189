"""A server's replication status, from its INFO, and the ranking by which every tool and pod chooses a replica."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

from gossamer.base.copies import Copy, has_collapsed, objection
from gossamer.base.info import copy_in, info_fields, is_numbered, number_in, subfields
from gossamer.ops.common.client import Refused, Reply, Word, text_of
from gossamer.ops.common.discovery import NO_HISTORY, divergence_in, primary_in
from gossamer.ops.common.quorum import QuorumStatus, quorum_in
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply

T = TypeVar("T")


class ServerInfo(Protocol):
    """A connection, or anything else that sends a command to one server. An error reply raises Refused."""

    def call(self, *words: Word) -> Reply: ...


@dataclass(frozen=True)
class ReplicationStatus:
    role: str  # "master" or "slave"
    copy: Copy
    stream: Copy  # like `copy`, but with the offset of the stream that it sends, which a failed sync does not reset
    promoted_from: str  # its replication ID before its last promotion; empty if there was none
    has_lost_replicas: bool
    has_answered: bool  # false for the status of an empty INFO
    quorum: QuorumStatus
    guard: str  # a primary's state under `safe-start-guard`: waiting, outdated, conflict or serving
    is_loading: bool
    is_handing_over: bool  # a FAILOVER that it was sent has not ended
    connected_replicas: int
    stream_readers: int  # those of them that listen on no port, such as `backup follow`
    reader_offsets: frozenset[int]  # acknowledged by the stream readers that are online
    requires_replicas: bool  # `min-replicas-to-write` applies, and counts stream readers
    backlog_bytes: int  # the configured size
    # The rest describes a replica.
    primary: Address | None
    priority: int  # 0: it must not be promoted
    is_linked: bool
    is_link_down: bool  # unlike `not is_linked`, false for a primary
    is_writable: bool
    is_syncing: bool
    sync_progress: tuple[int, int]  # bytes of the snapshot that it has received, and that it has loaded
    unlinked_s: int
    refusal: str  # why its `safe-start-guard` refuses the primary's data set
    sync_error: str  # why it could not load the primary's snapshot
    divergence: str  # why its data differs from the primary's
    rejected_writes: int  # that Redis or Valkey went on without; a full sync does not reset the count

    @property
    def offset(self) -> int:
        return self.copy.offset

    @property
    def is_primary(self) -> bool:
        return self.role == "master"

    @property
    def is_replica(self) -> bool:
        return self.role == "slave"

    @property
    def is_in_sync(self) -> bool:
        return self.is_linked and not self.divergence

    @property
    def guard_refuses_writes(self) -> bool:
        return self.guard in ("waiting", "outdated")

    @property
    def guard_refuses_replicas(self) -> bool:
        return self.guard_refuses_writes or self.guard == "conflict"


def status_in(fields: dict[str, str]) -> ReplicationStatus:
    copy = copy_in(fields)
    copy.offset = number_in(fields, "slave_repl_offset", copy.offset)
    replicas = [subfields(value) for name, value in fields.items() if is_numbered(name, "slave")]
    readers = [each for each in replicas if each.get("port") == "0"]
    return ReplicationStatus(
        role=fields.get("role", ""),
        copy=copy,
        stream=copy_in(fields),
        promoted_from=fields.get("master_replid2", "").replace(NO_HISTORY, ""),
        has_lost_replicas=fields.get("connected_slaves") == "0" and fields.get("repl_backlog_active") == "1",
        has_answered=bool(fields),
        quorum=quorum_in(fields),
        guard=fields.get("safe_start_state", ""),
        is_loading=fields.get("loading") == "1",
        is_handing_over=fields.get("master_failover_state", "no-failover") != "no-failover",
        connected_replicas=number_in(fields, "connected_slaves"),
        stream_readers=len(readers),
        reader_offsets=frozenset(
            number_in(each, "offset") for each in readers if each.get("state") == "online"
        ),
        requires_replicas="min_slaves_good_slaves" in fields,
        backlog_bytes=number_in(fields, "repl_backlog_size"),
        primary=primary_in(fields),
        priority=number_in(fields, "slave_priority", 100),
        is_linked=fields.get("master_link_status") == "up",
        is_link_down=fields.get("master_link_status") == "down",
        is_writable=fields.get("slave_read_only") == "0",
        is_syncing=fields.get("master_sync_in_progress") == "1",
        sync_progress=(
            number_in(fields, "master_sync_read_bytes"),
            number_in(fields, "loading_loaded_bytes"),
        ),
        unlinked_s=number_in(fields, "master_link_down_since_seconds"),
        refusal=fields.get("master_sync_refused", ""),
        sync_error=fields.get("master_sync_last_error", ""),
        divergence=divergence_in(fields),
        rejected_writes=0 if "gossamer_version" in fields else number_in(fields, "unexpected_error_replies"),
    )


def stream_status(fields: dict[str, str], address: Address) -> ReplicationStatus:
    """For a tool that waits until it has reached a server's offset, which therefore must not default to 0."""
    if not fields.get("master_repl_offset", "").isdecimal():
        raise Refused(
            address, ErrorReply(b"its INFO has no master_repl_offset, which following writes needs")
        )
    return status_in(fields)


def status_of(server: ServerInfo) -> ReplicationStatus:
    return status_in(info_fields(text_of(server.call("INFO"))))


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
