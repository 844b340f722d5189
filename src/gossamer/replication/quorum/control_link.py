"""A replica's side of the control connection: keeps a Channel open, and acts on the statuses that arrive.

With `durability quorum`, this second connection to the primary (channel.py) carries the messages of messages.py. The
safety of the quorum protocol (machine.py) does not depend on this module.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.persistence.replay_errors import printable
from gossamer.replication.group.identity import IDENTITY_UNKNOWN
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.position import NO_OFFSET, offset_of
from gossamer.replication.primary_link import CONNECT, CONNECTED, CONNECTING, HANDSHAKE, PrimaryLink
from gossamer.replication.quorum.channel import STATUS_PREFIX, Channel
from gossamer.replication.quorum.machine import TICK_MS, Quorum, refusal_to_replace
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    OFF,
    PENDING,
    TWIN_PREFIX,
    MalformedMessage,
    Status,
    as_word,
    decode_status,
)
from gossamer.replication.quorum.node import TIMEOUT_TICKS
from gossamer.replication.quorum.problem import OTHER, PRIMARY_DIFFERS
from gossamer.replication.role import Role

UNSUPPORTED_RETRY_TICKS: Final = 10
RECENT_TICKS: Final = 20


def own_address(link: PrimaryLink, local_host: bytes) -> bytes:
    """This server's host:port. If the host is empty, the primary fills in the one that it sees."""
    host = link.announced_host() or local_host
    return as_word(host) + b":%d" % link.announced_port()


