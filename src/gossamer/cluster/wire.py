"""The cluster bus wire format: bytes to Message and back, without protocol logic.

Owns the layout and the rule that every count is checked against the length before it is used. A packet is a
header of 2,256 bytes and a payload that depends on its type; numbers are big-endian.

       0 "RCmb"          12 type u16             40 sender id[40]        2214 extensions u16     2250 flags u16
       4 length u32      14 gossip entries u16   80 slots[2048]          2216 unused[30]*        2252 state u8
       8 version u16     16 current epoch u64  2128 primary's id[40]     2246 plain port u16     2253 message flags[3]
      10 port u16        24 config epoch u64   2168 ip[46]               2248 bus port u16       2256 payload
                         32 offset u64

* The first eight bytes are a hash of the sender's `cluster-voters`, the ninth its features, the next eight a
  term (succession.py), the next eight a digest of its search definitions (modules/shards/); other servers neither set
  nor read them.

Slot s is bit s % 8, from the lowest, of byte s / 8. Gossip entries have 104 bytes each; extensions follow
them: length u32 (including this header, a multiple of 8), type u16, 0 u16, data.

A light packet (Valkey 8 and later, only for PUBLISH) has a header of 16 bytes, and 0x8000 set in its type.

Invariant: decode(encode(message)) equals the message, and encode(decode(packet)) is the packet, for whatever
a real server sends. Messages and entries are immutable, because the simulator delivers the objects
themselves.
"""

from __future__ import annotations

from typing import Final, final

from librt.strings import (
    BytesWriter,
    read_i16_be,
    read_i32_be,
    read_i64_be,
    read_i64_le,
    write_i16_be,
    write_i32_be,
    write_i64_be,
)
from mypy_extensions import i16, i32, i64, u8

from gossamer.base.intrinsics import same_bytes

ID_BYTES: Final = 40
IP_BYTES: Final = 46
SLOTS_BYTES: Final = 2048
HEADER_BYTES: Final = 2256
LIGHT_HEADER_BYTES: Final = 16
GOSSIP_BYTES: Final = 104
PING_AT: Final = 40  # offsets within a gossip entry
PONG_AT: Final = 44
FLAGS_AT: Final = 98
EXTENSION_HEAD_BYTES: Final = 8
FRAME_HEAD_BYTES: Final = 14  # enough to read a packet's length and type
PACKET_MAX_BYTES: Final = 1 << 30
VERSION: Final = 1
SIGNATURE: Final = b"RCmb"
NO_ID: Final = bytes(ID_BYTES)
# The padding after an IP address of each length.
IP_ENDS: Final = tuple([bytes(IP_BYTES - size) for size in range(IP_BYTES + 1)])
NO_SLOTS: Final = bytes(SLOTS_BYTES)
VOTERS_BYTES: Final = 8
NO_VOTERS: Final = bytes(VOTERS_BYTES)
EPOCH_MAX: Final = 1 << 62  # more failovers than can ever happen; a greater epoch is invalid

# Types.
PING: Final = 0
PONG: Final = 1
MEET: Final = 2
FAIL: Final = 3
PUBLISH: Final = 4
AUTH_REQUEST: Final = 5
AUTH_ACK: Final = 6
UPDATE: Final = 7
MFSTART: Final = 8
MODULE: Final = 9
PUBLISHSHARD: Final = 10
TYPE_COUNT: Final = 11
TYPE_NAMES: Final = (
    b"ping", b"pong", b"meet", b"fail", b"publish", b"auth-req", b"auth-ack", b"update", b"mfstart", b"module",
    b"publishshard",
)  # fmt: skip
LIGHT: Final = 0x8000

# Bits of a node's flags, in headers and gossip entries.
PRIMARY: Final = 1
REPLICA: Final = 2
PFAIL: Final = 4
FAILED: Final = 8
MYSELF: Final = 16
HANDSHAKE: Final = 32
NO_ADDRESS: Final = 64
MEETING: Final = 128
MIGRATE_TO: Final = 256
NO_FAILOVER: Final = 512
SUPPORTS_LIGHT: Final = 2048  # it understands light packets for PUBLISH

# Message flags, the first byte.
PAUSED: Final = 1  # a primary that has stopped writes for a manual failover
FORCE_ACK: Final = 2  # vote although the primary is up
HAS_EXTENSIONS: Final = 4  # the sender understands extensions

