"""Queries the other pods of a Helm release: their status over HTTP, and their servers and Sentinels over RESP."""

from __future__ import annotations

import http.client
import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common.client import Refused, Reply, Unreachable, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.credentials import Credentials
from gossamer.ops.kubernetes.decisions import WAITING, Peer, majority_of
from gossamer.ops.kubernetes.peer_sockets import open_socket
from gossamer.ops.kubernetes.release import CONNECT_S, connect
from gossamer.ops.kubernetes.status import REPORTED

STATUS_MAX_BYTES: Final = 4096


def with_status(peer: Peer, status: ReplicationStatus) -> Peer:
    """The peer, with the role, key count and replication state from its server's INFO."""
    if status.is_loading:
        return peer
    votes = status.quorum.is_member and not status.recovery
    return replace(
        peer,
        role=status.info["role"],
        copy=status.copy,
        is_in_sync=status.is_in_sync and (votes or not status.quorum.state),
        is_promotable=status.is_replica and status.priority > 0,
        is_outdated=status.guard == "outdated",
        is_serving=status.is_primary and not status.guard_refuses_writes,
        durability="quorum" if status.quorum.state else "async",
    )


@dataclass(frozen=True)
class SentinelView:
    """What one Sentinel knows. The dictionaries have the flags of each instance, by host name."""

    address: Address
    primary: str
    epoch: int
    flags: frozenset[str]
    replicas: dict[str, frozenset[str]]
    sentinels: dict[str, frozenset[str]]
    is_in_tilt: bool = False  # it has paused failovers, after a jump of its clock or a stall

    def is_primary_up(self) -> bool:
        return self.flags == {"master"}

    def is_failing_over(self) -> bool:
        return "failover_in_progress" in self.flags

    def reaches(self, name: str) -> bool:
        if name == self.primary:
            return self.is_primary_up()
        flags = (self.replicas | self.sentinels).get(name)
        return flags is not None and flags.isdisjoint(("s_down", "disconnected"))


def flags_in(entry: dict[str, Reply]) -> frozenset[str]:
    return frozenset(text_of(entry.get("flags", b"")).split(","))


def flags_by_host(reply: Reply) -> dict[str, frozenset[str]]:
    return {text_of(entry.get("ip")): flags_in(entry) for entry in map(pairs, as_list(reply))}


class Observer:
    """Queries a pod's peers. The result is None if a peer does not answer, or another pod answers at its name."""

    def __init__(self, credentials: Credentials) -> None:
        self.credentials = credentials
        self.release = credentials.release

    def pod(self, address: Address) -> Peer | None:
        connection = http.client.HTTPConnection(address.host, self.release.status_port, timeout=CONNECT_S)
        try:
            connection.sock = open_socket(address.host, self.release.status_port, CONNECT_S)
            connection.request("GET", "/status")
            status = json.loads(connection.getresponse().read(STATUS_MAX_BYTES))
            if status["name"] != (address.hostname or address.host):
                return None
            return Peer(**{key: status[key] for key in REPORTED if key in status})  # 0.3.0 reports fewer
        except ConnectionRefusedError:  # a pod from the manifests of Gossamer 0.2.0 has no status port
            return Peer("")
        except OSError, http.client.HTTPException, ValueError, KeyError, TypeError:
            return None
        finally:
            connection.close()

    def server(self, address: Address) -> Peer | None:
        peer = self.pod(address)
        if peer is None or peer.phase == WAITING:
            return peer
        try:
            with connect(address, self.credentials.access()) as connection:
                status = status_of(connection)
        except Unreachable, Refused:
            return peer if peer.name else None
        return with_status(replace(peer, name=address.hostname or address.host), status)

    def servers(self, addresses: Sequence[Address]) -> dict[str, Peer | None]:
        return dict(zip([a.host for a in addresses], in_parallel(self.server, addresses), strict=True))

    def pods(self, addresses: Sequence[Address]) -> dict[str, Peer | None]:
        return dict(zip([a.host for a in addresses], in_parallel(self.pod, addresses), strict=True))

    def sentinel(self, address: Address) -> SentinelView | None:
        group = self.release.group()
        try:
            with connect(address, self.credentials.access()) as connection:
                entry = pairs(connection.call("SENTINEL", "MASTER", group))
                current = as_list(connection.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", group))
                replicas = flags_by_host(connection.call("SENTINEL", "REPLICAS", group))
                sentinels = flags_by_host(connection.call("SENTINEL", "SENTINELS", group))
                is_in_tilt = info_of(connection, "sentinel")["sentinel_tilt"] == "1"
        except Unreachable, Refused:
            return None
        epoch = int(text_of(entry["config-epoch"]))
        return SentinelView(
            address, text_of(current[0]), epoch, flags_in(entry), replicas, sentinels, is_in_tilt
        )

    def sentinels(self) -> list[SentinelView]:
        return [view for view in in_parallel(self.sentinel, self.release.sentinel_addresses()) if view]

    def primary_in(self, views: Sequence[SentinelView]) -> str:
        """The server that a majority of all Sentinels names, unless one of them knows of a later failover."""
        newest = max((view.epoch for view in views), default=0)
        answers = [view.primary for view in views if view.epoch == newest]
        return majority_of(answers, self.release.number("sentinels"))
