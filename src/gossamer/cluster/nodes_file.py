"""The line format shared by nodes.conf and CLUSTER NODES.

Owns formatting and parsing. The format depends on the server version that may read the file afterwards: Redis
7.2 and Valkey do not start if they find an unknown field, and Redis 7.0 reads everything after the first
comma as the hostname.

    ID ip:port@bus[,hostname[,shard-id=...]...] flags primary|- ping pong epoch connected 0-99 200 [5->-ID] [7-<-ID]
    vars currentEpoch 6 lastVoteEpoch 5 [term 4] [replaced-ID EPOCH]... [unclaimed-FIRST-SLOT LAST-SLOT]...
         [unsynced-ID 1]...
         [unheardClaim FORMER-EPOCH,SLOTS-IN-HEX,SOURCE-ID...] [handover RECORD]... [imported SOURCE-ID,SLOTS-IN-HEX]...

Gossamer's own variables are explained in succession.py (`term`, `replaced`), migration/unconfirmed.py (`unheardClaim`),
migration/record.py (`handover`), imported.py and unsynced.py. Redis and Valkey skip an unknown variable; earlier
Gossamer releases skip it if its value is a number.

Invariant: `read_file` restores the state that `file_text` wrote, whenever it was written, except that a replica
and its primary get one shard ID. A file that cannot be parsed is rejected, and the error names the line:
a node that guesses its slots would lose writes.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import ConfigError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.base.quoting import split_arguments
from gossamer.cluster.membership import is_node_id
from gossamer.cluster.migration.record import FENCED, OFFERED, read_bitmap, read_record
from gossamer.cluster.nodes import BUS_PORT_DISTANCE, Node, State, UnconfirmedClaim, bitmap_of, ranges_in
from gossamer.cluster.wire import (
    EPOCH_MAX,
    FAILED,
    HANDSHAKE,
    MYSELF,
    NO_ADDRESS,
    NO_FAILOVER,
    PFAIL,
    PRIMARY,
    REPLICA,
    slots_of,
)

FLAG_NAMES: Final = (
    (MYSELF, b"myself"),
    (PRIMARY, b"master"),
    (REPLICA, b"slave"),
    (PFAIL, b"fail?"),
    (FAILED, b"fail"),
    (HANDSHAKE, b"handshake"),
    (NO_ADDRESS, b"noaddr"),
    (NO_FAILOVER, b"nofailover"),
)
FLAG_TEXTS: Final[dict[int, bytes]] = {}  # filled as combinations occur
FIELDS_MIN: Final = 8
MIGRATION_VARIABLES: Final = (b"unheardClaim", b"handover", b"imported")


# -- writing ------------------------------------------------------------------------------------------------


def flags_text(flags: i64) -> bytes:
    text = FLAG_TEXTS.get(flags)
    if text is None:
        text = b",".join([name for bit, name in FLAG_NAMES if flags & bit]) or b"noflags"
        FLAG_TEXTS[flags] = text
    return text


def saved_shard_id(node: Node) -> bytes:
    """One ID for a primary and its replicas: Valkey 8.0 does not start if theirs differ, or if only one has any."""
    primary = node.primary
    if primary is None:
        primary = node
    if primary.shard_id:
        return primary.shard_id
    for replica in primary.replicas:
        if replica.shard_id:
            return replica.shard_id
    return node.shard_id


def further_names(node: Node, compat: Compat) -> bytes:
    """The text after the ports: the hostname and, since 7.2, named fields."""
    if not compat.since_72:
        return b"," + node.hostname if node.hostname else b""
    fields = [b",", node.hostname]
    if node.human_name:
        fields.append(b",nodename=" + node.human_name)
    shard_id = saved_shard_id(node)
    if shard_id:
        fields.append(b",shard-id=" + shard_id)
    if compat.announces_client_ips:
        if node.client_ipv4:
            fields.append(b",client-ipv4=" + node.client_ipv4)
        if node.client_ipv6:
            fields.append(b",client-ipv6=" + node.client_ipv6)
    if compat.announces_ports_and_zone:
        if node.client_port:
            fields.append(b",client-tcp-port=%d" % node.client_port)
        if node.client_tls_port:
            fields.append(b",client-tls-port=%d" % node.client_tls_port)
        if node.zone:
            fields.append(b",availability-zone=" + node.zone)
    return b"".join(fields) if len(fields) > 2 or node.hostname else b""


def node_line(state: State, node: Node, port: i64, ip: bytes, names: bytes) -> bytes:
    """A node as CLUSTER NODES shows it."""
    primary = node.primary
    epoch: i64 = node.config_epoch if primary is None else primary.config_epoch
    is_connected: bool = node is state.myself or node.link is not None
    return b"%b %b:%d@%d%b %b %b %d %d %d %b%b%b" % (
        node.node_id,
        ip,
        port,
        node.bus_port,
        names,
        flags_text(node.flags),
        b"-" if primary is None else primary.node_id,
        state.unix_ms(node.ping_sent_ms),
        state.unix_ms(node.pong_received_ms),
        epoch,
        b"connected" if is_connected else b"disconnected",
        slots_text(node) if node.slot_count else b"",
        moves_text(state) if node is state.myself else b"",
    )


def moves_text(state: State) -> bytes:
    """The open slots, each after a blank."""
    parts: list[bytes] = []
    for slot in sorted({*state.migrating, *state.importing}):
        target = state.migrating.get(slot)
        if target is not None:
            parts.append(b" [%d->-%b]" % (slot, target.node_id))
        else:
            parts.append(b" [%d-<-%b]" % (slot, state.importing[slot].node_id))
    return b"".join(parts)


def slots_text(node: Node) -> bytes:
    """The node's ranges, each after a blank. Cached, because every slot that moves rewrites the file."""
    if node.formatted_slots is not node.slots:
        node.formatted_slots = node.slots
        ranges = node.slot_ranges()
        node.slots_text = b"".join([b" %d" % a if a == b else b" %d-%d" % (a, b) for a, b in ranges])
    return node.slots_text


