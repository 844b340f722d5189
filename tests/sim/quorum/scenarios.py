"""Scripted histories in the modelled simulation, for the rules whose counterexamples random faults rarely produce.

Each begins with a serving group whose leader is the first node, and must hold with the shipped code. The seed only
varies latencies, clock origins and the phase of ticks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.replication.quorum.messages import Vote
from sim.quorum.history import contains
from sim.quorum.network import between
from sim.quorum.run import form_group, member_id, recover
from sim.quorum.simulator import EMPTY, Entry, Node, Process, Simulator

ELECTION_MS: Final = 2000  # the promise to the former leader, and a candidate's wait for absent members


def process(node: Node) -> Process:
    assert node.process is not None
    return node.process


class Scenario(Simulator):
    def __init__(self, seed: int) -> None:
        super().__init__(seed, 0)

    def group(self, members: int = 3, spares: int = 0) -> list[Node]:
        self.nodes = [Node(self, number) for number in range(members + spares)]
        form_group(self, self.nodes[:members])
        self.wait(200)
        return self.nodes

    def wait(self, delay_ms: int) -> None:
        self.run_until(self.now + delay_ms)

    def write(self, node: Node, times: int = 1) -> None:
        for _ in range(times):
            process(node).run(process(node).request, True)
        self.wait(150)

    def read(self, node: Node) -> None:
        process(node).run(process(node).request, False)
        self.wait(150)

    def separate(self, *side: Node) -> None:
        """From now on this is the only cut."""
        self.cuts.clear()
        self.cut(between(list(side), [node for node in self.nodes if node not in side]))

    def promote(self, primary: Node, *replicas: Node, wait_ms: int = ELECTION_MS) -> None:
        primary.follow(None)
        for node in replicas:
            node.follow(primary)
            node.start()
        self.wait(wait_ms)

    def when(self, kind: str, node: Node, action: Callable[[], None]) -> None:
        def once(happened: str, where: Node) -> None:
            if happened == kind and where is node:
                self.on_event = lambda kind, node: None
                self.after(0, action)

        self.on_event = once

    def expect_kept(self, node: Node) -> None:
        if not contains(node.stored_log.state, self.history.newest):
            self.history.violations.append(f"lost write: node {node.number} has given it up")


def restart(node: Node) -> None:
    node.stop()
    node.start()


# -- votes ----------------------------------------------------------------------------------------------------


def ask_twice(s: Scenario, first_can_save: bool, voter_can_save: bool) -> None:
    """Two candidates ask one voter in the same term. The first moves on to the next term only if it can save."""
    a, b, c = s.group()
    b.block_link()
    c.block_link()
    b.follow(None)
    a.stop(False)
    s.when("voted", a, lambda: s.cut([(a.number, c.number)]))
    a.start()
    s.wait(300)
    a.save_failures = float(not first_can_save)
    c.save_failures = float(not voter_can_save)
    s.promote(b, c)
    c.save_failures = 0.0
    restart(c)
    s.heal()
    s.promote(a, c)


def two_candidates_in_one_term(s: Scenario) -> None:
    ask_twice(s, False, True)


def a_voter_cannot_save(s: Scenario) -> None:
    ask_twice(s, True, False)


def a_voter_restarts_between_two_candidates(s: Scenario) -> None:
    a, b, c = s.group()
    b.block_link()
    c.block_link()
    a.follow(b)
    s.separate(a)
    s.promote(b, c)
    restart(c)
    s.separate(b)
    s.promote(a, c)


def a_former_leader_meets_its_old_vote(s: Scenario) -> None:
    a, b, c = s.group()
    s.promote(b, a, c)
    a.follow(None)
    c.block_link()
    c.save_failures = 1.0
    b.stop(False)
    b.start()
    s.wait(ELECTION_MS)
    c.follow(a)
    c.save_failures = 0.0
    s.wait(ELECTION_MS)


def a_voter_has_lost_its_log(s: Scenario) -> None:
    a, b, c = s.group()
    s.separate(b)
    s.write(a)
    c.stop()
    c.stored_log = EMPTY
    s.separate(a)
    s.promote(b, c)


def a_candidate_cannot_fetch(s: Scenario) -> None:
    a, b, c = s.group()
    b.block_link()
    s.write(a)
    s.separate(a)
    s.promote(b, c)


def a_candidate_has_diverged(s: Scenario) -> None:
    a, b, c = s.group()
    s.write(a)
    b.block_link()
    log = process(b).log
    process(b).log = Entry(log.previous, log.membership, log.state[:-1])
    process(b).has_diverged = True
    s.separate(a)
    s.promote(b, c)


def a_new_replica_votes(s: Scenario) -> None:
    a, b, _, d = s.group(spares=1)
    b.block_link()
    s.write(a)
    s.separate(b, d)
    s.promote(b, d)


def a_new_replica_is_promoted(s: Scenario) -> None:
    a, b, _, d = s.group(spares=1)
    b.block_link()
    s.write(a)
    s.separate(b, d)
    d.start()
    s.promote(d, b)


# -- commits --------------------------------------------------------------------------------------------------


def a_leader_loses_its_unsynced_end(s: Scenario) -> None:
    a, _, _ = s.group()
    a.is_sync_stuck = True
    s.write(a)
    a.is_sync_stuck = False
    restart(a)
    s.wait(3 * ELECTION_MS)


def lose_unsynced(s: Scenario, slow: Node, other: Node, behind: Node) -> None:
    behind.block_link()
    slow.is_sync_stuck = True
    s.write(s.nodes[0])
    restart(slow)
    s.separate(other)
    s.promote(behind, slow)


def a_replica_syncs_late(s: Scenario) -> None:
    a, b, c = s.group()
    lose_unsynced(s, c, a, b)


def the_leader_syncs_late(s: Scenario) -> None:
    a, b, c = s.group()
    lose_unsynced(s, a, c, b)


def depose_with_long_log(s: Scenario) -> list[Node]:
    a, b, c = s.group()
    s.separate(a)
    s.write(a, 20)
    s.promote(b, c)
    return [a, b, c]


def attach_long_log(s: Scenario, can_save: bool) -> None:
    """The deposed leader's offset is beyond the new leader's, but it has other writes there."""
    a, b, c = depose_with_long_log(s)
    a.block_link()
    a.save_failures = float(not can_save)
    s.separate(c)
    s.promote(b, a, wait_ms=100)
    s.write(b)
    a.save_failures = 0.0
    s.separate(b)
    s.promote(c, a)


def a_long_log_of_an_earlier_term_attaches(s: Scenario) -> None:
    attach_long_log(s, True)


def a_member_stays_in_an_earlier_term(s: Scenario) -> None:
    attach_long_log(s, False)


def a_long_log_of_an_earlier_term_is_promoted(s: Scenario) -> None:
    a, b, c = depose_with_long_log(s)
    s.separate(b)
    s.promote(a, c)


def a_deposed_leader_is_elected_again(s: Scenario) -> None:
    a, b, c = depose_with_long_log(s)
    s.write(b, 30)
    s.heal()
    s.promote(b, a)
    s.promote(a, b, c)


# -- leases ---------------------------------------------------------------------------------------------------


def the_leader_is_cut_off_with_a_slow_clock(s: Scenario) -> None:
    a, b, c = s.group()
    for node, rate in ((a, 0.91), (b, 1.09), (c, 1.09)):
        process(node).clock_origin_us += int(s.now * 1000 * (1 - rate))
        node.clock_rate = rate
    s.wait(s.up_to(1000))
    s.latency_ms = s.sync_ms = 1
    s.separate(a)
    s.promote(b, c)


def a_voter_restarts(s: Scenario) -> None:
    a, b, c = s.group()
    s.promote(b)
    s.separate(a)
    c.stop()
    s.promote(b, c)


def echoes_arrive_late(s: Scenario) -> None:
    a, b, c = s.group()
    s.cut([(b.number, a.number), (c.number, a.number)])
    s.wait(150)
    s.promote(b, c, wait_ms=1000)
    s.heal()
    s.read(a)


def the_next_leader_has_another_clock(s: Scenario) -> None:
    a, b, c = s.group()
    s.separate(a)
    s.promote(b, c)
    s.separate(b)
    s.promote(c, a)


def members_join_during_a_lease(s: Scenario) -> None:
    """The lease comes from two of three members. Three of five, whose promises are over, elect another."""
    a, b, _, d, e = s.group(spares=2)
    for node in (d, e):
        node.block_link()
    s.promote(a, d, e, wait_ms=200)
    for node in (b, d, e):
        node.ignores_statuses = True
    s.wait(600)
    for node in (d, e):
        node.block_link(False)
    s.wait(220)
    s.separate(b, d, e)
    for node in (b, d, e):
        node.ignores_statuses = False
    s.promote(b, d, e)


# -- membership -----------------------------------------------------------------------------------------------


def a_leader_is_cut_off_with_new_replicas(s: Scenario) -> None:
    a, b, c, d, e = s.group(spares=2)
    s.separate(a, d, e)
    s.promote(a, d, e, wait_ms=600)
    s.write(a)
    s.promote(b, c)


def two_terms_add_different_members(s: Scenario) -> None:
    """The known fault of Raft's single-server changes: the two new memberships have disjoint majorities."""
    a, b, c, d, e, f = s.group(4, spares=2)
    s.separate(a, e)
    s.promote(a, e, wait_ms=500)
    d.block_link()
    s.promote(b, c, d, f)
    s.separate(a, d, e)
    s.promote(a, d, e)


