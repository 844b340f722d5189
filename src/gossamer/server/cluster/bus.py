"""The cluster bus: a listening port, one connection per link, and conversion between bytes and messages.

Owns the sockets and packet framing. The state machine (cluster/machine.py) interprets the messages.

Invariants: a framing error closes the link; a malformed packet is dropped, and the link stays open. A peer can make
this node buffer one packet of the declared length, and a packet is decoded only when complete. While a command runs
(a long script that runs the event loop), PINGs are answered but nothing else is processed: packets and lost links reach
the state machine afterwards, in order.
"""

from __future__ import annotations

import socket
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.outgoing import OutgoingHandler
from gossamer.cluster import gossip
from gossamer.cluster.machine import Cluster
from gossamer.cluster.nodes import Link
from gossamer.cluster.routing import Router
from gossamer.cluster.wire import (
    PING,
    PONG,
    TYPE_COUNT,
    BadPacket,
    BadStream,
    Message,
    decode,
    encode,
    frame_bytes,
    kind_of,
)
from gossamer.engine.engine import Engine
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.network.outgoing import OutgoingConnection

BAD_PACKETS_LOGGED: Final = 1000
LINK_BYTES: Final = 1500  # object overhead per link


@final
class PacketReader:
    """Splits a byte stream into packets."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []
        self.held: i64 = 0
        self.needed: i64 = 0  # length of the incomplete packet, once known

    def feed(self, data: bytes) -> list[bytes]:
        """The packets that are complete now. Raises BadStream."""
        self.pieces.append(data)
        self.held += i64(len(data))
        if self.held < self.needed:
            return []
        buffer = self.pieces[0] if len(self.pieces) == 1 else b"".join(self.pieces)
        packets: list[bytes] = []
        position: i64 = 0
        size: i64 = len(buffer)
        self.needed = 0
        while position < size:
            length: i64 = frame_bytes(buffer, position)
            if length == 0 or position + length > size:
                self.needed = length
                break
            packets.append(buffer[position : position + length])
            position += length
        rest = buffer[position:] if position else buffer
        self.pieces = [rest] if rest else []
        self.held = len(rest)
        return packets


@final
class Bus:
    """A node's connected links, and the state machine that receives their packets."""

    def __init__(self, engine: Engine, loop: Loop, log: Log, machine: Cluster, router: Router) -> None:
        self.engine: Engine = engine
        self.loop: Loop = loop
        self.log: Log = log
        self.machine: Cluster = machine
        self.router: Router = router
        self.connections: dict[Link, BusConnection] = {}
        self.bad_packets: i64 = 0
        self.waiting: list[BusConnection] = []  # connections with events deferred by a command

    def now_ms(self) -> i64:
        return self.engine.loop_state.now_us // 1000

    def wake(self) -> None:
        """Run the follow-up work that packets have scheduled."""
        self.machine.settle(self.now_ms())
        if self.engine.blocking.slots_moved:
            self.engine.blocking.redirect()

    def deliver(self) -> int:
        """Process the events deferred during a command. This is a timer, so it runs between commands."""
        while self.waiting:
            self.waiting.pop(0).deliver()
        return -1

    def record_bad_packet(self, reason: str) -> None:
        self.bad_packets += 1
        if self.bad_packets % BAD_PACKETS_LOGGED == 1:
            self.log.warning(f"A packet on the Cluster bus is ignored: {reason}")


@final
class BusConnection(OutgoingHandler):
    """One link's socket."""

    def __init__(self, bus: Bus, link: Link) -> None:
        self.bus: Bus = bus
        self.link: Link = link
        self.reader: PacketReader = PacketReader()
        self.kept: list[Message] = []  # messages received while a command ran
        self.lost_because: str = ""  # set if the link was lost after the `kept` messages
        self.waits: bool = False  # deferred until the command ends
        self.connection: OutgoingConnection = OutgoingConnection(bus.loop, self)

    def on_connected(self) -> None:
        link = self.link
        link.peer_ip = address_of(self.connection.socket, True)
        link.own_ip = address_of(self.connection.socket, False)
        if not link.is_inbound:
            self.bus.machine.on_connected(link, self.bus.now_ms())
            self.bus.wake()

    def on_data(self, data: bytes) -> None:
        bus = self.bus
        try:
            packets = self.reader.feed(data)
        except BadStream as error:
            bus.log.warning(
                f"Bad message length or signature received on the Cluster bus: {error}. Closing the link."
            )
            self.connection.lose("bad message")
            return
        messages: list[Message] = []
        received = bus.machine.core.received
        for packet in packets:
            kind = kind_of(packet)
            if kind < TYPE_COUNT:
                received[kind] += 1  # even if it is ignored
                bus.machine.core.received_bytes[kind] += len(packet)
            try:
                message = decode(packet)
            except BadPacket as bad:
                bus.record_bad_packet(str(bad))
                continue
            if not bus.router.loses(self.link, message.kind):
                messages.append(message)
        if self.waits or bus.engine.loop_state.runs_command():
            self.keep(messages)
        else:
            self.handle_messages(messages)

    def handle_messages(self, messages: list[Message]) -> None:
        bus = self.bus
        for message in messages:
            if bus.connections.get(self.link) is not self:
                return  # an earlier message closed the link
            bus.machine.on_message(self.link, message, bus.now_ms())
        bus.wake()

    def keep(self, messages: list[Message]) -> None:
        """Answer PINGs, and defer the messages until the command ends."""
        self.wait()
        self.kept += messages
        if self.link.node is not None and any([message.kind == PING for message in messages]):
            gossip.send_heartbeat(self.bus.machine.core, self.link, PONG)

    def wait(self) -> None:
        if not self.waits:
            self.waits = True
            if not self.bus.waiting:
                self.bus.loop.add_timer(0, self.bus.deliver)
            self.bus.waiting.append(self)

    def deliver(self) -> None:
        messages = self.kept
        self.kept = []
        self.waits = False
        self.handle_messages(messages)
        if self.lost_because and self.bus.connections.get(self.link) is self:
            self.on_lost(self.lost_because)

    def on_lost(self, reason: str) -> None:
        bus = self.bus
        if self.waits or bus.engine.loop_state.runs_command():
            self.lost_because = reason
            self.wait()
            return
        bus.connections.pop(self.link, None)
        bus.machine.on_lost(self.link, bus.now_ms())
        bus.wake()

    def memory_bytes(self) -> i64:
        """The link's memory: unsent bytes, the incomplete packet, and object overhead."""
        return self.connection.unsent.size + self.reader.held + LINK_BYTES

    def send(self, message: Message) -> None:
        """Send a packet, unless buffering it would exceed `cluster-link-sendbuf-limit`."""
        packet = encode(message)
        limit: i64 = self.bus.machine.state.settings.link_limit_bytes
        unsent: i64 = self.connection.unsent.size
        if limit > 0 and unsent > 0 and unsent + i64(len(packet)) > limit:
            self.link.is_full = True
        else:
            self.bus.machine.core.sent_bytes[message.kind] += len(packet)
            self.connection.send(packet)

    def close(self) -> None:
        self.bus.connections.pop(self.link, None)
        self.connection.close()


def address_of(sock: socket.socket | None, of_peer: bool) -> bytes:
    """The IP address of one end of a connection, or empty."""
    if sock is None:
        return b""
    try:
        name = sock.getpeername() if of_peer else sock.getsockname()
    except OSError:
        return b""
    host = str(name[0]).partition("%")[0]
    return host.removeprefix("::ffff:").encode()