def shown_names(node: Node) -> bytes:
    """CLUSTER NODES shows only the hostname."""
    return b"," + node.hostname if node.hostname else b""


def file_text(state: State) -> bytes:
    """The contents of nodes.conf."""
    compat = state.settings.compat
    lines = [
        node_line(state, node, node.port, node.ip, further_names(node, compat))
        for node in state.order
        if not node.is_in_handshake()
    ]
    lines.append(variables_line(state))
    return b"\n".join(lines)


def variables_line(state: State) -> bytes:
    parts = [b"vars currentEpoch %d lastVoteEpoch %d" % (state.current_epoch, state.last_vote_epoch)]
    if state.myself.term:
        parts.append(b"term %d" % state.myself.term)
    for node in state.order:
        if node.replaced_epoch:
            parts.append(b"replaced-%b %d" % (node.node_id, node.replaced_epoch))
    if state.not_claimed:
        for first, last in ranges_in(bitmap_of([int(slot) for slot in state.not_claimed])):
            parts.append(b"unclaimed-%d %d" % (first, last))
    parts += [b"unsynced-%b 1" % node_id for node_id in sorted(state.unsynced)]
    claim = state.unconfirmed
    if claim is not None:
        words = [b"%d" % claim.former_epoch, claim.slots.hex().encode(), *sorted(claim.sources)]
        parts.append(b"unheardClaim " + b",".join(words))
    for record in state.handovers.values():
        if record.stage != OFFERED:
            parts.append(b"handover " + record.text())
    for node_id, slots in state.imported.items():
        parts.append(b"imported %b,%b" % (node_id, bitmap_of(list(slots)).hex().encode()))
    return b" ".join(parts) + b"\n"


def open_slots_text(state: State) -> bytes:
    """The open slots, as in a snapshot for replicas (Valkey 8): 7>id is migrating, 7<id is importing."""
    leaving = [b"%d>%b," % (slot, node.node_id) for slot, node in state.migrating.items()]
    return b"".join(leaving + [b"%d<%b," % (slot, node.node_id) for slot, node in state.importing.items()])


def read_open_slots(state: State, text: bytes) -> None:
    """Adopt the primary's migrating and importing slots; invalid entries are ignored."""
    state.close_slots()
    for item in text.split(b","):
        open_slots = state.migrating if b">" in item else state.importing
        slot, _, node_id = item.replace(b">", b"<").partition(b"<")
        node = state.nodes.get(node_id)
        if node is not None and slot.isdigit() and len(slot) <= 5 and int(slot) < SLOT_COUNT:
            open_slots[int(slot)] = node


# -- reading ------------------------------------------------------------------------------------------------


