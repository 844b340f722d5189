"""Chooses the replica that replaces a primary, for every tool, pod and remedy. No I/O.

A replica is *marked* if it has `replica-priority 0` or `cluster-replica-no-failover yes`, or has not got its first data
yet. Invariant: a marked replica is never chosen without an objection, and is never passed over if that would lose
writes which only it has. The user then decides, by naming a replica.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import CONTINUES, Copy, relation
from gossamer.ops.common.replication import ReplicationStatus, copy_rank

NO_PRIORITY: Final = "has replica-priority 0"
UNSYNCHRONIZED: Final = "is empty and has not synchronized"
NO_FAILOVER: Final = "has cluster-replica-no-failover yes"
NO_MEMBER: Final = "is not a member of the shard's quorum, so it may lack acknowledged writes"


@dataclass(frozen=True)
class Candidate:
    """What counts about a replica. The texts continue a sentence that begins with its name."""

    copy: Copy
    mark: str = ""
    damage: str = ""
    is_linked: bool = False
    has_rejected_writes: bool = False
    is_member: bool = False  # of a quorum; once it is promoted, it fetches the writes that it lacks
    log_position: tuple[int, int] = (0, 0)
    has_slow_disk: bool = False  # only members of a group report these two
    priority: int = 0


@dataclass(frozen=True)
class Choice[T]:
    best: T
    objection: str  # if there is one, nothing may be promoted unless the user names it
    rejections: list[tuple[T, str]]  # the other replicas, each with the reason


def mark_of(status: ReplicationStatus, refuses_failover: bool = False) -> str:
    """`refuses_failover` is the flag `nofailover` of a cluster node."""
    if refuses_failover:
        return NO_FAILOVER
    info = status.info
    if status.priority_once_synced is not None and not status.sync_error:
        return UNSYNCHRONIZED
    # Gossamer also reports priority 0 by itself for a damaged replica, and up to 0.8.0 for an empty one with the guard.
    is_new = status.is_link_down and info.known_key_count() == 0 and (status.known_offset or 0) <= 1
    if info.get("slave_priority") != "0" or status.divergence or (is_new and "gossamer_version" in info):
        return ""
    return f"could not load its primary's data ({status.sync_error})" if status.sync_error else NO_PRIORITY


def damage_of(status: ReplicationStatus) -> str:
    reason = status.divergence
    return reason and f"has diverged from its primary and needs a full resynchronization: {reason}"


def candidate_of(status: ReplicationStatus, refuses_failover: bool = False) -> Candidate:
    """Raises Unreported."""
    return Candidate(
        status.copy,
        mark_of(status, refuses_failover),
        damage_of(status),
        status.is_linked,
        bool(status.rejected_writes),
        status.quorum.is_member,
        status.quorum.position,
        status.quorum.has_slow_disk,
        status.quorum.priority,
    )


def choose_successor[T](
    replicas: Iterable[T],
    describe: Callable[[T], Candidate],
    is_handover: bool = False,
    needs_member: bool = False,
) -> Choice[T]:
    """Choose among one or more replicas; of equals, the first.

    `is_handover`: the primary runs, and sends its successor every write first. `needs_member`: the shard has a quorum.
    """
    nodes = list(replicas)
    candidates = [describe(node) for node in nodes]
    obstacles = [
        NO_MEMBER if needs_member and not each.is_member else each.damage or each.mark for each in candidates
    ]
    ranks = [rank_of(each, candidates, is_handover) for each in candidates]
    order = sorted(range(len(nodes)), key=lambda index: list(ranks[index].values()), reverse=True)
    first = order[0]
    best = next((index for index in order if not obstacles[index]), first)
    objection = obstacles[best]
    if not is_handover and candidates[first].mark and lacks_writes(candidates[best], candidates[first]):
        best, objection = first, f"{obstacles[first]}, but also writes that the unmarked replicas lack"

    def rejection(index: int) -> str:
        deficits = (text for text, value in ranks[index].items() if value < ranks[best][text])
        return obstacles[index] or next(deficits, "is no better")

    return Choice(nodes[best], objection, [(nodes[i], rejection(i)) for i in order if i != best])


def rank_of(candidate: Candidate, candidates: Sequence[Candidate], is_handover: bool) -> dict[str, int]:
    """The criteria, most important first. Each is named by what a lower value means."""
    is_complete, offset, keys = copy_rank(candidate.copy, [each.copy for each in candidates])
    catches_up = is_handover and candidate.is_linked
    compares_priorities = catches_up and all(each.priority or each.mark for each in candidates)
    return {
        NO_MEMBER: candidate.is_member,
        "lacks most of the keys": is_complete or catches_up or candidate.is_member,
        "has diverged": not candidate.damage,
        "has no link to its primary": catches_up,
        "has rejected writes of its primary": catches_up and not candidate.has_rejected_writes,
        "has a slow disk": catches_up and not candidate.has_slow_disk,
        "has a higher replica-priority": -candidate.priority if compares_priorities else 0,
        "has the log of an earlier term": candidate.log_position[0],
        "has a shorter log": candidate.log_position[1],
        "has received fewer writes": offset,
        "has fewer keys": keys,
    }


def lacks_writes(candidate: Candidate, other: Candidate) -> bool:
    """Whether promoting the candidate may lose writes that the other one has."""
    if candidate is other or candidate.is_member or not (candidate.copy.keys or other.copy.keys):
        return False
    return relation(candidate.copy, other.copy) != CONTINUES
