"""Histories that once broke a rule of the tools' sweep.

`check` fails unless every fault is reached. Each test also asserts the outcome, so that it cannot pass because the
faults have come at a harmless moment. `MUTANTS` in the scenarios' modules show that the fixes are needed.
"""

import re

import pytest

from sim.tools.histories import check

pytestmark = pytest.mark.slow


def statuses(result, command="cluster reshard"):
    return [int(status) for status in re.findall(rf"\[{command}.*: status (\d+)\]", result.transcript)]


def test_of_three_dead_servers_the_doctor_starts_the_promoted_one_and_makes_the_others_follow_it():
    result = check("doctor-dead-primary", "kill:s2@s2 after REPLICAOF#1", "kill:s1@iteration#1")
    assert re.findall(r"!! (\w+) returns", result.transcript) == ["s1", "s0", "s2"]
    assert "start 127.0.0.1:7000 as a replica of 127.0.0.1:7001" in result.transcript


def test_sentinels_that_restart_during_a_forced_failover_find_no_outdated_replica():
    faults = "crash:s1@s1 CONFIG SET replica-priority#1", "kill:sw0@s2 REPLICAOF#1"
    transcript = check("doctor-no-sentinel-quorum", *faults).transcript
    assert transcript.index("> s1 REPLICAOF#1") < transcript.index("!! sw0 returns")


def test_sentinels_that_have_all_restarted_may_repeat_a_failover():
    result = check("doctor-no-sentinel-quorum", "kill:sw0@sw0 logs slave reconf sent slave mymaster#1")
    assert "Start 127.0.0.1:7000 as a replica of 127.0.0.1:7002" in result.transcript


def test_a_move_waits_for_its_dead_source_although_it_would_not_save_it():
    result = check(
        "reshard-batches", "restart:b0@a0 CLUSTER SETSLOT MIGRATING#2", "kill:a0@a0 CLUSTER SETSLOT NODE#2"
    )
    while_dead, afterwards = result.transcript.split("!! a0 returns")
    assert "Node 127.0.0.1:7000 does not answer" in while_dead and "status 0" not in while_dead
    assert (
        "old copies at 127.0.0.1:7000 are deleted" in afterwards and "The source is not saved" in afterwards
    )


def test_old_copies_do_not_return_to_a_target_that_has_saved_the_keys_at_its_shutdown():
    result = check("reshard-batches", "kill:a0@a0 after CLUSTER SETSLOT NODE#2", "restart:b0@b0 BGSAVE#1")
    assert "old copies at 127.0.0.1:7000 are deleted" in result.transcript
    assert "may be missing or outdated" not in result.transcript


@pytest.mark.parametrize("way", [0, 1], ids=["reshard", "fix"])
def test_old_copies_that_return_to_a_crashed_target_are_blamed_on_the_restart_of_the_source(way):
    faults = "crash:a0@a0 after CLUSTER SETSLOT NODE#1", "crash:b0@c0 CLUSTER SETSLOT NODE#1"
    transcript = check("reshard-no-replicas", *faults, way=way).transcript
    assert "[ERR] 127.0.0.1:7000 has restarted from a snapshot" in transcript and "hidden" not in transcript


def test_a_restart_of_the_source_is_not_reported_for_slots_that_were_opened_after_it():
    faults = "crash:a0@b0 CLUSTER SETSLOT IMPORTING#1", "lose-reply@a0 CLUSTER SETSLOT MIGRATING#1"
    transcript = check("join-no-replicas", *faults).transcript
    assert transcript.count("Resuming the run") == 2 and "restarted from a snapshot" not in transcript


def test_an_election_after_the_claim_of_the_target_does_not_fail_the_move():
    result = check("reshard-keys", "isolate:a1@a0 MIGRATE#1", "kill:a0@b0 CLUSTER SETSLOT NODE#1", seed=1179)
    assert statuses(result) == [1, 0] and "> a1 BGSAVE#1" in result.transcript  # as the source's primary


def test_an_election_before_the_first_key_has_moved_does_not_fail_a_later_run():
    result = check(
        "rebalance-drain-keys", "failover:a0@c0 CLUSTER SETSLOT IMPORTING#1", "crash:a0@a1 MIGRATE#1"
    )
    assert statuses(result, "cluster rebalance") == [1, 1, 0]