def read_file(text: bytes, now_ms: i64) -> State | None:
    """The state that a file holds; None for an empty file. Raises ConfigError."""
    rows: list[list[bytes]] = []
    epochs: dict[bytes, i64] = {}
    migrations: list[tuple[bytes, bytes, int]] = []
    for number, line in enumerate(text.split(b"\n"), 1):
        fields = split_arguments(line)
        if fields is None:
            raise damaged(number, "its quotes are not balanced")
        if not fields:
            continue
        if fields[0].lower() == b"vars":
            while len(fields) > 2 and fields[-2] in MIGRATION_VARIABLES:
                migrations.insert(0, (fields[-2], fields[-1], number))
                fields = fields[:-2]
            read_variables(fields, epochs, number)
        elif len(fields) < FIELDS_MIN or not is_node_id(fields[0]):
            raise damaged(number, "it is not the line of a node")
        else:
            rows.append(fields)
    if not rows:
        return None
    if b"lastvoteepoch" not in epochs:
        # `vars` is the last line. A file without it was truncated, and this node might vote twice in one epoch.
        raise ConfigError("Unrecoverable error: corrupted cluster config file: the line vars is missing")
    state = build_state(rows, epochs, now_ms)
    for name, value, number in migrations:
        read_migration(state, name, value, number)
    return state


def read_migration(state: State, name: bytes, value: bytes, number: int) -> None:
    """Parse a variable about slots that were changing owner when this node stopped."""
    if name == b"unheardClaim":
        claim = claim_of(value, number)
        claim.replicas = list(state.myself.replicas)
        state.unconfirmed = claim
    elif name == b"handover":
        record = read_record(value)
        if record is None:
            raise damaged(number, "a malformed handover record")
        if record.stage != FENCED:  # the restart may have lost keys: prefer the other side's copy
            record.abort()
        state.handovers[record.name] = record
    else:
        node_id, _, text = value.partition(b",")
        bitmap = read_bitmap(text)
        if not is_node_id(node_id) or not bitmap:
            raise damaged(number, "a malformed list of imported slots")
        state.imported[node_id] = set(slots_of(bitmap))


def claim_of(text: bytes, number: int) -> UnconfirmedClaim:
    """Parse a claim that was unconfirmed when this node stopped, and now has to be verified."""
    words = text.split(b",")
    if len(words) < 3 or not read_bitmap(words[1]):
        raise damaged(number, "an invalid claim")
    claim = UnconfirmedClaim(epoch_of(words[0], number))
    claim.slots = read_bitmap(words[1])
    claim.sources = set(words[2:])
    claim.is_verifying = True
    claim.hides_epoch = True
    return claim


def damaged(line: int, reason: str) -> ConfigError:
    return ConfigError(f"Unrecoverable error: corrupted cluster config file: line {line}: {reason}")


def read_variables(fields: list[bytes], epochs: dict[bytes, i64], number: int) -> None:
    if len(fields) % 2 == 0:
        raise damaged(number, "a variable without a value")
    for index in range(1, len(fields), 2):
        epochs[fields[index].lower()] = epoch_of(fields[index + 1], number)


def epoch_of(text: bytes, number: int) -> i64:
    if not is_int64(text) or not 0 <= to_int64(text) <= EPOCH_MAX:
        raise damaged(number, "an invalid epoch")
    return to_int64(text)


def build_state(rows: list[list[bytes]], epochs: dict[bytes, i64], now_ms: i64) -> State:
    nodes: dict[bytes, Node] = {}
    myself: Node | None = None
    for number, fields in enumerate(rows, 1):
        node = node_of(fields, number, now_ms)
        if node.node_id in nodes:
            raise damaged(number, "a node is listed twice")
        nodes[node.node_id] = node
        if node.flags & MYSELF:
            if myself is not None:
                raise damaged(number, "two nodes are this one")
            myself = node
    if myself is None:
        raise ConfigError("Unrecoverable error: corrupted cluster config file: no node is this one")
    state = State(myself)
    for node in nodes.values():
        if node is not myself:
            state.add(node)
    for number, fields in enumerate(rows, 1):
        read_relations(state, nodes[fields[0]], fields, number)
    state.current_epoch = epochs.get(b"currentepoch", 0)
    state.last_vote_epoch = epochs.get(b"lastvoteepoch", 0)
    myself.term = epochs.get(b"term", 0)
    for node in state.order:
        node.replaced_epoch = epochs.get(b"replaced-" + node.node_id, 0)
        if b"unsynced-" + node.node_id in epochs:
            state.unsynced.add(node.node_id)
        state.current_epoch = max(state.current_epoch, node.config_epoch)
    read_unclaimed(state, epochs)
    return state


