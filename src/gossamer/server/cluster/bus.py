"""The cluster bus: a listening port, one connection per link, and conversion between bytes and messages.

Owns the sockets and packet framing. The state machine (cluster/machine.py) interprets the messages.

Invariants: a framing error closes the link; a malformed packet is dropped, and the link stays open. A peer can make
this node buffer one packet of the declared length, and a packet is decoded only when complete. While a command runs
(a long script that runs the event loop), PINGs are answered but nothing else is processed: packets and lost links reach
the state machine afterwards, in order.

Handling, sending and dialling each have a share of an iteration's time. The links that are left take turns in the next
ones, and a link whose packets wait for their turn is not read meanwhile.
"""

from __future__ import annotations

import socket
from collections import deque
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ServerEnds
from gossamer.base.outgoing import OutgoingHandler
from gossamer.cluster import gossip
from gossamer.cluster.machine import Cluster
from gossamer.cluster.nodes import Link
from gossamer.cluster.routing import Router
from gossamer.cluster.wire import (
    FAIL,
    PACKET_MAX_BYTES,
    PING,
    PONG,
    PUBLISH,
    PUBLISHSHARD,
    TYPE_COUNT,
    BadPacket,
    BadStream,
    Message,
    channel_at,
    decode,
    encode,
    frame_bytes,
    kind_of,
    u32,
)
from gossamer.engine.deferring.backlog import (
    Stage,
)
from gossamer.engine.deferring.budgets import LONG, SHORT, Budget
from gossamer.engine.engine import Engine
from gossamer.engine.memory import MemoryAccount
from gossamer.server.cluster.link_queue import CHUNK_BYTES, LinkQueue, Packet
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.network.outgoing import OUTGOING_READ_BYTES, OutgoingConnection

