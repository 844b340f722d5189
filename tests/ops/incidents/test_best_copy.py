"""Following a plan loses no key, and neither does following the remedy of one finding alone.

The servers have the default persistence, and the primary's last snapshot has only one key.
"""

import json
import re

import pytest

from gossamer.ops.diagnosis.finding import SAVE_FIRST
from gossamer.ops.diagnosis.plan import plans_of
from gossamer.ops.sampling.cluster_views import ClusterView
from gossamer.ops.sampling.samples import REPLICA, SENTINEL
from gossamer.ops.screens.readings import Readings
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import DOWN_AFTER_MS, NAME, SentinelGroup, stays_down
from support.timeouts import PATIENT_MS
from support.tools.data_path import at, do
from support.tools.incidents import examination, in_step
from support.tools.made_samples import down, node, sample
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator, with_last_alternatives
from support.tools.system_incidents import GOSSAMER, QUICK, REDIS, VALKEY, mainly_on, replicated

KEYS = 500


def fill(primary, *replicas):
    wait_until(lambda: do(primary, "SET key 1", f"WAIT {len(replicas)} 100") == len(replicas))
    wait_until(lambda: primary.value("SAVE") == b"OK")
    writes = [f"SET {{key}}{number} 1" for number in range(KEYS - 1)]
    assert do(primary, *writes, f"WAIT {len(replicas)} 60000") == len(replicas)


def kill(primary, *replicas):
    primary.crash()
    for replica in replicas:
        replica.wait_for_info(master_link_status="down")


def plans_at_once(*arguments):
    with in_step(lambda: None):
        return examination(arguments)[2]


def condition_of(step):
    return (step["condition"] or {}).get("name")


def commands_of(plans):
    """Without those for a primary that has outlived the link to its replica."""
    steps = [step for plan in plans for step in plan["steps"] if step["command"]]
    return [
        step["command"] for step in steps if condition_of(step) not in ("newer-aof", "unreplicated-writes")
    ]


def wait_until_linked(*servers):
    def count():
        return sum(b"master_link_status:up" in each.call("INFO").raw for each in servers)

    wait_until(lambda: count() == len(servers) - 1)


def check_keys(*servers):
    wait_until_linked(*servers)
    wait_until(lambda: [each.call("DBSIZE").plain() for each in servers] == [KEYS] * len(servers))


def check_one_failover(plans, servers, sentinels=(), by_hand=None):
    [plan] = plans
    assert len(plan["causes"]) == 1 and [each.split()[1] for each in commands_of(plans)] == ["failover"], plan
    ProcessOperator([*servers, *sentinels], by_hand).follow(plans)
    check_keys(*servers)


@pytest.mark.processes
@mainly_on(REDIS)
def test_a_dead_primary_does_not_overwrite_its_best_replica(stack, product):
    primary, stale, best = replicated(stack, product, 2, ["--replica-serve-stale-data", "no"])
    stale.terminate()
    fill(primary, best)
    kill(primary, best)
    stale.start()
    plans = plans_at_once(at(primary), at(stale), at(best))
    with in_step(lambda: None):
        text = run_tool(["doctor", at(stale), at(best)])[1]
    assert commands_of(plans)[0] in map(str.strip, text.splitlines()) and text.count("[down]") == 1, text
    assert re.search(rf"{at(best)} +replica, no link .* {KEYS} ", text), text
    check_one_failover(plans, [primary, best, stale])


@pytest.mark.processes
@mainly_on(VALKEY)
def test_a_dead_primary_of_a_cluster_without_a_majority_does_not_overwrite_its_replica(stack, product):
    primary, replica = stack.enter_context(ClusterOfProcesses([product], 1, 1, QUICK)).nodes
    fill(primary, replica)
    kill(primary, replica)
    wait_until(lambda: b"disconnected" in replica.value("CLUSTER", "NODES"))
    check_one_failover(plans_at_once(at(replica)), [primary, replica])


@pytest.mark.processes
@mainly_on(REDIS)
def test_a_replica_that_lost_its_link_earlier_does_not_replace_better_files(stack, product):
    primary, replica = replicated(stack, product)
    do(primary, "ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica")
    fill(primary)
    do(primary, "SAVE")
    kill(primary, replica)
    operator = ProcessOperator([primary, replica])
    operator.true_conditions.add("unreplicated-writes")
    operator.follow(plans_at_once(at(replica)))
    check_keys(primary, replica)


