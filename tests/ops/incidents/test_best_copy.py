"""Following a remedy loses no key, whichever finding and alternative the operator picks.

The servers have the default persistence, and the primary's last snapshot has only one key.
"""

import json
import re
import shlex
import shutil

import pytest

from gossamer.ops.diagnosis.doctor import KINDS
from gossamer.ops.monitor.readings import Readings
from gossamer.ops.monitor.samples import REPLICA, SENTINEL
from ops.monitor.made_samples import down, node, sample
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import DOWN_AFTER_MS, NAME, SentinelGroup, read_from, stays_down
from support.timeouts import PATIENT_MS
from support.tools.data_path import at, do
from support.tools.incidents import alternatives, diagnose, in_step, run_typed
from support.tools.system_incidents import QUICK, REDIS, VALKEY, mainly_on, replicated

DEFAULT_SAVES = ["--save", "3600 1 300 100 60 10000"]
KEYS = 500
STARTS = r"(?<!you )[Ss]tart (?:it|its primary|the primary|the missing primaries)\b( as a replica)?"
STEPS = re.compile(rf"`gossamer ([^`]+)`|{STARTS}|copy its RDB file|Once it is replaced|send SENTINEL RESET")
each_alternative = pytest.mark.parametrize("choice", [0, 1], ids=["first", "second"])


def fill(primary, *replicas):
    wait_until(lambda: do(primary, "SET key 1", f"WAIT {len(replicas)} 100") == len(replicas))
    wait_until(lambda: primary.value("SAVE") == b"OK")
    writes = [f"SET {{key}}{number} 1" for number in range(KEYS - 1)]
    assert do(primary, *writes, f"WAIT {len(replicas)} 60000") == len(replicas)


def kill(primary, *replicas):
    primary.crash()
    for replica in replicas:
        replica.wait_for_info(master_link_status="down")


def is_primary(server):
    return read_from(server, "ROLE").plain()[0] == b"master"


def findings_at_once(*arguments):
    with in_step(lambda: None):
        return diagnose(arguments)[1]


def remedy_of(findings, kind, server=None):
    return next(
        each["remedy"]
        for each in findings
        if each["kind"] == kind and (not server or at(server) in each["where"])
    )


def follow(text, primary, replica, tmp_path, sentinels=()):
    """Do the steps in their printed order, also those in prose. `replica` has the best copy."""
    values = {"FILE": str(tmp_path / "saved.rdb"), "PASSWORD": "new", ">PASSWORD": ">old"}
    for step in STEPS.finditer(text):
        if step[1]:
            status, output = run_typed([values.get(word, word) for word in shlex.split(step[1])])
            assert status == 0 or b"1 keys in conflict" in output, (step[0], output)
        elif "RDB" in step[0]:
            shutil.copy(replica.directory / "dump.rdb", values["FILE"])
        elif "replaced" in step[0]:
            wait_until(lambda: is_primary(replica))
        elif "RESET" in step[0]:
            for sentinel in sentinels:
                do(sentinel, f"SENTINEL RESET {NAME}")
        else:
            primary.arguments += ["--replicaof", "127.0.0.1", str(replica.port)] if step[2] else []
            primary.start()
            wait_until_linked(primary, replica)


def wait_until_linked(*servers):
    def count():
        return sum(b"master_link_status:up" in read_from(each, "INFO").raw for each in servers)

    wait_until(lambda: count() == len(servers) - 1)


def check_keys(*servers, saved_in=None):
    """All servers have all keys, or else the file has, if the operator chose the primary's files."""
    wait_until_linked(*servers)
    if saved_in:
        with ServerProcess(servers[0].kind, ["--dbfilename", "saved.rdb"], directory=saved_in) as opened:
            assert opened.value("DBSIZE") == KEYS
    else:
        assert [read_from(each, "DBSIZE").plain() for each in servers] == [KEYS] * len(servers)


def check_dead_primary(findings, kind, choice, tmp_path, primary, replica, *others):
    choices = alternatives(remedy_of(findings, kind, primary))
    follow(choices[choice], primary, replica, tmp_path)
    check_keys(primary, replica, *others, saved_in=tmp_path if choice else None)
    assert len(choices) == 2
    for each in findings:
        if each["kind"] in ("cut-off", "cluster-down", "no-quorum") or each["where"] == at(primary):
            for text in alternatives(each["remedy"]):
                assert not re.search(STARTS, re.split("Once it is replaced|copy its RDB file", text)[0]), each


