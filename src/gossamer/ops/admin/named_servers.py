"""Adds the servers that the user has named and discovery has missed: no server lists a replica that has no link."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import ExitStack

from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import Connect, DiscoveredNode
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, address_named
from gossamer.ops.common.targets import Access, Address


def follows(status: ReplicationStatus, primary: Address | None) -> bool:
    return bool(status.primary and primary and address_named(status.primary, [primary]))


def add_named(
    connect: Connect,
    access: Access,
    opened: OpenSystem,
    addresses: Iterable[Address],
    was_related: Callable[[ReplicationStatus], bool] = lambda _: False,
) -> list[Address]:
    """Add those that replication connects with the system, now or in its history. Returns those that do not answer.

    `was_related` recognizes the servers that an earlier run has found in one system.
    """
    silent = []
    for address in dict.fromkeys(addresses):
        if address_named(
            address, [node.address for node, _ in opened.absent if not opened.is_unrelated(node)]
        ):
            silent.append(address)
        elif opened.find(address) is None:
            known = {server.address: status_of(server) for server in opened.servers}
            try:
                with ExitStack() as unless_added:
                    connection = unless_added.enter_context(connect(address, access))
                    status = status_of(connection)
                    if is_missing(address, status, known, was_related):
                        role = (
                            "primary" if status.is_primary and not status.quorum.is_unavailable else "replica"
                        )
                        above = next((str(each) for each in known if follows(status, each)), "")
                        opened.servers.append(
                            InspectedServer(DiscoveredNode(address, role, primary=above), connection)
                        )
                        unless_added.pop_all()
            except Unreachable, Refused:
                silent.append(address)
    return silent


def is_missing(
    address: Address,
    status: ReplicationStatus,
    known: dict[Address, ReplicationStatus],
    was_related: Callable[[ReplicationStatus], bool],
) -> bool:
    if (status.info.run_id or not status.is_link_down) and any(
        each.info.run_id == status.info.run_id for each in known.values()
    ):
        return False  # it is known under another address
    return any(
        follows(status, at)
        or follows(status, other.primary)
        or follows(other, address)
        or status.history_ids & other.history_ids
        or (was_related(status) and was_related(other))
        for at, other in known.items()
    )