# Features, which only Gossamer sets. A handover is the last step of an atomic slot migration (migration/handover.py). A
# quorum group is a shard with `durability quorum`.
FEATURES_AT: Final = 2224
SUPPORTS_HANDOVER: Final = 1
LISTS_HANDOVERS: Final = 2  # this packet carries all handover records of its sender
HAS_HANDOVERS: Final = 4
HAS_TERM: Final = 16  # only on the wire: a Message has NO_TERM instead
REFUSES_CLAIM: Final = 32  # in an UPDATE: the receiver was replaced in a failover
IN_QUORUM_GROUP: Final = 64
HAS_LOST_LEADER: Final = 128  # a member of a quorum group cannot reach its primary (lost_leader.py)
TERM_AT: Final = 2225
NO_TERM: Final = -1
DEFINITIONS_AT: Final = 2233
NO_DEFINITIONS: Final = bytes(8)  # the sender takes no part in queries across shards

# Extensions.
EXT_HOSTNAME: Final = 0
EXT_HUMAN_NAME: Final = 1
EXT_FORGOTTEN: Final = 2
EXT_SHARD_ID: Final = 3
EXT_CLIENT_IPV4: Final = 4  # Valkey only; Redis 8 sends a secret under the same number
EXT_CLIENT_IPV6: Final = 5
EXT_CLIENT_PORT: Final = 6
EXT_CLIENT_TLS_PORT: Final = 7
EXT_ZONE: Final = 8
EXT_HANDOVER: Final = 0x4700  # Gossamer only (migration/rounds.py)
EXT_HANDOVER_ANSWER: Final = 0x4701
EXT_QUORUM_GROUP: Final = 0x4702  # the group's ID and, after `gossamer quorum force`, its former ID
EXT_REPLACED: Final = 0x4703  # the epoch of the failover that has replaced the receiver (replacement.py)


@final
class BadPacket(Exception):
    """A packet that must be ignored; the message gives the reason."""


@final
class BadStream(Exception):
    """Bytes that do not form a packet: the link must be closed."""


@final
class GossipEntry:
    """One node's view of another, as sent in a heartbeat."""

    def __init__(
        self,
        node_id: bytes,
        ping_sent_s: i64,
        pong_received_s: i64,
        ip: bytes,
        port: i64,
        bus_port: i64,
        flags: i64,
        plain_port: i64,
    ) -> None:
        self.node_id: bytes = node_id
        self.ping_sent_s: i64 = ping_sent_s  # Unix time
        self.pong_received_s: i64 = pong_received_s
        self.ip: bytes = ip
        self.port: i64 = port
        self.bus_port: i64 = bus_port
        self.flags: i64 = flags
        self.plain_port: i64 = plain_port


@final
class Extension:
    """A ping extension. `data` is padded with NUL to a multiple of 8."""

    def __init__(self, kind: i64, data: bytes) -> None:
        self.kind: i64 = kind
        self.data: bytes = data

    def text(self) -> bytes:
        """The data as a text, which ends at the first NUL."""
        return self.data.partition(b"\0")[0]


