"""Waits until a failover can no longer undo what a tool has written.

A primary that is cut off from its replicas acknowledges writes until it is replaced, and until then nothing else shows
that they will be lost. The offsets in INFO decide, because WAIT covers only one connection, and counts stream readers.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import Shard
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.router import RouterLink, SystemRouter
from gossamer.ops.data.shards import data_shards
from gossamer.ops.topology.failover_check import POLL_S, FailoverInProgress

WAIT_MS: Final = 200
GOSSIP_S: Final = 3.0  # a primary that was frozen or cut off learns of its successor within this time


def await_replicas(router: SystemRouter, limit_s: float = 0.0) -> None:
    """Wait until one replica of each primary has its writes so far. The caller then checks for a failover.

    Raises FailoverInProgress if a primary's replicas stay connected, but silent for `limit_s`.
    Its default is the time that a failover may take.
    """
    limit_s = limit_s or router.wait_limit_s
    for shard in data_shards(router.system):
        link = router.link(shard.primary.address)
        for _ in attempts(limit_s, POLL_S) if shard.replicas else ():
            try:
                await_replica(link, shard, limit_s)
                break
            except (Unreachable, Refused):  # the caller's check reports a primary that stays away
                router.refresh()
                if link.address not in router.addresses:
                    break


def await_replica(link: RouterLink, shard: Shard, limit_s: float) -> None:
    first = status = ReplicationStatus(info_of(link, "replication"))
    if (goal := first.known_offset) is None or first.quorum.state:
        return
    expects_replica = any(node.node_id and not node.is_failing() for node in shard.replicas)
    reached: int | None = -1
    count, changed_s = 1, runtime.monotonic()
    while status.is_primary and status.replication_id == first.replication_id:
        if (offset := acknowledged_offset(status)) != reached:
            reached, changed_s = offset, runtime.monotonic()
        waited_s = runtime.monotonic() - changed_s
        if offset is None:
            if (
                not (expects_replica and status.connected_replicas == status.stream_readers)
                or waited_s > GOSSIP_S
            ):
                return
        elif offset >= goal:
            return
        elif waited_s > limit_s:
            raise FailoverInProgress(f"no replica of {link.address} confirms its writes")
        try:
            link.call("WAIT", count, min(1 + int(waited_s * 1000), WAIT_MS))
        except Refused:  # only a short cut: replicas also acknowledge every second
            runtime.sleep(POLL_S / 4)
        status = ReplicationStatus(info_of(link, "replication"))
        count = status.connected_replicas + 1  # so that WAIT asks them, whatever this connection has written


def acknowledged_offset(primary: ReplicationStatus) -> int | None:
    """The highest of its online replicas."""
    offsets = [each.number("offset") for each in primary.entries.values() if each.get("state") == "online"]
    return max((each for each in offsets if each is not None), default=None)