@pytest.mark.processes
@mainly_on(VALKEY)
@pytest.mark.parametrize("conditions", [(), ("unreplicated-writes",)])
def test_a_recent_snapshot_of_the_primary_never_replaces_the_later_writes_of_its_replica(
    stack, product, conditions
):
    primary, replica = replicated(stack, product)
    fill(primary, replica)
    do(primary, "SET key 2", "WAIT 1 60000")
    kill(primary, replica)
    operator = ProcessOperator([primary, replica])
    operator.true_conditions.update(conditions)
    plans = plans_at_once(at(replica))
    starts = [step for step in plans[0]["steps"] if (step["action"] or {}).get("name") == "start"]
    upstreams = {condition_of(step): step["action"]["replica_of"] for step in starts}
    assert upstreams == {"newer-aof": "", "promoted": at(replica)}
    operator.follow(plans)
    check_keys(primary, replica)
    assert primary.value("GET", "key") == b"2"


@pytest.mark.processes
@mainly_on(REDIS)
def test_a_primary_whose_aof_is_ahead_of_its_replica_keeps_its_changes_and_deletions(stack, product):
    primary, replica = replicated(stack, product, 1, ["--appendonly", "yes", "--appendfsync", "always"])
    fill(primary, replica)
    do(primary, "ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica")
    do(primary, "SET key 2", "DEL {key}0", "SET new 1")
    kill(primary, replica)
    operator = ProcessOperator([primary, replica])
    operator.true_conditions.add("newer-aof")
    operator.follow(plans_at_once(at(replica)))
    check_keys(primary, replica)
    assert replica.value("MGET", "key", "{key}0", "new") == [b"2", None, b"1"]


@pytest.mark.processes
@mainly_on(REDIS)
@pytest.mark.parametrize("has_written", [False, True])
def test_older_values_are_replaced_only_on_a_primary_without_writes_of_its_own(
    stack, product, has_written, monkeypatch, tmp_path
):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    login = ["--masteruser", "sync", "--masterauth", "old", "--user", "sync", "on", "+@all", ">old"]
    primary, replica = replicated(stack, product, 1, login)
    fill(primary, replica)
    do(primary, "SET key 2", "WAIT 1 60000")
    kill(primary, replica)
    primary.arguments[-1] = ">new"
    primary.start()
    if has_written:
        do(primary, "SET key 3")

    def has_repair():
        plans[:] = examination([at(primary), at(replica)])[2]
        return any("masterauth" in each for each in commands_of(plans))

    plans = []
    wait_until(has_repair)
    assert any("--replace" in each for each in commands_of(plans)) != has_written, plans
    ProcessOperator([primary, replica], values={"MASTERUSER_PASSWORD": "new"}).follow(
        with_last_alternatives(plans)
    )
    check_keys(primary, replica)
    assert replica.value("GET", "key") == (b"3" if has_written else b"2")


def watched(stack, product, sentinels, *options):
    group = SentinelGroup([product] * sentinels, [product] * 2, server_arguments=[*QUICK, *options])
    stack.enter_context(group).wait_ready()
    group.tolerate_pauses()
    fill(*group.servers)
    return *group.servers, *group.sentinels


def plans_once_down(sentinel, target=None):
    """The quorum keeps the Sentinel from a failover of its own, also on a busy machine."""
    options = f"quorum 2 down-after-milliseconds {DOWN_AFTER_MS} failover-timeout {PATIENT_MS}"
    do(sentinel, f"SENTINEL SET {NAME} {options}")
    sentinel.wait_until_primary_is_down()
    wait_until(lambda: all(map(stays_down, sentinel.states("SENTINEL", "SENTINELS", NAME))))

    def has_seen_the_replica():
        plans[:] = plans_at_once(target or f"sentinel://{at(sentinel)}/{NAME}")
        return target or "sentinel://" in commands_of(plans)[0]

    plans = []
    wait_until(has_seen_the_replica)
    do(sentinel, f"SENTINEL SET {NAME} down-after-milliseconds {PATIENT_MS}")
    wait_until(lambda: "s_down" not in sentinel.states("SENTINEL", "REPLICAS", NAME)[0]["flags"])
    return plans


