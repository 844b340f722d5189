"""Heartbeats: the gossip that a PING or PONG carries, and how much of it the receiver trusts.

Owns the choice of gossip entries, the extensions, and reading failure reports. failure.py decides whether a
node has failed, and membership.py which nodes may join.

    a packet has entries for max(3, N / 10) random nodes, and for every node flagged PFAIL
    a PONG that another node received counts as received here, so a large cluster sends few PINGs

The scenarios that comments name are simulator tests in tests/sim/cluster/.
"""

from __future__ import annotations

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.event_log import LOG_VERBOSE
from gossamer.cluster import failure, membership, quorum
from gossamer.cluster.core import Core
from gossamer.cluster.migration.record import OFFERED
from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import (
    EXT_CLIENT_IPV4,
    EXT_CLIENT_IPV6,
    EXT_CLIENT_PORT,
    EXT_CLIENT_TLS_PORT,
    EXT_FORGOTTEN,
    EXT_HANDOVER,
    EXT_HOSTNAME,
    EXT_HUMAN_NAME,
    EXT_QUORUM_GROUP,
    EXT_REPLACED,
    EXT_SHARD_ID,
    EXT_ZONE,
    FAILED,
    FLAGS_AT,
    GOSSIP_BYTES,
    HANDSHAKE,
    ID_BYTES,
    LISTS_HANDOVERS,
    MYSELF,
    NO_ADDRESS,
    PFAIL,
    PING,
    PONG,
    PONG_AT,
    SUPPORTS_LIGHT,
    Extension,
    Message,
    entry_at,
    put_entry,
    text_extension,
    u16,
    u32,
)

FUTURE_MS: Final = 500  # how far a gossiped PONG time may be ahead of this node's clock
ENTRIES_MIN: Final = 3
SUCCESSORS_NOTIFIED_MAX: Final = 5  # per tick
PFAIL_ENTRIES_MAX: Final = 600  # a packet stays below 64 KB
MORE_NULS: Final = bytes(8)
KINDS_KNOWN: Final = 64


# -- sending ------------------------------------------------------------------------------------------------


def send_heartbeat(core: Core, link: Link, kind: i64) -> None:
    """Send a PING, PONG or MEET."""
    core.send(link, heartbeat(core, link, kind))


def heartbeat(core: Core, link: Link, kind: i64) -> Message:
    message = core.new_message(kind)
    message.gossip = choose_entries(core)
    node = link.node
    message.extensions = extensions_for(core, node)
    # A handover is the last step of an atomic slot migration, in which the slots change owner (migration/handover.py).
    if node is not None and node.supports_handover and core.group.exists():
        message.extensions.append(text_extension(EXT_QUORUM_GROUP, core.group.lineage()))
    if node is not None and node.supports_handover and node.replaced_epoch:
        message.extensions.append(text_extension(EXT_REPLACED, b"%d" % node.replaced_epoch))
    if kind == PING and node is not None and node.supports_handover and core.state.myself.is_primary():
        message.features |= LISTS_HANDOVERS
        for record in core.state.handovers.values():
            if record.stage != OFFERED:
                text = b"%d %b" % (record.round, record.text())
                message.extensions.append(text_extension(EXT_HANDOVER, text))
    return message


def announce(core: Core) -> None:
    """Send this node's current role and slots to every node. Nodes that understand the same get the same message."""
    messages: dict[i64, Message] = {}
    for node in core.state.order:
        link = node.link
        if link is not None and node.replaced_epoch:
            send_heartbeat(core, link, PONG)
        elif link is not None and not node.is_in_handshake():
            key: i64 = capabilities_of(node)
            message = messages.get(key)
            if message is None:
                message = heartbeat(core, link, PONG)
                messages[key] = message
            core.send(link, message)


def capabilities_of(node: Node) -> i64:
    """All that a PONG for this node depends on, as bits."""
    bits: i64 = node.sent_extensions & (1 << EXT_SHARD_ID) | node.flags & SUPPORTS_LIGHT
    if node.supports_extensions:
        bits |= 1
    if node.supports_handover:
        bits |= 2
    return bits


