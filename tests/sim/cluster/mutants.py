"""Mutants of the cluster node, each breaking one rule: the simulator must detect every one of them.

    PYTHONPATH=src:tests python -m sim.cluster.mutants
    PYTHONPATH=src:tests python -m sim.cluster.mutants --mutant "needs one vote"               the first seed
    PYTHONPATH=src:tests python -m sim.cluster.mutants --mutant "needs one vote" --seed 17     traced event by event

Owns the mutants, each a patch of the real machine. The nodes are run from their sources, and call one
another's functions through their modules, so a function or a method can be replaced in place.

A mutant runs in random simulations, unless `SCENARIO_OF` names a scenario for it. The correct node must pass
every scenario. An exception does not count as a detection: it may come from the patch.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from typing import Any, Final

from gossamer.cluster import (
    election,
    epochs,
    failure,
    gossip,
    manual_failover,
    membership,
    ownership,
    quorum,
    replica_migration,
    roles,
    succession,
    voting,
)
from gossamer.cluster.core import Core
from gossamer.cluster.machine import Cluster
from gossamer.cluster.migration import handover, rounds
from gossamer.cluster.migration import jobs as slot_jobs
from gossamer.cluster.migration.jobs import WAITING_FOR_PAUSED, SlotJobs
from gossamer.cluster.migration.record import CLAIMED, FENCED, Handover
from gossamer.cluster.nodes import Link, Node, State
from gossamer.cluster.wire import FAILED, FORCE_ACK, MIGRATE_TO, PFAIL
from sim import simulation
from sim.cluster import handover_scenarios, scenarios, succession_scenarios
from sim.cluster import simulator as cluster_simulator
from sim.cluster.campaign import print_trace
from sim.cluster.migrations import AtomicRun
from sim.cluster.run import Run
from sim.cluster.scenarios import SCENARIOS, Scenario, ScenarioRun
from sim.simulation import Detection, Patch, patched

LIMIT: Final = 500  # seeds within which each mutant has to be detected
SCENARIO_SEEDS: Final = 5  # the same for a scenario; the correct node must pass with all of them

Original = Callable[..., Any]


def nothing(original: Original) -> Original:
    return lambda *arguments: None


def answers(value: object) -> Callable[[Original], Original]:
    return lambda original: lambda *arguments: value


# -- votes --------------------------------------------------------------------------------------------------


def votes_again(original: Original) -> Original:
    def refusal_of(core: Core, message: Any, sender: Node) -> bytes:
        kept = core.state.last_vote_epoch
        core.state.last_vote_epoch = -1
        if sender.primary is not None:
            sender.primary.voted_ms = 0
        refusal: bytes = original(core, message, sender)
        core.state.last_vote_epoch = kept
        return refusal

    return refusal_of


def unsaved_vote(original: Original) -> Original:
    """The vote is sent before the file is written."""

    def on_request(core: Core, message: Any, sender: Node) -> None:
        original(core, message, sender)
        core.release()

    return on_request


def all_primaries_count(original: Original) -> Original:
    return lambda node: node.is_primary()


def forced(original: Original) -> Original:
    """Votes whether the primary has failed or not."""

    def refusal_of(core: Core, message: Any, sender: Node) -> bytes:
        message.message_flags |= FORCE_ACK
        refusal: bytes = original(core, message, sender)
        return refusal

    return refusal_of


def requests_votes_too_early(original: Original) -> Original:
    def may_request_votes(core: Core) -> bool:
        primary = core.state.myself.primary
        return primary is not None and primary.slot_count > 0 and primary.flags & (PFAIL | FAILED) != 0

    return may_request_votes


def one_vote_is_enough(original: Original) -> Original:
    return lambda core: 1


def counts_old_votes(original: Original) -> Original:
    """A vote for an earlier epoch counts as well, and so does one that comes twice."""

    def on_vote(core: Core, message: Any, sender: Node) -> None:
        core.election.voters[b"%d" % len(core.election.voters)] = None
        core.failover_check_due = True

    return on_vote


def keeps_no_own_vote(original: Original) -> Original:
    """A candidate votes for itself, and then for another one in the same epoch."""

    def ask_for_votes(core: Core) -> None:
        before = core.state.last_vote_epoch
        original(core)
        core.state.last_vote_epoch = before

    return ask_for_votes


# -- epochs and slots ---------------------------------------------------------------------------------------


def larger_bumps_too(original: Original) -> Original:
    def resolve_collision(core: Core, sender: Node, claimed: bytes) -> None:
        myself = core.state.myself
        if myself.is_primary() and sender.is_primary() and sender.config_epoch == myself.config_epoch:
            myself.config_epoch += 1

    return resolve_collision


def takes_equal_claims(original: Original) -> Original:
    return lambda core, node, epoch, claimed: original(core, node, epoch + 1, claimed)


def forgets_epochs(original: Original) -> Original:
    """The file does not record the epoch."""

    def file_text(state: State) -> bytes:
        kept = state.current_epoch, state.last_vote_epoch
        state.current_epoch = state.last_vote_epoch = 0
        text: bytes = original(state)
        state.current_epoch, state.last_vote_epoch = kept
        return text

    return file_text


def keeps_the_old_epoch(original: Original) -> Original:
    """The winner claims its slots with the epoch of its predecessor."""

    def replace_primary(core: Core) -> None:
        primary = core.state.myself.primary
        if primary is not None:
            core.state.myself.config_epoch = primary.config_epoch
        original(core)

    return replace_primary


# -- failure ------------------------------------------------------------------------------------------------


def fails_alone(original: Original) -> Original:
    """A node is flagged FAIL on a single node's suspicion."""

    def update_failure_flags(core: Core, node: Node) -> None:
        if node.flags & PFAIL:
            failure.mark_failed(core, node)
            message = core.new_message(3)
            message.about = node.node_id
            core.broadcast(message)

    return update_failure_flags


