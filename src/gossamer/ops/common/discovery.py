"""Finds a whole system from one seed address: every node, its role, its shard and its slots.

Owns the parsing of CLUSTER NODES, INFO and SENTINEL replies from all versions of Redis, Valkey and Gossamer.
Changes nothing. What a node reports about itself counts more than what others report about it.

    single        one server
    replication   a primary and its replicas, found from any one of them; with `group-members`, also those that are down
    sentinel      the same, as Sentinels know it; the Sentinels themselves are in `sentinels`
    cluster       one shard for each primary with its replicas, even if the primary has no slots

An address that a server reports may lead to another server from here: behind NAT or a port forward, or after it was
reused. `is_unrelated` and `listed_node` detect that. A copy of a server reports the addresses of its original's
system: `membership.py` and `check_cluster_node` refuse it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

from gossamer.base.peers import restricts_hellos
from gossamer.ops.common.client import (
    Connection,
    Refused,
    Unreachable,
    address_in,
    mode_in,
    pairs,
    text_of,
    unless_denied,
)
from gossamer.ops.common.console import print_error
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.membership import NotAMember, is_quorum_copy, member_address, status_at
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.quorum import QuorumStatus, number
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.common.timeouts import has_timed_out, unless_timed_out

SLOTS: Final = 16384
CHAIN_MAX: Final = 8  # replicas of replicas: the search goes up at most this many levels
NAMES_SHOWN: Final = 20
HELLO_CHANNEL: Final = "__sentinel__:hello"
HELLO_WITHIN_S: Final = 6.0  # Sentinels publish a hello message every 2 s
OTHER_SERVER: Final = "an unrelated server answers at this address; check NAT and the announced addresses"

Connect = Callable[[Address, Access], Connection]


@dataclass
class DiscoveredNode:
    """One server, as described by itself or by others."""

    address: Address
    role: str = "primary"  # or "replica"
    node_id: str = ""  # in a cluster
    primary: str = ""  # its primary: the id in a cluster, else the address
    slots: list[tuple[int, int]] = field(default_factory=list)  # first and last slot of each range
    migrating: dict[int, str] = field(default_factory=dict)  # slot -> id of the target node
    importing: dict[int, str] = field(default_factory=dict)
    flags: frozenset[str] = frozenset()
    config_epoch: int = 0
    is_connected: bool = True  # from the view of the node that was asked
    hostname: str = ""
    bus_port: int = 0
    # The time of this node's last pong, by the clock of the node that was asked; 0: never.
    last_received_ms: int = 0
    ping_sent_ms: int = 0  # by the same clock: the time of a ping that it has not answered yet
    run_id: str = ""  # as a Sentinel reports it, or a primary that is the seed
    has_timed_out: bool = False  # it did not answer us, whatever others report

    def slot_count(self) -> int:
        return sum(last - first + 1 for first, last in self.slots)

    def is_failing(self) -> bool:
        """Whether the cluster sees the node as failed, or suspects it."""
        return "fail" in self.flags or "fail?" in self.flags


@dataclass
class Shard:
    """A primary with its replicas."""

    primary: DiscoveredNode
    replicas: list[DiscoveredNode] = field(default_factory=list)

    def nodes(self) -> list[DiscoveredNode]:
        return [self.primary, *self.replicas]


@dataclass
class System:
    """All servers that belong together."""

    kind: str  # "single", "replication", "sentinel" or "cluster"
    shards: list[Shard]
    sentinels: list[Address] = field(default_factory=list)
    sentinel_name: str = ""
    quorum_members: list[Address] = field(
        default_factory=list
    )  # a quorum group without Sentinel or Cluster, including members that are down
    sentinel_epoch: int = 0  # of the last failover that the first Sentinel knows of
    is_self_electing: bool = False  # the servers have `group-members`
    # For the seed's entry in `group-members`, if that does not lead to it from here: the address that does.
    reached_at: dict[Address, Address] = field(default_factory=dict)
    is_copy: bool = False  # its log names the members of another quorum
    is_managed: bool = False  # a cluster whose node names no executable, as in a managed service
    # Of the server at the top; empty for a cluster and for the Sentinels' view.
    primary_status: ReplicationStatus = field(default=ReplicationStatus(NO_INFO), compare=False, repr=False)
    # Its INFO server, if it was the seed.
    primary_process: Info = field(default_factory=lambda: NO_INFO, compare=False, repr=False)

    def seeds(self) -> list[Address]:
        """The addresses from which the system can be found again."""
        return self.sentinels or [*(node.address for node in self.nodes()), *self.quorum_members]

    def nodes(self) -> list[DiscoveredNode]:
        return [node for shard in self.shards for node in shard.nodes()]

    def uncovered_slots(self) -> list[int]:
        """The slots that no primary serves; none unless the system is a cluster."""
        return unowned_slots(shard.primary for shard in self.shards) if self.kind == "cluster" else []


def covered_slots(ranges: Iterable[Sequence[int]]) -> set[int]:
    """The slots of ranges, each given by its first and last slot."""
    return {slot for first, last in ranges for slot in range(first, last + 1)}


def unowned_slots(nodes: Iterable[DiscoveredNode]) -> list[int]:
    unowned: list[int] = []
    end = 0  # of the ranges so far
    for first, last in sorted({each for node in nodes for each in node.slots if each[0] <= each[1]}):
        unowned += range(end, min(first, SLOTS))
        end = max(end, last + 1)
    return [*unowned, *range(end, SLOTS)]


def discover(target: Target, connect: Connect = Connection) -> System:
    """Discover a target's system. Raises Refused, or the last seed's Unreachable if no seed answers."""
    if target.access.tracker is not None:
        system: System = target.access.tracker.discover(connect)
        return system
    problem: Unreachable | NotAMember | None = None
    for seed in target.seeds:
        try:
            with connect(seed, target.access) as connection:
                return system_behind(connection, target, connect)
        except (Unreachable, NotAMember) as error:  # a removed member may still run at a known address
            problem = problem if isinstance(problem, NotAMember) else error
    assert problem is not None
    raise problem


def system_behind(connection: Connection, target: Target, connect: Connect) -> System:
    """The system of the server behind an open connection."""
    info = info_of(connection, "server")
    mode = mode_in(info.get) or unreported_mode(connection)
    if mode == "cluster":
        system = read_cluster(connection)
        check_cluster_node(connection, system.nodes(), connect)
        system.is_managed = (info.get("executable") or "-") == "-"
        return system
    if mode == "sentinel":
        view = read_sentinel(connection, target.sentinel_name)
        return group_behind(view, target.access, connect) if info.get("group_name") else view
    system = managed_cluster(connection, info) or read_replication(connection, target.access, connect)
    if system.shards[0].primary.address == connection.address:
        system.shards[0].primary.run_id, system.primary_process = info.run_id or "", info
    return system


def group_behind(view: System, access: Access, connect: Connect) -> System:
    """The group that a member's `group-sentinel-port` reports. It has no Sentinels that a tool could instruct."""
    problems: list[Unreachable] = []
    for node in sorted(view.nodes(), key=lambda each: not each.is_connected):
        try:
            with connect(node.address, access) as connection:
                system = read_replication(connection, access, connect)
        except Unreachable as error:
            problems.append(error)
        else:
            return replace(system, sentinel_name=view.sentinel_name)
    raise problems[0]