def a_new_replica_has_the_address_of_a_living_member(s: Scenario) -> None:
    a, b, c, d = s.group(spares=1)
    d.address = c.address
    c.stop(False)
    s.wait(200)
    s.separate(a, d)
    s.promote(a, d, wait_ms=500)
    s.write(a)
    s.promote(b, c)


def lose_disk_twice(s: Scenario, is_power_failure: bool) -> None:
    """The second time it is lost just as the leader makes it a member."""
    a, _, c = s.group()

    def lose_disk() -> None:
        c.stop(is_power_failure)
        c.stored_log, c.stored_vote = EMPTY, b""
        c.start()

    def lose_once_named() -> None:
        membership = process(a).log.membership
        if membership is not None and membership.find(member_id(c)):
            lose_disk()
        else:
            s.when("members changed", a, lose_once_named)

    lose_disk()
    s.when("members changed", a, lose_once_named)
    s.wait(5000)


def a_replacement_loses_its_disk_too(s: Scenario) -> None:
    lose_disk_twice(s, False)


def a_replacement_arrives_before_the_member_times_out(s: Scenario) -> None:
    lose_disk_twice(s, True)


def a_new_replica_leads_with_a_hung_disk(s: Scenario) -> None:
    """As a fourth member it would be needed for every commit, and the other two could no longer serve."""
    a, b, c, d = s.group(spares=1)
    c.stop(False)
    d.is_sync_stuck = True
    d.start()
    s.promote(d, a, b, wait_ms=2 * ELECTION_MS)
    before = s.history.newest
    s.write(d)
    if s.history.newest == before:
        s.history.violations.append("no service: two of three members work")


