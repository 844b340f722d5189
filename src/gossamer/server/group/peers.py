"""The two connections by which a member watches the server at one address.

On the first it asks for a heartbeat at every tick, which the peer's event loop answers. On the second it sends a byte
at every tick, which a thread of the peer echoes (echoes.py). An echo without a heartbeat means that the peer is busy.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.group.elector import Elector
from gossamer.replication.group.heartbeat import decode_heartbeat
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.messages import MalformedMessage
from gossamer.resp.requests import request_bytes
from gossamer.server.group.logins import LINE_MAX_BYTES, MemberConnection, reason_in
from gossamer.server.replication import ServerEnvironment

HEARTBEAT_PREFIX: Final = b"+HEARTBEAT "
ASK: Final = request_bytes([b"REPLCONF", b"GROUP", b"HEARTBEAT"])
# The same, and the sender's own state has changed, so the receiver should ask it at once.
ASK_WITH_NEWS: Final = request_bytes([b"REPLCONF", b"GROUP", b"NEWS"])
UNANSWERED_MAX: Final = 16
REFUSED_RETRY_TICKS: Final = 5


@final
class HeartbeatConnection(MemberConnection):
    def __init__(self, peer: "Peer") -> None:
        self.elector: Elector = peer.elector
        self.when_heard: Callable[[], None] = peer.when_heard
        self.unanswered: i64 = 0
        super().__init__(peer.environment, peer.link, peer.address, b"WATCH")

    def on_ready(self) -> None:
        self.ask(ASK_WITH_NEWS)

    def ask(self, request: bytes) -> None:
        if self.is_ready and self.unanswered < UNANSWERED_MAX:
            self.unanswered += 1
            self.connection.send(request)

    def on_bytes(self, data: bytes) -> None:
        lines = (self.buffer + data).split(b"\r\n")
        self.buffer = lines.pop()
        for line in lines if len(self.buffer) <= LINE_MAX_BYTES else [self.buffer]:
            self.unanswered -= 1
            if line.startswith(b"-BUSY"):
                self.elector.on_echo(self.address)
            elif not self.read_heartbeat(line):
                self.on_lost(reason_in(line))
                return

    def read_heartbeat(self, line: bytes) -> bool:
        if not line.startswith(HEARTBEAT_PREFIX):
            return False
        try:
            heartbeat = decode_heartbeat(line[len(HEARTBEAT_PREFIX) :])
        except MalformedMessage:
            return False
        self.elector.on_heartbeat(self.address, heartbeat)
        self.when_heard()
        return True


@final
class EchoConnection(MemberConnection):
    def __init__(self, peer: "Peer") -> None:
        self.elector: Elector = peer.elector
        super().__init__(peer.environment, peer.link, peer.address, b"ECHO")

    def on_ready(self) -> None:
        self.connection.tls = None  # the peer's thread cannot run TLS, and the bytes carry no information

    def on_bytes(self, data: bytes) -> None:
        self.elector.on_echo(self.address)


@final
class Peer:
    """Keeps both connections open."""

    def __init__(
        self,
        environment: ServerEnvironment,
        link: PrimaryLink,
        elector: Elector,
        address: bytes,
        when_heard: Callable[[], None],
    ) -> None:
        self.environment: ServerEnvironment = environment
        self.link: PrimaryLink = link
        self.elector: Elector = elector
        self.address: bytes = address
        self.when_heard: Callable[[], None] = when_heard
        self.heartbeats: HeartbeatConnection | None = None
        self.echoes: EchoConnection | None = None
        self.problem: bytes = b""  # why the last attempt failed

    def send_news(self) -> None:
        heartbeats = self.heartbeats
        if heartbeats is not None:
            heartbeats.ask(ASK_WITH_NEWS)

    def refresh(self) -> None:
        """Ask at once, because some member has news. It may be this peer, which has just started."""
        heartbeats = self.heartbeats
        if heartbeats is not None and heartbeats.is_closed() and heartbeats.silent_ticks > 0:
            self.heartbeats = HeartbeatConnection(self)
        elif heartbeats is not None:
            heartbeats.ask(ASK)

    def tick(self) -> None:
        heartbeats = self.heartbeats
        if heartbeats is None or self.needs_replacing(heartbeats):
            self.heartbeats = HeartbeatConnection(self)
        elif heartbeats.is_ready:
            self.problem = b""
            if heartbeats.unanswered == 0:
                heartbeats.ask(ASK)
            self.tick_echoes()
        echoes = self.echoes
        if echoes is not None and echoes.is_ready:
            echoes.connection.send(b".")

    def tick_echoes(self) -> None:
        echoes = self.echoes
        if echoes is not None:
            echoes.silent_ticks += 1
            limit: i64 = self.elector.timeout_ticks
            if echoes.silent_ticks < (i64(REFUSED_RETRY_TICKS) if echoes.is_closed() else limit):
                return
            echoes.close()
        if self.environment.loop.host.has_real_sockets():
            self.echoes = EchoConnection(self)

    def needs_replacing(self, heartbeats: HeartbeatConnection) -> bool:
        """After a partition TCP can take minutes to resume, while a new connection works at once."""
        heartbeats.silent_ticks += 1
        if heartbeats.is_closed():
            self.problem = heartbeats.problem
            return not heartbeats.requests or heartbeats.silent_ticks >= REFUSED_RETRY_TICKS
        if heartbeats.silent_ticks < self.elector.timeout_ticks:
            return False
        self.problem = b"it does not answer"
        heartbeats.close()
        return True

    def close(self) -> None:
        heartbeats, echoes = self.heartbeats, self.echoes
        if heartbeats is not None:
            heartbeats.close()
        if echoes is not None:
            echoes.close()
        self.heartbeats = self.echoes = None