def read_unclaimed(state: State, variables: dict[bytes, i64]) -> None:
    """Restore the slots that their listed owner has stopped claiming."""
    for name, last in variables.items():
        kind, _, first = name.partition(b"-")
        if kind == b"unclaimed":
            if not first.isdigit() or len(first) > 5 or last >= SLOT_COUNT:
                raise ConfigError(
                    "Unrecoverable error: corrupted cluster config file: an unclaimed slot is invalid"
                )
            for slot in range(int(first), int(last) + 1):
                owner = state.owners[slot]
                if owner is not None and owner is not state.myself:
                    state.not_claimed.add(slot)


def node_of(fields: list[bytes], number: int, now_ms: i64) -> Node:
    """Parse a node's line, except for its primary and its slots."""
    node = Node(fields[0], 0, now_ms)
    endpoint, *names = fields[1].split(b",")
    ip, colon, ports = endpoint.rpartition(b":")
    port, at, bus_port = ports.partition(b"@")
    if not colon or not is_port(port) or (at and not is_port(bus_port)):
        raise damaged(number, "an address without its ports")
    node.ip = ip
    node.port = to_int64(port)
    node.bus_port = to_int64(bus_port) if at else node.port + BUS_PORT_DISTANCE
    read_names(node, names)
    known = {name: bit for bit, name in FLAG_NAMES}
    for name in fields[2].split(b","):
        if name != b"noflags" and name not in known:
            raise damaged(number, "a flag that is not known")
        node.flags |= known.get(name, 0)
    if node.is_failed():
        node.failed_ms = now_ms
    if fields[4] != b"0":
        node.ping_sent_ms = now_ms
    if fields[5] != b"0":
        node.pong_received_ms = now_ms
    node.knows_me = True
    node.config_epoch = epoch_of(fields[6], number) if fields[3] == b"-" else 0
    return node


def is_port(text: bytes) -> bool:
    return len(text) <= 5 and text.isdigit() and int(text) <= 65535


def read_names(node: Node, names: list[bytes]) -> None:
    """Parse the hostname and the named fields after it. Unknown fields are ignored."""
    for index, text in enumerate(names):
        name, equals, value = text.partition(b"=")
        if index == 0 and not equals:
            node.hostname = text
        elif name == b"nodename":
            node.human_name = value
        elif name == b"shard-id":
            node.shard_id = value
        elif name == b"client-ipv4":
            node.client_ipv4 = value
        elif name == b"client-ipv6":
            node.client_ipv6 = value
        elif name == b"client-tcp-port" and is_port(value):
            node.client_port = int(value)
        elif name == b"client-tls-port" and is_port(value):
            node.client_tls_port = int(value)
        elif name == b"availability-zone":
            node.zone = value


def read_relations(state: State, node: Node, fields: list[bytes], number: int) -> None:
    """Read the node's primary, its slots, and the slots that are moving."""
    if fields[3] != b"-":
        state.attach(node, other_node(state, fields[3], number))
    for word in fields[FIELDS_MIN:]:
        if word.startswith(b"["):
            slot, _, rest = word[1:].partition(b"-")
            target = other_node(state, rest[2:].rstrip(b"]"), number)
            open_slots = state.migrating if rest.startswith(b">") else state.importing
            open_slots[slot_of(slot, number)] = target
            continue
        first, dash, last = word.partition(b"-")
        low: i64 = slot_of(first, number)
        high: i64 = slot_of(last, number) if dash else low
        if state.owners[low : high + 1].count(None) != high + 1 - low:
            raise damaged(number, "a slot has two owners")
        state.assign_ranges(node, [(int(low), int(high))], b"")


def slot_of(text: bytes, number: int) -> i64:
    if not text.isdigit() or len(text) > 5 or int(text) >= SLOT_COUNT:
        raise damaged(number, "an invalid slot")
    return int(text)


def other_node(state: State, node_id: bytes, number: int) -> Node:
    """A node that a line refers to. If it has no line of its own, only its id is known."""
    if not is_node_id(node_id):
        raise damaged(number, "an invalid node ID")
    node = state.nodes.get(node_id)
    if node is None:
        node = Node(node_id, 0, 0)
        state.add(node)
    return node
