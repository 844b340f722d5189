"""What the monitor saw at one moment: the unchanged answers of every server.

Owns the data format that the collector, the recording and all outputs share. Must not know what the fields
mean: `readings.py` does.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property

from gossamer.ops.common.errors import NO_CONTACT, NO_LISTENER, ErrorCause
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info

PRIMARY = "primary"
REPLICA = "replica"
SENTINEL = "sentinel"
NO_KEYSPACE = "keyspace_unreported"  # our own field, in the sample of a server whose INFO lacks that section
REFUSED_UNTIL = "monitor_refused_until"  # our own field: when the server accepted our login after refusing it
OWN_CLIENTS = "monitor_clients"  # our own field: the addresses of our latest connections, with spaces
OWN = "sampling_"  # prefix of the fields that count what the monitor's own requests add to a counter

# The states of a server.
ANSWERED = "answered"
SLOW = "slow"  # it accepts connections, but its answer has not arrived
MISADDRESSED = "misaddressed"  # it runs, but cannot be reached from here at the address that its system names
DEAD = "dead"  # nothing accepts connections at its address, and no other server is known to hear from it
UNKNOWN = "unknown"  # for example, it refuses our login, or was not asked yet
PATIENCE_S = 15.0  # for an answer of a server that has accepted the connection


def silent_state(cause: ErrorCause | None, sign_of_life: str) -> str:
    """The state of a server that has not answered."""
    if sign_of_life:
        return sign_of_life
    return DEAD if cause in NO_LISTENER or cause in NO_CONTACT else UNKNOWN


def number_of(text: str | None) -> float | None:
    """Parse a field as a number; None if it is missing, invalid or not finite, which could not be summed or shown."""
    try:
        number = math.nan if text is None else float(text)
    except ValueError:
        return None
    return number if math.isfinite(number) else None


@dataclass
class NodeSample:
    """One server. `fields`: the texts from INFO and CLUSTER INFO; empty if the server did not answer."""

    address: str
    system: str = ""  # the name of the target by which it was found, or its first address
    shard: int = 0  # its number in the system, from 1, which failovers do not change; 0 for Sentinels
    role: str = PRIMARY
    at: float = 0.0  # when it answered, in seconds since the epoch
    answer_ms: float = 0.0  # how long the answer took
    slots: list[tuple[int, int]] = field(default_factory=list)  # first and last slot of each range
    problem: str = ""  # why it did not answer, only for display: decide by `cause`
    fields: dict[str, str] = field(default_factory=dict)
    # Without an answer: SLOW, MISADDRESSED or UNKNOWN, if `cause` is not all that is known.
    sign_of_life: str = ""
    silent_s: float = 0.0  # for how long a SLOW server has not answered; with an answer, how late that was
    is_working: bool = False  # the doctor has seen this SLOW server compute, or answer another request
    cause: ErrorCause | None = None  # why it did not answer

    @property
    def state(self) -> str:
        return ANSWERED if self.fields else silent_state(self.cause, self.sign_of_life)

    @property
    def is_hung(self) -> bool:
        return self.state == SLOW and self.silent_s >= PATIENCE_S and not self.is_working

    @property
    def knows_no_other_node(self) -> bool:
        """As after CLUSTER RESET. It keeps its `shard` until the next discovery."""
        return self.number("cluster_known_nodes") == 1

    @property
    def is_acting_primary(self) -> bool:
        """Whether it has answered as the primary of its shard.

        INFO gives that role to every server that replicates no other. So it also gives it to a cluster node that was
        reset, and to a group's member that has not won an election.
        """
        if not self.fields or self.role != PRIMARY or (self.knows_no_other_node and not self.slots):
            return False
        return self.status.quorum.is_leading or not self.status.quorum.is_self_electing

    @cached_property
    def info(self) -> Info:
        return Info(self.fields, has_keyspace=bool(self.fields) and NO_KEYSPACE not in self.fields)

    @cached_property
    def status(self) -> ReplicationStatus:
        return ReplicationStatus(self.info)

    @cached_property
    def parsed(self) -> dict[str, object]:
        """The results of probes that have been read, by the probe's name."""
        return {}

    def number(self, name: str) -> float | None:
        text = self.fields.get(name)
        return None if text is None else number_of(text)

    def growth_since(self, before: NodeSample, name: str) -> float | None:
        now, earlier = self.number(name), before.number(name)
        return None if now is None or earlier is None else now - earlier


@dataclass
class SystemSample:
    """One system as a whole."""

    name: str
    kind: str  # "single", "replication", "sentinel" or "cluster"
    uncovered_slots: int = 0
    primary_name: str = ""  # by which Sentinels know it
    # For a cluster node that does not answer at the address that it announces: the seed at which it does.
    reached_at: dict[str, str] = field(default_factory=dict)
    # Those of them that hear no other node, with their bus ports.
    moved: dict[str, int] = field(default_factory=dict)
    seeds: list[str] = field(default_factory=list)  # the servers that the user has named; empty if unknown


@dataclass
class Sample:
    """All servers at one moment. `at` is in seconds since the epoch."""

    at: float
    systems: list[SystemSample] = field(default_factory=list)
    nodes: list[NodeSample] = field(default_factory=list)

    @cached_property
    def shards(self) -> dict[tuple[str, int], list[NodeSample]]:
        """The servers by system and shard number. It is cached, so the sample must be complete."""
        return by_shard(self.nodes)

    def primary_of(self, node: NodeSample) -> NodeSample | None:
        """The primary of a server's shard, if it answers."""
        shard = self.shards.get((node.system, node.shard), ())
        return next((each for each in shard if each.role == PRIMARY and each.fields), None)


def version_of(node: NodeSample) -> str:
    """The kind of the server, and its version."""
    fields = node.info
    if "gossamer_version" in fields:
        return f"Gossamer {fields['gossamer_version']}"
    if "valkey_version" in fields:
        return f"Valkey {fields['valkey_version']}"
    return f"Redis {fields.get('redis_version') or '?'}"


def by_shard(nodes: Iterable[NodeSample]) -> dict[tuple[str, int], list[NodeSample]]:
    """The servers by system and shard number."""
    shards: dict[tuple[str, int], list[NodeSample]] = {}
    for node in nodes:
        shards.setdefault((node.system, node.shard), []).append(node)
    return shards