def serves_in_minority(original: Original) -> Original:
    def update_state(core: Core) -> None:
        was = core.state.is_ok
        original(core)
        core.state.is_ok = core.state.is_ok or was

    return update_state


def serves_at_once(original: Original) -> Original:
    return lambda core: False


def takes_back_at_once(original: Original) -> Original:
    """FAIL is cleared as soon as a node answers, whatever the others are deciding."""

    def clear_failure(core: Core, node: Node) -> None:
        node.flags &= ~FAILED
        core.changed()

    return clear_failure


def counts_twice(original: Original) -> Original:
    """Each node that does not reach another counts for two."""

    def majority_suspects(core: Core, node: Node) -> bool:
        own = 1 if core.state.myself.votes() else 0
        return own + 2 * len(failure.reporters(core, node)) >= failure.majority(core)

    return majority_suspects


def trusts_unknown_nodes(original: Original) -> Original:
    """Gossip from unknown nodes is accepted too."""

    def on_heartbeat(machine: Cluster, link: Link, message: Any, sender: Node | None) -> None:
        original(machine, link, message, sender)
        if sender is None:
            gossip.read_gossip(machine.core, message, Node(message.sender, 0, machine.core.now_ms))

    return on_heartbeat


def last_one_moves(original: Original) -> Original:
    """A replica goes to a primary without one, though its own has no other."""

    def look(core: Core) -> None:
        for node in core.state.order:
            if node.votes() and node.working_replicas() == 0 and not node.is_failed():
                if node.flags & MIGRATE_TO and core.state.is_ok:
                    roles.follow(core, node)
                    return

    return look


def never_suspects(original: Original) -> Original:
    return nothing(original)


# -- data ---------------------------------------------------------------------------------------------------


def any_replica(original: Original) -> Original:
    """The replica with the least data goes first."""

    def replicas_before_me(core: Core) -> list[Node]:
        primary = core.state.myself.primary
        assert primary is not None
        return [replica for replica in primary.replicas if replica.offset < core.backend.offset()]

    return replicas_before_me


def does_not_pause(original: Original) -> Original:
    return nothing(original)


def starts_at_once(original: Original) -> Original:
    """A manual failover does not wait for the data of the primary."""

    def advance(core: Core) -> None:
        if core.manual.end_ms:
            core.manual.can_start = True
            core.failover_check_due = True
        original(core)

    return advance


def stays_behind(original: Original) -> Original:
    """A replica keeps using its primary's old address."""

    def move_to(core: Core, node: Node, *place: Any) -> None:
        core.backend.primary_moved = lambda ip, port: None  # type: ignore[method-assign]
        try:
            original(core, node, *place)
        finally:
            del core.backend.primary_moved

    return move_to


