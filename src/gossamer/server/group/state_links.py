"""The connections on which members exchange the shared state: the frames of frames.py, without streams.

replication/group/subscribers.py has the messages. They are handled as they arrive, unless a command is running.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ProtocolError
from gossamer.base.outgoing import OutgoingHandler
from gossamer.engine.access.confirming import is_login_valid
from gossamer.engine.access.users import User
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.replication.group.confirmation import is_confirmed
from gossamer.replication.group.shared_state import pack, unpack
from gossamer.replication.group.sharing import Sharing
from gossamer.replication.group.subscribers import OFFER, REPORT, Subscriber
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.messages import MalformedMessage
from gossamer.server.group.frames import ALL, FrameReader, FrameWriter
from gossamer.server.group.logins import MemberConnection
from gossamer.server.loop import Loop
from gossamer.server.network.connection import Connection
from gossamer.server.network.outgoing import OutgoingConnection
from gossamer.server.replication import ServerEnvironment

STATE_MAX_BYTES: Final = 1 << 30
KEEPALIVE_TICKS: Final = 10
SILENT_MAX_TICKS: Final = 30


@final
class Subscription(MemberConnection):
    """The subscriber's side."""

    def __init__(
        self, environment: ServerEnvironment, link: PrimaryLink, address: bytes, sharing: Sharing
    ) -> None:
        self.engine: Engine = environment.engine
        self.sharing: Sharing = sharing
        self.reader: FrameReader = FrameReader()
        self.sent_report: bytes = b""
        self.sent_offer: bytes = b""
        self.has_rejected: bool = False  # a change, since the last keepalive
        super().__init__(environment, link, address, b"STATE")
        self.writer: FrameWriter = FrameWriter(self.connection)

    def on_ready(self) -> None:
        self.sharing.is_due = True

    def send(self, report: bytes, offer: bytes, keeps_alive: bool) -> None:
        """Send what has changed."""
        if not self.is_ready:
            return
        if offer != self.sent_offer:
            self.sent_offer = offer
            self.writer.put(OFFER, ALL, offer)
        if keeps_alive or report != self.sent_report:
            fields = {b"time": b"%d" % self.engine.clock.monotonic_us()}
            if self.has_rejected:
                fields[b"rejected"] = b"1"
            elif report == self.sent_report:
                fields[b"keepalive"] = b"1"
            self.has_rejected = False
            self.sent_report = report
            self.writer.put(REPORT, ALL, report + pack(fields))
        self.writer.flush()

    def on_bytes(self, data: bytes) -> None:
        try:
            self.reader.feed(data, STATE_MAX_BYTES)
        except ProtocolError as error:
            self.on_lost(error.reason.decode())
            return
        if self.sharing.quorum.is_busy():
            self.sharing.is_due = True
        else:
            self.receive()

    def receive(self) -> None:
        while self.is_ready and (frame := self.reader.next()) is not None:
            try:
                if not self.sharing.on_message(frame.kind, frame.payload):
                    self.has_rejected = True
            except MalformedMessage as error:
                self.on_lost(str(error))


@final
class Publication(OutgoingHandler):
    """The publisher's side."""

    def __init__(
        self, loop: Loop, member: Connection, sharing: Sharing, may_speak_for: Callable[[Client, bytes], bool]
    ) -> None:
        """Take over the connection of a member that has sent REPLCONF GROUP STATE."""
        self.engine: Engine = member.engine
        self.sharing: Sharing = sharing
        self.client: Client = member.client
        self.may_speak_for: Callable[[Client, bytes], bool] = may_speak_for
        self.user: User = member.client.user
        self.credential: bytes = member.client.credential
        self.reader: FrameReader = FrameReader()
        self.silent_ticks: i64 = 0
        self.connection: OutgoingConnection = OutgoingConnection(loop, self)
        self.connection.take_over(member)
        self.writer: FrameWriter = FrameWriter(self.connection)
        subscriber = Subscriber(self.send)
        self.subscriber: Subscriber | None = subscriber  # None once it is closed
        sharing.subscribers.append(subscriber)

    def is_revoked(self, process: bytes) -> bool:
        """Whether it has lost its address or its login. It then gets nothing more, such as the new password.

        A member that has only renewed its key is still at one of the group's addresses.
        """
        if process and not is_confirmed(self.sharing.elector, process):
            return True
        if is_login_valid(self.engine, self.user, self.credential):
            return False
        return not (process and self.user is self.engine.acl.member)

    def send(self, kind: int, payload: bytes) -> None:
        subscriber = self.subscriber
        if subscriber is None or self.is_revoked(subscriber.process):
            self.connection.close()  # the next tick removes the subscriber
        else:
            self.writer.put(kind, ALL, payload)
            self.writer.flush()

    def tick(self) -> None:
        self.silent_ticks += 1
        if (
            self.connection.is_closed()
            or self.silent_ticks > SILENT_MAX_TICKS + self.sharing.elector.timeout_ticks
        ):
            self.close()

    def close(self) -> None:
        subscriber = self.subscriber
        self.subscriber = None
        self.connection.close()
        if subscriber is not None:
            self.sharing.subscribers.remove(subscriber)

    def on_lost(self, reason: str) -> None:
        self.close()

    def on_data(self, data: bytes) -> None:
        self.silent_ticks = 0
        subscriber = self.subscriber
        if subscriber is None or self.is_revoked(subscriber.process):
            self.close()
            return
        try:
            self.reader.feed(data, STATE_MAX_BYTES)
            while (frame := self.reader.next()) is not None:
                if frame.kind == REPORT and not subscriber.process:  # nothing counts or is sent before this
                    if not self.may_speak_for(self.client, unpack(frame.payload).get(b"process", b"")):
                        self.close()
                        return
                self.sharing.on_request(subscriber, frame.kind, frame.payload)
        except ProtocolError, MalformedMessage:
            self.engine.backends.log.warning(
                "Closing a member's link for the shared state: malformed message"
            )
            self.close()
