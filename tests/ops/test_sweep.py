"""A sample of the tools' sweep. `make campaign NAME=sim-tools` runs all of it."""

import random

import pytest

from gossamer.cli.subcommand import Writes
from gossamer.cli.tools import all_subcommands
from sim.tools.branches import CAN_BRANCH, play_branches
from sim.tools.histories import check, play, scenarios, single_faults, two_faults, without_faults

WITHOUT_SCENARIO = {
    "cli": "sends only what the user types",
    "stat": "its actions run other subcommands, or send one request that the user has chosen",
    "browse": "a web server; each edit is one transaction",
    "cluster up": "starts processes, and then runs `cluster create`",
    "cluster down": "stops processes",
}


def test_every_subcommand_that_changes_a_server_has_a_scenario():
    changing = {name for name, each in all_subcommands().items() if Writes.SERVERS in each.writes}
    covered = {name for each in scenarios().values() for name in each.subcommands}
    assert changing - covered == set(WITHOUT_SCENARIO)


@pytest.mark.slow
@pytest.mark.parametrize("name", scenarios())
def test_a_scenario_survives_a_sample_of_its_faults(name, all_cases):
    commands = without_faults(name).commands
    for subcommand in scenarios()[name].subcommands:
        assert any(command.startswith(f"{subcommand} ") for command in commands)
    for case in random.sample(single_faults(name), 5 if all_cases else 1):
        check(name, *case.faults)


@pytest.mark.slow
@pytest.mark.sample(6)
@pytest.mark.parametrize("name", scenarios())
def test_a_seeded_history_with_two_faults_replays_exactly(name):
    case = two_faults(name, 1)
    first, second = play(case), play(case)
    assert not first.violations, f"{first.transcript}\n{case}"
    assert (first.digest, first.steps) == (second.digest, second.steps)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.sample(2)
@pytest.mark.skipif(not CAN_BRANCH, reason="needs Linux")
@pytest.mark.parametrize("name", scenarios())
def test_a_forked_history_is_the_same_as_its_replay(name):
    for forked in play_branches(random.sample(single_faults(name), 2)):
        replayed = play(forked.case)
        assert (forked.digest, forked.violations) == (replayed.digest, replayed.violations), forked.case


@pytest.mark.slow
@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("name", "fault", "way", "step"),
    [
        ("del-node-quorum", "crash:a0@a1 CLUSTER RESET#1", 1, "Finish the removal"),
        ("del-node-quorum", "kill:a0@a0 CLUSTER FORGET#1", 2, "continue with the survivors"),
        (
            "rebalance-drain",
            "kill:a0@a0 logs Slot handover finished as released#1",
            2,
            "its replicas another primary",
        ),
        ("reshard-keys", "kill-tool@a0 MIGRATE#2", 1, "close the slots"),
        ("reshard-keys", "crash:a0@b0 BGSAVE#1", 1, "has lost keys"),
        ("rebalance-grow-keys", "kill:c0@a0 CLUSTER SETSLOT MIGRATING#1", 2, "end the move"),
        ("add-replica", "destroy:a0@n0 CLUSTER MEET#1", 1, "forget it"),
        ("quorum-add", "crash:g0@g0 after CONFIG SET group-members#1", 1, "Finish adding"),
        ("follow-hold", "lose-reply@s0 CLIENT PAUSE#1", 1, "Leave the pause"),
    ],
)
def test_the_doctor_repairs_what_an_interrupted_task_has_left(name, fault, way, step):
    assert step in check(name, fault, way=way).transcript


@pytest.mark.slow
def test_the_nodes_of_a_drained_shard_are_no_sign_of_lost_keys():
    assert "came-back-empty" not in check("join-in", "freeze-tool@a1 CLUSTER REPLICATE#1", way=1).transcript


@pytest.mark.slow
def test_a_failover_reports_a_restart_that_has_ended_its_pause():
    result = check("failover-sentinel", "restart:s0@sw0 SENTINEL FAILOVER#1")
    assert "has restarted during the failover" in result.transcript


@pytest.mark.slow
def test_a_replica_that_a_failover_has_left_behind_is_not_promoted_too():
    commands = check("doctor-dead-primary", "crash:s2@s2 REPLICAOF#1").commands
    assert sum(each.startswith("failover ") for each in commands) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "fault"),
    [
        ("reshard-keys", "isolate:b0@b0 CLUSTER SETSLOT IMPORTING#1"),
        ("reshard-keys", "isolate:b0@a0 CLUSTER SETSLOT NODE#1"),
        ("reshard-no-replicas", "restart:b0@a0 MIGRATE#1"),
        ("rebalance-drain", "crash:c0@c0 logs Slot handover claimed confirmed#1"),
        ("join-in", "kill:b0@b0 logs Slot migration state transition receiving snapshot#1"),
        ("fix-open", "isolate:b0@a0 MIGRATE#1"),
        ("fix-open", "failover:a0@c0 CLUSTER SETSLOT NODE#1"),
        ("failover", "restart:s2@s0 CONFIG REWRITE#1"),
        ("failover-force", "restart:s2@s2 CONFIG REWRITE#1"),
        ("failover-sentinel", "restart:s0@s2 CONFIG SET replica-priority#1"),
        ("failover-sentinel", "restart:s2@s2 CONFIG REWRITE#1"),
        ("follow-into-cluster", "restart:ta0@ta0 DEL marker#1"),
        ("config-durability", "restart:s0@s0 CONFIG REWRITE#1"),
        ("move", "crash:a0@a1 CLUSTER MEET#1"),
        ("doctor-empty-primary", "crash:s0@s1 CONFIG SET masterauth#1"),
        ("create", "crash:a0@b0 CLUSTER MEET#1"),
        ("reshard-valkey", "restart:a0@b0 CLUSTER SETSLOT NODE#1"),
    ],
)
def test_a_fault_that_once_broke_a_rule_breaks_none(name, fault):
    check(name, fault)


@pytest.mark.slow
def test_a_primary_that_restarts_while_its_replica_is_cut_off_may_serve_its_snapshot():
    check("add-replica", "isolate:a1@n0 CLUSTER MEET#1", "crash:a0@iteration#5", seed=129)


@pytest.mark.slow
def test_a_new_primary_that_restarts_and_is_cut_off_still_yields_to_its_replica():
    faults = "crash:a1@a1 logs Replica asks for synchronization#1", "isolate:a1@iteration#2"
    check("doctor-no-cluster-majority", *faults, seed=576)


@pytest.mark.slow
def test_a_move_stops_waiting_for_replicas_once_its_target_has_restarted():
    faults = "lag:c0@c0 CLUSTER SETSLOT NODE#1", "crash:c0@iteration#527"
    assert "has restarted meanwhile" in check("rebalance-drain-keys", *faults, seed=4412).transcript


@pytest.mark.slow
def test_a_move_blames_a_loss_on_the_restart_of_the_successor_that_had_received_the_keys():
    faults = "kill:c0@a0 CLUSTER SETSLOT MIGRATING#1", "kill:c1@request#6"
    assert "has restarted during the move" in check("rebalance-drain-keys", *faults, seed=1412).transcript