def test_a_new_shard_regains_its_first_primary_although_the_successor_has_restarted_meanwhile():
    """That successor does not know that the primary runs Gossamer, and so does not report the failover to it."""
    result = check(
        "rebalance-grow-keys", "kill:c0@c0 after CLUSTER SETSLOT IMPORTING#1", "crash:c1@iteration#1"
    )
    assert re.search(r"Promoting 127.0.0.1:7005.*status 0\]\n.* !! c0 returns", result.transcript, re.DOTALL)


def test_a_move_resumes_once_its_stalled_source_no_longer_counts_as_failed():
    result = check("reshard-no-replicas", "isolate:b0@a0 MIGRATE#1", "crash:b0@iteration#139", seed=4464)
    assert "wait two node timeouts" in result.transcript


def test_a_move_reports_a_source_that_has_failed_back_without_the_last_migrate():
    faults = "isolate:b0@a0 CLUSTER SETSLOT MIGRATING#1", "failover:b0@iteration#14"
    assert (
        "[ERR] 127.0.0.1:7000 has replaced the source"
        in check("reshard-valkey", *faults, seed=210).transcript
    )


def test_fix_cannot_rule_out_a_crash_of_a_replica_that_has_restarted_before_its_promotion():
    result = check(
        "reshard-valkey", "freeze:a0@a0 after MIGRATE#1", "restart:a1@iteration#99", seed=10192, way=1
    )
    assert "UNDECIDABLE *** 127.0.0.1:7001 has restarted from a snapshot" in result.transcript


def test_a_move_cannot_rule_out_moved_keys_once_both_of_its_ends_have_restarted():
    result = check("reshard-valkey", "crash:a0@a0 CLUSTER SETSLOT MIGRATING#1", "restart:b0@request#1")
    assert "UNDECIDABLE *** 127.0.0.1:7003 has replaced the target" in result.transcript


def test_a_restore_refuses_a_server_that_takes_the_address_before_the_first_write():
    result = check("departure-single", "departure:t0@iteration#1")
    first_run = result.transcript.split("$ gossamer restore")[1]
    assert (
        "it is not part of the system that this command began with" in first_run and "  > " not in first_run
    )


def test_a_repeated_copy_into_a_restarted_target_does_not_blame_the_source():
    result = check(
        "departure-single-copy", "departure:t0@t0 after DEL#1", "kill-tool-after@request#2", seed=3976
    )
    assert 137 in statuses(result, "restore") and "has lost data" not in result.transcript
    assert "the target has restarted since the interrupted copy" in result.transcript


def test_the_agents_advice_repairs_a_replaced_primary_that_restarts_twice_from_its_old_snapshot():
    faults = "kill:a0@a0 after CLUSTER MIGRATESLOTS#1", "kill:a0@iteration#38"
    result = check("join-in", *faults, seed=307701241)
    assert "which nobody moves to it" in result.transcript and statuses(result, "cluster join")[-1] == 0


def test_the_agent_adds_the_node_that_it_has_left_out_once_dns_is_corrected():
    result = check("join-departure", "lose-reply@a0 CLUSTER MEET#1", "departure:a2@a0 after CLUSTER MEET#1")
    assert "it is not added while DNS also lists another cluster" in result.transcript
    assert statuses(result, "cluster join") == [0, 0]


def test_a_failover_that_the_shutdown_of_its_primary_interrupts_leaves_a_primary():
    check(
        "config-password",
        "restart:s0@s1 CONFIG SET requirepass#1",
        "failover:s0@s0 logs User requested shutdown#1",
    )


def test_an_eviction_after_the_start_of_the_reverse_copy_is_an_ordinary_deletion():
    check("standby-switchover", "fill:b0@b0 mark#2", "evict:b0@b0 stream#1")


def test_rejoin_works_with_an_active_site_that_has_crashed_before_a_switchover_opened_it():
    result = check("standby-switchover", "crash:b0@b0 after mark#1", "crash:a0@iteration#1")
    assert "refuses writes" in result.transcript and statuses(result, "standby rejoin") == [0]


def test_the_copy_cannot_rule_out_a_loss_after_a_failover_and_a_restart_of_the_successor():
    faults = "failover:bb0@bb0 increment#1", "restart-site:aa1@request#1"
    assert "has a new replication history" in check("standby-copying-replicas", *faults, seed=3571).transcript