def takes_early(original: Original) -> Original:
    """The target takes the slots when the keys are there, while the source still takes writes."""

    def on_source_subcommand(jobs: SlotJobs, client: Any, word: bytes) -> bool:
        known: bool = original(jobs, client, word)
        for job in jobs.active():
            if job.client is client and job.state == WAITING_FOR_PAUSED:
                jobs.claim_slots(job)
        return known

    return on_source_subcommand


# -- handovers and succession -------------------------------------------------------------------------------


def omits(variable: bytes) -> Patch:
    """nodes.conf lacks the variables that match."""
    pattern = re.compile(b" " + variable + rb"\S*")
    return cluster_simulator, "file_text", lambda original: lambda state: pattern.sub(b"", original(state))


def fence_expires(original: Original) -> Original:
    def advance(core: Core, is_tick: bool) -> None:
        for record in list(core.state.handovers.values()):
            if record.stage == FENCED and core.now_ms - record.since_ms > 1000:
                handover.end(core, record)
        original(core, is_tick)

    return advance


def serves_at_the_claim(original: Original) -> Original:
    def claim(core: Core, record: Handover) -> None:
        original(core, record)
        handover.end(core, record)

    return claim


def releases_at_the_claim(original: Original) -> Original:
    def decide(core: Core, record: Handover) -> None:
        if record.is_source and handover.is_claimed_elsewhere(core, record, CLAIMED):
            core.backend.delete_keys(record.slots)
        original(core, record)

    return decide


def plain_epoch(original: Original) -> Original:
    return lambda primary, request: request.config_epoch


