"""Finds the addresses of a system at which an unrelated server answers, as with a stale DNS record or behind NAT.

The tests are those of `open_system`: no common replication ID, or no knowledge of the cluster node's ID. A member
that has restarted empty fails them too, so another server must also still hear the member at that address.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.discovery import DiscoveredNode, is_unrelated, parse_nodes
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.targets import Address
from gossamer.ops.sampling.signs_of_life import heard_on_bus


def unrelated_in_replication(
    statuses: Mapping[Address, ReplicationStatus], earlier: Sequence[Address]
) -> list[Address]:
    """The addresses at which a server answers that is no part of this primary's and replicas' system.

    If two servers contradict each other, the first is believed. Those found `earlier` stay until they join.
    """
    ours = [status for address, status in statuses.items() if address not in earlier]
    found = [
        address
        for address in earlier
        if all(statuses[address].history_ids.isdisjoint(each.history_ids) for each in ours)
    ]
    for viewer, view in statuses.items():
        if viewer not in found:
            found += [
                address
                for address, status in statuses.items()
                if address != viewer and expects_another(view, address, status)
            ]
    return found


def expects_another(view: ReplicationStatus, address: Address, status: ReplicationStatus) -> bool:
    """Whether the server that `view` knows at an address is not the one that has answered there with `status`."""
    if not status.history_ids or status.history_ids & view.history_ids or status.is_loading:
        return False
    if view.quorum.is_self_electing and not status.quorum.state:
        if any(each.parsed_address() == address for each in view.quorum.members):
            return True  # even an empty member has `durability quorum`
    if view.hears_from(address) and is_unrelated(status, view):
        silent_s = view.entries[address].number("lag")
    elif view.primary == address and view.is_linked and is_unrelated(view, status):
        silent_s = view.info.number("master_last_io_seconds_ago")
    else:
        return False
    # The link to a host that has restarted stays open for a while. Both numbers are rounded.
    return silent_s is not None and silent_s + 1 < (status.info.number("uptime_in_seconds") or 0)


def is_heard_on_bus(node: DiscoveredNode, views: Sequence[tuple[str, float]]) -> bool:
    """Whether a node answers the pings of another one.

    `views` are replies to CLUSTER NODES, each with its server's time in milliseconds.
    """
    for text, now_ms in views:
        lines = "\n".join(line for line in text.split("\n") if line.startswith(node.node_id))
        with suppress(Unreachable):  # an invalid reply is no evidence
            if heard_on_bus(parse_nodes(lines, node.address), now_ms):
                return True
    return False
