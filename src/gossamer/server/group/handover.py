"""How a primary gives up its role without a crash: FAILOVER, a planned stop, a disk error, or a better member."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.replication.failover import IN_PROGRESS, NOTHING, WAITS_FOR_SYNC, Failover
from gossamer.replication.group.elector import Elector
from gossamer.replication.group.heartbeat import FOLLOWING, LEADING, SEEKING
from gossamer.replication.group.preference import DISK_ERROR, OPERATOR, SHUTDOWN, Preference
from gossamer.replication.group.succession import can_succeed
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.shutdown import HANDING_OVER_MS
from gossamer.server.group.forwarder import Forwarder
from gossamer.server.group.peers import Peer

RETRY_TICKS: Final = 50
SCRIPTS_SYNC_MAX_US: Final = 2_000_000  # passing on the script cache takes two more syncs
NEW_PROCESS_TICKS: Final = 10  # until the heartbeats of all members mention a process that has just started


@final
class Handover:
    def __init__(
        self, quorum: QuorumService, elector: Elector, forwarder: Forwarder, peers: dict[bytes, Peer]
    ) -> None:
        self.quorum: QuorumService = quorum
        self.elector: Elector = elector
        self.forwarder: Forwarder = forwarder
        self.peers: dict[bytes, Peer] = peers
        self.failover: Failover = quorum.role.failover
        self.preference: Preference = Preference(elector, quorum.persistence.aof.sync_times)
        self.preference.set_priority(quorum.engine.config.settings.replica_priority)
        self.reason: bytes = b""  # of the last automatic one
        self.paused_ticks: i64 = 0
        self.retry_at_tick: i64 = 0

    def can_write(self) -> bool:
        """Whether this member would accept writes as the primary."""
        return not self.elector.is_stopping and self.quorum.persistence.refusal() is None

    def successors(self) -> list[bytes]:
        """The IDs of the other members that would, and that a majority could elect."""
        heartbeats = [
            each.heartbeat
            for each in self.elector.peers()
            if can_succeed(self.elector, each.heartbeat.process)
        ]
        return [
            each.member_id
            for each in heartbeats
            if each.can_write and each.state == FOLLOWING and self.quorum.machine.is_member(each.member_id)
        ]

    def refusal(self, target: bytes) -> bytes:
        """N7: why neither the target nor, without one, any reachable member could be elected; otherwise empty."""
        elector = self.elector
        if elector.is_stopping:
            return b""
        named = elector.views.get(target)
        reasons: list[bytes] = []
        for view in elector.peers():
            process = view.heartbeat.process
            is_wanted: bool = not target or (named is not None and named.heartbeat.process == process)
            if is_wanted and self.quorum.machine.is_member(view.heartbeat.member_id):
                if view.known_ticks < NEW_PROCESS_TICKS or can_succeed(elector, process):
                    return b""
                reason = view.connect_error or b"see group_node in the INFO of each member"
                reasons.append(b"%b (%b)" % (view.address, reason))
        return b"new connections fail between the members and " + b" and ".join(reasons) if reasons else b""

    def before_failover(self, target: bytes) -> None:
        """Raises CommandError."""
        refusal = self.refusal(target)
        if refusal:
            raise CommandError(b"ERR FAILOVER refused: " + refusal)
        for address, peer in self.peers.items():
            if not self.elector.is_own(address):
                peer.check_now()

    def is_electable(self, member_id: bytes) -> bool:
        """N7: the last regular check may be older than a fault. A stopping primary has nothing to lose by trying."""
        elector = self.elector
        if elector.is_stopping:
            return member_id in self.successors() or not self.successors()
        views = [each for each in elector.views.values() if each.heartbeat.member_id == member_id]
        for view in views:
            peer = self.peers.get(view.address)
            if peer is not None and peer.lacks_list():
                return True
            if peer is not None and peer.checks.is_fresh and can_succeed(elector, view.heartbeat.process):
                return True
        return not views  # it has no `group-members` yet

    def may_succeed(self, member_id: bytes) -> bool:
        """A member that is stopping or cannot write is chosen only by name, or if there is no other."""
        if not self.is_electable(member_id):
            return False
        self.drop_ended_plan()
        if not self.failover.host and not self.preference.accepts(member_id, self.paused_ticks):
            return False
        if self.failover.host or not self.successors():
            return True
        heartbeats = [each.heartbeat for each in self.elector.views.values()]
        return all([each.can_write for each in heartbeats if each.member_id == member_id])

    def has_time_for_scripts(self) -> bool:
        disk = self.preference.disk
        return not disk.is_slow() or disk.typical_us() < SCRIPTS_SYNC_MAX_US

    def on_followed(self) -> None:
        failover = self.failover
        if failover.state == IN_PROGRESS:
            reason = self.reason if failover.is_automatic else OPERATOR
            self.preference.on_resigned(b"%b:%d" % (failover.host, failover.port), reason)

    def flush(self) -> None:
        """In each iteration. With a slow disk, the next tick would come only after more writes, and their sync."""
        priority: i64 = self.quorum.engine.config.settings.replica_priority
        if priority != self.preference.priority:
            self.preference.set_priority(priority)
            for peer in self.peers.values():
                peer.send_news()
        if self.preference.disk.is_slow():
            self.follow_preference()

    def drop_ended_plan(self) -> None:
        failover = self.failover
        if (
            failover.state != WAITS_FOR_SYNC
            or not failover.is_automatic
            or self.reason != self.preference.reason
        ):
            self.preference.drop_plan()

    def follow_preference(self) -> None:
        """Not during CLIENT PAUSE, because the successor would accept writes."""
        preference = self.preference
        self.drop_ended_plan()
        is_paused: bool = self.quorum.engine.pausing.is_on()
        if preference.reason:
            if is_paused or not preference.plan_holds(0):
                self.failover.abort("The reason for it has ended")
        elif self.failover.state == NOTHING and not is_paused and not self.elector.is_stopping:
            if self.may_begin() and preference.plan_handover():
                self.begin(preference.reason, 0)

    def tick(self) -> None:
        self.preference.tick()
        self.follow_preference()
        failover = self.failover
        self.paused_ticks = self.paused_ticks + 1 if failover.state == WAITS_FOR_SYNC else i64(0)
        if failover.state == WAITS_FOR_SYNC:
            refusal = self.refusal(b"%b:%d" % (failover.host, failover.port) if failover.host else b"")
            if refusal:
                failover.abort(refusal.decode())
        if self.paused_ticks > self.elector.timeout_ticks and not failover.forced:
            target = self.elector.views.get(b"%b:%d" % (failover.host, failover.port))
            if target is not None and not self.elector.is_reachable(target):
                failover.abort("The target does not answer")
            elif failover.until_us == 0 and self.paused_ticks > self.elector.timeout_ticks * 3 // 2:
                failover.abort("No member has caught up in time; FAILOVER TIMEOUT waits longer")
        ticks: i64 = self.quorum.machine.ticks
        if self.elector.state == LEADING and ticks >= self.retry_at_tick:
            if self.quorum.persistence.refusal() is not None and self.successors():
                self.retry_at_tick = ticks + RETRY_TICKS
                self.quorum.events.warning(
                    "This primary cannot save its data: handing over to another member"
                )
                self.begin(DISK_ERROR, 0)

    def may_begin(self) -> bool:
        """The elector does not count as leading for a moment after each change of members, while the quorum serves."""
        return (
            (
                self.elector.state == LEADING
                or (self.quorum.machine.is_serving and self.elector.state != SEEKING)
            )
            and not self.quorum.engine.is_replica
            and self.failover.may_begin()
            and len(self.failover.candidates()) > 0
        )

    def begin(self, reason: bytes, timeout_ms: i64) -> None:
        if self.may_begin() and not self.refusal(b""):
            self.failover.begin(b"", 0, False, timeout_ms)
            self.failover.is_automatic = True
            self.reason = reason

    def begin_stop(self) -> None:
        """Give the primary role to another member, and wait for the replies to forwarded requests."""
        self.elector.is_stopping = True
        self.forwarder.take_clients_back()
        self.begin(SHUTDOWN, HANDING_OVER_MS)

    def may_stop(self) -> bool:
        if self.failover.state != NOTHING and self.elector.state != SEEKING:
            return False
        is_returning: bool = not self.quorum.machine.is_serving and self.forwarder.incoming_clients() > 0
        # The successor may need this member's vote.
        is_electing: bool = self.elector.state == FOLLOWING and self.elector.leader() is None
        return not (is_returning or is_electing or self.forwarder.outgoing_clients() > 0)