@pytest.mark.processes
@mainly_on(REDIS)
@each_alternative
def test_a_dead_primary_does_not_overwrite_its_best_replica(stack, product, choice, tmp_path):
    primary, stale, best = replicated(stack, product, 2, [*DEFAULT_SAVES, "--replica-serve-stale-data", "no"])
    stale.terminate()
    fill(primary, best)
    kill(primary, best)
    stale.start()
    check_dead_primary(findings_at_once(at(stale), at(best)), "down", choice, tmp_path, primary, best, stale)


@pytest.mark.processes
@mainly_on(VALKEY)
@each_alternative
def test_a_dead_primary_of_a_cluster_does_not_overwrite_its_replica(stack, product, choice, tmp_path):
    primary, replica = stack.enter_context(
        ClusterOfProcesses([product], 1, 1, [*QUICK, *DEFAULT_SAVES])
    ).nodes
    fill(primary, replica)
    kill(primary, replica)
    wait_until(lambda: b"disconnected" in replica.value("CLUSTER", "NODES"))
    check_dead_primary(findings_at_once(at(replica)), "failover-blocked", choice, tmp_path, primary, replica)


def watched(stack, product, sentinels, *options):
    group = SentinelGroup(
        [product] * sentinels, [product] * 2, server_arguments=[*QUICK, *DEFAULT_SAVES, *options]
    )
    stack.enter_context(group).wait_ready()
    group.tolerate_pauses()
    fill(*group.servers)
    return *group.servers, *group.sentinels


def findings_once_down(sentinel):
    do(sentinel, f"SENTINEL SET {NAME} down-after-milliseconds {DOWN_AFTER_MS} failover-timeout {PATIENT_MS}")
    sentinel.wait_until_primary_is_down()
    wait_until(lambda: all(map(stays_down, sentinel.states("SENTINEL", "SENTINELS", NAME))))
    return findings_at_once(f"sentinel://{at(sentinel)}/{NAME}")


@pytest.mark.processes
@mainly_on(VALKEY)
@each_alternative
def test_a_primary_that_sentinels_cannot_replace_does_not_overwrite_its_replica(
    stack, product, choice, tmp_path
):
    primary, replica, sentinel = watched(stack, product, 1, "--replica-priority", "0")
    kill(primary, replica)
    findings = findings_once_down(sentinel)
    check_dead_primary(findings, "failover-blocked", choice, tmp_path, primary, replica)


@pytest.mark.processes
@mainly_on(REDIS)
def test_sentinels_without_a_primary_keep_their_replicas(stack, product, tmp_path):
    primary, replica, sentinel, gone = watched(stack, product, 2)
    gone.crash()
    kill(primary, replica)
    findings = findings_once_down(sentinel)
    if_gone = remedy_of(findings, "down", gone).partition("gone for good")[2]
    for text in (
        if_gone,
        remedy_of(findings, "no-quorum"),
        alternatives(remedy_of(findings, "down", primary))[0],
    ):
        follow(text, primary, replica, tmp_path, [sentinel])
    check_keys(primary, replica)


@pytest.mark.processes
@mainly_on(REDIS)
@pytest.mark.parametrize(("kind", "has_disk"), [("masterauth", False), ("denied-logins", True)])
def test_a_repaired_login_does_not_empty_the_replica(stack, product, kind, has_disk, tmp_path):
    login = ["--masteruser", "sync", "--masterauth", "old", "--user", "sync", "on", "+@all", ">old"]
    primary, replica = replicated(stack, product, 1, [*DEFAULT_SAVES, *login])
    fill(primary, replica)
    kill(primary, replica)
    if not has_disk:
        (primary.directory / "dump.rdb").unlink()
    primary.arguments[-1] = ">new"
    primary.start()

    def has_finding():
        findings[:] = diagnose([at(replica)] if has_disk else [at(primary), at(replica)])[1]
        return any(each["kind"] == kind and each["since"] for each in findings)

    findings = []
    wait_until(has_finding)
    follow(remedy_of(findings, kind), primary, replica, tmp_path)
    check_keys(primary, replica)
    assert remedy_of(findings, "users-differ").startswith("First save")