def test_a_target_gives_up_its_import_as_soon_as_the_source_has_crashed():
    crash = "crash:a0@a0 logs Slot migration state transition connecting snapshotting#1"
    result = check("reshard", crash, "isolate:a1@iteration#2", seed=307700494)
    assert "waiting-for-paused" not in result.transcript and statuses(result, "cluster reshard") == [1, 0]


def test_a_switchover_copies_again_after_two_failovers_between_its_connections():
    faults = "failover:a0@a0 protect#1", "failover:a2@iteration#442"
    result = check("standby-sentinel-group", *faults, seed=307700586)
    assert "has sent a new snapshot" in result.transcript and statuses(result, "standby switchover") == [0]


def test_an_election_that_a_drained_source_wins_in_the_target_shard_undoes_no_write():
    faults = "kill:a1@a0 CLUSTER SETSLOT NODE#1", "isolate:c0@iteration#654"
    result = check("rebalance-drain-keys", *faults, seed=307700807)
    assert "has replaced the target" in result.transcript and "held an election" not in result.transcript


@pytest.mark.parametrize(
    ("second", "seed"), [("crash:a0@iteration#638", 307701643), ("isolate:a0@iteration#162", 307800291)]
)
def test_a_target_claims_no_slot_from_a_source_that_was_replaced_while_the_tool_waited(second, seed):
    result = check("rebalance-drain-keys", "freeze:c1@c0 CLUSTER SETSLOT IMPORTING#1", second, seed=seed)
    assert "has failed over meanwhile" in result.transcript and "ADMITTED lost" not in result.transcript


@pytest.mark.parametrize("kind", ["crash", "isolate"])
def test_a_late_claim_is_reported_although_it_has_drained_the_successor_of_the_source(kind):
    result = check("rebalance-drain-keys", "freeze-tool@c0 CLUSTER SETSLOT NODE#1", f"{kind}:a0@iteration#20")
    assert "has held an election" in result.transcript and "ADMITTED lost" in result.transcript


def test_the_doctor_restarts_a_survivor_before_it_forces_a_quorum_and_names_the_loss_otherwise():
    restarted, given_up = (check("quorum-force", "kill:g4@g4 REPLCONF QUORUM#1", way=way) for way in (1, 2))
    assert "$ gossamer quorum force 127.0.0.1:7003 " not in restarted.transcript
    assert "$ gossamer quorum force 127.0.0.1:7003 " in given_up.transcript
    assert "loses the acknowledged writes that only the missing members have" in given_up.transcript


@pytest.mark.parametrize(
    ("name", "first", "second", "seed"),
    [
        ("call", "crash:a0@a0 CONFIG REWRITE#1", "isolate:a0@iteration#16", 120),
        ("departure-single-copy", "departure:t0@t0 after SET#2", "kill-tool-after@t0 DEL#2", 100),
        (
            "departure-single-copy",
            "kill-tool-after@s0 CLIENT PAUSE#1",
            "departure:t0@iteration#283",
            307800404,
        ),
        ("doctor-no-sentinel-quorum", "isolate:s2@s1 CONFIG REWRITE#1", "freeze:s1@iteration#34", 279),
        ("failover-force", "lag:s2@s1 CONFIG REWRITE#1", "restart:s2@iteration#1", 4966),
        (
            "rebalance-grow-keys",
            "isolate:a0@a0 CLUSTER SETSLOT MIGRATING#1",
            "failover:c0@iteration#181",
            360,
        ),
        ("join-departure", "lose-reply@a1 CLUSTER MEET#1", "departure:a2@request#2", 307901356),
        ("standby-copying-replicas", "failover:aa1@bb0 checkpoint#1", "failover:aa0@request#10", 307801747),
        ("standby-outages", "forget:b0@b0 later-silent#1", "flush:b0@iteration#8", 447),
        ("standby-run", "fill:b0@b0 mark#1", "freeze:a0@iteration#769", 674),
        ("standby-run", "kill-tool@b0 mark#1", "crash:b0@b0 protect#1", 1358),
    ],
)
def test_a_history_that_the_simulator_once_misjudged_breaks_no_rule(name, first, second, seed):
    check(name, first, second, seed=seed)