BY_SCENARIO: Final[dict[Scenario, dict[str, Patch]]] = {
    handover_scenarios.the_source_gets_the_claim_late: {
        "lifts the fence after a timeout": (handover, "advance", fence_expires),
        "takes writes to fenced slots": (State, "handover_of", nothing),
        "keeps no handover record as a replica": (rounds, "mirror", nothing),
    },
    handover_scenarios.the_target_loses_its_data: {
        "does not save the fence": omits(rb"handover \w+,source"),
        "does not save an unconfirmed claim": omits(rb"handover \w+,target"),
        "continues a handover after a restart": (Handover, "abort", nothing),
        "serves slots before the claim is confirmed": (handover, "claim", serves_at_the_claim),
        "deletes keys before the claim is confirmed": (handover, "decide", releases_at_the_claim),
    },
    handover_scenarios.the_source_loses_its_data: {
        "takes slots back without their keys": (handover, "has_nothing_to_restore", answers(False)),
        "never serves the last copy": (handover, "is_last_copy", answers(False)),
    },
    handover_scenarios.the_targets_replica_lags: {
        "claims before its replicas have the keys": (handover, "have_replicas_caught_up", answers(True)),
    },
    handover_scenarios.a_replica_misses_the_end: {
        "aborts a claim that it inherits": (election, "inherit_claims", nothing),
    },
    handover_scenarios.the_slot_moves_on: {
        "votes without naming the slots' owner": (rounds, "name_owners", nothing),
    },
    handover_scenarios.a_handover_in_a_minority: {
        "claims slots without a majority": (rounds, "needs_quorum", answers(False)),
    },
    handover_scenarios.a_bystander_restarts: {
        "does not save which slots were given up": omits(rb"unclaimed-\d+ "),
    },
    handover_scenarios.a_bystander_receives_only_the_epoch: {
        "extends a new epoch to slots that were given up": (State, "record_given_up", nothing),
    },
    handover_scenarios.a_demoted_source_has_an_old_record: {
        "requests votes with an old handover record": (election, "has_unchecked_handovers", answers(False)),
    },
    succession_scenarios.the_successor_restarts: {
        "does not save who was replaced": omits(rb"replaced-\w+ "),
        "does not outrank a replaced primary": (succession, "defend", nothing),
    },
    succession_scenarios.the_successor_is_down: {
        "serves although it was replaced": (succession, "on_refusal", nothing),
    },
    succession_scenarios.a_stale_replica_requests_votes: {
        "votes for a replica of a replaced primary": (succession, "candidate_epoch", plain_epoch),
    },
    succession_scenarios.the_old_primary_is_elected_again: {
        "never forgets that a node was replaced": (succession, "forget_replaced", nothing),
    },
}
MOVING: Final[dict[str, list[Patch]]] = {  # checked by interrupted atomic migrations
    "keeps the keys of slots that it has lost": [
        (cluster_simulator.SimulatedBackend, "delete_keys", nothing)
    ],
    "takes slots before its replicas have the keys": [(slot_jobs, "REPLICAS_MS", lambda original: 0)],
    "takes slots before the source stands still": [(SlotJobs, "on_source_subcommand", takes_early)],
}
MUTANTS: Final[dict[str, list[Patch]]] = {
    "votes twice in an epoch": [(voting, "refusal_of", votes_again)],
    "sends the vote before it is saved": [(voting, "on_request", unsaved_vote)],
    "sends an epoch before it is saved": [(Core, "holds_messages", answers(False))],
    "votes for replicas of primaries that are well": [
        (voting, "refusal_of", forced),
        (election, "may_request_votes", requests_votes_too_early),
    ],
    "needs one vote": [(failure, "majority", one_vote_is_enough)],
    "counts any vote": [(election, "on_vote", counts_old_votes)],
    "counts all primaries for the majority": [(Node, "votes", all_primaries_count)],
    "votes for itself and for another": [(election, "ask_for_votes", keeps_no_own_vote)],
    "needs no majority of the voters": [(quorum, "is_majority", answers(True))],
    "counts voters beside a primary that counts none": [(quorum, "have_same_voter_list", answers(True))],
    "never resolves equal epochs": [(epochs, "resolve_collision", nothing)],
    "takes a new epoch of its own accord": [(epochs, "resolve_collision", larger_bumps_too)],
    "takes slots at equal epochs": [(ownership, "apply_claim", takes_equal_claims)],
    "does not answer old claims": [(ownership, "answer_old_claim", nothing)],
    "does not take over the current epoch": [(epochs, "observe", nothing)],
    "does not keep epochs": [(cluster_simulator, "file_text", forgets_epochs)],
    "wins with the old epoch": [(election, "replace_primary", keeps_the_old_epoch)],
    "gives nodes up alone": [(failure, "update_failure_flags", fails_alone)],
    "never suspects": [(failure, "watch", never_suspects)],
    "never gives up": [(failure, "update_failure_flags", nothing)],
    "never takes back": [(failure, "clear_failure", nothing)],
    "takes back at once": [(failure, "clear_failure", takes_back_at_once)],
    "believes reports for ever": [(failure, "report_ms", answers(1 << 50))],
    "counts every report twice": [(failure, "majority_suspects", counts_twice)],
    "believes strangers": [(Cluster, "on_heartbeat", trusts_unknown_nodes)],
    "believes PONGs from the future": [(gossip, "FUTURE_MS", lambda original: 1 << 50)],
    "sends the last replica to another shard": [(replica_migration, "migrate_if_needed", last_one_moves)],
    "takes a slot without a new epoch": [(epochs, "bump", answers(False))],
    "goes on in a minority": [(failure, "update_state", serves_in_minority)],
    "lets the least complete replica go first": [(election, "replicas_before_me", any_replica)],
    "does not pause writes for a manual failover": [
        (cluster_simulator.SimulatedBackend, "pause_writes", does_not_pause),
    ],
    "does not wait for the paused primary's data": [(manual_failover, "advance", starts_at_once)],
    "does not follow a primary that moved": [(membership, "move_to", stays_behind)],
    "does not learn addresses": [(membership, "move_to", nothing)],
    "forgets nodes for a moment only": [(membership, "is_forgotten", answers(False))],
    "does not believe gossip": [(gossip, "read_gossip", nothing)],
    "does not become a replica when its slots are gone": [(ownership, "follow_the_slots", nothing)],
    "does not read roles": [(roles, "read_role", nothing)],
    "answers although its replicas have more data": [
        (cluster_simulator.SimulatedBackend, "lacks_data", answers(False))
    ],
    "stands without data": [(cluster_simulator.SimulatedBackend, "data_age_ms", answers(0))],
    "does not save": [(cluster_simulator.SimulatedBackend, "save", nothing)],
    "takes writes as soon as it is back": [(failure, "must_wait", serves_at_once)],
    **MOVING,
    **{name: [patch] for patches in BY_SCENARIO.values() for name, patch in patches.items()},
}
SCENARIO_OF: Final[dict[str, Scenario]] = {
    "votes for replicas of primaries that are well": scenarios.a_minority_suspects_a_primary,
    "gives nodes up alone": scenarios.a_minority_suspects_a_primary,
    "counts every report twice": scenarios.a_minority_suspects_a_primary,
    "believes reports for ever": scenarios.an_old_report,
    "counts all primaries for the majority": scenarios.empty_primaries_end,
    "takes back at once": scenarios.a_crash_loop,
    "believes strangers": scenarios.a_new_node_reuses_an_address,
    "votes for itself and for another": scenarios.two_voters_request_votes,
    "votes twice in an epoch": scenarios.two_voters_request_votes,
    "sends the last replica to another shard": scenarios.a_shard_loses_its_replica,
    "counts any vote": scenarios.late_votes,
    "counts voters beside a primary that counts none": scenarios.different_voter_lists,
    "never resolves equal epochs": scenarios.two_takeovers,
    "takes slots at equal epochs": scenarios.two_takeovers,
    "takes a slot without a new epoch": scenarios.setslot_reaches_only_the_target,
    "never gives up": scenarios.a_replaced_primary_returns,
    "does not answer old claims": scenarios.a_replaced_primary_returns,
    "takes writes as soon as it is back": scenarios.a_replaced_primary_returns,
    "lets the least complete replica go first": scenarios.the_better_replica_is_slow,
    "does not pause writes for a manual failover": scenarios.a_failover_under_load,
    "does not wait for the paused primary's data": scenarios.a_failover_under_load,
    **{name: scenario for scenario, patches in BY_SCENARIO.items() for name in patches},
}


