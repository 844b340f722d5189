"""Which member should lead a working group: rules P1 to P6 in docs/design/group.md.

An election takes the member that can serve soonest. This module then tells the primary when to hand over, and to whom.
A fast disk counts first, and then `replica-priority`. Must not know sockets or files.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.persistence.sync_times import SLOW_SYNC_US, SyncTimes
from gossamer.replication.group.elector import Elector, View
from gossamer.replication.group.heartbeat import FOLLOWING, LEADING, UNREPORTED, Heartbeat
from gossamer.replication.group.succession import keeps_members

# Why a primary hands over, as INFO shows it.
SLOW_DISK: Final = b"slow-disk"
PRIORITY: Final = b"priority"
OPERATOR: Final = b"failover"
SHUTDOWN: Final = b"shutdown"
DISK_ERROR: Final = b"disk-error"

FAR_SLOWER: Final = 5  # a primary hands over if its syncs take this many times as long
SLOWER: Final = 2  # a follower's priority does not count if its syncs do
VOTE_SYNC_MAX_US: Final = 250_000  # a vote takes several syncs, during which nobody serves
# How long a successor must have been well, by the number of recent attempts to hand over to it.
WAITS_S: Final = (0, 10, 30, 120, 600)
FORGET_US: Final = 900_000_000
LAG_TICKS: Final = 10  # a follower has caught up if it has the primary's log of this long ago
BEST_ONLY_TICKS: Final = 5  # for which a handover waits for the best successor
LAST_RANK: Final = 1 << 31  # above every `replica-priority`


def priority_rank(priority: i64) -> i64:
    """Lower is better."""
    return priority if priority > 0 else i64(LAST_RANK)


def successor_rank(heartbeat: Heartbeat) -> i64:
    rank: i64 = priority_rank(heartbeat.replica_priority)
    return rank + LAST_RANK if heartbeat.has_slow_disk else rank


@final
class Record:
    """What this member remembers of the one at an address."""

    def __init__(self) -> None:
        self.process: bytes = b""
        self.priority: i64 = UNREPORTED
        self.well_since_us: i64 = 0
        self.attempts: i64 = 0


@final
class Preference:
    def __init__(self, elector: Elector, disk: SyncTimes) -> None:
        self.elector: Elector = elector
        self.disk: SyncTimes = disk
        self.priority: i64 = UNREPORTED  # `replica-priority`
        self.records: dict[bytes, Record] = {}
        self.offsets: list[int] = []  # the end of the log at the last ticks at which this member served
        # The handover that this module has asked for
        self.reason: bytes = b""
        self.target: bytes = b""  # a member ID
        # As a former primary
        self.successor: bytes = b""
        self.resigned_term: i64 = 0
        self.resigned_for: bytes = b""
        # As a primary
        self.promoted_for: bytes = b""  # empty after an election
        self.overrides_priority: bool = False
        self.was_promoted_slow: bool = False

    # -- events -------------------------------------------------------------------------------------------

    def set_priority(self, priority: i64) -> None:
        if priority != self.priority:
            self.priority = priority
            self.on_priority_changed()

    def tick(self) -> None:
        elector = self.elector
        self.observe_members()
        if self.disk.lasted_us == 0:
            self.was_promoted_slow = False
        if elector.machine.is_serving:
            self.successor = b""
            self.offsets.append(elector.machine.position().offset)
            self.offsets = self.offsets[-LAG_TICKS:]
            self.find_predecessor()
        else:
            self.offsets = []

    def observe_members(self) -> None:
        views = self.elector.views
        self.records = {each: self.records.get(each) or Record() for each in views}
        for address, view in views.items():
            self.observe(view, self.records[address])

    def observe(self, view: View, record: Record) -> None:
        heartbeat = view.heartbeat
        now_us: i64 = self.now_us()
        is_well: bool = (
            heartbeat.process == record.process
            and self.elector.is_reachable(view)
            and heartbeat.can_write
            and not (heartbeat.has_slow_disk and self.is_slower(heartbeat))
        )
        record.process = heartbeat.process
        if not is_well:
            record.well_since_us = now_us
        elif now_us - record.well_since_us >= FORGET_US:
            record.attempts = 0
        if heartbeat.replica_priority != UNREPORTED and heartbeat.process != self.elector.process:
            if record.priority != UNREPORTED and record.priority != heartbeat.replica_priority:
                self.on_priority_changed()
            record.priority = heartbeat.replica_priority

    def on_priority_changed(self) -> None:
        self.overrides_priority = False
        for record in self.records.values():
            record.attempts = 0

    def on_promoted(self) -> None:
        self.observe_members()  # a priority that changed just before FAILOVER must not undo it
        self.promoted_for = b""
        self.overrides_priority = True
        self.was_promoted_slow = self.disk.is_slow()

    def on_resigned(self, address: bytes, reason: bytes) -> None:
        """This primary has asked the member with that address in the log to take over."""
        membership = self.elector.machine.membership
        if membership is None:
            return
        for member in membership.members:
            if member.address == address:
                self.successor = member.member_id
                self.resigned_term = membership.term
                self.resigned_for = reason

    def find_predecessor(self) -> None:
        elector = self.elector
        for view in elector.views.values():
            theirs = view.heartbeat
            if theirs.successor == elector.machine.vote.member_id:
                if theirs.resigned_term == elector.known_term:
                    self.promoted_for = theirs.resigned_for
        if self.promoted_for == OPERATOR and self.overrides_priority and self.priority == 0:
            # P5 has no effect on priority 0. The next handover only waits until the operator's has settled.
            self.overrides_priority = False
            for record in self.records.values():
                record.attempts = 1
                record.well_since_us = self.now_us()

    def describe(self, heartbeat: Heartbeat) -> None:
        """Complete this member's heartbeat."""
        heartbeat.replica_priority = self.priority
        heartbeat.sync_us = self.disk.typical_us()
        heartbeat.has_slow_disk = self.disk.is_slow()
        heartbeat.successor = self.successor
        heartbeat.resigned_term = self.resigned_term
        heartbeat.resigned_for = self.resigned_for

    # -- the followers ------------------------------------------------------------------------------------

    def now_us(self) -> i64:
        return self.elector.machine.backend.now_us()

    def is_slower(self, heartbeat: Heartbeat) -> bool:
        return heartbeat.sync_us >= max(self.disk.typical_us() * SLOWER, SLOW_SYNC_US)

    def is_majority(self, count: i64) -> bool:
        membership = self.elector.machine.membership
        return membership is not None and count >= membership.majority()

    def followers(self, offset: i64, sync_max_us: i64) -> list[View]:
        """The working members that have this term's log up to an offset, and report syncs that are fast enough."""
        elector = self.elector
        found: list[View] = []
        for view in elector.peers():
            theirs = view.heartbeat
            if (
                theirs.state == FOLLOWING
                and theirs.can_write
                and view.silent_ticks < LAG_TICKS
                and elector.machine.is_member(theirs.member_id)
                and theirs.position.term == elector.machine.vote.term
                and theirs.position.offset >= offset
                and theirs.replica_priority != UNREPORTED
                and theirs.sync_us <= sync_max_us
            ):
                found.append(view)
        return found

    def faster_majority(self, offset: i64) -> list[View]:
        """P1: with fewer fast members, commits would still wait for a slow disk."""
        if not self.disk.is_slow() or (self.promoted_for == OPERATOR and self.was_promoted_slow):
            return []
        faster = self.followers(offset, self.disk.typical_us() // FAR_SLOWER)
        return faster if self.is_majority(len(faster)) else []

    def preferred_followers(self, offset: i64) -> list[View]:
        """P2. An earlier release cannot say that an operator has chosen this primary, nor can an outdated heartbeat."""
        if len(self.offsets) < LAG_TICKS or (self.promoted_for == OPERATOR and self.overrides_priority):
            return []
        for view in self.elector.peers():
            if view.heartbeat.replica_priority == UNREPORTED or view.heartbeat.state == LEADING:
                return []
        voters = self.followers(offset, VOTE_SYNC_MAX_US)
        if not self.is_majority(len(voters) + int(self.disk.typical_us() <= VOTE_SYNC_MAX_US)):
            return []
        mine: i64 = priority_rank(self.priority)
        better = [each for each in voters if priority_rank(each.heartbeat.replica_priority) < mine]
        return [each for each in better if not self.is_slower(each.heartbeat)]

    def candidates(self, reason: bytes, offset: i64) -> list[View]:
        views = self.faster_majority(offset) if reason == SLOW_DISK else self.preferred_followers(offset)
        return [each for each in views if keeps_members(self.elector, each.heartbeat.process)]

    def has_waited(self, view: View, is_urgent: bool) -> bool:
        """P4"""
        record = self.records.get(view.address)
        if record is None or record.process != view.heartbeat.process:
            return False
        step: i64 = record.attempts if is_urgent else record.attempts + 1
        wait_s: i64 = WAITS_S[min(step, len(WAITS_S) - 1)]
        return self.now_us() - record.well_since_us >= wait_s * 1_000_000

    # -- handovers ----------------------------------------------------------------------------------------

    def plan_handover(self) -> bool:
        """Whether this primary should begin one now. If so, `reason` and `target` describe it."""
        if not self.offsets:
            return False
        for reason in (SLOW_DISK, PRIORITY):
            is_urgent: bool = reason == SLOW_DISK or self.priority == 0
            best: View | None = None
            for view in self.candidates(reason, self.offsets[0]):
                if self.has_waited(view, is_urgent) and (best is None or self.is_better(view, best)):
                    best = view
            if best is not None:
                record = self.records[best.address]
                record.attempts += 1
                record.well_since_us = self.now_us()
                self.reason = reason
                self.target = best.heartbeat.member_id
                self.elector.backend.notice(
                    f"Handing over to {best.address.decode()}: {self.explain(best.heartbeat)}"
                )
                return True
        return False

    def is_better(self, one: View, other: View) -> bool:
        difference: i64 = successor_rank(one.heartbeat) - successor_rank(other.heartbeat)
        if difference != 0:
            return difference < 0
        return self.records[one.address].well_since_us < self.records[other.address].well_since_us

    def explain(self, theirs: Heartbeat) -> str:
        if self.reason == PRIORITY:
            return f"it has replica-priority {int(theirs.replica_priority)}, and this primary {int(self.priority)}"
        here_ms, there_ms = int(self.disk.typical_us() // 1000), int(theirs.sync_us // 1000)
        return f"this primary's disk is slow. An fsync takes {here_ms} ms here, and {there_ms} ms there"

    def plan_holds(self, offset: i64) -> bool:
        """Whether the reason for the planned handover still applies, among the followers with that much of the log."""
        return any([each.heartbeat.member_id == self.target for each in self.candidates(self.reason, offset)])

    def drop_plan(self) -> None:
        self.reason = b""

    def accepts(self, member_id: bytes, paused_ticks: i64) -> bool:
        """Whether a member that has the whole log may take over, in a handover for which nobody has named one."""
        if self.reason:
            # A slow primary plans by heartbeats that may be from before the other disks became slow too.
            offset: i64 = self.elector.machine.position().offset if self.reason == SLOW_DISK else i64(0)
            return member_id == self.target and self.plan_holds(offset)
        if paused_ticks >= BEST_ONLY_TICKS:
            return True
        caught_up: i64 = self.offsets[0] if self.offsets else 0
        ranks = [successor_rank(each.heartbeat) for each in self.followers(caught_up, VOTE_SYNC_MAX_US)]
        for view in self.elector.peers():
            theirs = view.heartbeat
            if theirs.member_id == member_id and theirs.replica_priority != UNREPORTED:
                return all([successor_rank(theirs) <= each for each in ranks])
        return True