def unreported_mode(connection: Connection) -> str:
    """The mode of a server whose INFO has none, from its other sections."""
    if info_of(connection, "cluster").get("cluster_enabled") == "1":
        return "cluster"
    return "sentinel" if "sentinel_masters" in info_of(connection, "sentinel") else "standalone"


# -- a cluster ----------------------------------------------------------------------------------------------


def read_cluster(connection: Connection) -> System:
    """The cluster, as seen by the node behind the connection."""
    nodes = parse_nodes(text_of(connection.call("CLUSTER", "NODES")), connection.address)
    return System("cluster", shards_of(nodes))


def managed_cluster(connection: Connection, server: Info) -> System | None:
    """The cluster of a service that offers the cluster protocol, whatever mode its INFO reports.

    If it were mistaken for a single server, only some of its keys would be read. A server that names its executable
    in INFO is no proxy, so it is spared the CLUSTER NODES, which would count as an error in its statistics.
    """
    if mode_in(server.get) and (server.get("executable") or "").startswith("/"):
        return None
    try:
        nodes = text_of(connection.call("CLUSTER", "NODES"))
    except Refused as error:
        if error.is_denial() or error.code() in ("LOADING", "BUSY"):
            return None
        raise
    with suppress(Unreachable):  # the text is not a list of nodes
        system = System("cluster", shards_of(parse_nodes(nodes, connection.address)), is_managed=True)
        if sum(bool(shard.primary.slots) for shard in system.shards) > 1:
            return system
    return None