def run_of(name: str, seed: int) -> Run:
    """The scenario or the random simulation that checks a mutant."""
    if name in SCENARIO_OF:
        return ScenarioRun(SCENARIO_OF[name], seed)
    return AtomicRun(seed) if name in MOVING else Run(seed)


def violations_of(name: str, seed: int) -> list[str]:
    """The rules that a mutant breaks with a seed, if the correct node breaks none with it."""
    with patched(MUTANTS[name]):
        broken = [text for text in run_of(name, seed).violations if not text.startswith("survival:")]
    return broken if broken and not run_of(name, seed).violations else []


def detect(name: str, seeds: range) -> Detection:
    """Run seeds until one breaks a rule."""
    tried = seeds[:SCENARIO_SEEDS] if name in SCENARIO_OF else seeds
    return simulation.detect(name, tried, lambda seed: violations_of(name, seed))


def check_scenario(scenario: Scenario) -> list[str]:
    """The rules that the correct node breaks in a scenario."""
    runs = (ScenarioRun(scenario, seed) for seed in range(SCENARIO_SEEDS))
    return [f"{run.title()}: {run.violations[0]}" for run in runs if run.violations]


def print_verdicts(detections: Iterable[Detection]) -> bool:
    """Print the table; return whether all mutants were detected."""
    print(f"\n{'detected by':<34}{'mutant':<52}{'seed':>6}  rule that detects it")
    by_simulation = by_scenario = missed = 0
    for detection in detections:
        scenario = SCENARIO_OF.get(detection.name)
        detected_by = f"scenario {scenario.__name__}" if scenario else "random simulation"
        print(f"{detected_by:<34}{detection.line()}", flush=True)
        if detection.seed < 0:
            missed += 1
        elif scenario:
            by_scenario += 1
        else:
            by_simulation += 1
    print(f"{by_simulation} detected by random simulations, {by_scenario} by scenarios, {missed} not at all")
    return missed == 0


def main() -> int:
    arguments = argparse.ArgumentParser(description="Run the mutants until they are detected.")
    arguments.add_argument("--mutant", "--variant", choices=list(MUTANTS), action="append", help="these only")
    arguments.add_argument("--seeds", type=int, default=LIMIT)
    arguments.add_argument("--seed", type=int, help="tell what happens with the first mutant with this seed")
    arguments.add_argument("--parallel", type=int, default=os.cpu_count() or 1)
    options = arguments.parse_args()
    names = options.mutant or list(MUTANTS)
    if options.seed is not None:
        with patched(MUTANTS[names[0]]):
            return print_trace(run_of(names[0], options.seed))
    played = [
        scenario for scenario in SCENARIOS if not options.mutant or scenario in map(SCENARIO_OF.get, names)
    ]
    with ProcessPoolExecutor(options.parallel) as pool:
        failed = [problems[0] for problems in pool.map(check_scenario, played) if problems]
        for problem in failed:
            print("BROKEN", problem)
        print(f"the sound node passes {len(played) - len(failed)} of {len(played)} scenarios")
        all_found = print_verdicts(pool.map(detect, names, [range(options.seeds)] * len(names)))
    return 0 if all_found and not failed else 1


if __name__ == "__main__":
    sys.exit(main())