def text_extension(kind: i64, text: bytes) -> Extension:
    """An extension holding NUL-terminated text."""
    return Extension(kind, text.ljust((len(text) // 8 + 1) * 8, b"\0"))


@final
class Message:
    """One packet. The fields from `about` on are used only by some types."""

    def __init__(self, kind: i64, sender: bytes) -> None:
        self.kind: i64 = kind
        self.sender: bytes = sender
        self.is_light: bool = False
        self.port: i64 = 0
        self.bus_port: i64 = 0
        self.plain_port: i64 = 0  # the port without TLS, if `port` is the one with TLS
        self.ip: bytes = b""  # empty: use the socket's peer address
        self.flags: i64 = 0
        self.state: i64 = 0  # state of the cluster as the sender sees it: 0 ok, 1 fail
        self.message_flags: i64 = 0
        self.current_epoch: i64 = 0
        self.config_epoch: i64 = 0  # a replica sends its primary's epoch and slots
        self.offset: i64 = 0
        self.slots: bytes = NO_SLOTS
        self.primary: bytes = NO_ID  # which node the sender replicates
        self.voters: bytes = NO_VOTERS  # the hash of the sender's cluster-voters
        self.features: i64 = 0
        self.term: i64 = NO_TERM  # term of the sender's primary; in an UPDATE, of the node that it is about
        self.definitions: bytes = NO_DEFINITIONS
        self.gossip: bytes = b""  # encoded entries, GOSSIP_BYTES each
        self.extensions: list[Extension] = []
        self.about: bytes = NO_ID  # FAIL, UPDATE: the node that it is about
        self.about_epoch: i64 = 0  # UPDATE
        self.about_slots: bytes = NO_SLOTS
        self.channel: bytes = b""  # PUBLISH, PUBLISHSHARD
        self.payload: bytes = b""  # the published message; for MODULE, all that follows the header


# -- reading ------------------------------------------------------------------------------------------------


def frame_bytes(data: bytes, start: i64) -> i64:
    """The length of the packet that begins at `start`; 0 while its header is incomplete. Raises BadStream."""
    size: i64 = i64(len(data)) - start
    if size < FRAME_HEAD_BYTES:
        if not SIGNATURE.startswith(data[start : start + 4]):
            raise BadStream("wrong signature")
        return 0
    if not same_bytes(data, start, SIGNATURE, 0, 4):
        raise BadStream("wrong signature")
    length: i64 = i64(read_i32_be(data, start + 4)) & 0xFFFFFFFF
    is_light: bool = data[start + 12] & 0x80 != 0
    if length < (LIGHT_HEADER_BYTES if is_light else HEADER_BYTES) or length > PACKET_MAX_BYTES:
        raise BadStream("bad length")
    return length


def kind_of(packet: bytes) -> i64:
    """The type that a packet claims to have; TYPE_COUNT or more if it is not known."""
    return u16(packet, 12) & ~LIGHT


def u16(data: bytes, position: i64) -> i64:
    return i64(read_i16_be(data, position)) & 0xFFFF


def u32(data: bytes, position: i64) -> i64:
    return i64(read_i32_be(data, position)) & 0xFFFFFFFF


def epoch_at(data: bytes, position: i64) -> i64:
    value: i64 = read_i64_be(data, position)
    if value < 0 or value > EPOCH_MAX:
        raise BadPacket("an epoch that no cluster reaches")
    return value


def slots_of(bitmap: bytes) -> list[int]:
    """The numbers of the slots whose bits are set."""
    found: list[int] = []
    index: i64 = 0
    while index < i64(len(bitmap)):
        word: i64 = read_i64_le(bitmap, index)
        if word:
            bit: i64 = 0
            while bit < 64:
                if word >> bit & 1:
                    found.append(int(index * 8 + bit))
                bit += 1
        index += 8
    return found


def text_at(data: bytes, start: i64, size: i64) -> bytes:
    """A NUL-terminated string in a fixed-size field."""
    return data[start : start + size].partition(b"\0")[0]


def decode(data: bytes) -> Message:
    """Decode one complete packet, of the length that frame_bytes() returned. Raises BadPacket."""
    kind: i64 = u16(data, 12)
    if kind & LIGHT:
        return decode_light(data, kind & ~LIGHT)
    if u16(data, 8) != VERSION:
        raise BadPacket("a version of the protocol that is not known")
    if kind >= TYPE_COUNT:
        raise BadPacket("a type that is not known")
    message = Message(kind, data[40:80])
    message.port = u16(data, 10)
    message.current_epoch = epoch_at(data, 16)
    message.config_epoch = epoch_at(data, 24)
    message.offset = read_i64_be(data, 32)
    message.slots = data[80:2128]
    message.primary = data[2128:2168]
    message.ip = text_at(data, 2168, IP_BYTES)
    message.voters = data[2216 : 2216 + VOTERS_BYTES]
    message.features = data[FEATURES_AT]
    if message.features & HAS_TERM:
        message.features -= HAS_TERM
        message.term = epoch_at(data, TERM_AT)
    message.definitions = data[DEFINITIONS_AT : DEFINITIONS_AT + 8]
    message.plain_port = u16(data, 2246)
    message.bus_port = u16(data, 2248)
    message.flags = u16(data, 2250)
    message.state = data[2252]
    message.message_flags = data[2253]
    size: i64 = len(data)
    if kind <= MEET:
        decode_gossip(data, message)
    elif kind == FAIL:
        expect(size, HEADER_BYTES + ID_BYTES)
        message.about = data[HEADER_BYTES : HEADER_BYTES + ID_BYTES]
    elif kind == PUBLISH or kind == PUBLISHSHARD:
        decode_publish(data, HEADER_BYTES, message)
    elif kind == UPDATE:
        expect(size, HEADER_BYTES + 8 + ID_BYTES + SLOTS_BYTES)
        message.about_epoch = epoch_at(data, HEADER_BYTES)
        message.about = data[HEADER_BYTES + 8 : HEADER_BYTES + 48]
        message.about_slots = data[HEADER_BYTES + 48 :]
    elif kind == MODULE:
        if size < HEADER_BYTES + 13:
            raise BadPacket("too short a module message")
        expect(size, HEADER_BYTES + 13 + u32(data, HEADER_BYTES + 8))
        message.payload = data[HEADER_BYTES:]
    else:
        expect(size, HEADER_BYTES)
    return message


def expect(size: i64, expected: i64) -> None:
    if size != expected:
        raise BadPacket("a length other than its type's")


def decode_gossip(data: bytes, message: Message) -> None:
    """The entries and extensions of PING, PONG and MEET."""
    size: i64 = len(data)
    count: i64 = u16(data, 14)
    position: i64 = HEADER_BYTES
    if position + count * GOSSIP_BYTES > size:
        raise BadPacket("more gossip than it is long")
    message.gossip = data[HEADER_BYTES : HEADER_BYTES + count * GOSSIP_BYTES]
    position += count * GOSSIP_BYTES
    extensions: i64 = u16(data, 2214) if message.message_flags & HAS_EXTENSIONS else 0
    while extensions > 0:
        if position + EXTENSION_HEAD_BYTES > size:
            raise BadPacket("more extensions than it is long")
        length: i64 = u32(data, position)
        if length < EXTENSION_HEAD_BYTES or length % 8 != 0 or position + length > size:
            raise BadPacket("an extension of a wrong length")
        kind: i64 = u16(data, position + 4)
        message.extensions.append(Extension(kind, data[position + EXTENSION_HEAD_BYTES : position + length]))
        position += length
        extensions -= 1
    expect(size, position)


def entry_at(gossip: bytes, position: i64) -> GossipEntry:
    """One entry of a message's gossip."""
    return GossipEntry(
        gossip[position : position + ID_BYTES],
        u32(gossip, position + PING_AT),
        u32(gossip, position + PONG_AT),
        text_at(gossip, position + 48, IP_BYTES),
        u16(gossip, position + 94),
        u16(gossip, position + 96),
        u16(gossip, position + FLAGS_AT),
        u16(gossip, position + 100),
    )


def channel_at(packet: bytes, sender: bytes) -> i64:
    """Where the channel begins, if this is a valid PUBLISH or PUBLISHSHARD that may be from `sender`; otherwise 0.

    The rest of the header is not read: the sender's heartbeats tell the same.
    """
    kind: i64 = kind_of(packet)
    if (kind != PUBLISH and kind != PUBLISHSHARD) or u16(packet, 8) != VERSION:
        return 0
    start: i64 = LIGHT_HEADER_BYTES + 8
    if u16(packet, 12) & LIGHT == 0:
        start = HEADER_BYTES + 8
        if not same_bytes(packet, 40, sender, 0, ID_BYTES):
            return 0
    size: i64 = len(packet)
    return (
        start if start <= size and start + u32(packet, start - 8) + u32(packet, start - 4) == size else i64(0)
    )


def decode_publish(data: bytes, start: i64, message: Message) -> None:
    size: i64 = len(data)
    if size < start + 8:
        raise BadPacket("too short a message")
    channel_bytes: i64 = u32(data, start)
    message_bytes: i64 = u32(data, start + 4)
    expect(size, start + 8 + channel_bytes + message_bytes)
    start += 8
    message.channel = data[start : start + channel_bytes]
    message.payload = data[start + channel_bytes :]


def decode_light(data: bytes, kind: i64) -> Message:
    """Decode a light packet. It names no sender: the sender is the node at the other end of the link."""
    if u16(data, 8) != VERSION:
        raise BadPacket("a version of the protocol that is not known")
    if kind != PUBLISH and kind != PUBLISHSHARD:
        raise BadPacket("a type that is not known")
    message = Message(kind, NO_ID)
    message.is_light = True
    decode_publish(data, LIGHT_HEADER_BYTES, message)
    return message


# -- writing ------------------------------------------------------------------------------------------------


def put_u16(out: BytesWriter, value: i64) -> None:
    write_i16_be(out, i16(value if value < 0x8000 else value - 0x10000))


def put_u32(out: BytesWriter, value: i64) -> None:
    write_i32_be(out, i32(value if value < 0x80000000 else value - 0x100000000))


def put_entry(
    out: BytesWriter,
    node_id: bytes,
    ping_sent_s: i64,
    pong_received_s: i64,
    ip: bytes,
    port: i64,
    bus_port: i64,
    flags: i64,
    plain_port: i64,
) -> None:
    """Write a gossip entry (the fields of GossipEntry). A large cluster writes thousands per second."""
    out.write(node_id)
    put_u32(out, ping_sent_s)
    put_u32(out, pong_received_s)
    out.write(ip)
    out.write(IP_ENDS[len(ip)])
    signed_port: i64 = port - (port >> 15 << 16)
    write_i64_be(out, signed_port << 48 | bus_port << 32 | flags << 16 | plain_port)
    put_u16(out, 0)


def payload_bytes(message: Message) -> i64:
    """The length of the packet after its header."""
    kind = message.kind
    size: i64 = 0
    if kind <= MEET:
        size = len(message.gossip)
        for extension in message.extensions:
            size += EXTENSION_HEAD_BYTES + i64(len(extension.data))
    elif kind == FAIL:
        size = ID_BYTES
    elif kind == PUBLISH or kind == PUBLISHSHARD:
        size = 8 + i64(len(message.channel)) + i64(len(message.payload))
    elif kind == UPDATE:
        size = 8 + ID_BYTES + SLOTS_BYTES
    elif kind == MODULE:
        size = len(message.payload)
    return size


def encode(message: Message) -> bytes:
    out = BytesWriter()
    out.write(SIGNATURE)
    if message.is_light:
        put_u32(out, LIGHT_HEADER_BYTES + payload_bytes(message))
        put_u16(out, VERSION)
        put_u16(out, 0)
        put_u16(out, message.kind | LIGHT)
        put_u16(out, 0)
        put_publish(out, message)
        return out.getvalue()
    put_u32(out, HEADER_BYTES + payload_bytes(message))
    put_u16(out, VERSION)
    put_u16(out, message.port)
    put_u16(out, message.kind)
    put_u16(out, i64(len(message.gossip)) // GOSSIP_BYTES)
    write_i64_be(out, message.current_epoch)
    write_i64_be(out, message.config_epoch)
    write_i64_be(out, message.offset)
    out.write(message.sender)
    out.write(message.slots)
    out.write(message.primary)
    out.write(message.ip.ljust(IP_BYTES, b"\0"))
    put_u16(out, i64(len(message.extensions)))
    out.write(message.voters)
    out.append(u8(message.features if message.term == NO_TERM else message.features | HAS_TERM))
    write_i64_be(out, max(message.term, 0))
    out.write(message.definitions)
    out.write(bytes(5))
    put_u16(out, message.plain_port)
    put_u16(out, message.bus_port)
    put_u16(out, message.flags)
    out.append(u8(message.state))
    out.append(u8(message.message_flags))
    out.append(u8(0))
    out.append(u8(0))
    put_payload(out, message)
    return out.getvalue()


def put_payload(out: BytesWriter, message: Message) -> None:
    kind = message.kind
    if kind <= MEET:
        out.write(message.gossip)
        for extension in message.extensions:
            put_u32(out, EXTENSION_HEAD_BYTES + i64(len(extension.data)))
            put_u16(out, extension.kind)
            put_u16(out, 0)
            out.write(extension.data)
    elif kind == FAIL:
        out.write(message.about)
    elif kind == PUBLISH or kind == PUBLISHSHARD:
        put_publish(out, message)
    elif kind == UPDATE:
        write_i64_be(out, message.about_epoch)
        out.write(message.about)
        out.write(message.about_slots)
    elif kind == MODULE:
        out.write(message.payload)


def put_publish(out: BytesWriter, message: Message) -> None:
    put_u32(out, i64(len(message.channel)))
    put_u32(out, i64(len(message.payload)))
    out.write(message.channel)
    out.write(message.payload)