def check_cluster_node(connection: Connection, nodes: Sequence[DiscoveredNode], connect: Connect) -> None:
    """Raise NotAMember if another process has this node's ID at the address that the cluster has for it.

    `nodes` is the node's own view. On another host, a copy keeps the original's IP address in it.
    """
    me = next((node for node in nodes if "myself" in node.flags), None)
    if me is None:
        return

    def asked(address: Address) -> tuple[str | None, list[DiscoveredNode]]:
        with suppress(Unreachable, Refused), unless_timed_out(address, connection.access):
            with connect(address, connection.access) as other:
                return info_of(other, "server").get("run_id"), read_cluster(other).nodes()
        return None, []

    addresses = {me.address}
    others = [node for node in nodes if node is not me and node.address.port]
    if others and all(node.is_failing() or not node.is_connected for node in others):  # it is cut off
        addresses |= {node.address for node in asked(others[0].address)[1] if node.node_id == me.node_id}
    addresses.discard(connection.address)
    if not addresses:
        return
    own = NO_INFO
    with unless_denied():
        own = info_of(connection, "server")
    if not own.get("run_id") or not (own.get("executable") or "").startswith("/"):
        return  # the proxies of a service may share a node ID
    for address in addresses:
        run_id, view = asked(address)
        has_same_id = any("myself" in node.flags and node.node_id == me.node_id for node in view)
        if has_same_id and run_id not in (None, own.get("run_id")):
            info_of(connection, "server")  # raises Unreachable if that is this node after a restart
            raise NotAMember(
                connection.address, f"another server has its node ID, at the cluster's address {address}"
            )


def nodes_mentioning(connection: Connection, word: str) -> list[DiscoveredNode]:
    """Parse only the lines of CLUSTER NODES with this word. Parsing all lines of all nodes takes quadratic time."""
    lines = text_of(connection.call("CLUSTER", "NODES")).split("\n")
    return parse_nodes("\n".join(line for line in lines if word in line), connection.address)


def listed_node(connection: Connection, node_id: str) -> DiscoveredNode | None:
    """A node as the server behind the connection sees it. None if it does not know it, as in another cluster."""
    return next((node for node in nodes_mentioning(connection, node_id) if node.node_id == node_id), None)


def parse_nodes(text: str, asked: Address) -> list[DiscoveredNode]:
    """Parse the reply to CLUSTER NODES. `asked` replaces the address of a node that does not know its own.

    Raises Unreachable if the text is invalid: the server is then not a cluster node.
    """
    nodes = []
    for line in text.split("\n"):
        if line.strip():
            try:
                nodes.append(parse_node(line, asked))
            except ValueError:
                raise Unreachable(asked, f"invalid line in CLUSTER NODES: {line[:80]}") from None
    return nodes


def parse_node(line: str, asked: Address) -> DiscoveredNode:
    """Parse one line of CLUSTER NODES. Raises ValueError."""
    node_id, endpoint, flags, primary, ping, pong, epoch, link, *slots = line.split(" ")
    address, bus_port = parse_endpoint(endpoint)
    if not address.host:
        address = replace(address, host=asked.host)
    flag_set = parse_flags(flags)
    node = DiscoveredNode(
        address,
        "replica" if "slave" in flag_set or "replica" in flag_set else "primary",
        sys.intern(node_id),
        "" if primary == "-" else sys.intern(primary),
        flags=flag_set,
        config_epoch=int(epoch),
        is_connected=link == "connected",
        hostname=address.hostname,
        bus_port=bus_port,
        last_received_ms=int(pong),
        ping_sent_ms=number(ping),
    )
    for part in slots:
        read_slots(node, part)
    return node


