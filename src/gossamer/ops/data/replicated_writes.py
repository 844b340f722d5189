"""Waits until a failover can no longer undo what a tool has written.

A primary that is cut off from its replicas acknowledges writes until it is replaced, and until then nothing else shows
that they will be lost. The offsets in INFO decide, because WAIT covers only one connection, and counts stream readers.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable, unless_denied
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import Shard
from gossamer.ops.common.inquiries import ServerInfo, info_of, lacks_right
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.data.shards import data_shards
from gossamer.ops.topology.failover_check import POLL_S, FailoverCheck, FailoverInProgress

WAIT_MS: Final = 200
DETECTION_S: Final = 35.0  # by default, Cluster and Sentinel replace a silent primary within this time
GOSSIP_S: Final = 3.0  # a primary that was frozen or cut off learns of its successor within this time


def await_replicas(router: SystemRouter, limit_s: float = 0.0) -> None:
    """Wait until one replica of each primary has its writes so far. The caller then checks for a failover.

    Raises FailoverInProgress if a primary's replicas are silent or cut off for `limit_s`, whose default is the time
    that a failover may take. Warns, once for each primary, if its replicas are down or still synchronizing.
    """
    limit_s = limit_s or router.wait_limit_s
    for shard in data_shards(router.system):
        link = router.link(shard.primary.address)
        # Just after a failover, other cluster nodes do not list the former primary as a replica yet.
        for _ in attempts(limit_s, POLL_S) if shard.replicas or router.is_cluster() else ():
            try:
                with unless_denied():
                    await_replica(link, shard, router.failover_check, limit_s)
                break
            except Unreachable, Refused:  # the caller's check reports a primary that stays away
                router.refresh()
                if link.address not in router.addresses:
                    break


def await_replica(primary: ServerInfo, shard: Shard, check: FailoverCheck, limit_s: float) -> None:
    """`await_replicas` for one shard. Also raises Unreachable and Refused."""
    address = shard.primary.address
    first = status = ReplicationStatus(info_of(primary, "replication"))
    if (goal := first.known_offset) is None or first.quorum.state:
        return
    reached: int | None = -1
    count, changed_s = 1, runtime.monotonic()
    while status.is_primary and status.replication_id == first.replication_id:
        if (offset := acknowledged_offset(status)) != reached:
            reached, changed_s = offset, runtime.monotonic()
        waited_s = runtime.monotonic() - changed_s
        if offset is not None and offset >= goal:
            return
        if offset is None and not may_be_cut_off(status, shard, check, waited_s):
            if shard.replicas and address not in check.unreplicated:
                check.unreplicated.add(address)
                print_error(
                    f"warning: no replica of {address} is online, so a failover would lose the changes"
                )
            return
        if waited_s > limit_s:
            raise FailoverInProgress(f"no replica of {address} confirms its writes")
        pause_ms, asked_s = min(1 + int(waited_s * 1000), WAIT_MS), runtime.monotonic()
        request_acknowledgements(primary, check, count, pause_ms)
        runtime.sleep(max(asked_s + pause_ms / 1000 - runtime.monotonic(), 0.0))
        status = ReplicationStatus(info_of(primary, "replication"))
        count = status.connected_replicas + 1  # so that WAIT asks them, whatever this connection has written


def request_acknowledgements(primary: ServerInfo, check: FailoverCheck, count: int, timeout_ms: int) -> None:
    """Only saves time, as replicas also acknowledge every second. So it must not cause alerts about denied commands."""
    connection = primary.open()
    address = connection.address
    if address not in check.allows_wait:
        check.allows_wait[address] = not lacks_right(connection, "WAIT", count, timeout_ms)
    if check.allows_wait[address]:
        try:
            primary.call("WAIT", count, timeout_ms)
        except Refused as error:
            check.allows_wait[address] = not error.is_denial()


def may_be_cut_off(primary: ReplicationStatus, shard: Shard, check: FailoverCheck, waited_s: float) -> bool:
    """Whether a primary without an online replica may be about to be replaced."""
    if primary.connected_replicas > primary.stream_readers or not (check.sentinels or shard.primary.node_id):
        return False
    for node in shard.replicas:
        if fields := check.ask(node.address, lambda replica: info_of(replica, "replication")):
            theirs = ReplicationStatus(fields)
            if theirs.is_primary and check.sentinels:
                return False  # the caller's check learns of it from them
            has_just_left = 0 <= (theirs.unlinked_s or 0) < DETECTION_S  # or it is promoted already
            # A cluster primary that has restarted has a new ID, and may still yield to a former replica.
            is_former = bool(node.node_id) and theirs.is_link_down and (theirs.known_offset or 0) > 1
            if has_just_left and (is_former or primary.replication_id in theirs.history_ids):
                return True
        elif node.node_id and not node.is_failing() and waited_s <= GOSSIP_S:
            return True
    return False


def acknowledged_offset(primary: ReplicationStatus) -> int | None:
    """The highest of its online replicas."""
    offsets = [each.number("offset") for each in primary.entries.values() if each.get("state") == "online"]
    return max((each for each in offsets if each is not None), default=None)
