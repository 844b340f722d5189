"""`gossamer doctor`: finds twins, two running cluster nodes or Sentinels with one ID.

Redis's protocols take a copy for its original at a new address, so the others list the ID now at one address and now at
the other. An ID that was seen at several addresses counts only if different processes answer there with it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable, address_in, pairs, text_of
from gossamer.ops.common.discovery import Connect, as_list, parse_nodes
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.system_nodes import ConnectedServer
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.diagnosis.evidence import Twins
from gossamer.ops.sampling.monitor import Monitor

WITNESSES: Final = 5  # the servers of a system whose views are read repeatedly
CLUSTER_NODE: Final = "cluster node"
SENTINEL: Final = "Sentinel"


class TwinSearch:
    """Call `look` at several moments, then `confirmed_twins`."""

    def __init__(self, monitor: Monitor, connect: Connect) -> None:
        self.monitor = monitor
        self.connect = connect
        self.seen: dict[tuple[str, str], dict[Address, Access]] = {}  # by kind and ID
        self.has_asked_seeds = False

    def look(self) -> None:
        """Note the addresses at which each ID is listed at this moment."""
        for system in self.monitor.systems:
            kind = CLUSTER_NODE if system.kind == "cluster" else SENTINEL
            access = system.target.access
            addresses = system.addresses() if kind == CLUSTER_NODE else system.sentinels
            links = [self.monitor.links[each] for each in addresses if each in self.monitor.links]
            witnesses = [link.connection for link in links if link.connection][:WITNESSES]
            ask = partial(listed_unless_refused, kind=kind, name=system.target.sentinel_name)
            for connection, listed in zip(witnesses, in_parallel(ask, witnesses, access), strict=True):
                for identifier, address in listed:
                    self.seen.setdefault((kind, identifier), {})[address] = connection.access
            if addresses and not self.has_asked_seeds:
                self.ask_seeds(system.target, kind)
        self.has_asked_seeds = True

    def ask_seeds(self, target: Target, kind: str) -> None:
        """Note the IDs of the servers that the user has named. One may be the copy, which the others do not list."""
        links, access = self.monitor.links, target.access
        seeds = [seed for seed in target.seeds if seed not in links or links[seed].connection is not None]
        identities = in_parallel(partial(self.identity_at, access=access, kind=kind), seeds, access)
        for seed, identity in zip(seeds, identities, strict=True):
            if identity:
                self.seen.setdefault((kind, identity[0]), {})[seed] = access

    def identity_at(self, address: Address, access: Access, kind: str) -> tuple[str, str] | None:
        """The ID and the run ID, which differs for each process."""
        with suppress(Refused, Unreachable), self.connect(address, access) as connection:
            server = ConnectedServer()
            server.connection = connection
            if run_id := server.info("server").get("run_id"):
                return own_id(connection, kind), run_id
        return None

    def confirmed_twins(self) -> Iterator[Twins]:
        """Ask the addresses that were seen with one ID, and yield those at which different processes have it."""
        for (kind, identifier), addresses in self.seen.items():
            processes: dict[str, Address] = {}
            for address, access in addresses.items() if len(addresses) > 1 else ():
                identity = self.identity_at(address, access, kind)
                if identity is not None and identity[0] == identifier:
                    processes.setdefault(identity[1], address)
            if len(processes) > 1:
                yield Twins(identifier, tuple(sorted(processes.values())), are_sentinels=kind == SENTINEL)


def own_id(connection: Connection, kind: str) -> str:
    if kind == SENTINEL:
        return text_of(connection.call("SENTINEL", "MYID"))
    nodes = parse_nodes(text_of(connection.call("CLUSTER", "NODES")), connection.address)
    return next((node.node_id for node in nodes if "myself" in node.flags), "")


def listed_unless_refused(connection: Connection, kind: str, name: str) -> list[tuple[str, Address]]:
    with suppress(Refused, Unreachable):  # the monitor reports it
        return list(listed_by(connection, kind, name))
    return []


def listed_by(connection: Connection, kind: str, name: str) -> Iterator[tuple[str, Address]]:
    """The IDs that one server knows, with their addresses. A Sentinel is asked about the primary `name`, if given."""
    if kind == CLUSTER_NODE:
        for node in parse_nodes(text_of(connection.call("CLUSTER", "NODES")), connection.address):
            if node.address.port and "handshake" not in node.flags:
                yield node.node_id, Address(node.address.host, node.address.port)
        return
    primaries = () if name else map(pairs, as_list(connection.call("SENTINEL", "MASTERS")))
    for each in [text_of(primary.get("name")) for primary in primaries] or [name]:
        for entry in map(pairs, as_list(connection.call("SENTINEL", "SENTINELS", each))):
            if address := address_in(entry.get("ip"), entry.get("port")):
                yield text_of(entry.get("runid")), address
