"""The quorum protocol of one node: its events, elections, commits and the read lease.

docs/design/quorum.md has the safety argument, whose rules are cited here as R1, R2 and so on. Sentinel, Cluster or an
operator chooses the primary by pointing replicas at it. This machine decides whether that primary may serve.

    FOLLOWER --become_primary()--> CANDIDATE --votes of a majority--> LEADER --a higher term--> CANDIDATE

Must not know sockets, files, clocks or the keyspace: events come in as calls, and effects leave through QuorumBackend.
Timeouts are counted in ticks, so a suspended process does not time out its peers. Only the lease uses the clock.

The log is the replication stream. Terms and commits are as in Raft. While a leader holds the read lease, no other node
can be elected, so it may answer reads. The founders of a group are its first members. messages.py defines Status,
Report and Membership. node.py has the state, founding.py begins a group, and member_changes.py changes its members.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64, mypyc_attr

from gossamer.config.group import MEMBERS_MIN
from gossamer.replication.quorum import founding, member_changes
from gossamer.replication.quorum.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    OFF,
    PENDING,
    UNKNOWN_NODE,
    LogPosition,
    Membership,
    Report,
    Status,
    Vote,
    copy_suffix,
    no_position,
)
from gossamer.replication.quorum.node import GRACE_TICKS, TIMEOUT_TICKS, Peer, QuorumNode

TICK_MS: Final = 100
PROMISE_US: Final = 500_000  # for this long after a leader's Status, a vote for another node does not count
LEASE_US: Final = 400_000  # the leader's read lease: shorter, because clocks differ in rate
ECHO_TICKS: Final = 3  # a loop iteration sends a Status, and the next one reads its echo
FOREVER_US: Final = i64(0x3FFFFFFFFFFFFFFF)


@mypyc_attr(allow_interpreted_subclasses=True)
class Quorum(QuorumNode):
    """The state machine of one node.

    A reply that depends on offset `o` at time `t` may be sent once `committed >= o` and `lease_until_us > t`,
    provided that `is_serving` has been true ever since.
    """

    # -- identity -------------------------------------------------------------------------------------------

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

    # -- events from the server -----------------------------------------------------------------------------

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
        elif self.state == FOLLOWER:
            self.peers = {}  # if it has just led them, it would fetch the group's log from them again
        self.forget_group()
        self.was_promoted = False

    def forget_group(self) -> None:
        if self.membership is not None or self.vote.proposal is not None:
            self.renew_identity()
        self.forget_log()

    def forget_log(self) -> None:
        self.membership = None
        self.durable = no_position()
        self.committed = 0

    def load(self, membership: Membership | None) -> None:
        """Continue from a snapshot or an AOF that has replaced the data set, and has this last membership entry."""
        if membership is None and self.vote.log_term == 0:
            # R13: this node has acknowledged nothing, so it keeps its ID and its proposal, whose group may exist.
            self.forget_log()
        else:
            self.apply(membership)

    def apply(self, membership: Membership | None) -> None:
        """Apply a membership entry; None ends the group."""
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
            if self.is_serving and self.ticks % member_changes.REPEAT_TICKS == 0:
                member_changes.repeat_entry(self)
        self.advance()
        self.committed_at_tick = self.committed
        self.broadcast()

    # -- requests of an operator ----------------------------------------------------------------------------

    def force(self) -> None:
        """REPLCONF QUORUM FORCE. Raises CommandError."""
        founding.force(self)

    def remove(self, name: bytes) -> None:
        """REPLCONF QUORUM REMOVE. Raises CommandError."""
        member_changes.remove(self, name)

    # -- as a follower --------------------------------------------------------------------------------------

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
                founding.accept(self, proposal)
        if position.group == status.position.group and position.term == status.position.term:
            self.committed = max(self.committed, status.committed)
        self.backend.send_report(self.report())

    # -- as the source of a log -----------------------------------------------------------------------------

    def refusal_to_supply(self, theirs: LogPosition, has_keys: bool) -> str:
        """Why the node at that position must not replicate from this one; empty if it may."""
        membership = self.membership
        if not self.backend.is_intact():
            return "this server's data set is not complete"
        if membership is None and not theirs.group and self.state == CANDIDATE:
            if has_keys and not self.backend.has_keys():
                return "this server is empty and has no quorum group, and the replica has data"
        return refusal_to_replace(theirs, self.position(), self.origin())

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

    def advance(self) -> None:
        if (self.state == LEADER or self.state == CANDIDATE) and founding.has_moved_majority(self):
            self.stop_fetching()
            if founding.begin_new_group(self):
                self.backend.notice("Most members run on copies of their directories: a new quorum begins")
        elif self.state == LEADER:
            self.count()
            member_changes.change_members(self)
        elif self.state == CANDIDATE or self.state == PENDING:
            if self.membership is None:
                founding.find_group(self)
            else:
                self.campaign()

    # -- as a candidate -------------------------------------------------------------------------------------

    def has_conflict(self) -> bool:
        """Whether the replicas belong to a group, and this primary has other data."""
        return founding.has_conflict(self)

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
            and not self.is_stray_copy(each)  # R16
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

    # -- as a leader ----------------------------------------------------------------------------------------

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
        self.committed = max(self.committed, min(i64(offsets[-majority]), self.commit_limit))
        until_us: i64 = i64(stamps[-majority]) + LEASE_US
        if stamps[-majority] > 0 and until_us > self.lease_until_us:
            self.lease_until_us = until_us
            self.lease_extended_at_tick = self.ticks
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

    def is_heard(self) -> bool:
        """Whether a majority keeps extending the lease. Between slow commands it may always have run out."""
        is_recent: bool = self.lease_until_us > 0 and self.ticks - self.lease_extended_at_tick <= ECHO_TICKS
        return is_recent or self.lease_until_us > self.backend.now_us()

    def watch_progress(self) -> None:
        """Stop serving when the majority is gone, so that clients wait for a bounded time."""
        if self.committed >= self.allowed_until_offset:
            self.allowed_ticks = 0
        is_stuck: bool = (
            self.committed == self.committed_at_tick and self.committed < self.backend.log_offset()
        )
        if not is_stuck and self.is_heard():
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