def the_operator_removes_a_member_that_is_needed(s: Scenario) -> None:
    a, _, c, d, e = s.group(5)
    for node in (c, d, e):
        node.stop(False)
    for node in (d, e):
        node.stored_log, node.stored_vote = EMPTY, b""
    s.wait(300)
    with contextlib.suppress(CommandError):
        process(a).run(process(a).machine.remove, c.address)
    s.wait(100)


# -- other groups ---------------------------------------------------------------------------------------------


def the_primary_changes_during_the_founding(s: Scenario) -> None:
    """The second primary still has reports from the time before the first one founded a group."""
    s.nodes = a, b, c = [Node(s, number) for number in range(3)]
    a.primary, b.primary, c.primary = b, a, a
    for node in s.nodes:
        node.start()
    s.wait(300)
    for node in (b, c):
        process(node).channel = None  # the other end does not learn that it is closed
    s.when("elected", b, lambda: s.separate(a))
    s.promote(b, c, wait_ms=500)
    s.promote(a, wait_ms=300)


def start_founding(s: Scenario, size: int, founders: int) -> list[Node]:
    """The first nodes begin to found a group, and the others are not started."""
    s.nodes = [Node(s, number) for number in range(size)]
    for node in s.nodes[:founders]:
        node.follow(s.nodes[0])
        node.start()
    return s.nodes


def a_founder_misses_the_first_entry(s: Scenario) -> None:
    """The group serves without it. Then it restarts, and is one of three nodes without a log."""
    a, b, c, d, e = start_founding(s, 5, 3)
    s.when("elected", a, lambda: s.separate(a, b))
    s.wait(ELECTION_MS)
    s.write(a)
    restart(c)
    c.follow(None)
    s.promote(c, d, e)
    s.write(c)


def a_founder_gets_a_full_sync_before_the_first_entry(s: Scenario) -> None:
    """The group serves without it. Then it loads the snapshot of a primary that has no group."""
    a, b, c, d, e = start_founding(s, 5, 3)
    s.when("elected", a, lambda: s.separate(a, b))
    s.wait(ELECTION_MS)
    s.write(a)
    s.backlog_entries = -1
    d.start()
    s.promote(d, c, e)
    s.write(d)