@pytest.mark.processes
@mainly_on(VALKEY)
def test_a_replica_that_awaits_an_empty_snapshot_is_detached(stack, product, tmp_path):
    primary, replica = replicated(stack, product, 1, DEFAULT_SAVES)
    fill(primary, replica)
    kill(primary, replica)
    primary.arguments += ["--repl-diskless-sync-delay", "600"]
    primary.start()
    primary.wait_for_info(connected_slaves=1)
    follow(alternatives(remedy_of(findings_at_once(at(primary)), "cut-off"))[0], primary, replica, tmp_path)
    assert is_primary(replica) and replica.value("DBSIZE") == KEYS


# -- on samples, as `stat` sees them --------------------------------------------------------------------------


def data(keys, history="a", offset=1000):
    return {"db0": f"keys={keys},expires=0", "master_replid": history * 40, "master_repl_offset": offset}


def orphan(address="b:1", **fields):
    return node(
        address, REPLICA, master_host="a", master_port=1, master_link_status="down", **data(KEYS) | fields
    )


def remedies(*nodes, kind="replication"):
    readings = Readings()
    for second in range(3):
        made = sample(second, *nodes)
        made.systems[0].kind = kind
        alerts = readings.add_sample(made).alerts
    return {alert.kind: alert.remedy for alert in alerts}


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
        ("down", [down(), orphan("c:1", **data(1, "b", 9000))]),
    ],
)
def test_any_repair_that_can_relink_a_better_copy_saves_it_first(kind, others):
    assert remedies(*others, orphan())[kind].startswith(f"First save the data of b:1 ({KEYS} keys)")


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
    assert not re.search("SAVE|NO ONE|romote", str(remedies(*nodes)))


@pytest.mark.parametrize(("has_aof", "unlinked_s", "warns"), [(0, 3, True), (1, 3, False), (0, -1, False)])
def test_a_primary_that_restarted_without_its_history_may_lack_writes(has_aof, unlinked_s, warns):
    primary = node(**data(KEYS, "b"), total_net_repl_input_bytes=0, aof_enabled=has_aof)
    replica = orphan(master_sync_in_progress=1, master_link_down_since_seconds=unlinked_s)
    assert ("NO ONE" in str(remedies(primary, replica))) == warns


def test_an_empty_replica_is_not_preferred_to_the_files_of_its_primary():
    first, second = alternatives(remedies(down(), orphan(**data(0)))["down"])
    assert "failover" not in first and second.startswith("to lose all its keys")


def test_the_primary_with_the_keys_is_saved_before_its_demotion():
    found = remedies(node(**data(0, "b"), connected_slaves=1), node("b:1", **data(KEYS)))
    assert found["two-primaries"].startswith("First save the data of b:1")


def test_a_sentinel_does_not_choose_between_unequal_replicas():
    primary = {"name": NAME, "ip": "a", "port": "1", "runid": "x", "flags": "s_down", "s-down-time": "60000"}
    view = json.dumps([primary, [{"ip": host, "port": "1", "flags": "slave"} for host in "bc"], []])
    nodes = down(), orphan(), orphan("c:1", **data(KEYS - 1, offset=900), slave_priority=1)
    found = remedies(*nodes, node("s:1", SENTINEL, 0, probe_sentinel_view=view), kind="sentinel")
    assert "-h b -p 1 REPLICAOF NO ONE" in found["failover-blocked"]


def test_sentinels_are_not_repaired_before_the_only_copy_is_saved():
    found = remedies(down(), orphan(**data(0)), down("s:1", SENTINEL, 0), kind="sentinel")
    assert found["down"].startswith("First copy the primary's data directory")


def test_a_failing_synchronization_is_not_repaired_before_the_replica_is_saved():
    primary = node(**data(KEYS - 1, "b"), sync_full=9, client_output_buffer_limit_disconnections=9)
    assert remedies(primary, orphan(master_sync_in_progress=1))["sync-loop"].startswith("First save")


def test_a_primary_that_refuses_every_login_may_be_empty():
    nodes = down(problem="login refused: NOAUTH Authentication required."), orphan(master_sync_in_progress=1)
    assert remedies(*nodes)["login"].startswith("First save")


def test_the_kinds_that_can_relink_exist():
    from gossamer.ops.monitor.symptoms.best_copy import RELINKING

    assert RELINKING <= set(KINDS)
