"""The decisions that keep a release's data and majority while its pods stop and start. No I/O.

Invariants: a server without data does not start as the primary while a peer has or may have data. A replica that may
lack writes is not promoted while the primary may still return with them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from gossamer.base.copies import Copy
from gossamer.ops.topology.successor import (
    Candidate,
    choose_successor,
)

WAITING: Final = "waiting"  # the pod has not started its server
RUNNING: Final = "running"
STOPPING: Final = "stopping"
FAILOVER_S: Final = 30.0  # a primary that has data gives the Sentinels this long to replace it
CAUGHT_UP_BYTES: Final = 16 << 20  # a replica applies this much within the pause of a handover
SENTINELS_S: Final = 60.0  # a new Sentinel waits this long for the others


@dataclass(frozen=True)
class Peer:
    """What a pod and its server report."""

    name: str
    phase: str = RUNNING
    has_files: bool = True  # its volume was not empty when the pod started
    role: str = ""  # master or slave; empty while the server is loading or does not answer
    copy: Copy = field(default_factory=lambda: Copy(0))
    is_in_sync: bool = False
    is_promotable: bool = False
    is_outdated: bool = False  # a primary that has found a replica with more data
    is_serving: bool = False  # a primary that accepts writes and replicas
    durability: str = ""  # async or quorum
    node: str = ""  # of Kubernetes
    is_config_rejected: bool = False

    def has_data(self) -> bool:
        return self.copy.keys > 0 or self.copy.offset > 1

    def is_far_behind(self, primary: Peer) -> bool:
        """A replica's link is up for all the minutes that it may need to catch up. Ask the primary first."""
        return primary.copy.offset - self.copy.offset > CAUGHT_UP_BYTES

    def candidate(self) -> Candidate:
        """Without its mark: under Sentinels, the pods set the priorities from this ranking."""
        return Candidate(self.copy)


Peers = Mapping[str, Peer | None]  # by name; None for one that does not answer


def majority_of(answers: Sequence[str], count: int) -> str:
    """The answer given by more than half of `count` voters; else empty."""
    return next((answer for answer, votes in Counter(answers).items() if 2 * votes > count), "")


def why_not_primary(has_files: bool, peers: Peers, waited_s: float) -> str:
    """Why a pod must not start yet although the Sentinels name it as the primary; empty if it may start."""
    answering = [peer for peer in peers.values() if peer is not None]
    for peer in answering:
        if peer.role == "master" and (peer.has_data() or waited_s < FAILOVER_S):
            return f"{peer.name} runs as a primary"
    if has_files:
        candidates = [peer.name for peer in answering if peer.is_promotable and peer.has_data()]
        if candidates and waited_s < FAILOVER_S:
            return f"the Sentinels may be promoting {' or '.join(candidates)}"
        return ""
    for name, other in peers.items():
        if other is not None and other.role and other.has_data():
            return f"this volume is empty and {name} has data: the Sentinels must promote a replica"
    for name, other in peers.items():
        if other is None or (not other.role and (other.has_files or other.phase != WAITING)):
            return f"this volume is empty, and {name} has not reported whether it has data"
    return ""


def may_replace_primary(me: Peer, primary: Peer | None, others: Peers, is_overdue: bool) -> bool:
    """Whether a replica that is not in sync may be promoted.

    `is_overdue`: the primary has not served for longer than the setting `primaryGraceSeconds`.
    """
    has_lost_data = primary is not None and (
        primary.is_outdated or (primary.phase == WAITING and not primary.has_files)
    )
    if not has_lost_data and (primary is not None or not is_overdue):
        return False
    if not is_overdue and any(peer is None or not peer.role for peer in others.values()):
        return False
    rivals = [peer for peer in others.values() if peer is not None and peer.role == "slave"]
    return me.has_data() and choose_successor([me, *rivals], Peer.candidate).best is me


def should_delay_stop(me: Peer, others: Peers) -> bool:
    """Whether a group needs this member for its majority until another one, which is on its way back, is in sync."""

    def counts(peer: Peer) -> bool:
        return peer.is_in_sync or peer.role == "master"

    answering = [peer for peer in others.values() if peer is not None]
    if not counts(me) or any(peer.phase == STOPPING for peer in answering):
        return False
    return 2 * sum(map(counts, answering)) <= len(others) + 1 < 2 * len(answering)


def first_primary(
    known: Sequence[tuple[int, str]], servers: Peers, sentinels: Peers, waited_s: float
) -> tuple[int, str] | None:
    """The configuration epoch and the primary for a Sentinel that has no saved state; None if it must wait.

    `known` has the epoch and primary of each running Sentinel. `servers` begins with the first pod.
    """
    if known:
        return max(known)
    primaries = [peer for peer in servers.values() if peer is not None and peer.role == "master"]
    if primaries:
        return 0, choose_successor(primaries, Peer.candidate).best.name
    if waited_s < SENTINELS_S and any(peer is None or peer.has_files for peer in sentinels.values()):
        return None
    return 0, next(iter(servers))
