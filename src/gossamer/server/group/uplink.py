"""The entry's side of a forwarding link (frames.py): relays its clients' bytes to the primary, and back.

Invariant: no request is sent twice. A session comes back only from a primary that has not run the requests in it. If
the link is lost, the outcome of any request is unknown, and its clients are closed.
"""

from __future__ import annotations

from collections import deque
from typing import Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ProtocolError
from gossamer.engine.clients.shared_output import (
    SharedMessage,
)
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import RELAYED, SHARED_CHANGE
from gossamer.replication.primary_link import PrimaryLink
from gossamer.server.group.frames import (
    ALIVE,
    ALL,
    CLOSE,
    CREDIT,
    DATA,
    END,
    FORGET,
    GO,
    NUMBER_BYTES,
    OPEN,
    RECALL,
    RELEASE,
    REPEAT,
    RETURN,
    SHARE,
    STOP,
    SYNC,
    WINDOW_BYTES,
    Frame,
    FrameReader,
    FrameWriter,
)
from gossamer.server.group.logins import MemberConnection
from gossamer.server.group.sessions import read_fields, restore_session, take_input, take_session
from gossamer.server.group.suspensions import Suspensions
from gossamer.server.network.connection import Connection, Relay
from gossamer.server.replication import ServerEnvironment

UNSENT_MAX_BYTES: Final = 4 << 20  # beyond this, clients are not read


