"""The elector of one member: decides when to promote this node, and whom it follows. See docs/design/group.md.

It does what a Sentinel or an operator would do, by the same two role changes. The quorum protocol (quorum/machine.py)
is safe whichever node is promoted, so a mistake here costs availability, never an acknowledged write.

    SEEKING --a majority is SEEKING--> STANDING --the read lease--> LEADING
    SEEKING --a peer is STANDING or LEADING--> FOLLOWING
    any state --`patience` runs out--> SEEKING

Must not know sockets or clocks. Timeouts are counted in ticks, so a suspended process does not time out its peers.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.config.group import is_loopback_address
from gossamer.replication.group.heartbeat import (
    FOLLOWING,
    LEADING,
    NO_DATA,
    OWN_DATA,
    SEEKING,
    STANDING,
    STARTING,
    Heartbeat,
)
from gossamer.replication.quorum.machine import Quorum, refusal_to_replace
from gossamer.replication.quorum.messages import FOLLOWER, LEADER, OFF, LogPosition, Member, no_position
from gossamer.replication.quorum.node import GRACE_TICKS, TIMEOUT_TICKS
from gossamer.replication.quorum.problem import ONLY_COPIES, SEVERAL_OWNERS, Problem

PRIORITY_MAX: Final = 1000  # the ticks for which a failed candidacy counts


@mypyc_attr(allow_interpreted_subclasses=True)
class ElectorBackend:
    """What the elector needs from the server around it."""

    def primary(self) -> bytes:
        """The address that this node follows; empty if its role is primary."""
        raise NotImplementedError

    def follow(self, address: bytes) -> None:
        """REPLICAOF. Calls `Elector.on_followed`."""
        raise NotImplementedError

    def promote(self) -> None:
        """REPLICAOF NO ONE"""
        raise NotImplementedError

    def data(self) -> i64:
        """NO_DATA, COPIED_DATA or OWN_DATA; asked only of a node without a group."""
        raise NotImplementedError

    def random_below(self, limit: i64) -> i64:
        raise NotImplementedError

    def has_leader_without_elector(self) -> bool:
        """Whether this node's primary leads, but has no `group-members`: the directive is being set or removed."""
        return False

    def is_same_server(self, listed: bytes, logged: bytes) -> bool:
        """Whether an address in `group-members` and a different one in the log are two spellings of one."""
        return False

    def notice(self, text: str) -> None:
        """Write a line to the server log."""


@final
class View:
    """What this node knows of the server at one address."""

    def __init__(self, address: bytes) -> None:
        self.address: bytes = address
        self.heartbeat: Heartbeat = Heartbeat(b"", STARTING, no_position())  # the last one
        self.position: LogPosition = no_position()  # the last one that it knew: it knows none while it loads
        self.silent_ticks: i64 = 0  # since that heartbeat
        self.unreachable_ticks: i64 = 0  # since any sign of its process
        self.has_restarted: bool = False  # since this node began to follow it
        self.has_resigned: bool = False  # since its last heartbeat, which says that it leads
        self.last_process: bytes = b""  # the last one of this group that was there
        self.known_ticks: i64 = 0  # since that process became reachable
        self.connect_error: bytes = b""  # why new connections fail, even if an open one works


