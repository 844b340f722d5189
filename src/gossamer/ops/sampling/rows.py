"""The per-server statistics that the monitor shows, and that its alerts use."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.sampling.samples import NodeSample, Sample

Number = float | None  # None: not known yet, or not reported by the server


@dataclass
class Row:
    """The statistics of one server: one row of the monitor's table."""

    address: str
    system: str
    shard: int
    role: str
    state: str  # "ok", "loading", "syncing", "cut off" (from its primary), "guarded", "no quorum" or "down"
    version: str = ""
    uptime_s: Number = None
    slots: str = ""  # such as 0-5460 7000
    slot_count: int = 0
    commands: Number = None  # per second, like all fields up to `cpu_percent`
    hits: Number = None
    misses: Number = None
    expired: Number = None
    evicted: Number = None
    input_bytes: Number = None
    output_bytes: Number = None
    network_bytes: Number = None
    errors: Number = None  # error replies, without redirections
    timed_calls: float = 0.0  # the calls behind `latency_us`
    cpu_percent: Number = None
    hit_percent: Number = None
    latency_us: Number = None  # the mean time that the server needed for a command
    slowest_us: Number = None  # the longest recent entry of its slow log; 0 if there is none
    memory_bytes: Number = None
    max_memory_bytes: Number = None  # 0: no limit
    resident_bytes: Number = None
    clients: Number = None
    blocked: Number = None
    keys: Number = None
    lag_bytes: Number = None  # the part of the primary's stream that a replica lacks
    lag_s: Number = None  # since a replica last received data from its primary
    answer_ms: float = 0.0
    problem: str = ""
    # With `durability quorum`: a primary's members, term and commit lag, or whether a replica is a member.
    quorum: str = ""
    # With a weighted policy: the misses per second that were for recently evicted keys, and their share of all.
    evicted_misses: Number = None
    evicted_miss_percent: Number = None
    backlog_disk_bytes: Number = None  # the disk space that it uses for replicas that are behind
    uncompressed_bytes: Number = None  # what `memory_bytes` would be without compression, if it has used that

    def document(self) -> dict[str, object]:
        """For JSON."""
        fields = dict(vars(self))
        if self.uncompressed_bytes is None:
            del fields["uncompressed_bytes"]
        return fields


def total(numbers: Iterable[Number]) -> Number:
    """The sum; None if there are no numbers, or one is unknown."""
    given = list(numbers)
    return sum(filter(None, given), 0.0) if given and None not in given else None


def state_of(node: NodeSample) -> str:
    if not node.fields:
        return "down"
    status = node.status
    if status.is_loading:
        return "loading"
    if status.is_syncing:
        return "syncing"
    if status.guard_refuses_replicas or status.refusal:
        return "guarded"
    if status.is_link_down:
        return "cut off"
    return "no quorum" if status.quorum.is_unavailable else "ok"


def quorum_text(status: QuorumStatus) -> str:
    """A server's part in a quorum; for a primary, with the commit lag."""
    if status.is_follower or not status.group:
        return membership_text(status)
    return f"{membership_text(status)}, commit lag {status.lag_ms} ms"


def membership_text(status: QuorumStatus) -> str:
    """A server's part in a quorum, without the measurements that differ in each sample."""
    if status.is_follower:
        return "member" if status.is_member else "no member"
    if not status.group:
        return status.state
    term = status.info.get("quorum_term") or "?"
    return f"{status.online}/{number_of(len(status.members), 'member')}, term {term}"


def lag_of(node: NodeSample, sample: Sample) -> Number:
    """The bytes that a replica lacks. Less than 0 counts as 0: the two were asked at different moments."""
    primary = sample.primary_of(node)
    if node.status.is_starting:  # its offset is 0 until it has loaded its files
        return None
    if primary is None or primary.status.known_offset is None or node.status.known_offset is None:
        return None
    return float(max(0, primary.status.offset - node.status.offset))
