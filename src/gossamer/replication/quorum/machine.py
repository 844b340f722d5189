"""The quorum protocol of one node: elections, commits, the read lease and membership changes.

docs/design/quorum.md has the safety argument, whose rules are cited here as R1, R2 and so on. Sentinel, Cluster or an
operator chooses the primary by pointing replicas at it. This machine decides whether that primary may serve.

    FOLLOWER --become_primary()--> CANDIDATE --votes of a majority--> LEADER --a higher term--> CANDIDATE

Must not know sockets, files, clocks or the keyspace: events come in as calls, and effects leave through QuorumBackend.
Timeouts are counted in ticks, so a suspended process does not time out its peers. Only the lease uses the clock.

The log is the replication stream. Terms and commits are as in Raft. While a leader holds the read lease, no other node
can be elected, so it may answer reads. The founders of a group are its first members. messages.py defines Status,
Report and Membership.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    OFF,
    PENDING,
    UNKNOWN_NODE,
    LogPosition,
    Member,
    Membership,
    Report,
    Status,
    Vote,
    copy_suffix,
    no_position,
)

TICK_MS: Final = 100
MEMBERS_MIN: Final = 3
MEMBERS_MAX: Final = 9
PROMISE_US: Final = 500_000  # for this long after a leader's Status, a vote for another node does not count
LEASE_US: Final = 400_000  # the leader's read lease: shorter, because clocks differ in rate
TIMEOUT_TICKS: Final = 30  # how long to wait for a report, or for the commit offset to advance
# A candidate with enough votes waits this long for a member that may have more writes.
GRACE_TICKS: Final = 10
REPEAT_TICKS: Final = 5  # the interval of `repeat_entry`
# Prefix of the placeholder ID of a member that is being replaced; no node has such an ID.
VACANT: Final = b"vacant"
FOREVER_US: Final = i64(0x3FFFFFFFFFFFFFFF)


@mypyc_attr(allow_interpreted_subclasses=True)
class QuorumBackend:
    """What the machine needs from the server around it."""

    def now_us(self) -> i64:
        """A monotonic clock, read at the time of the call."""
        raise NotImplementedError

    def new_id(self) -> bytes:
        raise NotImplementedError

    def save(self, vote: Vote) -> bool:
        """Save the vote, and return once it is on the disk; False if that failed."""
        raise NotImplementedError

    def log_offset(self) -> i64:
        """The end of the log in memory; while the data set is not intact, the last end that it had."""
        raise NotImplementedError

    def is_intact(self) -> bool:
        """Whether the data set is exactly the log: it is not being replaced, and no write failed on it."""
        raise NotImplementedError

    def is_linked(self) -> bool:
        """Whether this replica receives the stream of its primary."""
        raise NotImplementedError

    def has_keys(self) -> bool:
        raise NotImplementedError

    def has_followers(self) -> bool:
        """Whether enough replicas for a new group replicate from this primary."""
        return False

    def awaits_repair(self) -> bool:
        """Whether this node is empty because its log was damaged. R14: it must not found an empty group."""
        return False

    def has_left(self, member: Member) -> bool:
        """Whether the cluster has forgotten the member, or has moved it to another shard."""
        return False

    def may_join(self, member: Member) -> bool:
        """Whether a replica may become a member, also as a founder."""
        return True

    def append(self, membership: Membership | None) -> None:
        """Add an entry to the log; None ends the group."""
        raise NotImplementedError

    def start_writing(self) -> None:
        """Start appending to the log, under a new replication ID."""
        raise NotImplementedError

    def stop_writing(self) -> None:
        """Stop appending to the log."""
        raise NotImplementedError

    def fetch(self, source: Member | None) -> None:
        """Replicate from that member; None stops fetching. The member may refuse (`refusal_to_supply`)."""
        raise NotImplementedError

    def send_status(self, member_id: bytes, status: Status) -> None:
        raise NotImplementedError

    def send_report(self, report: Report) -> None:
        raise NotImplementedError

    def send_acknowledgement(self, term: i64, offset: i64) -> None:
        raise NotImplementedError

    def service_changed(self) -> None:
        """Called when `Quorum.state` or `Quorum.is_serving` has changed."""

    def notice(self, text: str) -> None:
        """Write a line to the server log."""


@final
class Peer:
    """A replica with `durability quorum` that is attached to this node."""

    def __init__(self, report: Report, attached_at_tick: i64) -> None:
        self.report: Report = report
        self.attached_at_tick: i64 = attached_at_tick
        self.silent_ticks: i64 = 0


@mypyc_attr(allow_interpreted_subclasses=True)
class Quorum:
    """The state machine of one node.

    A reply that depends on offset `o` at time `t` may be sent once `committed >= o` and `lease_until_us > t`,
    provided that `is_serving` has been true ever since.
    """

    def __init__(self, backend: QuorumBackend) -> None:
        self.backend: QuorumBackend = backend
        self.state: i64 = OFF
        self.vote: Vote = Vote(b"", 0, b"", 0)
        self.address: bytes = b""  # the server keeps this and `cluster_node` up to date
        self.cluster_node: bytes = b""
        self.membership: Membership | None = None  # the last entry of the log in memory
        self.durable: LogPosition = no_position()  # the end of the log on the disk
        self.committed: i64 = 0
        self.peers: dict[bytes, Peer] = {}
        self.ticks: i64 = 0
        # As a follower
        self.upstream: Status | None = None
        self.stamp_us: i64 = 0
        self.lease_holder: bytes = b""
        self.promised_until_us: i64 = 0
        # As a candidate
        self.is_requesting_votes: bool = False  # it is requesting votes in its current term
        self.was_promoted: bool = False  # it became a primary by a failover, not by a restart
        self.grace_ticks: i64 = 0
        self.source: Member | None = None  # the member from which it fetches writes
        self.source_ticks: i64 = 0
        self.failed_source: bytes = b""  # a source that did not deliver
        # As a leader
        self.is_serving: bool = False
        # It has served in this term, and its majority has been silent for TIMEOUT_TICKS.
        self.is_stalled: bool = False
        self.give_up_ticks: i64 = TIMEOUT_TICKS  # the silence after which `is_serving` ends
        self.allowed_ticks: i64 = 0  # see `allow_time`
        self.allowed_until_offset: i64 = 0
        self.membership_offset: i64 = 0
        self.serves_from: i64 = 0  # the offset that must be committed before it serves
        self.committed_at_tick: i64 = 0
        self.stalled_ticks: i64 = 0
        self.lease_until_us: i64 = 0

    # -- this node ----------------------------------------------------------------------------------------

    def myself(self) -> Member:
        return Member(self.vote.member_id, self.address, self.cluster_node)

    def position(self) -> LogPosition:
        membership = self.membership
        if membership is None:
            return no_position()
        return LogPosition(membership.group, membership.term, self.backend.log_offset())

    def is_member(self, member_id: bytes) -> bool:
        membership = self.membership
        return membership is not None and membership.find(member_id) is not None

    def store(self, term: i64, voted_for: bytes, log_term: i64) -> bool:
        """Save the vote. R1: it is on the disk before it is used, or a restart would allow a second vote."""
        vote = Vote(self.vote.member_id, term, voted_for, log_term)
        vote.proposal = self.vote.proposal if log_term == 0 else None
        if not self.backend.save(vote):
            return False
        self.vote = vote
        return True

    def accept(self, proposal: Membership) -> None:
        """Save a proposal for a new group. R13: it is on the disk before it is reported."""
        vote = Vote(self.vote.member_id, self.vote.term, self.vote.voted_for, self.vote.log_term)
        vote.proposal = proposal
        if self.backend.save(vote):
            self.vote = vote

    def current_proposal(self) -> Membership | None:
        """The proposal that this node has accepted in its current term, if any."""
        proposal = self.vote.proposal
        return proposal if proposal is not None and proposal.term == self.vote.term else None

    def renew_identity(self, suffix: bytes = b"") -> None:
        """Take a new member ID. R2: under its old ID, a node without its log would vote as if it had acknowledged
        nothing.

        If saving fails, the next `store` saves the ID; the node neither votes nor acknowledges before that.
        """
        self.vote = Vote(self.backend.new_id() + suffix, 0, b"", 0)
        self.backend.save(self.vote)

    def yield_identity(self) -> None:
        """Leave the member ID to a twin, and keep the log. R15: each twin could complete a majority."""
        if self.state == LEADER:
            self.step_down()
        self.renew_identity(copy_suffix(self.vote.member_id))
        self.is_requesting_votes = False
        self.durable = no_position()

    def enter(self, state: i64) -> None:
        self.state = state
        self.is_requesting_votes = False
        self.is_serving = False
        self.is_stalled = False
        self.lease_until_us = 0
        self.grace_ticks = 0
        self.on_upstream_lost()
        self.backend.service_changed()

    # -- events from the server ---------------------------------------------------------------------------

    def enable(self, vote: Vote | None, membership: Membership | None, state: i64) -> None:
        """Begin with the state file and the last entry of the log, as FOLLOWER, CANDIDATE or PENDING.

        R3: no node resumes as a leader. It may have lost the end of its log, and would fill those offsets differently.
        """
        self.membership = membership
        if vote is None:
            self.renew_identity()
        elif vote.log_term > self.position().term:
            self.backend.notice(
                "The AOF lacks writes that this node acknowledged: it continues as a new node"
            )
            self.renew_identity()
        else:
            self.vote = vote
        # The previous process may have extended a lease just before it ended.
        self.lease_holder = UNKNOWN_NODE
        self.promised_until_us = self.backend.now_us() + PROMISE_US
        self.was_promoted = False
        self.enter(state)
        self.advance()

    def disable(self) -> None:
        """Switch the protocol off. A primary also ends the group for its replicas."""
        self.stop_fetching()
        if self.state == CANDIDATE:
            self.backend.start_writing()
        if self.state != FOLLOWER and self.membership is not None:
            self.backend.append(None)
        self.forget_group()
        self.enter(OFF)
        self.broadcast()

    def become_follower(self) -> None:
        """Become a follower, before this server is made a replica or is pointed to another primary."""
        self.stop_fetching()
        self.enter(FOLLOWER)
        self.broadcast()

    def become_primary(self, had_no_group: bool) -> None:
        """Handle a promotion. `had_no_group`: until a moment ago, the former primary was serving without a group."""
        self.was_promoted = not had_no_group or self.membership is not None
        if self.was_promoted:
            self.enter(CANDIDATE)
        else:
            self.backend.start_writing()
            self.enter(PENDING)
        self.broadcast()
        self.advance()

    def leave(self) -> None:
        """Leave the group, because the cluster has reset this node or moved it to another shard."""
        self.stop_fetching()
        if self.state == LEADER:
            self.step_down()
        self.forget_group()
        self.was_promoted = False

    def forget_group(self) -> None:
        if self.membership is not None or self.vote.proposal is not None:
            self.renew_identity()
        self.membership = None
        self.durable = no_position()
        self.committed = 0

    def apply(self, membership: Membership | None) -> None:
        """Apply a membership entry from the stream, or the last one in a snapshot that has replaced the data set."""
        if membership is None:
            self.forget_group()
            return
        before = self.position()
        # The term falls when a failed full sync restores the AOF. A later term may have overwritten the end of that
        # log, so the commit offset no longer applies to it.
        if membership.group != before.group or membership.term < before.term:
            self.committed = 0
        self.membership = membership

    def synced(self, position: LogPosition) -> None:
        """Record that the log is on disk up to `position`, and acknowledge it. R4: never acknowledge unsynced data."""
        vote = self.vote
        if position.term > vote.log_term:
            voted_for = vote.voted_for if vote.term >= position.term else b""
            if not self.store(max(vote.term, position.term), voted_for, position.term):
                return
        is_new_term: bool = position.term != self.durable.term
        self.durable = position
        if self.state == LEADER:
            self.count()
        elif self.state == FOLLOWER and self.upstream is not None:
            if is_new_term:
                self.backend.send_report(self.report())
            elif self.acknowledged() > 0:
                self.backend.send_acknowledgement(position.term, position.offset)

    def acknowledged(self) -> i64:
        """The offset that this node acknowledges. R5: only a log that ends in the node's current term counts.

        Otherwise a leader of an older term could commit a write that its elected successor lacks. And until an entry
        of the current term follows them, older entries can be overwritten by a node that led a term in between.
        """
        return self.durable.offset if self.durable.term == self.vote.term else i64(0)

    def tick(self) -> None:
        self.ticks += 1
        for member_id, peer in list(self.peers.items()):
            peer.silent_ticks += 1
            if peer.silent_ticks > TIMEOUT_TICKS:
                del self.peers[member_id]
        self.source_ticks += 1
        if self.is_requesting_votes:
            self.grace_ticks += 1
        if self.state == LEADER:
            self.watch_progress()
            if self.is_serving and self.ticks % REPEAT_TICKS == 0:
                self.repeat_entry()
        self.advance()
        self.committed_at_tick = self.committed
        self.broadcast()

    # -- as a follower ------------------------------------------------------------------------------------

    def on_status(self, status: Status) -> None:
        """Handle a Status from the server that this one is configured to follow."""
        if self.state != FOLLOWER:
            return
        self.upstream = status
        position = self.position()
        vote = self.vote
        # A node without a log of the group has acknowledged nothing of it. Its vote counts if it is a founder.
        if status.term > 0 and (not position.group or position.group == status.position.group):
            if status.term > vote.term:
                self.store(status.term, b"" if status.state == LEADER else status.sender, vote.log_term)
            if status.state == LEADER and status.term == self.vote.term:
                self.lease_holder = status.sender
                self.promised_until_us = self.backend.now_us() + PROMISE_US
                self.stamp_us = status.stamp_us
        proposal = status.proposal
        if proposal is not None and not position.group and self.current_proposal() is None:
            # R13: a later candidate that founds a group relies on the proposal that this node reported with its vote.
            if proposal.term == self.vote.term and self.vote.voted_for == status.sender:
                self.accept(proposal)
        if position.group == status.position.group and position.term == status.position.term:
            self.committed = max(self.committed, status.committed)
        self.backend.send_report(self.report())

    def on_upstream_lost(self) -> None:
        """Forget the primary's Status. R7: its timestamp must not be echoed to a primary with another clock."""
        self.upstream = None
        self.stamp_us = 0

    def report(self) -> Report:
        report = Report(self.myself(), self.position())
        report.term = self.vote.term
        report.voted_for = self.vote.voted_for
        report.acknowledged = self.acknowledged()
        report.stamp_us = self.stamp_us
        if self.backend.now_us() < self.promised_until_us:
            report.lease_holder = self.lease_holder
        report.is_intact = self.backend.is_intact()
        report.is_linked = self.backend.is_linked()
        upstream = self.upstream
        report.names_primary = upstream is not None and self.is_member(upstream.sender)
        report.proposal = self.vote.proposal
        return report

    # -- as the source of a log ---------------------------------------------------------------------------

    def refusal_to_supply(self, theirs: LogPosition, has_keys: bool) -> str:
        """Why the node at that position must not replicate from this one; empty if it may."""
        membership = self.membership
        if not self.backend.is_intact():
            return "this server's data set is not complete"
        if membership is None and not theirs.group and self.state == CANDIDATE:
            if has_keys and not self.backend.has_keys():
                return "this server is empty and has no quorum group, and the replica has data"
        return refusal_to_replace(theirs, self.position(), self.origin())

    def origin(self) -> LogPosition:
        membership = self.membership
        return no_position() if membership is None else membership.origin

    def status(self) -> Status:
        status = Status(self.vote.member_id, self.state, self.position())
        if self.state == LEADER or self.is_requesting_votes:
            status.term = self.vote.term
        status.committed = self.committed
        status.stamp_us = self.backend.now_us()
        status.origin = self.origin()
        if self.is_requesting_votes and self.membership is None:
            status.proposal = self.current_proposal()
        return status

    def broadcast(self) -> None:
        if self.peers:
            status = self.status()
            for member_id in list(self.peers):
                self.backend.send_status(member_id, status)

    def on_report(self, report: Report) -> None:
        member_id = report.sender.member_id
        if member_id == self.vote.member_id:
            return  # the sender runs on a copy of this node's disk, which would count twice
        known = self.peers.get(member_id)
        self.peers[member_id] = Peer(report, self.ticks if known is None else known.attached_at_tick)
        if self.state == LEADER and report.term > self.vote.term and self.is_of_group(report):
            self.backend.notice(f"A replica has seen term {int(report.term)}: a new election is needed")
            self.step_down()
        self.advance()
        if known is None:
            self.backend.send_status(member_id, self.status())

    def on_acknowledgement(self, member_id: bytes, term: i64, offset: i64) -> None:
        """Handle an acknowledgement: the short form of a report in which only `acknowledged` has changed."""
        peer = self.peers.get(member_id)
        if peer is not None and term == peer.report.term:
            peer.report.acknowledged = offset
            peer.silent_ticks = 0
            if self.state == LEADER:
                self.count()

    def on_peer_lost(self, member_id: bytes) -> None:
        self.peers.pop(member_id, None)

    def is_of_group(self, report: Report) -> bool:
        """Whether a peer has this group's log, or is a founding member that has not received it yet."""
        group = report.position.group
        return group == self.position().group if group else self.is_member(report.sender.member_id)

    def attached_members(self) -> list[Report]:
        reports = [peer.report for peer in self.peers.values()]
        return [each for each in reports if self.is_member(each.sender.member_id) and self.is_of_group(each)]

    def advance(self) -> None:
        if (self.state == LEADER or self.state == CANDIDATE) and self.has_moved_majority():
            self.stop_fetching()
            if self.begin_new_group():
                self.backend.notice("Most members run on copies of their directories: a new group begins")
        elif self.state == LEADER:
            self.count()
            self.change_members()
        elif self.state == CANDIDATE or self.state == PENDING:
            if self.membership is None:
                self.find_group()
            else:
                self.campaign()

    # -- as a primary without a group ---------------------------------------------------------------------

    def find_group(self) -> None:
        """Fetch the log of the group that the replicas belong to, or create a group if none of them has one."""
        reports = [peer.report for peer in self.peers.values()]
        grouped = [each for each in reports if each.position.group]
        if self.state == PENDING and self.backend.has_followers():
            # A replica that missed the end of an earlier group must not stop a primary that others follow.
            grouped = [each for each in grouped if self.is_named_by(each)]
            reports = [each for each in reports if not each.position.group]
        if grouped:
            if self.state == PENDING:
                self.step_down()
            if self.may_adopt(grouped):
                self.fetch_from([each for each in grouped if each.is_intact])
            return
        self.stop_fetching()
        linked = [each for each in reports if each.is_linked]
        founders = [each for each in linked if self.backend.may_join(each.sender)][: MEMBERS_MAX - 1]
        if len(founders) < MEMBERS_MIN - 1 or not self.backend.is_intact() or self.backend.awaits_repair():
            return
        # The founders vote first. An older report may come from a node that has founded a group of its own since.
        if not self.is_requesting_votes or any([self.is_promised_elsewhere(each) for each in founders]):
            self.ask_for_votes(reports)
            return
        proposal = self.current_proposal()
        if proposal is not None:
            if self.is_chosen(proposal, [self.report(), *reports]):
                self.lead(Membership(proposal.group, proposal.term, proposal.members, proposal.origin))
            return
        voters = [each for each in founders if each.term == self.vote.term]
        if len(voters) == len(founders) or (
            len(voters) >= MEMBERS_MIN - 1 and self.grace_ticks >= GRACE_TICKS
        ):
            self.propose([self.report(), *voters])

    def propose(self, voters: list[Report]) -> None:
        """Propose a group of these voters.

        R13: if one of them has accepted a proposal, that group may exist already, so it is proposed again.
        """
        latest: Membership | None = None
        for voter in voters:
            accepted = voter.proposal
            if accepted is not None and (latest is None or accepted.term > latest.term):
                latest = accepted
        group = self.backend.new_id() if latest is None else latest.group
        members = [each.sender for each in voters] if latest is None else latest.members
        self.accept(Membership(group, self.vote.term, members, no_position()))
        if self.current_proposal() is not None:
            self.broadcast()

    def is_chosen(self, proposal: Membership, reports: list[Report]) -> bool:
        """R13: whether three nodes have accepted this node's proposal, and at most two of its members have not.

        The acceptors include a majority of the members, and so also elect this node.
        """
        acceptors: list[bytes] = []
        for report in reports:
            accepted = report.proposal
            if accepted is not None and accepted.term == proposal.term and accepted.group == proposal.group:
                if report.term == proposal.term and report.voted_for == self.vote.member_id:
                    acceptors.append(report.sender.member_id)
        members: i64 = len([each for each in proposal.members if each.member_id in acceptors])
        needed: i64 = max(proposal.majority(), i64(len(proposal.members)) - (MEMBERS_MIN - 1))
        return len(acceptors) >= MEMBERS_MIN and members >= needed

    def may_adopt(self, grouped: list[Report]) -> bool:
        """Whether the group's log may replace this data set. It must not overwrite the only copy of unrelated data.

        This also applies to a promoted replica: it may have left the group when `durability quorum` was switched off,
        and received writes since.
        """
        is_named: bool = any([self.is_named_by(each) for each in grouped])
        return is_named or self.source is not None or not self.backend.has_keys()

    def is_named_by(self, report: Report) -> bool:
        """Whether the sender counts this node as a member. Before this node's first term, it means a former ID."""
        return report.names_primary and self.vote.term > 0

    def has_conflict(self) -> bool:
        grouped = [peer.report for peer in self.peers.values() if peer.report.position.group]
        if self.state != CANDIDATE or self.membership is not None or not grouped:
            return False
        return not self.may_adopt(grouped)

    def next_term(self, reports: list[Report]) -> i64:
        term: i64 = max(self.vote.term, self.position().term)
        for report in reports:
            term = max(term, report.term, report.position.term)
        return term + 1

    # -- as a candidate -----------------------------------------------------------------------------------

    def campaign(self) -> None:
        membership = self.membership
        assert membership is not None
        mine = self.position()
        is_intact: bool = self.backend.is_intact()
        reports = [peer.report for peer in self.peers.values() if self.is_of_group(peer.report)]
        sources = [
            each
            for each in reports
            if each.is_intact
            and (each.position.exceeds(mine) if is_intact else not mine.exceeds(each.position))
        ]
        self.fetch_from(sources)
        attached = self.attached_members()
        own: i64 = 1 if self.is_member(self.vote.member_id) else 0
        # Without a majority attached no term is raised, so a deposed primary does not disturb its successor.
        if i64(len(attached)) + own < membership.majority():
            return
        if not self.is_requesting_votes or any(
            [self.is_promised_elsewhere(each) for each in [*reports, self.report()]]
        ):
            self.ask_for_votes(reports)
            return
        if (
            not is_intact
            or self.count_votes([*attached, self.report()] if own else attached) < membership.majority()
        ):
            return
        # Waiting is not needed for safety. It avoids a full resync of members that are ahead, and keeps the writes of a
        # node whose AOF was cut by hand.
        is_incomplete: bool = not self.was_promoted and i64(len(attached)) + own < i64(
            len(membership.members)
        )
        if (sources or is_incomplete) and self.grace_ticks < GRACE_TICKS:
            return
        self.stop_fetching()
        self.lead(Membership(membership.group, self.vote.term, membership.members, membership.origin))

    def ask_for_votes(self, reports: list[Report]) -> None:
        if self.store(self.next_term(reports), self.vote.member_id, self.vote.log_term):
            self.is_requesting_votes = True
            self.grace_ticks = 0
            self.broadcast()

    def is_promised_elsewhere(self, report: Report) -> bool:
        """Whether the sender cannot vote for this node in the current term, or has a log of this term or later."""
        term: i64 = self.vote.term
        if report.position.term >= term:
            return True
        return report.term > term or (report.term == term and report.voted_for != self.vote.member_id)

    def count_votes(self, reports: list[Report]) -> i64:
        me = self.vote.member_id
        mine = self.position()
        voters = [each for each in reports if each.term == self.vote.term and each.voted_for == me]
        resigned = [b"", me, *[each.sender.member_id for each in voters]]
        votes: i64 = 0
        for voter in voters:
            # R6: the candidate must have all that the voter has. Every majority includes a node that has all
            # acknowledged writes.
            if voter.position.exceeds(mine):
                continue
            # R7: the former leader answers reads until its lease ends, unless it has voted in this election too.
            if voter.lease_holder not in resigned:
                continue
            votes += 1
        return votes

    def fetch_from(self, sources: list[Report]) -> None:
        """Replicate from the most advanced source. If its link does not come up in time, try the next one."""
        current = self.source
        if current is not None and any([each.sender.member_id == current.member_id for each in sources]):
            if self.backend.is_linked() or self.source_ticks < TIMEOUT_TICKS or len(sources) == 1:
                return
            self.failed_source = current.member_id
        best: Report | None = None
        for report in sources:
            if report.sender.member_id != self.failed_source or len(sources) == 1:
                if best is None or report.position.exceeds(best.position):
                    best = report
        self.stop_fetching()
        if best is not None:
            self.backend.notice(f"Fetching writes from {best.sender.address.decode()} before serving")
            self.source = best.sender
            self.source_ticks = 0
            self.backend.fetch(best.sender)

    def stop_fetching(self) -> None:
        if self.source is not None:
            self.source = None
            self.backend.fetch(None)

    def force(self) -> None:
        """Create a new group from this node's data, without a majority of the old one. Raises CommandError."""
        membership = self.membership
        if membership is None:
            raise CommandError(b"ERR This server belongs to no quorum group")
        if self.state == FOLLOWER:
            raise CommandError(b"ERR This server is a replica: promote it first")
        own: i64 = 1 if self.is_member(self.vote.member_id) else 0
        if i64(len(self.attached_members())) + own >= membership.majority() and self.state == LEADER:
            raise CommandError(b"ERR A majority of the members is attached: nothing needs to be forced")
        if self.source is not None:
            raise CommandError(b"ERR This server is still fetching writes from a replica: try again later")
        if not self.begin_new_group():
            raise CommandError(b"ERR The quorum state file cannot be written: see the log")

    def has_moved_majority(self) -> bool:
        """Whether copies have displaced the majority, and this node has every write that any member still has.

        Each member must be attached, itself or as its copy at its address, so no original is running elsewhere.
        """
        membership = self.membership
        if membership is None or not self.backend.is_intact():
            return False
        attached: i64 = len(self.attached_members()) + int(self.is_member(self.vote.member_id))
        if attached >= membership.majority():
            return False
        mine = self.position()
        reports = [peer.report for peer in self.peers.values() if self.is_of_group(peer.report)]
        if any([each.position.exceeds(mine) for each in reports]):
            return False
        nodes = [self.myself(), *[each.sender for each in reports]]
        return all([any([stands_for(node, member) for node in nodes]) for member in membership.members])

    def begin_new_group(self) -> bool:
        """Lead a new group that continues this node's log; False if the vote cannot be saved."""
        origin = self.position()
        if self.state == LEADER:
            self.step_down()
        term: i64 = self.next_term([peer.report for peer in self.peers.values()])
        if not self.store(term, self.vote.member_id, self.vote.log_term):
            return False
        self.committed = 0
        self.lead(Membership(self.backend.new_id(), term, [self.myself()], origin))
        return True

    # -- as a leader --------------------------------------------------------------------------------------

    def lead(self, membership: Membership) -> None:
        """Become the leader, and append the term's first entry. Committing it commits the inherited log (R5)."""
        if self.state != PENDING:
            self.backend.start_writing()
        self.enter(LEADER)
        self.stalled_ticks = 0
        self.allowed_ticks = 0
        self.backend.notice(f"Leading term {int(membership.term)} of {len(membership.members)} members")
        self.append(membership)
        self.broadcast()

    def step_down(self) -> None:
        self.enter(CANDIDATE)
        self.backend.stop_writing()

    def append(self, membership: Membership) -> None:
        previous = self.membership
        if previous is not None:
            membership.slots = previous.slots
        self.membership = membership
        self.backend.append(membership)
        self.membership_offset = self.backend.log_offset()
        self.lease_until_us = 0  # R9: the lease came from a majority of the previous membership
        if not self.is_serving:
            self.serves_from = self.membership_offset

    def record_slots(self, slots: bytes) -> bool:
        """Append an entry with the same members and another slot state; False if the log has that state."""
        last = self.membership
        assert last is not None and self.state == LEADER
        if last.slots == slots:
            return False
        membership = Membership(last.group, last.term, last.members, last.origin)
        membership.slots = slots
        self.membership = membership
        self.backend.append(membership)
        return True

    def count(self) -> None:
        """Advance the commit offset and the lease to what a majority of the current members has confirmed (R9)."""
        membership = self.membership
        assert membership is not None
        offsets: list[int] = []
        stamps: list[int] = []
        for member in membership.members:
            if member.member_id == self.vote.member_id:
                offsets.append(self.acknowledged())
                stamps.append(FOREVER_US)
                continue
            peer = self.peers.get(member.member_id)
            if peer is not None and peer.report.term == self.vote.term:
                if peer.report.position.group == membership.group:
                    offsets.append(peer.report.acknowledged)
                    stamps.append(peer.report.stamp_us)
        majority: i64 = membership.majority()
        if len(offsets) < majority:
            return
        offsets.sort()
        stamps.sort()
        self.committed = max(self.committed, i64(offsets[-majority]))
        if stamps[-majority] > 0:
            self.lease_until_us = max(self.lease_until_us, i64(stamps[-majority]) + LEASE_US)
        if (
            not self.is_serving
            and self.committed >= self.serves_from
            and len(membership.members) >= MEMBERS_MIN
        ):
            if self.lease_until_us > self.backend.now_us():
                self.is_serving = True
                self.is_stalled = False
                self.stalled_ticks = 0
                self.backend.service_changed()

    def allow_time(self, ticks: i64, most: i64) -> None:
        """Give the members more time for the present log: a replica is silent while it applies a slow write."""
        self.allowed_ticks = min(self.allowed_ticks + ticks, most)
        self.allowed_until_offset = self.backend.log_offset()

    def watch_progress(self) -> None:
        """Stop serving when the majority is gone, so that clients wait for a bounded time."""
        if self.committed >= self.allowed_until_offset:
            self.allowed_ticks = 0
        is_stuck: bool = (
            self.committed == self.committed_at_tick and self.committed < self.backend.log_offset()
        )
        if not is_stuck and self.lease_until_us > self.backend.now_us():
            self.stalled_ticks = 0
            self.is_stalled = self.is_stalled and not self.is_serving
            return
        if self.allowed_ticks > 0:
            self.allowed_ticks -= 1
            return
        self.stalled_ticks += 1
        if self.is_serving and self.stalled_ticks == TIMEOUT_TICKS:
            self.backend.notice("No majority of the members confirms writes: commands wait")
            self.is_stalled = True
        if self.is_serving and self.stalled_ticks >= self.give_up_ticks:
            self.backend.notice("No majority of the members confirms writes: refusing commands")
            self.is_serving = False
            self.is_stalled = True
            self.serves_from = self.backend.log_offset()
            self.backend.service_changed()

    def may_change_members(self) -> bool:
        """Whether the last membership change is committed. R10: with one change at a time, majorities overlap."""
        return self.state == LEADER and self.committed >= self.membership_offset

    def change_members(self) -> None:
        """Add a replica that has caught up, remove a member that has left, or record a new address."""
        membership = self.membership
        if membership is None or not self.may_change_members():
            return
        members = membership.members
        present = {each.sender.member_id: each.sender for each in self.attached_members()}
        present[self.vote.member_id] = self.myself()
        absent = [each for each in members if each.member_id not in present]
        joining = self.next_to_join()
        if joining is not None and self.admit(joining, members, absent):
            return
        for member in absent:
            if len(members) > MEMBERS_MIN and self.is_replaced(member, list(present.values())):
                if self.may_shrink():
                    self.backend.notice(f"Removing the former member at {member.address.decode()}")
                    self.set_members([each for each in members if each is not member])
                    return
        for member in members:
            now = present.get(member.member_id, member)
            if now.address and (now.address != member.address or now.cluster_node != member.cluster_node):
                self.set_members([now if each is member else each for each in members])
                return

    def admit(self, joining: Member, members: list[Member], absent: list[Member]) -> bool:
        """Append the next entry towards making `joining` a member; False if the group is full.

        `joining` replaces an absent member in two steps, by way of a VACANT placeholder, so the majority keeps its
        size. If `joining` were added first, every commit would depend on it, and a second loss of the same disk would
        stop the group permanently.
        """
        for member in absent:
            if member.member_id.startswith(VACANT):
                self.backend.notice(f"Adding the member at {joining.address.decode()}")
                self.set_members([joining if each is member else each for each in members])
                return True
        for member in absent:
            # The original of a copy may return, so it gives way only while all others can commit that.
            has_moved: bool = joining.is_copy_of(member) and len(absent) == 1
            if member.address == joining.address or has_moved or self.backend.has_left(member):
                self.backend.notice(f"Removing the former member at {member.address.decode()}")
                vacancy = Member(VACANT + member.member_id[:32], member.address, member.cluster_node)
                self.set_members([vacancy if each is member else each for each in members])
                return True
        if len(members) >= MEMBERS_MAX:
            return False
        self.backend.notice(f"Adding the member at {joining.address.decode()}")
        self.set_members([*members, joining])
        return True

    def is_replaced(self, absent: Member, present: list[Member]) -> bool:
        for each in present:
            if each.address == absent.address and self.is_member(each.member_id):
                return True
        return self.backend.has_left(absent)

    def may_shrink(self) -> bool:
        """Whether the attached members could commit the removal of an absent one."""
        membership = self.membership
        assert membership is not None
        attached: i64 = len(self.attached_members()) + int(self.is_member(self.vote.member_id))
        return attached > (i64(len(membership.members)) - 1) // 2

    def next_to_join(self) -> Member | None:
        if not self.is_member(self.vote.member_id):
            return self.myself()
        for peer in self.peers.values():
            report = peer.report
            if report.is_linked and not self.is_member(report.sender.member_id) and self.is_of_group(report):
                # A member that is far behind would hold up commits as soon as another one fails.
                if report.acknowledged >= max(self.membership_offset, self.committed_at_tick):
                    if not self.may_be_restart(peer) and self.backend.may_join(report.sender):
                        return report.sender
        return None

    def may_be_restart(self, new: Peer) -> bool:
        """Whether another peer with the address of `new` has been silent since `new` attached, and will time out."""
        for peer in self.peers.values():
            if peer is not new and peer.report.sender.address == new.report.sender.address:
                if self.ticks - peer.silent_ticks <= new.attached_at_tick + REPEAT_TICKS:
                    return True
        return False

    def repeat_entry(self) -> None:
        """Append the membership again, for a replica that enabled `durability quorum` after the last entry."""
        if any([peer.report.is_linked and not peer.report.position.group for peer in self.peers.values()]):
            self.backend.append(self.membership)

    def set_members(self, members: list[Member]) -> None:
        membership = self.membership
        assert membership is not None
        self.append(Membership(membership.group, membership.term, members, membership.origin))

    def remove(self, name: bytes) -> None:
        """Remove the member with this ID or address. Raises CommandError."""
        membership = self.membership
        if membership is None or self.state != LEADER:
            raise CommandError(b"ERR Only an elected primary can remove a member")
        named = [each for each in membership.members if name == each.member_id or name == each.address]
        if len(named) != 1:
            raise CommandError(b"ERR No single member has this ID or address: see INFO replication")
        if named[0].member_id == self.vote.member_id or named[0].member_id in self.peers:
            raise CommandError(b"ERR This member is attached, and would join again: stop it first")
        if len(membership.members) <= MEMBERS_MIN:
            raise CommandError(b"ERR A group needs three members: add another replica first")
        if not self.may_change_members():
            raise CommandError(b"TRYAGAIN The last change of members is not committed yet")
        if not self.may_shrink():
            raise CommandError(b"ERR No majority of the remaining members is attached")
        self.backend.notice(f"Removing the member at {named[0].address.decode()} (user request)")
        self.set_members([each for each in membership.members if each is not named[0]])


def stands_for(node: Member, member: Member) -> bool:
    """Whether `node` is the member, or its copy at its address. The member may be a vacancy already."""
    is_copy: bool = node.member_id.endswith(copy_suffix(member.member_id.removeprefix(VACANT)))
    return node.member_id == member.member_id or (is_copy and node.address == member.address)


def refusal_to_replace(old: LogPosition, new: LogPosition, origin: LogPosition) -> str:
    """Why the log at `old` must not be continued or replaced by that at `new`; empty if it may.

    R11: a member's position never falls. Otherwise it would give up writes that it has acknowledged.
    """
    if not old.group:
        return ""
    if old.group == new.group:
        return "the replica has writes that this server lacks" if old.exceeds(new) else ""
    if old.group == origin.group:
        return "the replica has writes that this forced group lacks" if old.exceeds(origin) else ""
    if not new.group:
        return "the replica belongs to a quorum group, and this server does not"
    return "the replica belongs to another quorum group"
