"""The quorum code without one safety rule each. The simulator must find a violation for every one.

A mutant is the shipped source of a method with one piece of text replaced, so it exists only in the interpreted build.
An exception in a mutant is an error of the run, never a detection.
"""

from __future__ import annotations

from typing import Final

from gossamer.engine.reply_hold import ReplyHold
from gossamer.persistence.aof import AppendOnlyFile
from gossamer.persistence.aof_format import AofScanner
from gossamer.persistence.aof_rewrite import Rewrites
from gossamer.persistence.persistence import Persistence
from gossamer.replication.file_guard import FileGuard
from gossamer.replication.quorum import founding, machine, member_changes
from gossamer.replication.quorum.control_link import ControlLink
from gossamer.replication.quorum.controls import Controls
from gossamer.replication.quorum.log import Log
from gossamer.replication.quorum.log_check import LogCheck
from gossamer.replication.quorum.log_supply import LogSupply
from gossamer.replication.quorum.machine import Quorum
from gossamer.replication.quorum.messages import LogPosition
from gossamer.replication.quorum.node import QuorumNode
from gossamer.replication.quorum.repair import Repair
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.quorum.state_file import StateFile
from gossamer.replication.quorum.truncation import Truncation
from gossamer.replication.replicas import Replicas
from gossamer.replication.replication import Replication
from sim.quorum.simulator import Process
from sim.simulation import Patch, edit

RESUME: Final = """self.enter(state)
    if state == CANDIDATE and membership and self.vote.voted_for == self.vote.member_id:
        if self.vote.term == membership.term:
            self.backend.start_writing()
            self.enter(LEADER)"""

