"""The primary's side of a forwarding link (frames.py): each stream is the socket of an ordinary Connection.

So forwarded clients get the limits, the ACL rules and the held replies of any other client.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Final, cast, final

from librt.strings import BytesWriter, write_i64_le
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ProtocolError, ServerEnds
from gossamer.base.numbers import is_int64, to_int64
from gossamer.base.outgoing import OutgoingHandler
from gossamer.engine.access.users import User
from gossamer.engine.client import Client, is_blocked
from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.dispatch.forwarding import is_movable
from gossamer.engine.engine import Engine
from gossamer.engine.waits.wait import WAITING
from gossamer.server.group.frames import (
    ALIVE,
    ALL,
    CLOSE,
    CREDIT,
    DATA,
    END,
    GO,
    OPEN,
    RECALL,
    RELEASE,
    REPEAT,
    RETURN,
    STOP,
    SYNC,
    WINDOW_BYTES,
    Frame,
    FrameReader,
    FrameWriter,
)
from gossamer.server.group.sent_messages import SentMessages
from gossamer.server.group.sessions import read_fields, restore_id, restore_session, take_session
from gossamer.server.group.suspensions import Suspensions
from gossamer.server.loop import Loop
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.connection import Connection, Tunnel, stops_reading
from gossamer.server.network.outgoing import OutgoingConnection

SILENT_TICKS: Final = 3  # after these, producers no longer wait for an entry


@final
class Stream(Tunnel):
    """What a Connection uses of a socket, except reading: the link gives it its input."""

    def __init__(self, downlink: Downlink, stream_id: i64) -> None:
        self.downlink: Downlink = downlink
        self.stream_id: i64 = stream_id
        self.room_bytes: i64 = WINDOW_BYTES
        self.is_recalled: bool = False
        self.is_lost: bool = False  # the entry has closed the client
        self.is_once: bool = False  # the client is here for one request (engine/dispatch/shared_changes.py)
        self.is_stoppable: bool = False  # the entry knows STOP and GO, as releases after 0.5.0 do

    def fileno(self) -> int:
        return -1

    def send(self, data: bytes) -> i64:
        size: i64 = min(i64(len(data)), self.room_bytes)
        if size <= 0:
            return 0
        self.room_bytes -= size
        self.downlink.writer.put(DATA, self.stream_id, data if size == len(data) else data[:size])
        return size

    def sendmsg(self, pieces: list[bytes | memoryview]) -> int:
        """send() for each piece, but only the number of one that is shared."""
        downlink = self.downlink
        shared = downlink.engine.client_memory.shared
        room: i64 = self.room_bytes
        numbers = BytesWriter()
        for piece in pieces:
            if self.room_bytes <= 0:
                break
            message = shared.find(piece) if downlink.keeps_messages and isinstance(piece, bytes) else None
            if message is None:
                self.repeat(numbers)
                self.send(piece if isinstance(piece, bytes) else bytes(piece[: self.room_bytes]))
            else:
                write_i64_le(numbers, downlink.messages.number_of(message))
                self.room_bytes -= len(message.data)
        self.repeat(numbers)
        return room - self.room_bytes

    def repeat(self, numbers: BytesWriter) -> None:
        if len(numbers) > 0:
            self.downlink.writer.put(REPEAT, self.stream_id, numbers.getvalue())
            numbers.truncate(0)

    def close(self) -> None:
        if self.downlink.forget(self.stream_id):
            self.downlink.writer.put(CLOSE, self.stream_id, b"")


def stream_of(connection: Connection) -> Stream:
    sock: object = connection.socket
    assert isinstance(sock, Stream)
    return sock


@final
class Downlink(OutgoingHandler):
    def __init__(
        self,
        acceptor: Acceptor,
        member: Connection,
        may_speak_for: Callable[[Client, bytes], bool],
        suspensions: Suspensions,
    ) -> None:
        """Take over the connection of a member that has sent REPLCONF GROUP FORWARD."""
        self.acceptor: Acceptor = acceptor
        self.suspensions: Suspensions = suspensions
        self.engine: Engine = acceptor.engine
        self.loop: Loop = acceptor.loop
        self.entry: Client = member.client
        self.may_speak_for: Callable[[Client, bytes], bool] = may_speak_for
        self.user: User = member.client.user
        self.credential: bytes = member.client.credential
        self.is_from_this_host: bool = member.client.is_local()
        self.reader: FrameReader = FrameReader()
        self.connections: dict[i64, Connection] = {}
        self.released: dict[i64, Connection] = {}  # to be returned when their replies are sent
        self.ended: dict[i64, Connection] = {}  # their input has ended, but a waiting request must still run
        self.stopped: dict[i64, Connection] = {}  # the entry does not read them, because a request waits
        self.is_retired: bool = False
        self.process: bytes = b""  # the entry's
        self.silent_ticks: i64 = 0
        self.connection: OutgoingConnection = OutgoingConnection(self.loop, self)
        self.connection.take_over(member)
        self.writer: FrameWriter = FrameWriter(self.connection)
        self.keeps_messages: bool = False  # the entry knows SHARE and SYNC
        self.messages: SentMessages = SentMessages(self.writer)
        self.unanswered_syncs: i64 = 0
        self.return_budget: Budget = Budget(self.loop.budgets, SHORT)

    def sync(self) -> None:
        if self.keeps_messages and self.connections:
            self.unanswered_syncs += 1
            self.writer.put(SYNC, ALL, b"")

    def is_behind(self) -> bool:
        """Whether the entry is still working on the output before the last sync()."""
        return self.unanswered_syncs > 0 and self.silent_ticks < SILENT_TICKS and len(self.connections) > 0

    def forget(self, stream_id: i64) -> bool:
        self.released.pop(stream_id, None)
        self.ended.pop(stream_id, None)
        self.stopped.pop(stream_id, None)
        return self.connections.pop(stream_id, None) is not None

    def retire(self) -> None:
        """Have the entry take all its clients back, because this server no longer serves."""
        if not self.is_retired:
            self.is_retired = True
            self.writer.put(RECALL, ALL, b"")

    def flush(self) -> None:
        if self.stopped:
            for stream_id, connection in list(self.stopped.items()):
                if not stops_reading(connection.client):
                    del self.stopped[stream_id]
                    if stream_of(connection).is_stoppable:
                        self.writer.put(GO, stream_id, b"")
        if self.released and not self.engine.loop_state.runs_command():
            self.give_back_settled()
        if self.ended and not self.engine.loop_state.runs_command():
            for stream_id, connection in list(self.ended.items()):
                self.end_input(stream_id, connection)
        self.messages.forget_old()
        self.writer.flush()

    def give_back_settled(self) -> None:
        self.return_budget.start()
        for stream_id, connection in list(self.released.items()):
            if is_settled(connection) and not self.must_run_first(stream_id, connection):
                if not self.return_budget.allows():
                    self.engine.loop_state.is_behind = True
                    break
                self.give_back(stream_id, connection)
        self.return_budget.stop()

    def must_run_first(self, stream_id: i64, connection: Connection) -> bool:
        """Whether a released client has a waiting request that the entry would only send here again."""
        client = connection.client
        if client.wait is None or client in self.engine.forwarding.waiting:
            return False
        stream = stream_of(connection)
        return stream.is_once or (stream_id in self.stopped and not (stream.is_stoppable or self.is_retired))

    def stop_input(self, stream_id: i64, connection: Connection) -> None:
        """Have the entry stop reading a client.

        An older entry does so only when the client is recalled. That would cost a client its watched keys or its
        subscriptions, so such a client is left to client-query-buffer-limit.
        """
        client = connection.client
        if stream_of(connection).is_stoppable:
            self.stopped[stream_id] = connection
            self.writer.put(STOP, stream_id, b"")
        elif connection.parser.buffered_bytes() > WINDOW_BYTES and is_movable(client) and not client.watches:
            self.stopped[stream_id] = connection
            recall(connection)

    def end_input(self, stream_id: i64, connection: Connection) -> None:
        """Close the connection once its requests have been answered, unless it is blocked."""
        self.ended.pop(stream_id, None)
        wait = connection.client.wait
        if wait is not None and (wait.reason.survives_end or wait.phase != WAITING):
            self.ended[stream_id] = connection
        elif stream_of(connection).is_lost or (is_blocked(connection.client) and is_settled(connection)):
            connection.close()
        else:
            connection.client.close_soon()

    def give_back(self, stream_id: i64, connection: Connection) -> None:
        client = connection.client
        if (
            is_movable(client)
            and not client.close_after_reply
            and (client.wait is None or client.wait.reason.moves)
        ):
            self.forget(stream_id)
            self.writer.put(RETURN, stream_id, take_session(connection, self.suspensions.take_fields(client)))
        connection.close()

    def close(self) -> None:
        self.connection.close()
        self.reader.clear()
        for connection in list(self.connections.values()):
            connection.close()

    def on_lost(self, reason: str) -> None:
        self.close()

    def on_data(self, data: bytes) -> None:
        """A slow script runs the event loop, and so this method, from inside: both calls share the queue."""
        self.silent_ticks = 0
        try:
            self.reader.feed(data, self.engine.limits.client_query_buffer_limit_bytes)
        except ProtocolError as error:
            self.engine.backends.log.warning(f"Closing a member's forwarding link: {error.reason.decode()}")
            self.close()
            return
        while (frame := self.reader.next()) is not None:
            try:
                self.handle(frame)
            except ServerEnds:
                raise
            except Exception as bug:
                self.loop.survive("a connection", bug, self.connections.get(frame.stream_id))

    def handle(self, frame: Frame) -> None:
        connection = self.connections.get(frame.stream_id)
        if connection is None:
            if self.process:
                if frame.kind == OPEN:
                    self.open(frame.stream_id, frame.payload)
                elif frame.kind == SYNC:
                    self.keeps_messages = True
                    self.unanswered_syncs = max(self.unanswered_syncs - 1, 0)
            elif frame.kind == ALIVE and self.may_speak_for(self.entry, frame.payload):
                self.process = frame.payload
            else:
                self.close()
        elif frame.kind == DATA:
            if connection.take_input(frame.payload):
                connection.resume()
                if stops_reading(connection.client) and frame.stream_id not in self.stopped:
                    self.stop_input(frame.stream_id, connection)
        elif frame.kind == CREDIT and is_int64(frame.payload):
            stream = stream_of(connection)
            stream.room_bytes = min(stream.room_bytes + max(to_int64(frame.payload), 0), WINDOW_BYTES)
            while connection.unsent.size > 0 and stream.room_bytes > 0:
                connection.on_writable()
        elif frame.kind == RELEASE:
            self.released[frame.stream_id] = connection
        elif frame.kind == END:
            self.end_input(frame.stream_id, connection)
        elif stops_reading(connection.client):
            stream_of(connection).is_lost = True
            self.ended[frame.stream_id] = connection
        else:
            connection.close()

    def open(self, stream_id: i64, session: bytes) -> None:
        engine = self.engine
        is_full: bool = self.acceptor.is_full()
        client = engine.new_client()
        client.is_forwarded = True
        client.is_on_other_host = not self.is_from_this_host
        connection = Connection(self.loop, engine, cast(socket.socket, Stream(self, stream_id)), client)
        client.descriptor = self.connection.descriptor
        self.connections[stream_id] = connection
        try:
            fields = read_fields(connection, session)
            stream = stream_of(connection)
            stream.is_once = fields.get(b"once") == b"1"
            stream.is_stoppable = fields.get(b"stoppable") == b"1"
            restore_id(engine, client, fields)
            client.address = fields.get(b"addr", b"")
            client.local_address = fields.get(b"laddr", b"")
            client.over_unix_socket = fields.get(b"unix") == b"1"
            refusal = self.acceptor.refusal(engine.acl, client.address, client.over_unix_socket, is_full)
            if refusal:
                refuse(client, refusal)
                return
            restore_session(connection, fields)
            self.suspensions.restore(client, fields, not self.is_retired)
        except CommandError as denial:
            refuse(client, b"-" + denial.message + b"\r\n")
            return
        except ProtocolError as error:
            refuse(client, b"-ERR Protocol error: " + error.reason + b"\r\n")
            return
        engine.statistics.connections_received += 1
        connection.resume()


def refuse(client: Client, line: bytes) -> None:
    client.reply.raw(line)
    client.close_soon()


def recall(connection: Connection) -> None:
    """Have the entry take one client back."""
    stream = stream_of(connection)
    if not stream.is_recalled:
        stream.is_recalled = True
        stream.downlink.writer.put(RECALL, stream.stream_id, b"")


def is_settled(connection: Connection) -> bool:
    """Whether every reply to the requests that have run is on the link."""
    client = connection.client
    return not connection.processing and len(client.reply.out) == 0 and client.transport.unsent_bytes() == 0