def test_a_standby_keeps_the_writes_after_its_checkpoint_that_its_source_has_lost_in_a_restart():
    result = check("standby-clusters", "flush:ba0@ba0 standby#1", "crash:aa0@iteration#114", seed=307900769)
    assert "it restarted without the last" in result.transcript
    assert statuses(result, "standby switchover")[0] == 1


def test_a_resumed_failover_attaches_a_replica_although_both_it_and_the_new_primary_have_restarted():
    result = check("failover-marked", "restart:s2@s2 REPLICAOF#1", "restart:s1@request#1", seed=307901031)
    assert "127.0.0.1:7002 follows it" in result.transcript


def test_a_clean_restart_of_a_target_does_not_hide_the_keys_that_its_earlier_crash_has_lost():
    faults = "kill:b0@b0 CLUSTER SETSLOT NODE#1", "restart:b0@request#1"
    result = check("reshard-no-replicas", *faults, seed=307901592)
    assert "[ERR] 127.0.0.1:7001 has restarted during the move" in result.transcript


def test_a_target_that_crashes_just_after_its_last_check_gets_a_warning():
    faults = "isolate:b0@a0 CLUSTER SETSLOT MIGRATING#1", "crash:b0@iteration#14"
    result = check("join-no-replicas", *faults, seed=307901046)
    assert "UNDECIDABLE" in result.transcript and statuses(result, "cluster join") == [0]


def test_a_forced_failover_ends_although_its_successor_crashes_twice():
    result = check("failover-force", "crash:s2@s2 CONFIG REWRITE#1", "crash:s2@request#7", seed=307901182)
    assert statuses(result, "failover")[-1] == 0


def test_the_target_keeps_its_keys_if_the_source_of_an_import_crashes_afterwards():
    result = check("import", "lag:s1@a0 BGSAVE#1", "kill:s0@iteration#557", seed=307900788)
    assert statuses(result, "cluster import") == [0]


def test_a_forced_failover_is_repeated_if_no_replica_has_answered_at_first():
    faults = "kill:s2@s2 logs Connecting to MASTER#1", "crash:s1@iteration#1"
    assert statuses(check("failover-marked", *faults, seed=308000363), "failover")[-1] == 0


def test_a_node_is_removed_although_its_primary_restarts_while_the_other_replica_is_cut_off():
    result = check("del-node", "crash:a0@a0 after CLUSTER FORGET#1", "isolate:a2@request#2", seed=308000523)
    assert statuses(result, "cluster del-node") == [1, 0]


def test_a_promoted_target_that_loads_a_snapshot_from_before_its_promotion_fails_the_job():
    result = check("fix-dead", "cut-tool@b1 BGSAVE#1", "crash:b1@iteration#28", seed=308001465)
    assert "[ERR] 127.0.0.1:7003 has restarted during the move" in result.transcript


def test_the_old_snapshot_of_a_source_is_recognized_once_the_target_is_back():
    faults = "kill:b0@b0 CLUSTER SETSLOT IMPORTING#2", "crash:a0@iteration#208"
    result = check("reshard-batches", *faults, seed=308001837)
    assert "[ERR] 127.0.0.1:7000 has restarted from a snapshot" in result.transcript


def test_a_switchover_succeeds_after_an_election_and_a_failover_of_the_active_site():
    faults = "isolate:a2@a2 close#1", "failover:a2@request#1"
    assert statuses(check("standby-sentinel-group", *faults, seed=308001014), "standby switchover") == [1, 0]


def test_the_doctor_completes_a_fix_that_was_killed_while_it_gave_up_an_absent_primary():
    faults = "kill:b0@a1 CLUSTER FAILOVER#1", "kill-tool@request#3"
    result = check("doctor-no-cluster-majority", *faults, seed=308000768, way=2)
    assert statuses(result, "cluster fix") == [137, 0]


def test_a_move_fails_with_a_restore_if_a_replica_that_never_followed_its_target_replaces_it():
    faults = "isolate:c0@a0 CLUSTER MIGRATESLOTS#1", "kill:c1@request#2"
    result = check("rebalance-drain", *faults, seed=307701642)
    assert "[ERR] 127.0.0.1:7004 has replaced the target" in result.transcript
    assert "gossamer rdb split source.rdb" in result.transcript