# By name: the scenario that exposes it, and the edits.
QUORUM_MUTANTS: Final[dict[str, tuple[str, list[Patch]]]] = {
    "R1 a vote is not saved": (
        "a_voter_restarts_between_two_candidates",
        edit(
            QuorumNode,
            "store",
            "not self.backend.save(vote)",
            "log_term != self.vote.log_term and not self.backend.save(vote)",
        ),
    ),
    "R1 a failed save is ignored": ("a_voter_cannot_save", edit(QuorumNode, "store", "return False", "pass")),
    "R1 votes twice in a term": (
        "two_candidates_in_one_term",
        edit(Quorum, "on_status", "status.term > vote.term", "status.term >= vote.term"),
    ),
    "R1 counts a vote for another node": (
        "two_candidates_in_one_term",
        edit(Quorum, "count_votes", " and each.voted_for == me", "")
        + edit(
            QuorumNode,
            "is_promised_elsewhere",
            " or (report.term == term and report.voted_for != self.vote.member_id)",
            "",
        ),
    ),
    "R1 counts a vote of an earlier term": (
        "a_former_leader_meets_its_old_vote",
        edit(Quorum, "count_votes", "each.term == self.vote.term and ", ""),
    ),
    "R2 keeps its ID without its log": (
        "a_voter_has_lost_its_log",
        edit(Quorum, "enable", "vote.log_term > self.position().term", "False"),
    ),
    "R3 resumes as the leader": (
        "a_leader_loses_its_unsynced_end",
        edit(Quorum, "enable", "self.enter(state)", RESUME),
    ),
    "R4 a replica acknowledges unsynced writes": (
        "a_replica_syncs_late",
        edit(QuorumNode, "report", "self.acknowledged()", "self.acknowledged() and self.position().offset"),
    ),
    "R4 the leader counts its unsynced writes": (
        "the_leader_syncs_late",
        edit(Quorum, "count", "self.acknowledged()", "self.position().offset"),
    ),
    "R5 acknowledges a log of an earlier term": (
        "a_long_log_of_an_earlier_term_attaches",
        edit(QuorumNode, "acknowledged", "self.durable.term == self.vote.term", "True"),
    ),
    "R5 counts reports of another term": (
        "a_member_stays_in_an_earlier_term",
        edit(Quorum, "count", " and peer.report.term == self.vote.term", ""),
    ),
    "R6 a vote counts whatever the voter has": (
        "a_candidate_cannot_fetch",
        edit(Quorum, "count_votes", "voter.position.exceeds(mine)", "False"),
    ),
    "R6 positions are compared by offset": (
        "a_long_log_of_an_earlier_term_is_promoted",
        edit(
            LogPosition,
            "exceeds",
            "self.term > other.term or (self.term == other.term and self.offset > other.offset)",
            "self.offset > other.offset",
        ),
    ),
    "R6 positions are compared by term": (
        "a_candidate_cannot_fetch",
        edit(LogPosition, "exceeds", " or (self.term == other.term and self.offset > other.offset)", ""),
    ),
    "R6 leads with half a data set": (
        "a_candidate_has_diverged",
        edit(Quorum, "campaign", "not is_intact\n", "False\n"),
    ),
    "R7 a vote counts during the promise": (
        "the_leader_is_cut_off_with_a_slow_clock",
        edit(Quorum, "count_votes", "voter.lease_holder not in resigned", "False"),
    ),
    "R7 a restart ends the promise": ("a_voter_restarts", edit(Quorum, "enable", " + PROMISE_US", "")),
    "R7 the lease is as long as the promise": (
        "the_leader_is_cut_off_with_a_slow_clock",
        edit(Quorum, "count", "LEASE_US", "PROMISE_US"),
    ),
    "R7 the lease begins when the echo arrives": (
        "echoes_arrive_late",
        edit(Quorum, "count", "i64(stamps[-majority]) + ", "self.backend.now_us() + "),
    ),
    "R7 echoes a timestamp to the next primary": (
        "the_next_leader_has_another_clock",
        edit(QuorumNode, "on_upstream_lost", "self.stamp_us = 0", "pass"),
    ),
    "R8 replies before the commit": (
        "a_replica_syncs_late",
        edit(Process, "is_confirmed", "offset <= self.machine.committed and ", ""),
    ),
    "R8 replies without a lease": (
        "the_leader_is_cut_off_with_a_slow_clock",
        edit(Process, "is_confirmed", " and time_us < self.machine.lease_until_us", ""),
    ),
    "R8 keeps replies when it stops serving": (
        "a_deposed_leader_is_elected_again",
        edit(Process, "service_changed", "self.held.clear()", "pass"),
    ),
    "R9 a minority commits": (
        "a_replica_syncs_late",
        edit(Quorum, "count", "offsets[-majority]", "offsets[1 - majority]"),
    ),
    "R9 a minority grants the lease": (
        "the_leader_is_cut_off_with_a_slow_clock",
        edit(Quorum, "count", "i64(stamps[-majority])", "min(stamps[1 - majority], self.backend.now_us())"),
    ),
    "R9 a minority elects": (
        "a_candidate_cannot_fetch",
        edit(
            Quorum,
            "campaign",
            "else attached) < membership.majority()",
            "else attached) < membership.majority() - 1",
        ),
    ),
    "R9 other replicas acknowledge": (
        "a_leader_is_cut_off_with_new_replicas",
        edit(
            Quorum,
            "count",
            "in membership.members:",
            "in [self.myself(), *[peer.report.sender for peer in self.peers.values()]]:",
        ),
    ),
    "R9 other replicas vote": (
        "a_new_replica_votes",
        edit(Quorum, "campaign", "self.attached_members()", "reports"),
    ),
    "R9 a candidate that is no member votes": (
        "a_new_replica_is_promoted",
        edit(Quorum, "campaign", "1 if self.is_member(self.vote.member_id) else 0", "1"),
    ),
    "R9 the lease outlasts its membership": (
        "members_join_during_a_lease",
        edit(QuorumNode, "append", "self.lease_until_us = 0", "pass"),
    ),
    "R10 a change before the last is committed": (
        "a_leader_is_cut_off_with_new_replicas",
        edit(
            member_changes,
            "may_change_members",
            "node.committed >= node.membership_offset",
            "node.is_serving",
        ),
    ),
    "R10 a change before the term's first commit": (
        "two_terms_add_different_members",
        edit(
            QuorumNode,
            "lead",
            "self.append(membership)",
            "self.append(membership)\n    self.membership_offset = 0",
        ),
    ),
    "R10 replaces a member in one step": (
        "a_new_replica_has_the_address_of_a_living_member",
        edit(member_changes, "admit", "[vacancy if", "[joining if"),
    ),
    "R11 replicates from a log that is behind": (
        "a_candidate_cannot_fetch",
        edit(machine, "refusal_to_replace", "old.exceeds(new)", "False"),
    ),
    "R11 replicates from a node without a group": (
        "a_primary_comes_back_empty",
        edit(
            machine,
            "refusal_to_replace",
            '"the replica belongs to a quorum group, and this server does not"',
            '""',
        ),
    ),
    "R11 replicates from another group": (
        "a_member_is_pointed_at_another_group",
        edit(machine, "refusal_to_replace", '"the replica belongs to another quorum group"', '""'),
    ),
    "R11 follows a forced group that is behind": (
        "a_survivor_that_is_behind_is_forced",
        edit(machine, "refusal_to_replace", "old.exceeds(origin)", "False"),
    ),
    "R12 loads a torn batch": (
        "a_batch_is_torn",
        edit(AofScanner, "_read_annotation", "line.startswith(BATCH_MARK) and", "False and"),
    ),
    "R12 a failed full sync leaves no data": (
        "a_full_sync_fails_half_way",
        edit(QuorumService, "restore_data", "self.machine.membership is None", "True"),
    ),
    "R12 a rewrite drops the position": (
        "all_rewrite_and_lose_power",
        edit(AppendOnlyFile, "flush", "not self.has_batch_header", "False"),
    ),
    "R12 rewrites while loading": (
        "the_power_fails_while_starting",
        edit(Persistence, "step_aof", " and not self.loaded_position", ""),
    ),
    "R12 trusts an unsynced manifest": (
        "a_kill_precedes_a_power_failure",
        edit(Rewrites, "open_at_start", "disk.sync_directory(self.directory)", "pass"),
    ),
    "R17 has a log cut before the term is committed": (
        "a_longer_log_returns_during_an_election",
        edit(LogSupply, "divergence_reply", "self.catching_up.node.is_serving", "True"),
    ),
    "R17 cuts below the synced position": (
        "the_power_fails_while_a_log_is_cut",
        edit(Truncation, "record_cut", "self.state.lower_synced(position)", "pass"),
    ),
    "R13 ignores an accepted proposal": (
        "a_founder_misses_the_first_entry",
        edit(founding, "propose", "accepted = voter.proposal", "accepted = None"),
    ),
    "R13 a full sync drops the proposal": (
        "a_founder_gets_a_full_sync_before_the_first_entry",
        edit(Quorum, "load", "membership is None and self.vote.log_term == 0", "False"),
    ),
    "R13 proposes on old reports": (
        "a_founder_has_left_an_old_report",
        edit(founding, "find_group", " if each.term == node.vote.term]", "]"),
    ),
    "R13 a proposal is not saved": (
        "a_founder_misses_the_first_entry",
        edit(
            founding, "accept", "node.backend.save(vote)", "node.state == FOLLOWER or node.backend.save(vote)"
        ),
    ),
    "R13 founds without a majority of the members": (
        "a_founder_misses_the_first_entry",
        edit(founding, "is_chosen", " and members >= needed", ""),
    ),
    "R13 founds before three have accepted": (
        "a_founder_misses_the_proposal",
        edit(founding, "is_chosen", "len(acceptors) >= MEMBERS_MIN and ", ""),
    ),
    "R13 founds without three of the members": (
        "three_of_seven_founders_miss_the_proposal",
        edit(founding, "is_chosen", "members >= needed", "members >= proposal.majority()"),
    ),
    "R4 acknowledges a full sync before its rewrite": (
        "the_power_fails_after_a_full_sync",
        edit(Log, "durable_position", " or self.persistence.rewrites.state != ON", ""),
    ),
    "R4 acknowledges what appendfsync left unsynced": (
        "all_lose_power",
        edit(Log, "durable_position", "aof.synced_bytes < aof.written_bytes", "False")
        + edit(AppendOnlyFile, "follow", "self.policy = ALWAYS", "pass"),
    ),
    "R8 holds no write": (
        "a_write_is_undone",
        edit(ReplyHold, "must_hold", "self.needed_offset() > self.committed", "False"),
    ),
    "R8 holds no read": (
        "a_write_is_undone",
        edit(ReplyHold, "classify", "accesses_data(command)", "command.flags & WRITE"),
    ),
    "R8 holds no keyspace event": (
        "a_write_is_undone",
        edit(ReplyHold, "classify", " or command.full_name in LISTENING_COMMANDS", ""),
    ),
    "R8 holds no woken client": (
        "a_write_is_undone",
        edit(ReplyHold, "must_hold", "client.debug_mode", "client.last_command.flags & BLOCKING"),
    ),
    "R8 holds nothing for the lease": (
        "a_leader_is_deposed_unawares",
        edit(ReplyHold, "must_hold", ">= self.lease_until_us", "< 0"),
    ),
    "R8 releases without the lease": (
        "a_leader_is_deposed_unawares",
        edit(ReplyHold, "release", " or held.time_us >= lease_until_us", ""),
    ),
    "R8 replies instead of closing at a demotion": (
        "a_write_is_undone",
        edit(ReplyHold, "stop_serving", "self.queue = deque()", "self.release_all()"),
    ),
    "R8 a candidate answers reads": (
        "a_candidate_is_demoted",
        edit(QuorumService, "update_admission", "is_unavailable or self.is_congested", "self.is_congested"),
    ),
    "R8 waiting reads run after a demotion": (
        "a_candidate_is_demoted",
        edit(QuorumService, "before_follow", "self.close_waiting_clients()", "pass"),
    ),
    "R8 streams uncommitted writes to others": (
        "a_write_is_undone",
        edit(Replication, "send_stream", "self.quorum.visible_offset()", "EVERYTHING"),
    ),
    "R8 sends an uncommitted snapshot to others": (
        "another_replica_attaches_to_a_lone_leader",
        edit(Replicas, "is_withheld", "not replica.quorum_log", "False"),
    ),
    "R11 the source is not checked again": (
        "a_source_loses_its_log_before_the_fork",
        edit(Replicas, "start_transfers", "self.quorum.refusal_to_supply(member)", "False"),
    ),
    "R12 keeps half of a failed write": (
        "a_write_cannot_be_applied",
        edit(QuorumService, "undo_unsynced", "self.persistence.aof.detach()", "pass"),
    ),
    "R14 batches have no checksums": (
        "a_value_is_damaged",
        edit(AppendOnlyFile, "follow", "self.with_checksums = True", "pass"),
    ),
    "R14 a base file has no checksums": (
        "a_base_file_is_damaged",
        edit(Rewrites, "base_encoder", "self.needs_checksums()", "False"),
    ),
    "R14 the manifest has no checksum": (
        "a_base_file_is_emptied",
        edit(Rewrites, "store", "self.needs_checksums()", "False"),
    ),
    "R14 a lost end counts as torn": (
        "the_end_of_a_log_is_lost",
        edit(StateFile, "synced_position", "self.synced_by != vote.member_id", "True"),
    ),
    "R14 forgets a failed sync": (
        "a_sync_fails",
        edit(Repair, "begin_check", "files.finds_failed_sync()", "False"),
    ),
    "R14 damaged members found an empty group": (
        "all_logs_are_damaged",
        edit(QuorumService, "awaits_repair", 'self.repair.reason != ""', "False"),
    ),
    "R15 a copy keeps the ID": (
        "a_copy_of_the_leader_meets_a_minority",
        edit(QuorumService, "own_vote", "self.state.is_copy", "False"),
    ),
    "R15 a twin keeps the ID": (
        "a_clone_of_the_leader_attaches",
        edit(ControlLink, "read_line", "self.machine.yield_identity()", "pass"),
    ),
    "R15 twins take turns": (
        "a_clone_of_a_replica_attaches",
        edit(Controls, "is_rival", "holder is None", "True"),
    ),
    "R15 the older twin keeps the ID": (
        "an_old_clone_is_promoted",
        edit(Controls, "is_own_twin", "elif report.position.exceeds(machine.position()) or", "elif"),
    ),
    "R16 a leader yields to a clone's log": (
        "a_clone_with_other_writes_attaches",
        edit(Controls, "on_report", "self.may_be_foreign(client, report)", "False"),
    ),
    "R16 a clone with other writes keeps the ID": (
        "a_clone_with_other_writes_meets_a_candidate",
        edit(Controls, "may_be_foreign", "original is not None and", "False and"),
    ),
    "R16 a candidate fetches from a copy": (
        "a_clone_with_other_writes_meets_a_candidate",
        edit(Quorum, "campaign", "self.is_stray_copy(each)", "False"),
    ),
    # Without these the group stops for good, or keeps a member that is gone.
    "Adds a replacement before removing": (
        "a_replacement_loses_its_disk_too",
        edit(member_changes, "admit", "member.address == joining.address", "False"),
    ),
    "Adds a replacement beside a silent member": (
        "a_replacement_arrives_before_the_member_times_out",
        edit(member_changes, "next_to_join", "not may_be_restart(node, peer)", "True"),
    ),
    "A leader adds itself before it has synced": (
        "a_new_replica_leads_with_a_hung_disk",
        edit(member_changes, "next_to_join", " and node.acknowledged() >= needed", ""),
    ),
    "An unfinished write counts as damage": (
        "all_lose_power_and_have_holes",
        edit(LogCheck, "end_commands", "self.ends_with_holes()", "False"),
    ),
    "A moved member stays listed": (
        "a_member_moves_to_another_machine",
        edit(member_changes, "admit", " or has_moved", ""),
    ),
    "Removes a member that is needed": (
        "the_operator_removes_a_member_that_is_needed",
        edit(member_changes, "remove", "not may_shrink(node)", "False"),
    ),
    "A leader records no host for itself": (
        "a_replica_with_replicas_is_promoted",
        edit(QuorumService, "on_promoted", "self.local_host", 'b""'),
    ),
    "The guard compares the AOF with a snapshot": (
        "the_power_fails_while_an_empty_primary_fetches",
        edit(FileGuard, "prefers_snapshot", "self.is_snapshot_of_group or loading.batches.fields()", "False"),
    ),
}
