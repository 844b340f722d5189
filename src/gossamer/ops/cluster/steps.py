"""The inputs and results of the decisions of `gossamer cluster join` (joining.py, placement.py).

The agent (agent.py) is the process of that command: it collects the `State` and carries out each `Step`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from gossamer.base.copies import Copy
from gossamer.ops.cluster.plan import Move
from gossamer.ops.cluster.view import Member
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.successor import (
    Candidate,
    candidate_of,
)


@dataclass(frozen=True)
class DesiredLayout:
    """What the user asked for."""

    shards: int
    replicas: int
    scales_in: bool = False
    grace_s: float = 300.0

    def nodes(self) -> int:
        return self.shards * (1 + self.replicas)


@dataclass
class State:
    """Everything that is known about the nodes at one moment."""

    members: Sequence[Member]  # the nodes that answer
    node_ids: dict[Address, str] = field(default_factory=dict)  # address that answers -> id of its node
    is_translated: bool = False  # the nodes use addresses that the agent cannot reach (NAT)
    silent: Sequence[Address] = ()  # in DNS, but not answering yet
    with_keys: frozenset[str] = frozenset()  # ids of nodes that know no other node, but have keys
    has_seen_cluster: bool = False  # a cluster has been seen before
    has_unfinished_job: bool = False  # the journal has slot moves
    is_balancing: bool = False  # the agent's last step moved slots
    misaddressed: frozenset[str] = frozenset()  # ids of replicas that use an old address of their primary
    syncing: frozenset[str] = frozenset()  # ids of replicas without a working link to their primary
    is_stable: bool = False  # no role or machine has changed lately, so no drain is under way
    is_settled: bool = False  # the same for a shorter time: a pod that has stepped down to stop is gone
    has_replaced_target: bool = False  # a move must stay open until that node returns or is forgotten
    absent_s: dict[str, float] = field(default_factory=dict)  # id of a node -> how long it has not answered
    statuses: dict[str, ReplicationStatus] = field(default_factory=dict)  # by node id
    copies: dict[str, Copy] = field(default_factory=dict)  # what each of `syncing` has of its shard's data
    quorums: dict[str, QuorumStatus] = field(default_factory=dict)  # id of a node -> its quorum status
    pods: int | None = None  # how many pods the StatefulSet has, if the agent can ask Kubernetes
    open_s: dict[int, float] = field(default_factory=dict)  # open slot -> how long it has been open

    def candidate(self, replica: Member) -> Candidate:
        if (status := self.statuses.get(replica.node_id)) is None:
            return Candidate(Copy(0))
        candidate = candidate_of(status, replica.refuses_failover)
        return replace(candidate, copy=self.copies.get(replica.node_id, candidate.copy))


@dataclass(frozen=True)
class Step:
    """One action of the agent. `why` describes it for the log."""

    why: str


@dataclass(frozen=True)
class Wait(Step):
    """Nothing can be done now. Perhaps a person has to act first."""

    is_for_links: bool = False  # the agent waits for the nodes' cluster bus links
    needs_operator: bool = False  # and until then, the agent has no cluster to look after


@dataclass(frozen=True)
class Meet(Step):
    """Introduce pairs of nodes, given by ids: the first node gets the address of the second."""

    pairs: tuple[tuple[str, str], ...] = ()
    is_new_cluster: bool = False


@dataclass(frozen=True)
class Assign(Step):
    """Assign slots that no node has."""

    slots: dict[str, list[int]] = field(default_factory=dict)  # the new slots, by node id


@dataclass(frozen=True)
class Migrate(Step):
    """Move slots with their keys. An unfinished job is resumed instead."""

    moves: tuple[Move, ...] = ()


@dataclass(frozen=True)
class Attach(Step):
    """Make a node the replica of a primary, both given by id."""

    replica: str = ""
    primary: str = ""


@dataclass(frozen=True)
class Release(Step):
    """Make a node without slots an empty primary that belongs to no shard."""

    replica: str = ""


@dataclass(frozen=True)
class Forget(Step):
    """Make all nodes forget a dead node."""

    node_id: str = ""


@dataclass(frozen=True)
class RemoveMember(Step):
    """Remove a member from the quorum group of a primary, both given by id."""

    primary: str = ""
    member_id: str = ""


@dataclass(frozen=True)
class Promote(Step):
    """Fail over to a replica."""

    replica: str = ""


@dataclass(frozen=True)
class PromoteReplica(Step):
    """Promote the replica of a primary that will never return.

    Without a majority of the primaries, no election is possible.
    """

    replica: str = ""
    has_majority: bool = True
