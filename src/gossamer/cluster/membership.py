"""Cluster membership: handshakes, address changes and CLUSTER FORGET.

    MEET      this node connects to an address and learns the node's id; the other side does the same
    gossip    a member mentions a node that is unknown here: it is added, unless it was recently forgotten
    address   nodes are identified by id: one that sends from a new address has moved, and its replicas follow

If a handshake failed on one side only, just one of the two nodes would know the other. So a member that does
not connect back is sent MEET again.

A member that was reset and has joined another cluster still answers pings, and gossips about that cluster. Merging
the two would lose keys. So no node is learned from a member that no longer connects. Redis does learn such nodes, and
gossips about them, so a node that is known only by gossip gets no MEET.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_DEBUG, LOG_NOTICE, LOG_VERBOSE
from gossamer.cluster import roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import (
    HANDSHAKE,
    HAS_EXTENSIONS,
    HAS_LOST_LEADER,
    ID_BYTES,
    IN_QUORUM_GROUP,
    MEETING,
    MYSELF,
    NO_ADDRESS,
    PRIMARY,
    REPLICA,
    SUPPORTS_HANDOVER,
    GossipEntry,
    Message,
)

HANDSHAKE_MIN_MS: Final = 1000
FORGOTTEN_MAX_S: Final = 60  # the longest ban that another node may request
FORGOTTEN_GOSSIPED_MAX: Final = 100  # in one packet
GOSSIP_FLAGS: Final = PRIMARY | REPLICA


def handshake_ms(core: Core) -> i64:
    """The handshake timeout."""
    return max(core.state.settings.node_timeout_ms, HANDSHAKE_MIN_MS)


# -- handshakes ---------------------------------------------------------------------------------------------


def meet(core: Core, ip: bytes, port: i64, bus_port: i64) -> bool:
    """Start a handshake with the node at this address; False if one is already in progress.

    An unconnected handshake is restarted: it may date from a partition and be about to time out. A connected
    one is retried if it times out.
    """
    for node in core.state.order:
        if node.is_in_handshake() and (node.ip, node.port, node.bus_port) == (ip, port, bus_port):
            if node.link is not None and node.link.is_open:
                node.is_meet_repeated = True
                return False
            drop(core, node)
            break
    node = Node(core.backend.random_id(), HANDSHAKE | MEETING, core.now_ms)
    node.ip = ip
    node.port = port
    node.bus_port = bus_port
    core.state.add(node)
    return True


def on_meet(core: Core, link: Link, message: Message) -> None:
    """Handle MEET from an unknown node: start a handshake at its announced address, or else its peer address."""
    ip = named_address(core, link, message)
    for other in core.state.order:  # a repeated MEET must not cost more than a single one
        if other.is_in_handshake() and other.ip == ip and other.bus_port == message.bus_port:
            return
    node = Node(core.backend.random_id(), HANDSHAKE, core.now_ms)
    node.ip = ip
    node.port = message.port
    node.bus_port = message.bus_port
    node.plain_port = message.plain_port
    core.state.add(node)


def finish_handshake(core: Core, link: Link, message: Message, sender: Node | None) -> bool:
    """Complete a handshake with the node's id. If that is invalid or already known, drop the node and return False."""
    newcomer = link.node
    assert newcomer is not None
    if not is_node_id(message.sender):
        drop(core, newcomer)
        return False
    if sender is not None:
        core.log(
            LOG_VERBOSE,
            b"Handshake: we already know node %b, updating the address if needed." % sender.node_id,
        )
        if sender is not core.state.myself:
            move_to(core, sender, newcomer.ip, message.port, message.bus_port, message.plain_port)
        drop(core, newcomer)
        return False
    core.state.rename(newcomer, message.sender)
    core.log(LOG_DEBUG, b"Handshake with node %b completed." % newcomer.node_id)
    newcomer.flags = newcomer.flags & ~(HANDSHAKE | MEETING) | message.flags & (PRIMARY | REPLICA)
    core.observed()
    return True


def add_from_gossip(core: Core, entry: GossipEntry) -> None:
    """Add an unknown node that a member has gossiped about."""
    if not core.backend.normal_address(entry.ip) or not is_node_id(entry.node_id):
        return
    node = Node(entry.node_id, entry.flags & GOSSIP_FLAGS, core.now_ms)
    node.ip = entry.ip
    node.port = entry.port
    node.bus_port = entry.bus_port
    node.plain_port = entry.plain_port
    node.is_from_gossip = True
    core.state.add(node)
    core.is_outdated = True


# -- addresses ----------------------------------------------------------------------------------------------


def read_address(core: Core, link: Link, message: Message, sender: Node) -> None:
    """Update a node's address from its PING or MEET.

    After all addresses have changed, a MEET may be the only packet that arrives: outdated gossip can replace the
    address that its sender has learned before it sends a PING (scenario a_meet_is_the_only_packet).
    """
    if link is sender.link:
        return  # this node opened the link, so the packet reveals no new address
    ip = named_address(core, link, message)
    if ip:
        move_to(core, sender, ip, message.port, message.bus_port, message.plain_port)


