"""What a primary and its replicas show of their last failover, for a run that lacks the journal of that failover."""

from __future__ import annotations

from gossamer.ops.common.client import text_of, unless_denied
from gossamer.ops.common.inquiries import ServerInfo, info_of
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem
from gossamer.ops.topology.identity import was_replica


def has_sentinels(server: ServerInfo) -> bool:
    """Whether a Sentinel is connected. Raises Refused."""
    return " name=sentinel-" in text_of(server.call("CLIENT", "LIST"))


def is_watched(server: ServerInfo) -> bool:
    """Whether a Sentinel is known to be connected; False if the server does not tell."""
    with unless_denied():
        return has_sentinels(server)
    return False


def has_run_failover(server: ServerInfo) -> bool:
    return bool((info_of(server, "commandstats").calls() or {}).get("failover"))


def may_have_handed_over(replica: ServerInfo, status: ReplicationStatus) -> bool:
    """Whether a replica may be the former primary of servers that do not reconfigure themselves."""
    if status.quorum.is_self_electing or status.info.get("cluster_enabled") == "1":
        return False
    return bool(status.replicas) or has_run_failover(replica)


def has_been_promoted(primary: InspectedServer) -> bool:
    return was_replica(primary.info("default"))


def replicas_of(opened: OpenSystem, server: InspectedServer) -> list[InspectedServer]:
    return [each for each in opened.servers if each.node.primary == str(server.address)]


def left_by_handover(opened: OpenSystem, primary: InspectedServer) -> list[InspectedServer]:
    """The replicas from before the last handover that follow the former primary. A complete run leaves it none."""
    return [
        replica
        for former in replicas_of(opened, primary)
        for replica in replicas_of(opened, former)
        if (history := status_of(replica, "replication").promoted_from)
        and history == status_of(primary, "replication").promoted_from
        and has_run_failover(former)
    ]