def notify_successors(core: Core) -> None:
    """Send new PFAIL reports straight to the suspects' replicas, which can then declare FAIL.

    In a large cluster, random gossip needs seconds to bring a majority of reports to any one node. A packet
    lists all suspects, so if many are new it is enough to notify the replicas of a few; every primary picks
    the same few.
    """
    suspects = core.new_suspects
    core.new_suspects = []
    if not quorum.has_vote(core.state, core.state.myself) or not core.pace.notifies_successors:
        return
    suspects.sort(key=id_of)
    left: i64 = SUCCESSORS_NOTIFIED_MAX
    for node in suspects:
        for successor in node.replicas:
            if left > 0 and successor.link is not None and successor.flags & (PFAIL | FAILED) == 0:
                left -= 1
                send_heartbeat(core, successor.link, PING)


def id_of(node: Node) -> bytes:
    return node.node_id


def choose_entries(core: Core) -> bytes:
    """Gossip entries for some random nodes, then for those flagged PFAIL."""
    out = BytesWriter()
    order = core.state.order
    count: i64 = len(order)
    fresh: i64 = count - 2  # nodes left to choose from, excluding this node and the receiver
    wanted: i64 = min(max(ENTRIES_MIN, count // 10), fresh)
    tries: i64 = wanted * 3
    core.packets += 1
    packet: i64 = core.packets
    chance = core.random
    while wanted > 0 and fresh > 0 and tries > 0:
        tries -= 1
        node = order[chance.below(count)]
        if node.flags & (MYSELF | PFAIL) or node.gossiped == packet:
            continue
        if node.flags & (HANDSHAKE | NO_ADDRESS) or (node.link is None and node.slot_count == 0):
            fresh -= 1
            continue
        node.gossiped = packet
        put_node(core, out, node)
        fresh -= 1
        wanted -= 1
    if core.suspects:
        if not core.suspect_entries:
            core.suspect_entries = suspects_entries(core)
        out.write(core.suspect_entries)
    return out.getvalue()


def suspects_entries(core: Core) -> bytes:
    """Gossip entries for the nodes flagged PFAIL."""
    out = BytesWriter()
    left: i64 = PFAIL_ENTRIES_MAX
    for node in core.state.order:
        if node.flags & PFAIL and node.flags & (HANDSHAKE | NO_ADDRESS) == 0 and left > 0:
            put_node(core, out, node)
            left -= 1
    return out.getvalue()


def put_node(core: Core, out: BytesWriter, node: Node) -> None:
    """Write a node's gossip entry."""
    state = core.state
    # Loading nodes.conf sets the PONG time to that of the start. Gossiped, it would delay the others' suspicion.
    pong_ms: i64 = node.pong_received_ms if node.data_received_ms else 0
    put_entry(
        out,
        node.node_id,
        state.unix_ms(node.ping_sent_ms) // 1000,
        state.unix_ms(pong_ms) // 1000,
        node.ip,
        node.port,
        node.bus_port,
        node.flags,
        node.plain_port,
    )


def extensions_for(core: Core, node: Node | None) -> list[Extension]:
    """The ping extensions for a receiver, limited to those that it is known to understand.

    Every server since Redis 7.0 understands hostnames, and 7.0 sends its own even to unknown nodes. Shard ids
    and node names go only to nodes that have sent a shard id, because 7.0 logs a warning for each unknown
    extension. Two Gossamer nodes would then each wait for the other's shard id. So each pads its hostname with extra
    NULs, which means that it understands shard ids. No other server sends or rejects this padding. Client addresses go
    only to Valkey: Redis 8 uses the same extension number for a secret.
    """
    myself = core.state.myself
    found: list[Extension] = []
    if node is None or not node.supports_extensions:
        if myself.hostname and not core.state.settings.compat.since_72:
            found.append(text_extension(EXT_HOSTNAME, myself.hostname))
        return found
    knows_shards: bool = node.sent_extensions & (1 << EXT_SHARD_ID) != 0
    if core.state.settings.compat.since_72 and not knows_shards:
        found.append(text_extension(EXT_HOSTNAME, myself.hostname + MORE_NULS))
    elif myself.hostname:
        found.append(text_extension(EXT_HOSTNAME, myself.hostname))
    if knows_shards and core.state.settings.compat.since_72:
        if myself.human_name:
            found.append(text_extension(EXT_HUMAN_NAME, myself.human_name))
        found.append(Extension(EXT_SHARD_ID, myself.shard_id))
        if core.state.forgotten:
            found += [Extension(EXT_FORGOTTEN, data) for data in membership.forgotten_to_gossip(core)]
    is_valkey: bool = node.flags & SUPPORTS_LIGHT != 0
    if is_valkey and myself.client_ipv4:
        found.append(text_extension(EXT_CLIENT_IPV4, myself.client_ipv4))
    if is_valkey and myself.client_ipv6:
        found.append(text_extension(EXT_CLIENT_IPV6, myself.client_ipv6))
    if is_valkey and myself.client_port:
        found.append(text_extension(EXT_CLIENT_PORT, int(myself.client_port).to_bytes(2, "big")))
    if is_valkey and myself.client_tls_port:
        found.append(text_extension(EXT_CLIENT_TLS_PORT, int(myself.client_tls_port).to_bytes(2, "big")))
    if is_valkey and myself.zone:
        found.append(text_extension(EXT_ZONE, myself.zone))
    return found


# -- receiving ----------------------------------------------------------------------------------------------


def read_gossip(core: Core, message: Message, sender: Node | None) -> None:
    """Apply a packet's gossip, unless the sender is unknown (scenario a_new_node_reuses_an_address)."""
    if sender is None:
        return
    state = core.state
    nodes = state.nodes
    reports_count: bool = sender.is_primary() or quorum.has_vote(state, sender)
    may_have_left: bool = sender.knows_me and sender.inbound is None  # for another cluster
    latest_ms: i64 = core.now_ms + FUTURE_MS
    entries = message.gossip
    position: i64 = 0
    while position < i64(len(entries)):
        node_id = entries[position : position + ID_BYTES]
        flags: i64 = u16(entries, position + FLAGS_AT)
        node = nodes.get(node_id)
        if node is None:
            if flags & NO_ADDRESS == 0 and not may_have_left and not membership.is_forgotten(core, node_id):
                membership.add_from_gossip(core, entry_at(entries, position))
        elif flags & (FAILED | PFAIL):
            if reports_count and node.flags & MYSELF == 0:
                read_report(core, node, sender, True)
        elif node.flags & MYSELF == 0:
            if reports_count and node.reports is not None:
                read_report(core, node, sender, False)
            is_unreported: bool = node.reports is None or node.reports.count == 0
            # Ignore gossiped PONG times of a failed node, so that it is pinged: only its own PONG clears FAIL.
            if node.ping_sent_ms == 0 and is_unreported and node.flags & FAILED == 0:
                pong_ms: i64 = u32(entries, position + PONG_AT) * 1000 - state.unix_offset_ms
                if node.pong_received_ms < pong_ms <= latest_ms:
                    node.pong_received_ms = pong_ms
            if node.flags & (FAILED | PFAIL):
                membership.read_new_address(core, node, entry_at(entries, position))
        position += GOSSIP_BYTES


def read_report(core: Core, node: Node, sender: Node, is_suspect: bool) -> None:
    """Add or withdraw `sender`'s failure report about a node."""
    if is_suspect:
        if failure.add_report(core, node, sender):
            record_report(core, b"Node %b reported node %b as not reachable.", sender, node)
        failure.update_failure_flags(core, node)
    elif node.reports is not None and node.reports.drop(sender.number):
        record_report(core, b"Node %b reported node %b is back online.", sender, node)


def record_report(core: Core, text: bytes, sender: Node, node: Node) -> None:
    """Log a report if the log level asks for it: a hundred thousand can arrive within seconds."""
    if core.state.settings.log_level <= LOG_VERBOSE:
        core.log(LOG_VERBOSE, text % (sender.node_id, node.node_id))


def read_group(message: Message, sender: Node) -> None:
    """Record the sender's `durability quorum` group. Its ID is sent whichever release this server emulates."""
    if not sender.is_in_group:
        if sender.groups:
            sender.groups = []
        return
    for extension in message.extensions:
        if extension.kind == EXT_QUORUM_GROUP:
            sender.groups = extension.text().split()


def read_extensions(core: Core, message: Message, sender: Node) -> None:
    """Apply the sender's ping extensions."""
    hostname = b""
    human_name = b""
    shard_id = b""
    for extension in message.extensions:
        kind: i64 = extension.kind
        if kind < KINDS_KNOWN:
            sender.sent_extensions |= mask_of(kind)
        if kind == EXT_HOSTNAME:
            hostname = extension.text()
            if len(extension.data) > len(text_extension(kind, hostname).data):
                sender.sent_extensions |= mask_of(EXT_SHARD_ID)
        elif kind == EXT_HUMAN_NAME:
            human_name = extension.text()
        elif kind == EXT_SHARD_ID and len(extension.data) == ID_BYTES and is_name(extension.data):
            shard_id = extension.data
        elif kind == EXT_FORGOTTEN:
            membership.read_forgotten(core, sender, extension.data)
    if sender.flags & SUPPORTS_LIGHT and message.extensions:
        read_client_address(core, message, sender)
    if (
        is_name(hostname)
        and is_name(human_name)
        and (sender.hostname, sender.human_name) != (hostname, human_name)
    ):
        sender.hostname = hostname
        sender.human_name = human_name
        core.is_outdated = True
    if shard_id and shard_id != sender.shard_id:
        sender.shard_id = shard_id
        core.is_outdated = True
    myself = core.state.myself
    # If the primary has become a replica, `roles.follow` must still see whether this node changes its shard.
    if myself.primary is sender and sender.is_primary() and shard_id and myself.shard_id != shard_id:
        myself.shard_id = shard_id  # Valkey nodes refuse to restart with mismatched shard ids
        core.unsaved = True


def read_client_address(core: Core, message: Message, sender: Node) -> None:
    """Read the client addresses that a node announces. Those that it no longer announces are dropped."""
    before = [sender.client_ipv4, sender.client_ipv6, sender.client_port, sender.client_tls_port, sender.zone]
    sender.client_ipv4 = sender.client_ipv6 = sender.zone = b""
    sender.client_port = sender.client_tls_port = 0
    for extension in message.extensions:
        kind: i64 = extension.kind
        if kind == EXT_CLIENT_IPV4 and membership.is_address(extension.text()):
            sender.client_ipv4 = extension.text()
        elif kind == EXT_CLIENT_IPV6 and membership.is_address(extension.text()):
            sender.client_ipv6 = extension.text()
        elif kind == EXT_CLIENT_PORT and extension.data:
            sender.client_port = u16(extension.data, 0)
        elif kind == EXT_CLIENT_TLS_PORT and extension.data:
            sender.client_tls_port = u16(extension.data, 0)
        elif kind == EXT_ZONE and is_name(extension.text()):
            sender.zone = extension.text()
    if before != [
        sender.client_ipv4,
        sender.client_ipv6,
        sender.client_port,
        sender.client_tls_port,
        sender.zone,
    ]:
        core.is_outdated = True


def mask_of(kind: i64) -> i64:
    """The bit for an extension type; 0 for types from 62 up."""
    bit: i64 = 1
    return bit << kind if kind < 62 else 0


def is_name(name: bytes) -> bool:
    """Whether a name can be written to nodes.conf: whitespace, quotes or commas would corrupt the file."""
    for octet in name:
        if octet <= 32 or octet == 34 or octet == 39 or octet == 44 or octet == 127:
            return False
    return True