def named_address(core: Core, link: Link, message: Message) -> bytes:
    """A node's announced IP address, or else that of its link. Resolving a name would block this server."""
    if message.ip and core.backend.normal_address(message.ip):
        return message.ip
    return link.peer_ip


def read_new_address(core: Core, node: Node, entry: GossipEntry) -> None:
    """Adopt a new address that gossip reports for an unreachable node."""
    if entry.flags & NO_ADDRESS or (node.ip, node.port, node.bus_port) == (
        entry.ip,
        entry.port,
        entry.bus_port,
    ):
        return
    if core.backend.normal_address(entry.ip):
        move_to(core, node, entry.ip, entry.port, entry.bus_port, entry.plain_port)


def move_to(core: Core, node: Node, ip: bytes, port: i64, bus_port: i64, plain_port: i64) -> None:
    """Record a node's new address. If it is this node's primary, replication reconnects there."""
    if (node.ip, node.port, node.bus_port, node.plain_port) == (ip, port, bus_port, plain_port):
        return
    node.ip = ip
    node.port = port
    node.bus_port = bus_port
    node.plain_port = plain_port
    node.flags &= ~NO_ADDRESS
    if node.link is not None:
        core.close_link(node.link)
    core.log(LOG_NOTICE, b"Address updated for node %b, now %b:%d" % (node.node_id, ip, port))
    if core.state.myself.primary is node:
        core.backend.primary_moved(ip, port)
    core.changed()


def lose_address(core: Core, node: Node) -> None:
    """Clear a node's address, because a different node answers there."""
    node.flags |= NO_ADDRESS
    node.ip = b""
    node.port = 0
    node.bus_port = 0
    node.plain_port = 0
    if node.link is not None:
        core.close_link(node.link)
    if core.state.myself.primary is node:
        core.backend.primary_moved(b"", 0)  # otherwise the other node's data would replace this replica's
    core.unsaved = True


def is_address(text: bytes) -> bool:
    """Whether a text looks like an IP address, and so cannot break nodes.conf."""
    if not 2 <= len(text) <= 45:
        return False
    for octet in text:
        if not (48 <= octet <= 58 or 97 <= octet <= 102 or 65 <= octet <= 70 or octet == 46 or octet == 37):
            return False
    return True


def is_node_id(text: bytes) -> bool:
    """Whether a text is a node id as Redis and Valkey accept it: 40 digits and lowercase letters."""
    if len(text) != ID_BYTES:
        return False
    for octet in text:
        if not (48 <= octet <= 57 or 97 <= octet <= 122):
            return False
    return True


# -- forgetting ---------------------------------------------------------------------------------------------


def drop(core: Core, node: Node) -> None:
    """Remove a node from the cluster."""
    if core.manual.replica is node:
        roles.end_manual_failover(core)  # unpause clients
    core.close_links_of(node)
    core.suspect_entries = b""
    core.state.remove(node)


def forget(core: Core, node: Node, for_ms: i64) -> None:
    """Remove a node, and for a while ignore gossip about it."""
    core.state.forgotten[node.node_id] = core.now_ms + for_ms
    drop(core, node)
    core.changed()


def is_forgotten(core: Core, node_id: bytes) -> bool:
    until_ms = core.state.forgotten.get(node_id)
    if until_ms is None:
        return False
    if until_ms > core.now_ms:
        return True
    del core.state.forgotten[node_id]
    return False


def forgotten_to_gossip(core: Core) -> list[bytes]:
    """Extension data for the most recently forgotten nodes: each one's id and the seconds left of its ban."""
    state = core.state
    found: list[bytes] = []
    for node_id in list(state.forgotten):
        if is_forgotten(core, node_id) and node_id not in state.nodes:
            seconds = int(min((state.forgotten[node_id] - core.now_ms) // 1000, FORGOTTEN_MAX_S))
            found.append(node_id + seconds.to_bytes(8, "big"))
    return found[-FORGOTTEN_GOSSIPED_MAX:]


def read_forgotten(core: Core, sender: Node, data: bytes) -> None:
    """Apply a CLUSTER FORGET that was run on another node (Redis 7.2 and later)."""
    node = core.state.nodes.get(data[:ID_BYTES])
    if node is None or node.flags & MYSELF or node is core.state.myself.primary or len(data) < ID_BYTES + 8:
        return
    seconds = int.from_bytes(data[ID_BYTES : ID_BYTES + 8], "big")
    if 0 < seconds <= FORGOTTEN_MAX_S:
        core.log(LOG_NOTICE, b"Forgetting node %b, as %b was told to" % (node.node_id, sender.node_id))
        forget(core, node, seconds * 1000)


def record_sender(message: Message, sender: Node) -> None:
    """Record the sender's capabilities, which every packet carries."""
    sender.supports_handover = message.features & SUPPORTS_HANDOVER != 0
    sender.definitions = message.definitions
    sender.is_in_group = message.features & IN_QUORUM_GROUP != 0
    sender.has_lost_leader = message.features & HAS_LOST_LEADER != 0
    if message.message_flags & HAS_EXTENSIONS:
        sender.supports_extensions = True