@lru_cache(maxsize=8192)  # the views of 1,000 nodes have a million lines, which share these parts
def parse_endpoint(text: str) -> tuple[Address, int]:
    """The address and the bus port in `host:port@bus,hostname`. Raises ValueError."""
    endpoint, _, names = text.partition(",")
    endpoint, _, bus = endpoint.partition("@")
    host, _, port = endpoint.rpartition(":")
    return Address(host, int(port or 0), hostname=names.partition(",")[0]), int(bus or 0)


@lru_cache(maxsize=64)
def parse_flags(text: str) -> frozenset[str]:
    return frozenset(text.split(","))


def read_slots(node: DiscoveredNode, part: str) -> None:
    """Parse `5`, `5-9`, `[5->-ID]` (migrating) or `[5-<-ID]` (importing). Raises ValueError."""
    if not part.startswith("["):
        first, _, last = part.partition("-")
        node.slots.append((slot_of(first), slot_of(last or first)))
        return
    slot, _, other = part.strip("[]").partition("-")
    (node.migrating if other.startswith(">") else node.importing)[slot_of(slot)] = other[2:]


def slot_of(text: str) -> int:
    slot = int(text)
    if not 0 <= slot < SLOTS:
        raise ValueError(text)
    return slot


def shards_of(nodes: Iterable[DiscoveredNode]) -> list[Shard]:
    """Primaries with their replicas, by first slot. A replica of an unknown primary gets its own shard."""
    listed = list(nodes)
    shards = {node.node_id: Shard(node) for node in listed if node.role == "primary"}
    for node in listed:
        if node.role == "replica":
            if node.primary in shards:
                shards[node.primary].replicas.append(node)
            else:
                shards[node.node_id] = Shard(node)
    for shard in shards.values():
        shard.replicas.sort(key=lambda node: node.address)
    return sorted(shards.values(), key=lambda s: (s.primary.slots[:1] or [(SLOTS, 0)], s.primary.address))


# -- a primary and its replicas -----------------------------------------------------------------------------


def read_replication(connection: Connection, access: Access, connect: Connect) -> System:
    """The primary at the top of the chain, and all replicas below it."""
    own = status = status_of(connection, "replication")
    seed = top = member_address(connection, own, access, connect)
    for _ in range(CHAIN_MAX):
        if status.primary is None:
            break
        try:
            candidate = connect(status.primary, access)
        except Unreachable:
            break  # the primary is gone, but the remaining servers still belong together
        with candidate:
            try:
                above = status_of(candidate, "replication")
            except Unreachable:
                if status.quorum.is_self_electing:  # every member knows the others
                    break
                raise
            if not status.quorum.is_self_electing and not is_unrelated(status, above):
                member_address(candidate, above, access, connect)  # an ordinary replica may follow a copy
        if is_unrelated(status, above):
            break
        top, status = candidate.address, above
    elected = elected_primary(status.quorum, access, connect)
    is_copy = is_quorum_copy(top, status.quorum, elected is not None, access, connect)
    if elected is not None and not is_copy:
        top, status = elected
    root = DiscoveredNode(top, "primary" if status.is_primary else "replica")
    shard = Shard(root, list(replicas_below(status, top, access, connect, CHAIN_MAX)))
    if status.is_replica:  # servers that replicate each other in a loop were found repeatedly
        shard.replicas = list({node.address: node for node in shard.replicas if node.address != top}.values())
    if own.quorum.own_address not in (None, seed):  # as behind NAT, its entry does not lead to it from here
        shard.replicas = [
            replace(node, address=seed, has_timed_out=False)
            if node.address == own.quorum.own_address
            else node
            for node in shard.replicas
        ]
    if seed not in [node.address for node in shard.nodes()]:
        shard.replicas.append(DiscoveredNode(seed, "replica", primary=str(top)))
    members = [address for each in status.quorum.members if (address := each.parsed_address())]
    known = [node.address for node in shard.nodes()] + (members if is_copy else [])
    for node in status.quorum.nodes:
        if node.address not in known and node.address != own.quorum.own_address:
            shard.replicas.append(
                DiscoveredNode(node.address, "replica", primary=str(top), is_connected=False)
            )
    for reached, quorum in ((connection.address, own.quorum), (top, status.quorum)):
        if quorum.is_self_electing:
            access.group_members.update([reached, *(node.address for node in quorum.nodes)])
    if seed != connection.address:
        next(node for node in shard.nodes() if node.address == seed).flags = frozenset(("myself",))
    kind = "replication" if shard.replicas else "single"
    return System(
        kind,
        [shard],
        quorum_members=[] if is_copy else members,
        is_self_electing=status.quorum.is_self_electing,
        reached_at={entry: seed} if (entry := own.quorum.own_address) and entry != seed else {},
        is_copy=is_copy,
        primary_status=status,
    )