@final
class ControlLink:
    """The control connection of one server to its primary, across reconnects."""

    def __init__(self, machine: Quorum, role: Role, environment: ReplicationEnvironment) -> None:
        self.machine: Quorum = machine
        self.role: Role = role
        self.engine: Engine = role.engine
        self.link: PrimaryLink = role.link
        self.environment: ReplicationEnvironment = environment
        self.channel: Channel | None = None
        self.error: str = ""  # why this replica cannot take part in its primary's group
        self.error_code: bytes = OTHER
        self.retry_at_tick: i64 = 0
        self.received_at_tick: i64 = 0
        self.groupless_at_tick: i64 = -RECENT_TICKS  # when the primary was last seen serving without a group
        self.link_offset: i64 = 0
        self.link_stuck_ticks: i64 = 0

    def reset(self) -> None:
        """Close the connection, and forget what was known about the primary."""
        self.close()
        self.received_at_tick = self.machine.ticks
        self.groupless_at_tick = -RECENT_TICKS

    def primary_had_no_group(self) -> bool:
        """Whether the primary was serving without a group until a moment ago."""
        return self.machine.ticks - self.groupless_at_tick < RECENT_TICKS

    def silence_ms(self) -> i64:
        """Milliseconds since the primary last sent anything, even an error, on a connection that it accepted."""
        if self.machine.state != FOLLOWER:
            return 0
        return (self.machine.ticks - self.received_at_tick) * TICK_MS

    # -- the connection -----------------------------------------------------------------------------------

    def connect(self) -> None:
        if self.machine.state == FOLLOWER and self.channel is None and not self.environment.is_ending():
            self.machine.address = own_address(self.link, b"")
            channel = Channel(self.greeting)
            self.channel = channel
            channel.open(self.environment, self.link.host, self.link.port)

    def greeting(self) -> list[list[bytes]]:
        login = self.link.login_at(self.link.address())
        report = [b"REPLCONF", b"QUORUM", b"REPORT", self.machine.report().encode()]
        return [each for each in (login, self.link.replicas.quorum.identity_request(), report) if each]

    def close(self) -> None:
        channel = self.channel
        self.channel = None
        if channel is not None:
            channel.close()
        self.machine.on_upstream_lost()

    def send(self, kind: bytes, text: bytes) -> None:
        channel = self.channel
        if channel is not None:
            channel.send([b"REPLCONF", b"QUORUM", kind, text])

    def tick(self) -> None:
        channel = self.channel
        if channel is not None:
            channel.silent_ticks += 1
            if channel.is_closed or channel.silent_ticks > TIMEOUT_TICKS:
                self.close()
        if self.machine.ticks >= self.retry_at_tick:
            self.connect()
        self.watch_replication_link()

    def watch_replication_link(self) -> None:
        """Reconnect a stuck replication link.

        After a partition TCP can take minutes to resume, while a new connection works at once.
        """
        link = self.link
        upstream = self.machine.upstream
        offset: i64 = link.incoming.read_offset()
        is_behind: bool = upstream is not None and upstream.position.exceeds(self.machine.position())
        is_waiting: bool = link.state in (CONNECTING, HANDSHAKE, CONNECTED)
        is_silent: bool = self.engine.loop_state.now_us - link.last_received_us > TICK_MS * 1000
        if is_behind and is_waiting and is_silent and offset == self.link_offset:
            self.link_stuck_ticks += 1
        else:
            self.link_stuck_ticks = 0
        self.link_offset = offset
        if self.link_stuck_ticks >= TIMEOUT_TICKS:
            self.link_stuck_ticks = 0
            link.abort_link("the primary has newer writes, and none arrive")

    # -- messages from the primary ------------------------------------------------------------------------

    def receive(self) -> None:
        """Handle the lines that have arrived."""
        channel = self.channel
        if channel is not None and channel.lines:
            lines = channel.lines
            if not lines[-1].startswith(b"-ERR max number of clients"):
                self.received_at_tick = self.machine.ticks
            channel.lines = []
            for line in lines:
                if channel is self.channel:
                    self.read_line(line)

    def read_line(self, line: bytes) -> None:
        if line == b"+OK" or line == IDENTITY_UNKNOWN:
            return
        try:
            if line.startswith(STATUS_PREFIX):
                self.read_status(decode_status(line[len(STATUS_PREFIX) :]))
                return
        except MalformedMessage:
            pass  # reported below, like any other line that is not a status
        self.close()
        if line.startswith(TWIN_PREFIX + self.machine.vote.member_id + b" "):
            text = printable(line[len(TWIN_PREFIX) :])
            self.link.log.warning(f"This server is a twin, and takes a new member ID: {text}")
            self.machine.yield_identity()
            return
        if line.startswith(b"-LOADING"):
            return
        if not self.engine.forwarding.is_on:  # a member may have another login by the next tick
            self.retry_at_tick = self.machine.ticks + UNSUPPORTED_RETRY_TICKS
        if line.startswith(b"-ERR syntax error"):
            self.groupless_at_tick = self.machine.ticks
            self.record_error("it is a server without durability quorum", PRIMARY_DIFFERS)
        else:
            self.record_error(line[:200].decode("ascii", "replace"), OTHER)

    def record_error(self, text: str, code: bytes) -> None:
        if text and text != self.error:
            self.link.log.warning(f"This replica cannot take part in a quorum with its primary: {text}")
        self.error = text
        self.error_code = code

    def read_status(self, status: Status) -> None:
        machine = self.machine
        mine = machine.position()
        if status.state == OFF or status.state == PENDING:
            self.groupless_at_tick = machine.ticks
        else:
            self.groupless_at_tick = -RECENT_TICKS
        refusal = refusal_to_replace(mine, status.position, status.origin)
        is_foreign: bool = refusal != "" and mine.group != status.position.group
        # A candidate (an unelected primary) that is behind fetches writes from this node, which is not an error.
        self.record_error(refusal if is_foreign and status.state != CANDIDATE else "", PRIMARY_DIFFERS)
        machine.on_status(status)
        link = self.link
        host, _, port = status.primary.rpartition(b":")
        if (
            host
            and mine.group
            and mine.group == status.position.group
            and self.engine.backends.cluster is None
            and not self.engine.forwarding.is_on
        ):
            if offset_of(port) != NO_OFFSET and not self.engine.server_flags.bits & SERVER_LOADING:
                link.log.notice("The primary has become a replica: following its primary, where votes count")
                self.role.follow(host, offset_of(port))
                return
        if link.state == CONNECT and not refusal and self.engine.loop_state.now_us >= link.health.retry_at_us:
            if status.position.group or status.state == CANDIDATE:
                link.connect()  # commits may be waiting for this replica