BAD_PACKETS_LOGGED: Final = 1000
LINK_BYTES: Final = 1750  # object overhead per link
# With so much queued, a sender writes at once: a script must not publish faster than the sockets are written.
BACKLOG_BYTES: Final = 16 << 20
# Without `cluster-link-sendbuf-limit`: when all links together hold so much, those that cause it are closed.
MEMORY_MAX_BYTES: Final = PACKET_MAX_BYTES
LAG_BYTES: Final = 1 << 20  # of packets that a link shares with no other
LAG_SHARE: Final = (
    4  # the slowest link holds all queued messages in one of their two forms: about half or more
)
ENCODED_MAX: Final = 8  # more than the forms of one broadcast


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
class Bus(Stage):
    """A node's connected links, and the state machine that receives their packets."""

    def __init__(self, loop: Loop, log: Log, machine: Cluster, router: Router, memory: MemoryAccount) -> None:
        self.engine: Engine = loop.engine
        self.loop: Loop = loop
        self.log: Log = log
        self.machine: Cluster = machine
        self.router: Router = router
        self.memory: MemoryAccount = memory
        self.client_tls: object | None = None
        self.source_address: bytes = b""
        self.connections: dict[Link, BusConnection] = {}
        self.bad_packets: i64 = 0
        self.encoded: dict[Message, Packet] = {}  # the messages that were sent last
        self.memory_max_bytes: i64 = MEMORY_MAX_BYTES
        # The connections that wait for their turn.
        self.waiting: deque[BusConnection] = deque()  # with deferred events
        self.writers: deque[BusConnection] = deque()
        self.undialled: deque[BusConnection] = deque()
        self.read_budget: Budget = Budget(loop.budgets, LONG)
        self.write_budget: Budget = Budget(loop.budgets, SHORT)
        self.dial_budget: Budget = Budget(loop.budgets, SHORT)
        self.turns_before_fail: i64 = 0  # turns of `writers` until each link has had one since the last FAIL
        self.is_scheduled: bool = False  # resume() is due
        loop.engine.loop_state.backlog.stages.append(self)

    def has_passed_mark(self) -> bool:
        """Whether no link needs more than its next turn. One whose socket is full is not among the writers."""
        return all([each.queue.size <= CHUNK_BYTES for each in self.writers])

    def now_ms(self) -> i64:
        return self.engine.loop_state.now_us // 1000

    def connect(self, link: Link) -> bool:
        """Dial now, or in a later iteration; False if that has failed already."""
        connection = BusConnection(self, link)
        if self.undialled or not self.dial_budget.start_step():
            self.undialled.append(connection)
            return True
        is_dialling = connection.dial()
        self.dial_budget.stop()
        if not is_dialling:
            connection.close()
        return is_dialling

    def packet_of(self, message: Message) -> Packet:
        """A message is encoded once, however many links send it."""
        packet = self.encoded.get(message)
        if packet is None:
            if len(self.encoded) == ENCODED_MAX:
                self.encoded.clear()
            packet = Packet(encode(message))
            self.encoded[message] = packet
        return packet

    def resume(self) -> int:
        """Continue the work that was deferred. This is a timer, so it runs between commands."""
        self.is_scheduled = False
        self.deliver()
        if self.undialled:
            self.dial_budget.repeat(self.dial_next)
        return -1

    def dial_next(self) -> bool:
        connection = self.undialled.popleft()
        if connection.is_open and not connection.dial():
            connection.on_lost("cannot connect")
        return len(self.undialled) > 0

    def deliver(self) -> None:
        """Process deferred events, within the budget."""
        while self.waiting and self.read_budget.start_step():
            self.deliver_next(True)

    def deliver_next(self, is_budgeted: bool) -> None:
        """Process a link's deferred events. Within the budget, also read it again, so it can use the whole share."""
        connection = self.waiting.popleft()
        try:
            was_full: bool = 2 * connection.kept_bytes > OUTGOING_READ_BYTES
            connection.deliver()
            if is_budgeted:
                self.read_budget.stop()
                if was_full and not self.engine.loop_state.backlog.is_overrun():
                    connection.connection.on_readable()
        except ServerEnds:
            raise
        except Exception as bug:
            self.loop.survive("a connection", bug, connection.connection)

    def end_iteration(self) -> None:
        """Send within the budget."""
        if self.writers:
            self.write_budget.start()
            while self.writers and self.write_budget.allows():
                self.next_turn()
            self.write_budget.stop()
        if self.encoded:
            self.encoded.clear()
        self.schedule()

    def schedule(self) -> None:
        """Request another iteration if work is left."""
        core = self.machine.core
        if not self.is_scheduled and (
            self.writers or self.waiting or self.undialled or core.new_failures or core.held
        ):
            self.is_scheduled = True
            self.loop.add_timer(0, self.resume)

    def next_turn(self) -> i64:
        """Let the next link write a chunk, and return its size."""
        connection = self.writers.popleft()
        connection.awaits_turn = False
        self.turns_before_fail -= 1
        written: i64 = connection.write()
        connection.request_turn()
        return written

    def flush(self) -> None:
        """Write now, beyond the budget, until only published messages wait or the socket is full."""
        for _ in range(len(self.writers)):
            connection = self.writers[0]
            left: i64 = connection.queue.ready_bytes - self.next_turn()
            while left > 0 and connection.queue.size > 0 and not connection.is_blocked:
                left -= connection.write()

    def answer_pings(self) -> None:
        """Read every link, although the event loop does not run: a script or loading holds it up."""
        self.loop.budgets.renew(self.engine.clock.wake_us())
        for connection in list(self.connections.values()):
            if connection.link.is_open:
                connection.connection.on_readable()
        if self.engine.loop_state.runs_command():
            for connection in self.waiting.copy():
                connection.answer_kept_ping()
            return
        while self.waiting:
            self.deliver_next(False)

    def record_bad_packet(self, reason: str) -> None:
        self.bad_packets += 1
        if self.bad_packets % BAD_PACKETS_LOGGED == 1:
            self.log.warning(f"A packet on the Cluster bus is ignored: {reason}")

    def close(self) -> None:
        for connection in list(self.connections.values()):
            connection.close()
        self.waiting.clear()
        self.writers.clear()
        self.undialled.clear()