def names(sentinel, server):
    return int(sentinel.value("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)[1]) == server.port


@pytest.mark.processes
@mainly_on(REDIS)
def test_sentinels_without_a_majority_or_a_candidate_get_a_new_primary(stack, product):
    """https://github.com/redis/redis/issues/7753 and https://github.com/redis/redis/issues/7825"""
    primary, replica, sentinel, gone = watched(stack, product, 2, "--replica-priority", "0")
    gone.crash()
    kill(primary, replica)
    check_one_failover(plans_once_down(sentinel), [primary, replica], [gone])
    wait_until(lambda: names(sentinel, replica) and names(gone, replica))
    assert replica.call("CONFIG", "GET", "replica-priority").plain()[1] == b"0"


@pytest.mark.processes
@mainly_on(VALKEY)
def test_a_sentinel_that_was_not_named_learns_of_the_promotion(stack, product):
    """Even though the replica denies the Sentinel's own promotion."""
    primary, replica, sentinel = watched(stack, product, 1)
    do(replica, "ACL SETUSER default -multi -slaveof")
    kill(primary, replica)
    check_one_failover(plans_once_down(sentinel, at(replica)), [primary, replica])
    assert names(sentinel, replica)


@pytest.mark.processes
@mainly_on(REDIS)
@pytest.mark.sample(1)
@pytest.mark.parametrize("has_disk", [False, True])
def test_a_repaired_login_does_not_empty_the_replica(stack, product, has_disk):
    login = ["--masteruser", "sync", "--masterauth", "old", "--user", "sync", "on", "+@all", ">old"]
    primary, replica = replicated(stack, product, 1, login)
    fill(primary, replica)
    kill(primary, replica)
    if not has_disk:
        (primary.directory / "dump.rdb").unlink()
    primary.arguments[-1] = ">new"
    primary.start()

    def has_finding():
        _, findings[:], plans[:] = examination([at(replica)] if has_disk else [at(primary), at(replica)])
        return any(each["kind"] == "masterauth" and each["since"] for each in findings)

    findings, plans = [], []
    wait_until(has_finding)
    assert [step["number"] for step in plans[0]["steps"] if step["command"].endswith(" SAVE")] == [1], plans
    ProcessOperator([primary, replica], values={"MASTERUSER_PASSWORD": "new"}).follow(plans)
    check_keys(primary, replica)
    assert all(each["remedy"].startswith((SAVE_FIRST, "Save the data")) for each in findings), findings


@pytest.mark.processes
@mainly_on(VALKEY)
def test_a_replica_that_awaits_an_older_snapshot_is_detached(stack, product):
    primary, replica = replicated(stack, product)
    fill(primary, replica)
    kill(primary, replica)
    primary.arguments += ["--repl-diskless-sync-delay", "600"]
    primary.start()
    primary.wait_for_info(connected_slaves=1)
    # A step with one of these conditions comes between the save and the return of the replica.
    ends_delay = dict.fromkeys(
        ("no-later-copy", "no-writes"), lambda: do(primary, "CONFIG SET repl-diskless-sync-delay 0")
    )
    ProcessOperator([primary, replica], ends_delay).follow(plans_at_once(at(primary)))
    check_keys(primary, replica)


@pytest.mark.processes
@mainly_on(GOSSAMER, GOSSAMER)
@pytest.mark.parametrize("guards_primary", ["yes", "no"])
def test_a_replica_that_its_guard_has_kept_is_not_overwritten(stack, product, guards_primary):
    primary, replica = replicated(stack, product, 1, ["--safe-start-guard", "yes", "--safe-start-delay", "0"])
    fill(primary, replica)
    kill(primary, replica)
    primary.arguments += ["--safe-start-guard", guards_primary]
    primary.start()
    wait_until(lambda: "master_sync_refused" in replica.info() or "outdated" in primary.info().values())
    ProcessOperator([primary, replica]).follow(plans_at_once(at(replica)))
    check_keys(primary, replica)


# -- on samples, as `stat` sees them --------------------------------------------------------------------------


def data(keys, history="a", offset=1000):
    return {"db0": f"keys={keys},expires=0", "master_replid": history * 40, "master_repl_offset": offset}


def orphan(address="b:1", **fields):
    return node(
        address, REPLICA, master_host="a", master_port=1, master_link_status="down", **data(KEYS) | fields
    )


def reading_of(*nodes, kind="replication"):
    readings = Readings()
    for second in range(3):
        made = sample(second, *nodes)
        made.systems[0].kind = kind
        reading = readings.add_sample(made)
    return reading


def remedies(*nodes, kind="replication"):
    return {alert.kind: alert.remedy() for alert in reading_of(*nodes, kind=kind).alerts}


def steps_of(*nodes, kind="replication"):
    [plan] = reading_of(*nodes, kind=kind).plans
    return [f"{step.heading} {step.command}".strip() for step in plan.steps]


@pytest.mark.parametrize(
    ("kind", "others"),
    [
        ("cut-off", [node(**data(KEYS - 1, "b"))]),
        ("cut-off", [node("c:1", **data(0, "b")), down(role=REPLICA)]),
        ("cut-off", []),
        ("min-replicas", [node(**data(0, "b"), min_slaves_good_slaves=0)]),
        ("loading", [node(**data(1, "b"), loading=1)]),
        ("guarded", [node(**data(1, "b"), safe_start_state="conflict")]),
        ("protected-mode", [down(problem="DENIED Redis is running in protected mode")]),
    ],
)
def test_any_repair_that_can_relink_a_better_copy_saves_it_first(kind, others):
    reading = reading_of(*others, orphan())
    alone = [alert for alert in reading.alerts if alert.kind == kind]
    assert alone[0].remedy().startswith((SAVE_FIRST, "Save the data of b:1"))
    for [plan] in (reading.plans, plans_of(reading.sample, alone)):  # as with --ignore
        assert [step.number for step in plan.steps if step.command.endswith("-h b -p 1 SAVE")] == [1]


@pytest.mark.parametrize(
    "nodes",
    [
        [node(**data(0, offset=2000)), orphan()],
        [node(**data(1, "b", 2000), master_replid2="a" * 40, second_repl_offset=1001), orphan()],
        [node(**data(KEYS, "b")), orphan(**data(0))],
        [node(**data(KEYS - 1, "b")), orphan(master_sync_in_progress=1)],
        [down(), orphan(quorum_state="follower", quorum_is_member=1)],
    ],
    ids=["flush", "failover", "new replica", "full sync", "quorum"],
)
def test_no_step_is_added_while_no_copy_is_in_danger(nodes):
    assert not re.search("SAVE|NO ONE|Promote", str(remedies(*nodes)))


@pytest.mark.parametrize(("has_aof", "unlinked_s", "warns"), [(0, 3, True), (1, 3, False), (0, -1, False)])
def test_a_primary_that_restarted_without_its_history_may_lack_writes(has_aof, unlinked_s, warns):
    primary = node(**data(KEYS, "b"), total_net_repl_input_bytes=0, aof_enabled=has_aof)
    replica = orphan(master_sync_in_progress=1, master_link_down_since_seconds=unlinked_s)
    assert ("NO ONE" in str(remedies(primary, replica))) == warns


def test_an_empty_replica_is_not_preferred_to_the_files_of_its_primary():
    *_, start, promote, keep, _, _ = steps_of(down(), orphan(**data(0)))
    assert start.endswith("Start a:1.") and promote.startswith("Or, ") and "loses all keys of a:1" in promote
    assert "If you have changed replicaof" in keep and "a restart undoes the change" in keep


def test_the_primary_with_the_keys_is_not_the_one_that_is_demoted():
    found = remedies(node(**data(0, "b"), connected_slaves=1), node("b:1", **data(KEYS)))
    assert "-h a -p 1 REPLICAOF b 1" in found["two-primaries"]


def test_a_sentinel_does_not_choose_between_unequal_replicas():
    primary = {"name": NAME, "ip": "a", "port": "1", "runid": "x", "flags": "s_down", "s-down-time": "60000"}
    view = json.dumps([primary, [{"ip": host, "port": "1", "flags": "slave"} for host in "bc"], []])
    nodes = down(), orphan(), orphan("c:1", **data(KEYS - 1, offset=900), slave_priority=1)
    found = remedies(*nodes, node("s:1", SENTINEL, 0, probe_sentinel_view=view), kind="sentinel")
    assert f"failover sentinel://s:1/{NAME} --force --to b:1" in found["failover-blocked"]


def test_sentinels_are_not_repaired_before_the_only_copy_is_saved():
    steps = steps_of(down(), orphan(**data(0)), down("s:1", SENTINEL, 0), kind="sentinel")
    assert steps[0].startswith("1. Copy the data directory of a:1") and steps[-1].endswith("Start s:1.")


def test_a_failing_synchronization_is_not_repaired_before_the_replica_is_saved():
    primary = node(**data(KEYS - 1, "b"), sync_full=9, client_output_buffer_limit_disconnections=9)
    assert remedies(primary, orphan(master_sync_in_progress=1))["sync-loop"].startswith("Save the data")


def test_a_primary_that_refuses_every_login_may_be_empty():
    nodes = down(problem="login refused: NOAUTH Authentication required."), orphan(master_sync_in_progress=1)
    assert remedies(*nodes)["login"].startswith("First save")


def test_of_equal_copies_one_is_saved_and_of_different_ones_each():
    replicas = orphan(), orphan("c:1", **data(KEYS, offset=900)), orphan("d:1", **data(KEYS, "d"))
    assert re.findall(r"-h (.) -p 1 SAVE", str(steps_of(node(**data(1, "b")), *replicas))) == ["b", "d"]


def test_the_steps_do_not_change_with_counts_and_ages():
    def steps(count):
        return steps_of(node(**data(count, "b", count)), orphan(master_link_down_since_seconds=count))

    assert steps(3) == steps(70) != []


def test_a_primary_that_its_replica_hears_is_neither_replaced_nor_started():
    replica = orphan()
    replica.fields["master_link_status"] = "up"
    assert not re.search("Start|Stop|failover", str(steps_of(down(), replica)))


def test_an_outdated_cluster_node_is_not_replaced_by_a_marked_replica():
    marked = orphan(cluster_enabled=1, cluster_view=ClusterView(refuses_failover=True).encoded())
    primary = node(**data(1, "b"), cluster_enabled=1, safe_start_state="outdated")
    [step] = steps_of(primary, marked, orphan("c:1", cluster_enabled=1), kind="cluster")
    assert step.endswith("gossamer failover c:1 --force --to c:1")


@pytest.mark.parametrize("shard", [1, 2])
def test_a_replica_that_claims_slots_with_an_old_epoch_is_saved(shard):
    primary = node(**data(1, "b"), cluster_enabled=1, safe_start_state="outdated")
    steps = steps_of(primary, node("b:1", shard=shard, **data(KEYS), cluster_enabled=1), kind="cluster")
    assert steps[0].endswith("-h b -p 1 SAVE") and not re.search("REPLICAOF|failover", str(steps))


def test_a_replica_that_was_never_linked_may_be_stale_or_misdirected():
    steps = steps_of(down(), orphan(master_link_down_since_seconds=-1))
    [promote] = [each for each in steps if "gossamer failover" in each]
    assert "at another address" in steps[0] and "from the primary's files" in promote


@pytest.mark.parametrize(("unlinked_s", "asks"), [(60, False), (600, True)])
def test_the_files_of_a_primary_are_restored_only_if_it_may_have_outlived_the_link(unlinked_s, asks):
    primary = {"name": NAME, "ip": "a", "port": "1", "runid": "x", "flags": "s_down", "s-down-time": "60000"}
    view = json.dumps(
        [primary | {"last-ok-ping-reply": "60000"}, [{"ip": "b", "port": "1", "flags": "slave"}], []]
    )
    nodes = down(), orphan(master_link_down_since_seconds=unlinked_s)
    steps = str(steps_of(*nodes, node("s:1", SENTINEL, 0, probe_sentinel_view=view), kind="sentinel"))
    assert "gossamer failover" in steps and ("gossamer restore COPY" in steps) == asks


def test_the_foreign_keys_of_a_new_replica_are_restored_only_if_the_operator_misses_keys():
    steps = steps_of(node(**data(9000, "b"), total_net_repl_input_bytes=0), orphan())
    [restore] = [each for each in steps if "gossamer restore" in each]
    assert "If a:1 has lost keys" in restore