def test_the_keys_of_an_aborted_import_are_reported_as_outdated_if_their_node_replaces_the_target():
    faults = "freeze:c0@a0 CLUSTER MIGRATESLOTS#1", "crash:c1@request#2"
    assert "ADMITTED stale" in check("rebalance-drain", *faults, seed=198400342).transcript


def test_the_doctor_ends_the_loop_that_follows_an_unsaved_failover_and_a_crash_during_config_set():
    faults = "failover:s0@s1 CONFIG REWRITE#1", "kill:s1@iteration#80"
    assert statuses(check("config-set", *faults, seed=198401120), "failover") == [0]


def test_a_live_copy_that_is_killed_at_its_start_and_at_its_end_can_be_repeated():
    result = check("departure-copy", "kill-tool@a0 SET#2", "kill-tool-after@request#9", seed=198401214)
    assert statuses(result, "restore") == [137, 1, 137, 1, 0]


def test_fix_takes_the_handover_at_a_targets_shutdown_for_planned_although_another_node_has_failed():
    faults = "isolate:a1@a0 CLUSTER SETSLOT MIGRATING#1", "restart:b0@iteration#23"
    assert statuses(check("fix-open", *faults, seed=198500436), "cluster fix") == [1, 0]


def test_the_full_sync_of_a_drained_source_is_no_evidence_that_its_target_has_crashed():
    faults = "restart:c0@a0 CLUSTER SETSLOT NODE#1", "crash:c1@request#1"
    assert statuses(check("rebalance-drain-keys", *faults, seed=198501803), "cluster rebalance") == [1, 0]


def test_a_move_resumes_with_a_new_node_that_has_met_only_a_primary_that_is_gone():
    result = check("move", "lose-reply@n0 CLUSTER MEET#1", "destroy:a0@request#2", seed=198501474)
    assert "is not empty" not in result.transcript and statuses(result, "cluster move")[-1] == 0


def test_a_live_copy_is_repeated_after_its_target_has_failed_over_and_the_new_primary_has_died():
    result = check("follow", "failover:t0@t0 SET#1", "kill:t1@request#2", seed=198500537)
    assert statuses(result, "restore") == [1, 1, 0]


def test_sentinels_that_the_doctor_points_to_another_primary_get_its_password():
    faults = "isolate:s2@sw0 SENTINEL FAILOVER#1", "kill:sw0@request#2"
    assert " auth-pass " in check("doctor-no-sentinel-quorum", *faults, seed=198500423).transcript


def test_a_standby_with_an_old_snapshot_is_promoted_after_the_active_site_has_lost_its_role_and_its_keys():
    result = check(
        "standby-outages", "forget:a0@b0 later-silent#1", "go-back:b0@iteration#953", seed=198501047
    )
    assert statuses(result, "standby promote") == statuses(result, "standby rejoin") == [0]


def test_a_copy_into_a_cluster_that_is_killed_at_its_end_and_at_its_next_start_can_be_repeated():
    faults = "kill-tool-after@ta0 DEL marker#1", "kill-tool-after@request#3"
    assert statuses(check("follow-into-cluster", *faults, seed=198700116), "restore") == [137, 1, 137, 1, 0]


def test_a_repeated_switchover_opens_a_group_that_has_failed_over_while_it_was_closed():
    faults = "crash:a0@a0 after protect#1", "isolate:a0@request#1"
    assert "switchover was undone" in check("standby-sentinel-group", *faults, seed=198700094).transcript


def test_a_failover_has_succeeded_although_its_new_primary_freezes_just_afterwards():
    result = check("failover", "lag:s0@s1 CONFIG REWRITE#1", "freeze:s2@iteration#9", seed=198700277)
    assert statuses(result, "failover") == [0]


def test_a_replica_that_has_missed_two_failovers_gets_the_writes_through_its_former_primary():
    faults = "crash:s2@s2 logs Failover request received this server is#1", "kill:s1@iteration#59"
    assert statuses(check("failover", *faults, seed=198600641), "failover") == [1, 1, 0, 0]


def test_a_successor_that_has_crashed_yields_to_the_replaced_primary_that_returns_with_more_data():
    faults = "freeze:a0@a0 CLUSTER SETSLOT MIGRATING#1", "crash:a1@iteration#898"
    transcript = check("rebalance-drain-keys", *faults, seed=198700239).transcript
    assert "> a0 CLUSTER SETSLOT NODE" in transcript and "ADMITTED" not in transcript
