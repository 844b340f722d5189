"""What other servers know of one that does not answer the monitor at its address."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.errors import NO_LISTENER, ErrorCause
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.targets import Address
from gossamer.ops.sampling.cluster_views import PENDING_MIN_S
from gossamer.ops.sampling.samples import MISADDRESSED, UNKNOWN

PING_PERIOD_S: Final = 10  # the default of repl-ping-replica-period
CLOSING_S: Final = 0.9  # after this time, its peers have noticed that a process has ended


def heard_on_bus(view: Iterable[DiscoveredNode], now_ms: float) -> dict[str, int]:
    """The IDs of the nodes that answer the viewer's pings, each with the time of its last answer."""
    return {
        node.node_id: node.last_received_ms
        for node in view
        if node.is_connected
        and node.last_received_ms
        and not node.is_failing()
        and "myself" not in node.flags
        if not node.ping_sent_ms or now_ms - node.ping_sent_ms < PENDING_MIN_S * 1000
    }


def heard_by_replicas(statuses: Iterable[ReplicationStatus]) -> dict[Address, int]:
    """The primaries to which a replica has a link, each with the offset that it has sent."""
    heard: dict[Address, int] = {}
    for each in statuses:
        if (
            each.primary
            and each.is_linked
            and (each.info.number("master_last_io_seconds_ago") or 0) <= PING_PERIOD_S
        ):
            heard[each.primary] = max(heard.get(each.primary, 0), each.known_offset or 0)
    return heard


class Witnesses:
    """A process that ends closes its links. Those of a host that fails stay open, so then only new traffic counts."""

    def __init__(self) -> None:
        self.first: dict[Address, tuple[float, int]] = {}  # since it is silent: our time, and its progress

    def judge(
        self, causes: Mapping[Address, ErrorCause | None], heard: Mapping[Address, int], now: float
    ) -> dict[Address, str]:
        """The state of each silent server that is `heard`, with a number that grows whenever it sends."""
        self.first = {each: self.first.get(each, (now, heard[each])) for each in causes if each in heard}
        states = {}
        for address, (since, progress) in self.first.items():
            is_alive = causes[address] in NO_LISTENER or heard[address] > progress
            states[address] = MISADDRESSED if is_alive and now - since >= CLOSING_S else UNKNOWN
        return states