def elected_primary(
    own: QuorumStatus, access: Access, connect: Connect
) -> tuple[Address, ReplicationStatus] | None:
    """With `durability quorum`: the group's serving primary and its status, if that is another node; else None.

    `own` is from the node that was asked, which may not have noticed the last election yet.
    """
    for member in () if own.is_serving else own.members:
        address = member.parsed_address()
        if address is not None and member.state not in ("self", "online"):
            theirs = status_at(address, access, connect)
            if theirs.quorum.is_serving and theirs.quorum.group == own.group:
                return address, theirs
    return None


def is_unrelated(replica: ReplicationStatus, primary: ReplicationStatus) -> bool:
    """Whether a supposed replica shares no replication ID with its primary.

    A replica without a link may be waiting for its first snapshot, so it is not checked.
    """
    ours, theirs = ({each.replication_id, each.promoted_from} - {None} for each in (replica, primary))
    return bool(ours and theirs) and ours.isdisjoint(theirs) and not replica.is_link_down


def replicas_below(
    status: ReplicationStatus, above: Address, access: Access, connect: Connect, depth: int
) -> Iterable[DiscoveredNode]:
    """The replicas of a server, and the replicas of these."""

    def ask(address: Address) -> ReplicationStatus:
        with suppress(Unreachable, Refused), unless_timed_out(address, access):
            with connect(address, access) as connection:
                return status_of(connection, "replication")
        return ReplicationStatus(NO_INFO)

    warned = set(access.timed_out)
    answers = in_parallel(ask, [address for address, _ in status.replicas], access)
    for (address, is_online), below in zip(status.replicas, answers, strict=True):
        is_related = not is_unrelated(below, status)
        node = DiscoveredNode(address, "replica", primary=str(above), is_connected=is_online and is_related)
        node.has_timed_out = has_timed_out(address, access)
        if node.has_timed_out and address not in warned and status.hears_from(address):
            print_error(
                f"warning: the replica {address} is online, but does not answer from here. "
                f"With --allowed-peers {above}, the tools do not wait for it"
            )
        yield node
        if is_related and depth > 1:
            yield from replicas_below(below, address, access, connect, depth - 1)


# -- Sentinels ----------------------------------------------------------------------------------------------


def read_sentinel(connection: Connection, name: str) -> System:
    """What one Sentinel knows: the primary of that name, or the only one; its replicas; all Sentinels."""

    def entries(*words: str) -> list[dict[str, object]]:
        return [pairs(entry) for entry in as_list(connection.call("SENTINEL", *words))]

    primaries = {text_of(entry.get("name")): entry for entry in entries("MASTERS")}
    if not name and len(primaries) == 1:
        [name] = primaries
    if name not in primaries:
        raise SeveralPrimaries(connection.address, list(primaries), name)
    primary = sentinel_node(connection, primaries[name], "primary")
    replicas = [sentinel_node(connection, entry, "replica") for entry in entries("SLAVES", name)]
    replicas = [replace(each, primary=str(primary.address)) for each in replicas if each.address.port]
    others = [sentinel_node(connection, entry, "primary").address for entry in entries("SENTINELS", name)]
    epoch = number(text_of(primaries[name].get("config-epoch")))
    sentinels = [connection.address, *others]
    return System("sentinel", [Shard(primary, replicas)], sentinels, name, sentinel_epoch=epoch)