@final
class BusConnection(OutgoingHandler):
    """One link's socket. It is in `Bus.connections` until it is closed."""

    def __init__(self, bus: Bus, link: Link) -> None:
        self.bus: Bus = bus
        self.link: Link = link
        self.is_open: bool = True
        self.reader: PacketReader = PacketReader()
        self.kept: list[bytes] = []  # deferred packets
        self.kept_bytes: i64 = 0
        self.has_kept_ping: bool = False  # one that is not answered yet
        self.lost_because: str = ""  # set if the link was lost after the `kept` packets
        self.waits: bool = False  # it is in `Bus.waiting`
        self.queue: LinkQueue = LinkQueue(bus.memory)
        self.awaits_turn: bool = False  # it is in `Bus.writers`
        self.is_blocked: bool = False  # the socket takes no more
        self.counted_bytes: i64 = 0  # its memory besides the queue's
        self.connection: OutgoingConnection = OutgoingConnection(bus.loop, self)
        bus.connections[link] = self
        self.count_memory()

    def dial(self) -> bool:
        """Start connecting; False if that fails at once."""
        bus = self.bus
        other = self.link.node
        assert other is not None
        try:
            self.connection.connect(other.ip, int(other.bus_port), bus.client_tls, bus.source_address)
        except OSError as error:
            bus.log.debug(
                f"Unable to connect to Cluster Node [{other.ip.decode()}]:{other.bus_port} -> {error}"
            )
            return False
        return True

    def count_memory(self) -> None:
        """Update what the link holds besides its queue: input, ciphertext and object overhead."""
        size: i64 = 0
        if self.is_open:
            size = LINK_BYTES + self.reader.held + self.kept_bytes + self.connection.unsent.size
        self.bus.memory.cluster_links_bytes += size - self.counted_bytes
        self.counted_bytes = size

    # -- receiving ----------------------------------------------------------------------------------------

    def on_connected(self) -> None:
        link = self.link
        link.peer_ip = address_of(self.connection.socket, True)
        link.own_ip = address_of(self.connection.socket, False)
        if not link.is_inbound:
            self.bus.machine.on_connected(link, self.bus.now_ms())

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
        if not packets:
            bus.machine.on_activity(self.link, bus.now_ms())
        elif bus.waiting or bus.engine.loop_state.runs_command() or not bus.read_budget.start_step():
            self.keep(packets)
        else:
            self.handle(packets)
            bus.read_budget.stop()
        self.count_memory()

    def handle(self, packets: list[bytes]) -> None:
        bus = self.bus
        core = bus.machine.core
        if not packets or not self.is_open or not core.begin_event(bus.now_ms()):
            return
        for packet in packets:
            kind: i64 = kind_of(packet)
            if kind < TYPE_COUNT:
                core.received[kind] += 1  # even if it is ignored
                core.received_bytes[kind] += len(packet)
            if not (bus.router.loses(self.link, kind) or self.deliver_published(packet)):
                try:
                    message = decode(packet)
                except BadPacket as bad:
                    bus.record_bad_packet(str(bad))
                    continue
                bus.machine.on_message(self.link, message, core.now_ms)
            if is_closed(self):
                return

    def deliver_published(self, packet: bytes) -> bool:
        """Deliver a message that the link's known node has published; False for any other packet."""
        sender = self.link.node
        if sender is None or sender.is_in_handshake():
            return False
        start: i64 = channel_at(packet, sender.node_id)
        if start == 0:
            return False
        core = self.bus.machine.core
        sender.data_received_ms = core.now_ms
        end: i64 = start + u32(packet, start - 8)
        core.backend.publish(packet[start:end], packet[end:], kind_of(packet) == PUBLISHSHARD)
        return True

    def keep(self, packets: list[bytes]) -> None:
        """Defer packets until it is this link's turn. During a command, keep reading it and answer its PINGs."""
        bus = self.bus
        bus.machine.on_activity(self.link, bus.now_ms())
        self.wait()
        for packet in packets:
            self.kept.append(packet)
            self.kept_bytes += i64(len(packet))
            if kind_of(packet) == PING:
                self.has_kept_ping = True
        if not bus.engine.loop_state.runs_command():
            self.connection.hold(True)
        elif self.kept_bytes > LAG_BYTES and bus.memory.cluster_links_bytes > bus.memory_max_bytes:
            bus.log.warning("Closing a link of the Cluster bus: too many packets wait for a script to end.")
            self.connection.lose("too many packets")
        else:
            self.answer_kept_ping()

    def answer_kept_ping(self) -> None:
        if self.has_kept_ping and self.link.node is not None and not self.bus.router.loses(self.link, PING):
            gossip.send_heartbeat(self.bus.machine.core, self.link, PONG)
        self.has_kept_ping = False

    def wait(self) -> None:
        if not self.waits:
            self.waits = True
            self.bus.waiting.append(self)

    def deliver(self) -> None:
        packets = self.kept
        self.kept = []
        self.kept_bytes = 0
        self.waits = self.has_kept_ping = False
        self.connection.hold(False)
        self.handle(packets)
        self.count_memory()
        if self.lost_because and not is_closed(self):
            self.on_lost(self.lost_because)

    def on_lost(self, reason: str) -> None:
        bus = self.bus
        if self.waits or bus.engine.loop_state.runs_command():
            self.lost_because = reason
            self.wait()
            return
        self.close()
        bus.machine.on_lost(self.link, bus.now_ms())

    # -- sending ------------------------------------------------------------------------------------------

    def unsent_bytes(self) -> i64:
        return self.queue.size + self.connection.unsent.size

    def send(self, message: Message) -> None:
        """Queue a packet, unless that would exceed the limit."""
        bus = self.bus
        core = bus.machine.core
        packet = bus.packet_of(message)
        size: i64 = len(packet.data)
        limit: i64 = core.state.settings.link_limit_bytes
        if self.unsent_bytes() + size > (limit if 0 < limit < BACKLOG_BYTES else i64(BACKLOG_BYTES)):
            self.write_all()
        if self.link.is_full or self.is_over_limit(size, limit):
            self.link.is_full = core.has_full_links = True
            return
        kind: i64 = message.kind
        core.sent_bytes[kind] += len(packet.data)
        is_published: bool = kind == PUBLISH or kind == PUBLISHSHARD
        self.queue.put(packet, is_published)
        if is_published:
            bus.engine.loop_state.record_message(size, 1, False)
        self.request_turn()
        if kind == FAIL:
            bus.turns_before_fail = len(bus.writers)

    def is_over_limit(self, size: i64, limit: i64) -> bool:
        """A link with nothing to send takes a packet of any size."""
        unsent: i64 = self.unsent_bytes()
        if limit > 0:
            return unsent > 0 and unsent + size > limit
        bus = self.bus
        if bus.memory.cluster_links_bytes <= bus.memory_max_bytes:
            return False
        return unsent > (i64(LAG_BYTES) if self.link.is_inbound else bus.memory_max_bytes // LAG_SHARE)

    def request_turn(self) -> None:
        if self.queue.size > 0 and not (self.awaits_turn or self.is_blocked):
            self.awaits_turn = True
            self.bus.writers.append(self)

    def write_all(self) -> None:
        while self.write() > 0:
            pass

    def write(self) -> i64:
        """Write a chunk, and return how many bytes the socket has taken."""
        if self.queue.size == 0 or self.is_blocked:
            return 0
        connection = self.connection
        sock = connection.socket
        if sock is None:  # it was lost during a command
            self.queue.clear()
            return 0
        chunk = self.queue.chunk()
        taken: i64 = len(chunk)
        if connection.tls is not None:
            connection.send(chunk)
            self.is_blocked = connection.unsent.size > 0
            self.count_memory()
        else:
            try:
                taken = sock.send(chunk)
            except BlockingIOError, InterruptedError:
                taken = 0
            except OSError:
                pass  # drop the data; the next read reports the error
            if taken < i64(len(chunk)):
                self.is_blocked = True
                connection.watch_write(True)
        self.queue.consume(taken)
        return taken

    def on_drained(self) -> None:
        if self.is_blocked:
            self.is_blocked = False
            self.bus.machine.on_activity(self.link, self.bus.now_ms())
            self.request_turn()
        self.count_memory()

    def close(self) -> None:
        """Send what the socket takes at once, and close it."""
        if not self.link.is_full:
            self.write_all()
        self.is_open = False
        self.bus.connections.pop(self.link, None)
        self.connection.close()
        self.queue.clear()
        self.kept = []
        self.count_memory()


def is_closed(connection: BusConnection) -> bool:
    """A function, because compiled code assumes that an attribute which it has tested stays the same."""
    return not connection.is_open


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
