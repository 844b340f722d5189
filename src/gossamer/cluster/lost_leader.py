"""Failover of a primary with `durability quorum` that the cluster can reach, but most of its own shard cannot.

Such a shard is a Raft group, and the primary is its leader (docs/design/quorum.md). Without a majority the leader
refuses commands, yet it is never flagged FAIL. So the members tell each other that they have lost it (HAS_LOST_LEADER).
Once they are a majority of the group, one of them requests votes as in CLUSTER FAILOVER FORCE. The group's own election
keeps every acknowledged write. A minority does nothing: the primary may be serving without it.
"""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.cluster import gossip
from gossamer.cluster.core import Core
from gossamer.cluster.wire import PONG


def notify_members(core: Core) -> None:
    """At every tick: send the other replicas a heartbeat while the leader is lost, and one when it is back."""
    was_lost: bool = core.has_lost_leader
    core.has_lost_leader = core.group.has_lost_leader()
    primary = core.state.myself.primary
    if primary is None or primary.is_failed() or not (was_lost or core.has_lost_leader):
        return
    for replica in primary.replicas:
        if replica is not core.state.myself and replica.link is not None:
            gossip.send_heartbeat(core, replica.link, PONG)


def is_confirmed(core: Core) -> bool:
    """Whether this node and the replicas that it can reach are a majority, and have all lost the leader."""
    myself = core.state.myself
    primary = myself.primary
    if not core.has_lost_leader or primary is None:
        return False
    recent_ms: i64 = core.now_ms - core.state.settings.node_timeout_ms
    others = [
        each for each in primary.replicas if each.has_lost_leader and each.data_received_ms >= recent_ms
    ]
    return core.group.is_majority([myself, *others])