def is_other_process(connection: Connection, node: DiscoveredNode) -> bool:
    """Whether a server lacks both our password and the run ID that a Sentinel reports for its address.

    Behind a port forward, that address may lead to a local server. A run ID alone also changes with a restart.
    """
    is_in_doubt = connection.is_password_unused and bool(node.run_id)
    return is_in_doubt and info_of(connection, "server").run_id not in (None, node.run_id)


@dataclass(frozen=True)
class Hello:
    """What a Sentinel publishes on the servers that it monitors."""

    sentinel: Address
    name: str
    primary: Address
    is_trusted: bool  # if not, a restricted user may have published it: its addresses must get no password


def trusts_hellos(connection: Connection) -> bool:
    """Whether the addresses in a server's hello messages may get our passwords."""
    access = connection.access
    if access.allowed_peers or not (access.password or access.sentinel_password):
        return True
    try:
        fields = info_of(connection)
        if fields.get("role") != "master" and not QuorumStatus(fields).state:
            return False  # a replica relays the messages of any primary
        if restricts_hellos(fields.get("gossamer_version") or ""):
            return True
        users = [each for each in as_list(connection.call("ACL", "USERS")) if isinstance(each, bytes)]
        return len(users) == 1 or not any(may_forge_hello(connection, user) for user in users)
    except Refused:  # we may not ask, or the server predates ACL DRYRUN
        return False


def may_forge_hello(connection: Connection, user: bytes) -> bool:
    if connection.call("ACL", "DRYRUN", user, "PUBLISH", HELLO_CHANNEL, "") != b"OK":
        return False
    return b"OK" not in connection.call_each(
        [["ACL", "DRYRUN", user, command, "NO", "ONE"] for command in ("SLAVEOF", "REPLICAOF")]
    )


def next_hello(connection: Connection) -> Hello | None:
    """Subscribe the connection, and wait for a Sentinel's message. None if no valid one arrives."""
    is_trusted = trusts_hellos(connection)
    connection.call("SUBSCRIBE", HELLO_CHANNEL)
    connection.set_timeout(HELLO_WITHIN_S)
    with suppress(Unreachable):
        match "".join(map(text_of, as_list(connection.receive())[2:])).split(","):
            case [host, port, _, _, name, primary_host, primary_port, _, *_]:
                sentinel, primary = address_in(host, port), address_in(primary_host, primary_port)
                return Hello(sentinel, name, primary, is_trusted) if sentinel and primary else None
    return None


class SeveralPrimaries(Exception):
    """The Sentinel watches several primaries, or does not know the name."""

    def __init__(self, address: Address, names: list[str], wanted: str = "") -> None:
        more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
        known = ", ".join(names[:NAMES_SHOWN]) + more or "none"
        asked = f"no primary {wanted}" if wanted else "name one of its primaries (sentinel://host:port/NAME)"
        super().__init__(f"{address}: {asked}; it watches {known}")


def sentinel_node(connection: Connection, entry: dict[str, object], role: str) -> DiscoveredNode:
    flags = frozenset(text_of(entry.get("flags", b"")).split(","))
    address = address_in(entry.get("ip"), entry.get("port"))
    if address is None:
        raise Unreachable(connection.address, "this Sentinel names a server without its address")
    run_id = text_of(entry.get("runid", b""))
    return DiscoveredNode(address, role, flags=flags, is_connected="disconnected" not in flags, run_id=run_id)


def as_list(reply: object) -> list[object]:
    return reply if isinstance(reply, list) else []