def a_founder_misses_the_proposal(s: Scenario) -> None:
    a, b, c, d, e = start_founding(s, 5, 3)
    s.when("proposed", a, lambda: s.separate(a, b))
    s.wait(ELECTION_MS)
    s.promote(c, d, e)
    s.write(c)


def a_founder_has_left_an_old_report(s: Scenario) -> None:
    """The second primary has a report of c from before c accepted the first one's proposal."""
    s.nodes = a, b, c, d, e = [Node(s, number) for number in range(5)]
    b.primary, c.primary, e.primary = a, d, d
    e.stored_vote = Vote(b"e", 5, b"", 0).encode()
    d.start()
    c.start()
    s.wait(300)
    process(c).channel = None  # the other end does not learn that it is closed
    s.when("elected", a, lambda: s.separate(a, b))
    a.start()
    s.promote(a, b, c, wait_ms=500)
    s.write(a)
    e.start()
    s.wait(500)
    s.promote(d, c)
    s.write(d)


def three_of_seven_founders_miss_the_proposal(s: Scenario) -> None:
    """A node that connects late is no founder, so the three are taken from the proposal."""
    a, *others = start_founding(s, 7, 7)
    cut_off: list[Node] = []

    def separate_founders() -> None:
        founders = {each.member_id for each in process(a).machine.vote.proposal.members}
        cut_off.extend([each for each in others if process(each).machine.vote.member_id in founders][-3:])
        s.separate(*cut_off)

    s.when("proposed", a, separate_founders)
    s.wait(ELECTION_MS)
    s.promote(*cut_off)
    s.write(cut_off[0])


def a_primary_comes_back_empty(s: Scenario) -> None:
    a, _, _ = s.group()
    s.write(a)
    a.stop(False)
    a.stored_log, a.stored_vote = EMPTY, b""
    a.block_link()
    a.start()
    s.wait(ELECTION_MS)
    s.expect_kept(s.nodes[1])


def a_member_is_pointed_at_another_group(s: Scenario) -> None:
    a, b, _, *others = s.group(spares=3)
    for node in others:
        node.has_clients = False
    form_group(s, others)
    s.write(a)
    s.promote(others[0], b)
    s.expect_kept(b)
    s.nodes = s.nodes[:3]


def a_survivor_that_is_behind_is_forced(s: Scenario) -> None:
    a, b, c = s.group()
    b.block_link()
    s.write(a)
    b.has_clients = False
    b.follow(None)
    process(b).run(process(b).machine.force)
    s.promote(b, c)
    s.expect_kept(c)
    b.stop()
    b.stored_log, b.stored_vote, b.has_clients = EMPTY, b"", True


SCENARIOS: Final = {
    scenario.__name__: scenario
    for scenario in (
        two_candidates_in_one_term,
        a_voter_cannot_save,
        a_voter_restarts_between_two_candidates,
        a_former_leader_meets_its_old_vote,
        a_voter_has_lost_its_log,
        a_candidate_cannot_fetch,
        a_candidate_has_diverged,
        a_new_replica_votes,
        a_new_replica_is_promoted,
        a_leader_loses_its_unsynced_end,
        a_replica_syncs_late,
        the_leader_syncs_late,
        a_long_log_of_an_earlier_term_attaches,
        a_member_stays_in_an_earlier_term,
        a_long_log_of_an_earlier_term_is_promoted,
        a_deposed_leader_is_elected_again,
        the_leader_is_cut_off_with_a_slow_clock,
        a_voter_restarts,
        echoes_arrive_late,
        the_next_leader_has_another_clock,
        members_join_during_a_lease,
        a_leader_is_cut_off_with_new_replicas,
        two_terms_add_different_members,
        a_new_replica_has_the_address_of_a_living_member,
        a_replacement_loses_its_disk_too,
        a_replacement_arrives_before_the_member_times_out,
        a_new_replica_leads_with_a_hung_disk,
        the_operator_removes_a_member_that_is_needed,
        the_primary_changes_during_the_founding,
        a_founder_misses_the_first_entry,
        a_founder_gets_a_full_sync_before_the_first_entry,
        a_founder_misses_the_proposal,
        a_founder_has_left_an_old_report,
        three_of_seven_founders_miss_the_proposal,
        a_primary_comes_back_empty,
        a_member_is_pointed_at_another_group,
        a_survivor_that_is_behind_is_forced,
    )
}


def play(name: str, seed: int) -> Simulator:
    scenario = Scenario(seed)
    SCENARIOS[name](scenario)
    if not scenario.history.violations:
        recover(scenario, scenario.nodes[0])
    return scenario