@mypyc_attr(allow_interpreted_subclasses=True)
class Elector:
    def __init__(self, backend: ElectorBackend, machine: Quorum, process: bytes) -> None:
        self.backend: ElectorBackend = backend
        self.machine: Quorum = machine
        self.process: bytes = process
        self.timeout_ticks: i64 = 10  # `group-election-timeout`
        self.busy_ticks: i64 = 300  # `group-busy-timeout`
        self.listed: list[bytes] = []  # `group-members`
        self.views: dict[bytes, View] = {}  # of the listed addresses and those in the log, in that order
        self.is_log_confirmed: bool = (
            False  # it is known to be of the listed servers' group, and no mere copy
        )
        self.own_address: bytes = b""
        self.public_address: bytes = b""  # replaces its own entry in the list, if that is a loopback address
        self.has_remote_members: bool = False  # not all listed addresses are loopback addresses
        self.is_stopping: bool = False
        self.state: i64 = STARTING
        self.patience: i64 = 0  # the ticks until it gives up on its primary, or on its own candidacy
        self.priority: i64 = PRIORITY_MAX
        self.known_term: i64 = 0  # its term when it began to stand
        self.delay_ticks: i64 = -1  # until it stands although another should; negative without a pre-vote

    # -- events -------------------------------------------------------------------------------------------

    def set_members(self, listed: list[bytes]) -> None:
        self.listed = listed
        self.has_remote_members = not all([is_loopback_address(each) for each in listed])
        if self.has_remote_members and self.own_address in listed and is_loopback_address(self.own_address):
            self.public_address = (
                self.own_address
            )  # a running member keeps working until it learns a better one
        self.update_addresses()

    def set_public_address(self, address: bytes) -> None:
        if address != self.public_address:
            self.public_address = address
            self.update_addresses()
            self.on_own_address(address)

    def on_own_address(self, address: bytes) -> None:
        heartbeat = Heartbeat(self.process, STARTING, no_position())
        heartbeat.has_secret = True
        self.on_heartbeat(address, heartbeat)

    def on_heartbeat(self, address: bytes, heartbeat: Heartbeat) -> None:
        """Record the answer from an address. `advance` acts on it."""
        view = self.views.get(address)
        if view is not None:
            is_new: bool = view.heartbeat.process != heartbeat.process
            if is_new or not self.is_reachable(view):
                view.known_ticks = 0
            if view.last_process != heartbeat.process and view.last_process:
                view.has_restarted = True
            view.last_process = heartbeat.process
            view.heartbeat = heartbeat
            view.has_resigned = False
            if heartbeat.state != STARTING or heartbeat.position.group:
                view.position = heartbeat.position
            view.silent_ticks = 0
            view.unreachable_ticks = 0
            if is_new:
                self.find_own_address()

    def on_stranger(self, address: bytes) -> None:
        """Forget what was heard from an address: it no longer leads to that member."""
        if address in self.views:
            view = View(address)
            view.last_process = self.views[address].last_process
            self.views[address] = view
            self.find_own_address()

    def on_echo(self, address: bytes) -> None:
        """Record that the process at an address runs, although it may be too busy to answer."""
        view = self.views.get(address)
        if view is not None and view.silent_ticks < self.busy_ticks:
            view.unreachable_ticks = 0

    def on_followed(self) -> None:
        self.state = FOLLOWING
        self.patience = self.timeout_ticks
        for view in self.views.values():
            view.has_restarted = False

    def on_promoted(self) -> None:
        """Begin a candidacy, on this elector's decision or for FAILOVER."""
        self.state = STANDING
        self.patience = self.timeout_ticks + GRACE_TICKS
        self.priority = 1
        self.known_term = self.machine.vote.term

    def tick(self) -> None:
        self.update_addresses()
        for view in self.views.values():
            view.known_ticks += 1
            view.silent_ticks += 1
            view.unreachable_ticks += 1
        self.patience = max(self.patience - 1, 0)
        self.priority = min(self.priority + 1, PRIORITY_MAX)
        if self.delay_ticks > 0:
            self.delay_ticks -= 1
        self.advance()

    # -- what it knows ------------------------------------------------------------------------------------

    def logged_addresses(self) -> list[bytes]:
        membership = self.machine.membership
        return [] if membership is None else [each.address for each in membership.members]

    def confirm_log(self) -> None:
        """C4: the log counts once a listed server answers that is in it, or that leads its group.

        A node that began without a log gets one only from a listed server.
        """
        machine = self.machine
        if self.is_log_confirmed or machine.state == OFF:
            return
        logged = self.logged_addresses()
        answering = [each for each in self.views.values() if each.heartbeat.process]
        self.is_log_confirmed = (
            machine.membership is None
            or machine.state == LEADER
            or any([each.address in logged or each.heartbeat.state == LEADING for each in answering])
            or any([self.backend.is_same_server(one.address, other) for one in answering for other in logged])
        )

    def has_foreign_log(self) -> bool:
        """Whether the list shares no address with the log, as in a copy of another group's member."""
        if self.is_log_confirmed or self.machine.membership is None:
            return False
        return not any([each in self.listed for each in self.logged_addresses()])

    def update_addresses(self) -> None:
        logged = self.logged_addresses() if self.is_log_confirmed else []
        known = [*self.listed, self.public_address, *logged]
        addresses = [each for each in known if each and not each.startswith(b":")]
        self.views = {each: self.views.get(each) or View(each) for each in addresses}
        self.find_own_address()

    def is_own(self, address: bytes) -> bool:
        view = self.views.get(address)
        return view is not None and view.heartbeat.process == self.process

    def find_own_address(self) -> None:
        """While DNS is wrong, several listed names may lead here. The one in the log is then the most likely."""
        own = [each for each in self.views if self.is_own(each)]
        if self.has_remote_members:
            own = [each for each in own if each == self.public_address or not is_loopback_address(each)]
        logged = self.logged_own_address()
        if logged in own and logged in self.listed and not self.public_address:
            self.own_address = logged
        else:
            self.own_address = own[0] if own else b""

    def logged_own_address(self) -> bytes:
        membership = self.machine.membership
        member = None if membership is None else membership.find(self.machine.vote.member_id)
        return b"" if member is None else member.address

    def is_reachable(self, view: View) -> bool:
        return view.heartbeat.process != b"" and view.unreachable_ticks < self.timeout_ticks

    def peers(self) -> list[View]:
        """The other servers that are reachable, each once."""
        peers: list[View] = []
        processes = [self.process]
        for view in self.views.values():
            if self.is_reachable(view) and view.heartbeat.process not in processes:
                processes.append(view.heartbeat.process)
                peers.append(view)
        return peers

    def seeking_peers(self) -> list[Heartbeat]:
        """The peers whose pre-vote counts for this node."""
        group = self.machine.position().group
        return [
            each.heartbeat
            for each in self.peers()
            if each.heartbeat.state == SEEKING
            and each.silent_ticks < self.timeout_ticks
            and each.heartbeat.position.group in (b"", group)
        ]

    def best(self, state: i64) -> View | None:
        """The peer with the longest log among those in a state whose group this node may join."""
        mine = self.machine.position()
        best: View | None = None
        for view in self.peers():
            theirs = view.heartbeat
            if (
                theirs.state == state
                and not view.has_resigned
                and (best is None or theirs.outranks(best.heartbeat))
            ):
                if mine.group == theirs.position.group or not refusal_to_replace(
                    mine, theirs.position, theirs.origin
                ):
                    best = view
        return best

    def leader(self) -> View | None:
        """The peer that leads the group, unless this node does."""
        return None if self.state == LEADING else self.best(LEADING)

    def data(self) -> i64:
        return self.backend.data() if self.machine.membership is None else i64(NO_DATA)

    def heartbeat(self) -> Heartbeat:
        machine = self.machine
        heartbeat = Heartbeat(self.process, self.state, machine.position())
        heartbeat.origin = machine.origin()
        heartbeat.member_id = machine.vote.member_id
        heartbeat.data = self.data()
        if self.state != LEADING:
            heartbeat.pre_votes = len([each for each in self.seeking_peers() if each.data != OWN_DATA])
        if not self.is_stopping and (machine.membership is not None or self.may_found()):
            heartbeat.priority = self.priority
        return heartbeat

    # -- founding and joining -----------------------------------------------------------------------------

    def founding_problem(self) -> Problem:
        """Why no group may be founded; without a text if one may.

        Every listed server must answer, because any of them may have a group or the only copy of some data.
        """
        owners: list[bytes] = []
        copies: list[bytes] = []
        processes: dict[bytes, bytes] = {}
        for address in self.listed:
            view = self.views[address]
            theirs = view.heartbeat
            is_own: bool = theirs.process == self.process
            if not is_own and (not self.is_reachable(view) or theirs.state == STARTING):
                return Problem(b"waiting for " + address)
            if not is_own and theirs.position.group:
                return Problem(address + b" belongs to a group that has no primary yet")
            if theirs.process in processes:
                return Problem(b"%b and %b are the same server" % (processes[theirs.process], address))
            processes[theirs.process] = address
            data: i64 = self.data() if is_own else theirs.data
            if data != NO_DATA:
                (owners if data == OWN_DATA else copies).append(address)
        if len(owners) > 1:
            advice = b" have data of their own: keep one and make the others its replicas with REPLICAOF"
            return Problem(b" and ".join(owners) + advice, SEVERAL_OWNERS, owners)
        if copies and not owners:
            advice = b" began with a copy of data: choose the one to start from with REPLICAOF NO ONE"
            return Problem(b" and ".join(copies) + advice, ONLY_COPIES, copies)
        return Problem(b"")

    def may_found(self) -> bool:
        """Whether this node may found the group: if one listed server has data of its own, only that one may."""
        if self.founding_problem().text:
            return False
        return self.data() == OWN_DATA or all([each.heartbeat.data != OWN_DATA for each in self.peers()])

    def may_join(self, member: Member) -> bool:
        """Whether a replica may become a member: only servers at the addresses that this node asks."""
        if self.machine.membership is None and self.state != STANDING:
            return False
        return any([each.heartbeat.member_id == member.member_id for each in self.peers()])

    # -- decisions ----------------------------------------------------------------------------------------

    def advance(self) -> None:
        machine = self.machine
        self.confirm_log()
        if machine.state == OFF or not self.own_address or not self.is_log_confirmed:
            self.state = STARTING
            return
        if self.is_leading():
            self.state = LEADING
            self.patience = self.timeout_ticks
            self.priority = PRIORITY_MAX
            return
        current = self.views.get(self.backend.primary())
        if current is not None:
            self.record_resignation(current)
        if current is not None and current.has_restarted:
            self.reconnect(current)
        self.renew_patience(current)
        if self.patience == 0:
            self.state = SEEKING
        else:
            self.state = FOLLOWING if self.backend.primary() else STANDING
        chosen = self.choose_primary(current)
        if chosen is None:
            self.stand_if_due()
            return
        self.delay_ticks = -1
        if chosen.heartbeat.state == LEADING:
            self.priority = PRIORITY_MAX
        if current is None or current.heartbeat.process != chosen.heartbeat.process:
            self.backend.notice(f"Following the member at {chosen.address.decode()}")
            self.backend.follow(chosen.address)

    def is_leading(self) -> bool:
        """Whether a majority extends this node's lease, and no other could commit where it cannot.

        A member extends the lease even if it stores no writes. Then only a member that this node misses can help.
        """
        machine = self.machine
        if machine.state != LEADER or not machine.is_heard():
            return False
        if machine.stalled_ticks < TIMEOUT_TICKS:
            return True
        return not any([each.heartbeat.pre_votes > 0 for each in self.peers()])

    def record_resignation(self, current: View) -> None:
        """After a handover, a slow disk can block the former primary before it has sent another heartbeat."""
        upstream, theirs = self.machine.upstream, current.heartbeat
        if upstream is not None and upstream.state == FOLLOWER and theirs.state == LEADING:
            if upstream.position.term >= theirs.position.term:
                current.has_resigned = True

    def reconnect(self, current: View) -> None:
        """A power failure closes no connection, and votes would wait until those to the former process time out."""
        patience: i64 = self.patience
        self.backend.follow(current.address)
        self.patience = patience

    def renew_patience(self, current: View | None) -> None:
        """Stay with a primary while it leads or stands, and with an own candidacy while data is transferred for it."""
        machine = self.machine
        if current is not None and current.heartbeat.state >= STANDING:
            self.patience = max(self.patience, self.timeout_ticks - current.unreachable_ticks)
        is_working: bool = self.backend.has_leader_without_elector()
        if self.state == STANDING and machine.membership is None:
            is_working = len(machine.peers) > 0 and self.may_found()
        elif self.state == STANDING:
            is_working = machine.source is not None and machine.backend.is_linked()
        if is_working:
            self.patience = max(self.patience, self.timeout_ticks)

    def choose_primary(self, current: View | None) -> View | None:
        """The peer to follow, if any. It may be the one that this node follows already."""
        if self.data() == OWN_DATA:
            return None  # a full sync would replace the only copy
        leader = self.best(LEADING)
        # After FAILOVER, the last heartbeat of the former primary may still say that it leads.
        if leader is not None and (
            self.state != STANDING or leader.heartbeat.position.term > self.known_term
        ):
            return leader
        candidate = self.best(STANDING)
        if candidate is None or self.state == SEEKING:
            return candidate
        if self.state == FOLLOWING:
            has_resigned: bool = current is not None and (
                current.has_resigned or current.heartbeat.state < STANDING
            )
            return candidate if has_resigned else None
        yields: bool = self.machine.state != LEADER and candidate.heartbeat.outranks(self.heartbeat())
        return candidate if yields or candidate.heartbeat.data == OWN_DATA else None

    def stand_if_due(self) -> None:
        """With the pre-votes of a majority: stand at once if this node is the best, otherwise after a random delay."""
        if self.state != SEEKING:
            self.delay_ticks = -1
            return
        mine = self.heartbeat()
        seeking = self.seeking_peers()
        if mine.priority == 0 or not self.has_pre_vote(len(seeking) + 1):
            self.delay_ticks = -1
            return
        if self.delay_ticks < 0:
            self.delay_ticks = self.timeout_ticks // 2 + self.backend.random_below(self.timeout_ticks)
        if self.delay_ticks == 0 or not any([each.precedes(mine) for each in seeking]):
            self.delay_ticks = -1
            if self.priority == PRIORITY_MAX:  # not for each further attempt
                self.backend.notice("No member is a working primary: standing for election")
            self.backend.promote()
            self.on_promoted()

    def has_pre_vote(self, seeking: i64) -> bool:
        membership = self.machine.membership
        if membership is not None:
            return seeking >= membership.majority()
        return self.data() == OWN_DATA or seeking > i64(len(self.listed)) // 2
