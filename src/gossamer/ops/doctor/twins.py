"""`gossamer doctor`: finds twins, two running cluster nodes or Sentinels with one ID, and targets that are copies.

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
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.diagnosis.finding import CRITICAL
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.sampling.monitor import Monitor

TWIN: Final = "twin"
WITNESSES: Final = 5  # the servers of a system whose views are read repeatedly
CLUSTER_NODE: Final = "cluster node"
SENTINEL: Final = "Sentinel"
EFFECTS: Final = {
    CLUSTER_NODE: "The others switch between them: writes go to either, and replicas can load the copy's data.",
    SENTINEL: "They count as one but vote separately, and the copy can reconfigure the original's replicas.",
}
REMEDIES: Final = {
    CLUSTER_NODE: "Save the data of both, because each may have writes that the other lacks. Stop the copy, delete its "
    "nodes.conf, and check the shard with `gossamer compare`.",
    SENTINEL: "Stop the copy, and delete its lines `sentinel myid`, `sentinel known-*` and `sentinel *-epoch`.",
}
COPY_REMEDY: Final = (
    "If it runs on a copy, stop it. For a new group, run `gossamer quorum clone DIR` and change the addresses; for "
    "a new cluster node, delete its nodes.conf. If it is a member that has moved, list its address on the others."
)
UNPLACED_REMEDY: Final = (
    "Check that its entry in group-members leads to it from the other members: the name, its bind and the firewall. "
    "Before release 0.7.0, the entry must also lead to it from its own host. If it runs on a copy, stop it."
)


class TwinSearch:
    """Call `look` at several moments, then `findings`."""

    def __init__(self, monitor: Monitor, connect: Connect) -> None:
        self.monitor = monitor
        self.connect = connect
        self.seen: dict[tuple[str, str], dict[Address, Access]] = {}  # by kind and ID
        self.has_asked_seeds = False

    def look(self) -> None:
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
            # The user may have named the copy, which the others do not list at this moment.
            seeds = [
                seed
                for seed in (system.target.seeds if addresses and not self.has_asked_seeds else ())
                if seed not in self.monitor.links or self.monitor.links[seed].connection is not None
            ]
            identities = in_parallel(partial(self.identity_at, access=access, kind=kind), seeds, access)
            for seed, identity in zip(seeds, identities, strict=True):
                if identity:
                    self.seen.setdefault((kind, identity[0]), {})[seed] = access
        self.has_asked_seeds = True

    def identity_at(self, address: Address, access: Access, kind: str) -> tuple[str, str] | None:
        """The ID and the run ID, which differs for each process."""
        with suppress(Refused, Unreachable), self.connect(address, access) as connection:
            server = ConnectedServer()
            server.connection = connection
            if run_id := server.info("server").get("run_id"):
                return own_id(connection, kind), run_id
        return None

    def findings(self) -> Iterator[Risk]:
        for copy in self.monitor.copies:
            if not copy.is_copy:
                yield Risk(
                    CRITICAL, "quorum-isolated", str(copy.address), "This server has not found its place in its group",
                    f"The tools do not go on to that group, because {copy.evidence}.", UNPLACED_REMEDY,
                )  # fmt: skip
                continue
            yield Risk(
                CRITICAL, TWIN, str(copy.address), "This server is no member of the system whose addresses it has",
                f"The tools do not go on to that system, because {copy.evidence}.", COPY_REMEDY,
            )  # fmt: skip
        for (kind, identifier), addresses in self.seen.items():
            processes: dict[str, Address] = {}
            for address, access in addresses.items() if len(addresses) > 1 else ():
                identity = self.identity_at(address, access, kind)
                if identity is not None and identity[0] == identifier:
                    processes.setdefault(identity[1], address)
            if len(processes) > 1:
                yield Risk(
                    CRITICAL, TWIN, ", ".join(map(str, sorted(processes.values()))),
                    f"A {kind} runs on a copy of another's files", f"Both have the ID {identifier}. {EFFECTS[kind]}",
                    REMEDIES[kind],
                )  # fmt: skip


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
