"""The requests that make a server a primary. `tests/test_layers.py` forbids them outside this package.

Must not know which replica is the best (`successor.py`), or what the user has agreed to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Literal

from gossamer.ops.common.inquiries import ServerInfo
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.waiting import wait_for

MANUAL_FAILOVER_S: Final = 6.0  # cluster nodes give up a manual failover after 5 s


def promote_in_cluster(replica: ServerInfo, mode: Literal["", "FORCE", "TAKEOVER"] = "") -> None:
    """Begin one attempt; `ops/cluster/takeover.py` repeats it until all nodes agree. Raises Refused.

    By default, the primary pauses writes until the replica has them all, and the other primaries vote. FORCE does
    without the primary. TAKEOVER also does without the votes, and is complete when this returns.
    """
    replica.call("CLUSTER", "FAILOVER", *([mode] if mode else []))


def pause_until_replicated(
    primary: ServerInfo, replica_offsets: Callable[[], Iterable[int]], pause_s: float, limit_s: float
) -> bool:
    """Pause writes. Returns whether the replicas have them all within `limit_s`."""
    primary.call("CLIENT", "PAUSE", int(1000 * pause_s), "WRITE")

    def have_all() -> bool:
        end = status_of(primary, "replication").offset
        return all(offset >= end for offset in replica_offsets())

    return wait_for(have_all, limit_s)
