"""FAILOVER: a primary hands its role to one of its replicas, without losing a write.

Owns the states of one failover. Writes are paused (as with CLIENT PAUSE WRITE) until a replica has caught up; then
this server becomes that replica's replica, and sends PSYNC ... FAILOVER to promote it.

Invariants: a failover pauses writes exactly while its state is not NOTHING. The state is IN_PROGRESS only while
this server follows the target and the target has not replied. However the failover ends, the paused writes are
released: they run here, or get -READONLY.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.config.file import rewrite
from gossamer.engine.clients.pausing import BY_FAILOVER
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.replica import Replica
from gossamer.replication.replicas import Replicas

NOTHING: Final = 0
WAITS_FOR_SYNC: Final = 1
IN_PROGRESS: Final = 2
STATE_NAMES: Final = (b"no-failover", b"waiting-for-sync", b"failover-in-progress")


@final
class Failover:
    """One server's FAILOVER state."""

    def __init__(
        self,
        replicas: Replicas,
        link: PrimaryLink,
        follow: Callable[[bytes, i64], None],
        promote: Callable[[], None],
    ) -> None:
        self.replicas: Replicas = replicas
        self.link: PrimaryLink = link
        self.follow: Callable[[bytes, i64], None] = follow  # callbacks that change this server's role
        self.promote: Callable[[], None] = promote
        self.state: i64 = NOTHING
        self.host: bytes = b""  # address of the target; empty: the first replica to catch up
        self.port: i64 = 0
        self.forced: bool = False
        self.saves_role: bool = False  # the option REWRITE
        self.is_automatic: bool = False  # the server began it by itself
        self.until_us: i64 = 0  # deadline for the replica to catch up; 0: none

    def may_begin(self) -> bool:
        """A new failover replaces an automatic one that is still waiting."""
        return self.state == NOTHING or (self.state == WAITS_FOR_SYNC and self.is_automatic)

    def begin(self, host: bytes, port: i64, forced: bool, timeout_ms: i64, saves_role: bool = False) -> None:
        """FAILOVER: pause writes, and wait for a replica to catch up. Raises CommandError."""
        replicas = self.replicas
        engine = replicas.engine
        if not self.may_begin():
            raise CommandError(b"ERR FAILOVER already in progress.")
        if engine.is_replica:
            raise CommandError(b"ERR FAILOVER is not valid when server is a replica.")
        if not self.candidates():
            raise CommandError(b"ERR FAILOVER requires connected replicas.")
        if forced and (not timeout_ms or not host):
            raise CommandError(
                b"ERR FAILOVER with force option requires both a timeout and target HOST and IP."
            )
        if host:
            target = self.find(host, port)
            if target is None:
                raise CommandError(b"ERR FAILOVER target HOST and PORT is not a replica.")
            if not target.is_online():
                raise CommandError(b"ERR FAILOVER target replica is not online.")
            if target.is_far_behind:  # writes would pause for minutes, or with FORCE be lost
                raise CommandError(b"ERR FAILOVER target replica is far behind, and still catching up.")
            if replicas.quorum.has_group() and not target.quorum_log:
                raise CommandError(b"ERR FAILOVER target replica does not have durability quorum.")
        replicas.quorum.before_failover(b"%b:%d" % (host, port) if host else b"")
        self.host = host
        self.port = port
        self.forced = forced
        self.is_automatic = False
        self.saves_role = saves_role
        self.until_us = engine.loop_state.now_us + timeout_ms * 1000 if timeout_ms else 0
        self.state = WAITS_FOR_SYNC
        engine.pausing.hold_writes(BY_FAILOVER)
        replicas.log.notice(f"FAILOVER requested to {self.label()}." if host else "FAILOVER requested.")

    def label(self) -> str:
        return f"{self.host.decode('utf-8', 'replace')}:{self.port}"

    def candidates(self) -> list[Replica]:
        """The replicas that this server could follow. A tool that reads the stream, such as a backup, has no port."""
        return [replica for replica in self.replicas.attached() if replica.port != 0]

    def find(self, host: bytes, port: i64) -> Replica | None:
        for replica in self.candidates():
            if replica.port == port and replica.host() == host:
                return replica
        return None

    def abort(self, reason: str) -> None:
        """Abort the failover: stay the primary, or become it again."""
        if self.state == NOTHING:
            return
        replicas = self.replicas
        replicas.log.notice(
            f"Failover aborted: {reason}" if self.host else f"Failover aborted without target: {reason}"
        )
        handed_over: bool = self.state == IN_PROGRESS
        self.clear()
        if handed_over:
            self.promote()
            self.save_role()

    def clear(self) -> None:
        self.state = NOTHING
        self.link.requests_failover = False
        self.replicas.engine.pausing.release_writes(BY_FAILOVER)

    def advance(self) -> None:
        """Hand over once a replica has caught up.

        This relies on the ACK that replicas send every second, because a GETACK would extend the stream.
        """
        if self.state != WAITS_FOR_SYNC:
            return
        replicas = self.replicas
        engine = replicas.engine
        if self.until_us and engine.loop_state.now_us > self.until_us:
            if self.forced:
                replicas.log.notice(f"Failover to {self.label()} time out exceeded, failing over.")
                self.hand_over()
            else:
                self.abort("Replica never caught up before timeout")
            return
        offset: i64 = replicas.offset()
        for replica in self.candidates():
            if not replica.is_online() or not replicas.quorum.may_take_over(replica, offset):
                continue
            if replicas.quorum.has_group() and not replica.quorum_log:
                continue
            if self.host and (replica.port != self.port or replica.host() != self.host):
                continue
            self.host = replica.host()
            self.port = replica.port
            replicas.log.notice(f"Failover target {self.label()} is synced, failing over.")
            self.hand_over()
            return

    def hand_over(self) -> None:
        """Follow the replica, and ask it to take over."""
        # Before the role changes, serve any WAIT that the last ACK satisfied.
        self.replicas.engine.serve_acknowledged()
        self.state = IN_PROGRESS
        self.link.requests_failover = True
        self.follow(self.host, self.port)
        self.save_role()  # before the handshake, so that a crash cannot leave two primaries

    def save_role(self) -> None:
        config = self.replicas.engine.config
        if self.saves_role and config.config_file and not config.is_role_elected:
            try:
                rewrite(config)
            except OSError as error:
                self.replicas.log.warning(f"The new role is not in the configuration file: {error.strerror}")

    def answered(self, succeeded: bool) -> None:
        """Handle the target's reply to PSYNC ... FAILOVER."""
        if self.state != IN_PROGRESS:
            return
        if succeeded:
            self.clear()
            self.replicas.engine.finish_failover()
        else:
            self.abort("Failover target rejected psync request")

    def name(self) -> bytes:
        return STATE_NAMES[self.state]
