"""The connections by which a member watches the server at one address.

On the first it asks for a heartbeat at every tick, which the peer's event loop answers. On the second it sends a byte
at every tick, which a thread of the peer echoes (echoes.py). An echo without a heartbeat means that the peer is busy.
On the third it subscribes to the peer's shared state (state_links.py). Every few seconds, a check asks for one
heartbeat on a new connection, to learn who is at the address now. This member's own address gets only the checks.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.config.group import split_address
from gossamer.persistence.sync_times import SLOW_SYNC_US
from gossamer.replication.group.elector import Elector
from gossamer.replication.group.heartbeat import Heartbeat, decode_heartbeat
from gossamer.replication.group.sharing import Sharing
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.messages import MalformedMessage
from gossamer.resp.requests import request_bytes
from gossamer.server.group.logins import LINE_MAX_BYTES, NO_LIST, MemberConnection, reason_in
from gossamer.server.group.name_checks import NameChecks
from gossamer.server.group.state_links import SILENT_MAX_TICKS, Subscription
from gossamer.server.replication import ServerEnvironment

HEARTBEAT_PREFIX: Final = b"+HEARTBEAT "
ASK: Final = request_bytes([b"REPLCONF", b"GROUP", b"HEARTBEAT"])
# The same, and the sender's own state has changed, so the receiver should ask it at once.
ASK_WITH_NEWS: Final = request_bytes([b"REPLCONF", b"GROUP", b"NEWS"])
UNANSWERED_MAX: Final = 16
REFUSED_RETRY_TICKS: Final = 5
LOOK_UP_TICKS: Final = 10  # a check may take this much longer than the election timeout


@final
class HeartbeatConnection(MemberConnection):
    def __init__(self, peer: Peer, ip: bytes = b"") -> None:
        self.elector: Elector = peer.elector
        self.when_heard: Callable[[HeartbeatConnection, Heartbeat], None] = peer.when_heard
        self.unanswered: i64 = 0
        self.is_by_name: bool = not ip
        self.ip: bytes = b""  # at which it has connected
        self.process: bytes = b""  # that has answered
        super().__init__(peer.environment, peer.link, peer.address, b"WATCH", ip or peer.checks.host)

    def on_connected(self) -> None:
        ip = split_address(self.connection.peer())[0]
        self.ip = b"" if ip.startswith(b"fe80:") else ip  # useless without its interface
        super().on_connected()

    def give_up(self) -> None:
        self.on_lost(self.connection.explain("it does not answer"))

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
            if self.is_closed():
                return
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
        self.when_heard(self, heartbeat)
        return True


@final
class EchoConnection(MemberConnection):
    def __init__(self, peer: Peer) -> None:
        self.elector: Elector = peer.elector
        super().__init__(peer.environment, peer.link, peer.address, b"ECHO")

    def on_ready(self) -> None:
        self.connection.tls = None  # the peer's thread cannot run TLS, and the bytes carry no information

    def on_bytes(self, data: bytes) -> None:
        self.elector.on_echo(self.address)


@final
class Peer:
    """Keeps the connections open, and finds the login that the peer accepts."""

    def __init__(
        self,
        environment: ServerEnvironment,
        link: PrimaryLink,
        elector: Elector,
        address: bytes,
        sharing: Sharing,
        when_heard: Callable[[HeartbeatConnection, Heartbeat], None],
    ) -> None:
        self.environment: ServerEnvironment = environment
        self.link: PrimaryLink = link
        self.elector: Elector = elector
        self.address: bytes = address
        self.sharing: Sharing = sharing
        self.when_heard: Callable[[HeartbeatConnection, Heartbeat], None] = when_heard
        self.subscription: Subscription | None = None
        self.heartbeats: HeartbeatConnection | None = None
        self.echoes: EchoConnection | None = None
        self.check: HeartbeatConnection | None = None
        self.checks: NameChecks = NameChecks(environment.loop.resolver, address)
        self.ip: bytes = b""  # of a name: where a member has last answered
        self.has_unconfirmed_link: bool = False  # one was opened by name, and may have reached another member
        self.problem: bytes = b""  # why the last attempt failed
        self.refusal: bytes = b""  # why it answers, but not as a member of this group
        self.is_tried: bool = False  # an attempt has succeeded or failed
        self.heard: Heartbeat | None = None  # the last heartbeat, also of another group
        self.takes_key: bool = True  # as far as is known, it accepts this member's key
        self.refuses_login: bool = False  # since its last heartbeat
        self.secrets: list[bytes] = []  # of unconfirmed processes that claim this address, the newest first

    def lacks_list(self) -> bool:
        return self.problem == NO_LIST.encode()

    def holder(self) -> bytes:
        """The process of this group that is known to be at the address now, if any."""
        if self.elector.is_own(self.address):
            return self.elector.process
        heartbeats = self.heartbeats
        return (
            heartbeats.process if heartbeats is not None and heartbeats.is_ready and not self.refusal else b""
        )

    def confirmed_ip(self) -> bytes:
        """The IP address of a name, while another member answers there."""
        view = self.elector.views.get(self.address)
        if view is None or not self.elector.is_reachable(view) or self.elector.is_own(self.address):
            return b""
        return self.ip

    def forget(self) -> None:
        self.close()
        self.heard = None
        self.ip = b""
        self.refusal = b""
        self.is_tried = True
        self.elector.on_stranger(self.address)

    def on_heartbeat(self, heartbeat: Heartbeat, refusal: bytes, needs_login: bool) -> None:
        before = self.heard
        if before is not None and before.process != heartbeat.process:
            self.unsubscribe()
            self.close_echoes()
        if before is None or before.shares_state != heartbeat.shares_state:
            self.takes_key = heartbeat.shares_state
        self.heard = heartbeat
        self.refusal = refusal
        self.is_tried = True
        self.refuses_login = False
        if refusal or heartbeat.identity is None or heartbeat.process == self.elector.process:
            self.unsubscribe()
        elif self.subscription is None and (
            self.elector.own_address or (needs_login and heartbeat.has_secret)
        ):
            self.subscribe()

    def subscribe(self) -> None:
        self.subscription = Subscription(self.environment, self.link, self.address, self.sharing)

    def unsubscribe(self) -> None:
        """The next heartbeat renews the subscription."""
        subscription = self.subscription
        self.subscription = None
        if subscription is not None:
            subscription.close()

    def tick_subscription(self) -> None:
        subscription = self.subscription
        if subscription is None:
            return
        subscription.silent_ticks += 1
        if subscription.is_login_refused:
            self.takes_key = not subscription.has_key
        if (
            subscription.is_closed()
            or subscription.silent_ticks > SILENT_MAX_TICKS + self.elector.timeout_ticks
        ):
            self.unsubscribe()
        elif not subscription.has_key and self.takes_key and self.sharing.copy.keys.login:
            self.unsubscribe()  # before a change of the password ends it
            self.subscribe()

    def send_news(self) -> None:
        heartbeats = self.heartbeats
        if heartbeats is not None:
            heartbeats.ask(ASK_WITH_NEWS)

    def refresh(self) -> None:
        """Ask at once, because some member has news. It may be this peer, which has just started."""
        heartbeats = self.heartbeats
        if heartbeats is not None and heartbeats.is_closed() and heartbeats.silent_ticks > 0:
            self.heartbeats = HeartbeatConnection(self, b"" if heartbeats.is_by_name else self.ip)
        elif heartbeats is not None and heartbeats.process:
            heartbeats.ask(ASK)

    def tick(self, may_use_last_ip: bool) -> None:
        self.tick_check()
        if self.elector.is_own(self.address):
            self.close_links()
            return
        self.tick_subscription()
        heartbeats = self.heartbeats
        if heartbeats is None or self.needs_replacing(heartbeats):
            self.unsubscribe()
            self.heartbeats = HeartbeatConnection(self, self.ip if may_use_last_ip else b"")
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
        is_silent: bool = not heartbeats.is_closed()
        if is_silent:
            if heartbeats.silent_ticks < self.elector.timeout_ticks:
                return False
            if self.is_busy() and heartbeats.silent_ticks < self.elector.busy_ticks // 3:
                return False  # between slow fsyncs, a new connection would never get as far as a heartbeat
            heartbeats.give_up()
        self.problem = heartbeats.problem
        self.refusal = self.problem if heartbeats.is_login_refused else b""
        self.is_tried = True
        has_other_login: bool = heartbeats.is_login_refused and heartbeats.has_key
        if heartbeats.requests and heartbeats.silent_ticks < REFUSED_RETRY_TICKS and not has_other_login:
            self.choose_login(heartbeats)
            return False
        self.on_ended(heartbeats, is_silent)
        return True

    def choose_login(self, ended: HeartbeatConnection) -> None:
        if ended.is_login_refused:
            self.refuses_login = True
            self.takes_key = not ended.has_key

    def on_ended(self, connection: HeartbeatConnection, is_silent: bool) -> None:
        """The silence of a busy member says nothing about its name."""
        self.choose_login(connection)
        if connection.process or (is_silent and self.is_busy()):
            return
        self.checks.on_failure(connection.problem)
        if connection.ip and not is_silent and not connection.has_key:
            self.checks.try_another_ip(connection.ip)

    def is_busy(self) -> bool:
        elector = self.elector
        view = elector.views[self.address]
        is_late: bool = view.silent_ticks > elector.timeout_ticks // 2
        return elector.is_reachable(view) and (is_late or view.heartbeat.sync_us >= SLOW_SYNC_US)

    # -- checks -------------------------------------------------------------------------------------------

    def tick_check(self) -> None:
        """Without a working connection, each attempt to open one serves as a check."""
        check, heartbeats = self.check, self.heartbeats
        self.checks.due_ticks -= 1
        if check is None:
            if self.checks.due_ticks <= 0 and (heartbeats is None or heartbeats.is_ready):
                self.check = HeartbeatConnection(self)
            return
        check.silent_ticks += 1
        is_silent: bool = not check.is_closed()
        if is_silent:
            if check.silent_ticks < self.elector.timeout_ticks + LOOK_UP_TICKS:
                return
            check.give_up()
        self.check = None
        self.on_ended(check, is_silent)

    def check_now(self) -> None:
        self.end_check()
        self.checks.is_fresh = False
        self.check = HeartbeatConnection(self)

    def adopt_check(self) -> None:
        """Another process is at the address now."""
        self.close_links()
        self.heartbeats = self.check
        self.check = None

    def end_check(self) -> None:
        check = self.check
        self.check = None
        if check is not None:
            check.close()

    # -- closing ------------------------------------------------------------------------------------------

    def close_echoes(self) -> None:
        echoes = self.echoes
        self.echoes = None
        if echoes is not None:
            echoes.close()

    def close_links(self) -> None:
        self.unsubscribe()
        self.close_echoes()
        heartbeats = self.heartbeats
        self.heartbeats = None
        if heartbeats is not None:
            heartbeats.close()

    def close(self) -> None:
        self.close_links()
        self.end_check()