@final
class ForwardedClient(Relay):
    """A client whose session is on the primary. Here it counts as paused."""

    def __init__(self, uplink: Uplink, connection: Connection) -> None:
        self.uplink: Uplink = uplink
        self.writer: FrameWriter = uplink.writer
        self.connection: Connection = connection
        self.stream_id: i64 = connection.client.client_id
        self.uncredited_bytes: i64 = 0
        self.is_released: bool = False
        self.is_stopped: bool = False  # by the primary, where its request waits
        self.kept_input: bytes = b""  # what followed the request, if only that one was forwarded

    def accepts_input(self) -> bool:
        if self.is_released or self.is_stopped:
            return False
        if self.writer.unsent_bytes() > UNSENT_MAX_BYTES:
            self.uplink.throttled[self] = None
            return False
        return True

    def on_input(self, data: bytes) -> None:
        self.writer.put(DATA if data else END, self.stream_id, data)

    def on_drained(self) -> None:
        if self.uncredited_bytes >= WINDOW_BYTES // 2 and self.connection.unsent.size == 0:
            self.writer.put(CREDIT, self.stream_id, b"%d" % self.uncredited_bytes)
            self.uncredited_bytes = 0

    def on_closed(self) -> None:
        self.detach()
        self.writer.put(CLOSE, self.stream_id, b"")

    def deliver(self, replies: bytes) -> None:
        self.uncredited_bytes += len(replies)
        self.connection.client.output_total_bytes += len(replies)
        self.connection.send_released([replies])
        if self.connection.owed_bytes != 0:
            self.uplink.engine.loop_state.backlog.add(len(replies))
        self.on_drained()

    def deliver_shared(self, numbers: bytes) -> None:
        """Raises ProtocolError."""
        client = self.connection.client
        pieces: list[bytes] = []
        for index in range(len(numbers) // NUMBER_BYTES):
            message = self.uplink.messages.get(read_i64_le(numbers, index * NUMBER_BYTES))
            if message is None:
                raise ProtocolError(b"unknown shared message")
            pieces.append(message.data)
            self.uncredited_bytes += len(message.data)
            client.output_total_bytes += len(message.data)
            self.uplink.engine.client_memory.share(client, message, client.output_total_bytes)
        self.connection.send_released(pieces)
        self.on_drained()

    def release(self) -> None:
        if not self.is_released:
            self.is_released = True
            self.writer.put(RELEASE, self.stream_id, b"")

    def detach(self) -> None:
        self.connection.relay = None
        self.uplink.clients.pop(self.stream_id, None)
        self.uplink.throttled.pop(self, None)

    def end(self) -> None:
        """Close the connection once it has the replies that have arrived."""
        self.detach()
        self.connection.client.close_soon()

    def take_back(self, session: bytes) -> None:
        """Continue with the requests that the primary has not run."""
        self.detach()
        connection = self.connection
        client = connection.client
        if self.uplink.is_peer_older and self.uplink.is_retired:
            client.close_soon()  # release 0.4.0 hands over without its scripts
            return
        self.uplink.engine.waits.end(client)
        try:
            fields = read_fields(connection, session + self.kept_input)
            restore_session(connection, fields)
            self.uplink.suspensions.restore(client, fields, True)
        except CommandError, ProtocolError:
            client.close_soon()  # no reply may be due, so an error could be mistaken for a later one
            return
        connection.read_again()
        if client.knows_its_id:
            self.uplink.engine.forwarding.idle.append(client)


@final
class Uplink(MemberConnection):
    def __init__(
        self,
        environment: ServerEnvironment,
        link: PrimaryLink,
        address: bytes,
        process: bytes,
        suspensions: Suspensions,
    ) -> None:
        self.suspensions: Suspensions = suspensions
        self.process: bytes = process
        self.engine: Engine = environment.engine
        self.reader: FrameReader = FrameReader()
        self.clients: dict[i64, ForwardedClient] = {}
        self.throttled: dict[ForwardedClient, None] = {}
        self.is_retired: bool = False  # it takes no more clients, and those that it has are coming back
        self.deposed_ticks: i64 = 0  # since another member became the primary
        self.messages: dict[i64, SharedMessage] = {}  # by number
        self.forgotten: i64 = 0
        self.syncs: deque[int] = deque()  # for each unanswered one, the deferred writes that must have run
        super().__init__(environment, link, address, b"FORWARD")
        self.writer: FrameWriter = FrameWriter(self.connection)

    def on_ready(self) -> None:
        self.keep_alive()
        self.writer.put(SYNC, ALL, b"")

    def keep_alive(self) -> None:
        self.writer.put(ALIVE, ALL, self.process)

    def takes_clients(self) -> bool:
        return self.is_ready and not self.is_retired

    def forward(self, connection: Connection) -> None:
        """Move a waiting client's session to the primary."""
        connection.flush()  # the replies to its earlier requests
        if not connection.closed and not connection.client.close_after_reply:
            client = ForwardedClient(self, connection)
            self.clients[client.stream_id] = client
            is_once: bool = connection.client.waits_for(SHARED_CHANGE)
            if is_once:
                client.kept_input = take_input(connection)
            session = take_session(connection, self.suspensions.take_fields(connection.client))
            self.writer.put(OPEN, client.stream_id, session)
            connection.relay = client
            self.engine.waits.hold(connection.client, RELAYED, None, [])
            if is_once:
                client.release()

    def retire(self) -> None:
        self.is_retired = True
        for client in self.clients.values():
            client.release()

    def flush(self) -> None:
        while self.syncs and self.syncs[0] <= self.engine.writes.progress.left:
            self.syncs.popleft()
            self.writer.put(SYNC, ALL, b"")
        self.writer.flush()
        if self.throttled and self.writer.unsent_bytes() <= UNSENT_MAX_BYTES // 2:
            for client in self.throttled:
                client.connection.read_again()
            self.throttled = {}

    def on_bytes(self, data: bytes) -> None:
        batch = self.engine.loop_state.write_batch
        batch.begin(len(self.clients))
        try:
            self.reader.feed(data, self.engine.limits.client_query_buffer_limit_bytes)
            while (frame := self.reader.next()) is not None:
                self.handle(frame)
        except ProtocolError as error:
            self.on_lost(error.reason.decode())
        finally:
            batch.end()

    def handle(self, frame: Frame) -> None:
        client = self.clients.get(frame.stream_id)
        if client is None:
            if frame.kind == RECALL and frame.stream_id == ALL:
                self.retire()
            elif frame.kind == SHARE:
                self.messages[self.forgotten + len(self.messages)] = SharedMessage(frame.payload)
            elif frame.kind == FORGET:
                self.messages.pop(self.forgotten, None)
                self.forgotten += 1
            elif frame.kind == SYNC:
                self.syncs.append(self.engine.writes.progress.entered)
        elif frame.kind == REPEAT:
            client.deliver_shared(frame.payload)
        elif frame.kind == DATA:
            client.deliver(frame.payload)
        elif frame.kind == RECALL:
            client.release()
        elif frame.kind == RETURN:
            client.take_back(frame.payload)
        elif frame.kind == STOP:
            client.is_stopped = True
        elif frame.kind == GO:
            client.is_stopped = False
            client.connection.read_again()
        else:
            client.end()

    def on_closed(self) -> None:
        for client in list(self.clients.values()):
            client.end()
