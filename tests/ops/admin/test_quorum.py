"""The administration tools on a primary and replicas with `durability quorum`."""

import re

import pytest

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.sampling.samples import NodeSample, Sample, SystemSample
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from ops.admin.readings import findings, reading_of
from support.systems.quorum import AOF, QUORUM, Servers, await_group, await_log, restart
from support.systems.sentinels import NAME, SentinelGroup
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, do, fails, succeeds, tool
from support.tools.manager import run_tool
from support.tools.paced_writer import PacedWriter
from support.tools.tool_runs import Server


@pytest.fixture
def servers():
    with Servers() as started:
        yield started


def with_files(servers, *options, count=3):
    """A primary and its replicas, which can rewrite their configuration."""
    started = []
    for _ in range(count):
        link = ["--replicaof", "127.0.0.1", str(started[0].port)] if started else []
        arguments = ["--repl-diskless-sync-delay", "0", *NO_SLOW_LOG, *options, *link]
        started.append(servers.enter_context(Server("gossamer", arguments)))
    for replica in started[1:]:
        replica.wait_for_info(master_link_status="up")
    return started


def quorum_kinds(found):
    return {kind.removeprefix("quorum-") for kind in found if kind.startswith("quorum-")}


def metrics(reading, server):
    lines = re.findall(rf'^redis_(\w+)\{{instance="{at(server)}".* (\S+)$', exposition(reading), re.MULTILINE)
    return {name: float(value) for name, value in lines}


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_the_tools_follow_a_group_that_loses_its_members(servers):
    primary, first, second = servers.group((*QUORUM, *NO_SLOW_LOG))
    assert "serving, 3 of 3 members online, term 1" in succeeds("quorum", "status", second)
    assert "3/3 members, term 1, commit lag" in succeeds("stat", primary, 2, 1)
    reading = reading_of(primary)
    assert not reading.alerts and [row.quorum for row in reading.rows][1:] == ["member", "member"]
    wanted = {"quorum_members": 3, "quorum_term": 1, "quorum_serving": 1, "quorum_commit_lag_seconds": 0}
    assert wanted.items() <= metrics(reading, primary).items()

    second.crash()
    primary.wait_for_info(quorum_members_online=2)
    found = findings(primary)
    assert quorum_kinds(found) == {"at-risk"} and f"{at(second)} is absent" in found["quorum-at-risk"]["why"]
    report = fails("quorum", "status", primary, status=3)
    assert "one more failure stops writes" in report and "quorum force" not in report

    primary.value("CONFIG", "SET", "quorum-timeout", 3)
    first.crash()
    primary.wait_for_info(quorum_state="stalled")
    found = findings(primary)
    assert quorum_kinds(found) == {"lost"} and "down" not in found and "no-password" in found
    reading = reading_of(primary)
    assert reading.rows[0].state == "no quorum"
    assert {"up": 1, "quorum_serving": 0}.items() <= metrics(reading, primary).items()
    report = fails("quorum", "status", primary, status=3)
    assert "1 of 3 members are attached" in report
    assert "gossamer quorum force" in report and "gossamer quorum force" in found["quorum-lost"]["remedy"]
    assert "No quorum: 1 of 3" in fails("keys", "count", primary, "*")
    assert "gossamer quorum force" in fails("failover", primary, "--yes", "--force")
    assert "gossamer quorum force" in fails("config", "set", primary, "durability", "async", "--yes")
    assert primary.info()["quorum_state"] == "stalled"


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_the_doctor_reports_a_dead_primary_that_it_knows_only_from_a_replica(servers):
    primary, replica = with_files(servers, count=2)
    primary.crash()
    down = findings(replica)["down"]
    assert (down["severity"], down["where"]) == ("critical", at(primary))


@pytest.mark.parametrize("kind", ["cluster", "replication"])
def test_the_doctor_suggests_forgetting_a_dead_node_only_in_a_cluster(kind):
    nodes = [
        NodeSample("a:1", "shop", problem="Connection refused", cause=ErrorCause.REFUSED),
        NodeSample("b:1", "shop", 2, fields={"role": "master"}),
    ]
    sample = Sample(0, [SystemSample("shop", kind)], nodes)
    remedy = next(each.remedy() for each in Readings().add_sample(sample).alerts if each.kind == "down")
    assert ("cluster forget b:1 a:1" in remedy) == (kind == "cluster")


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_the_doctor_finds_settings_that_undermine_the_quorum(servers):
    primary, first, _ = servers.group()
    plain, switched = servers.start(AOF, primary), servers.start(AOF, primary)
    switched.wait_for_info(master_link_status="up")  # it refuses the change while it loads a snapshot
    assert switched.value("CONFIG", "SET", "durability", "quorum") == b"OK"
    first.value("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
    await_group(primary, 4)
    plain.wait_for_info(master_link_status="up")
    places = {kind: each["where"] for kind, each in findings(primary).items() if kind.startswith("quorum-")}
    assert places == {
        "quorum-off": at(plain),
        "quorum-promotable": at(plain),
        "quorum-unsaved": at(switched),
        "quorum-eviction": at(first),
        "quorum-even": at(primary),
    }


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_pending_and_a_conflicting_primary_are_reported(servers):
    primary, *replicas = with_files(servers, *AOF)
    primary.value("CONFIG", "SET", "durability", "quorum")
    assert [alert.kind for alert in reading_of(primary).alerts] == ["quorum-pending"]
    succeeds("config", "set", primary, "durability", "quorum", "--yes")
    primary.value("SET", "ours", 1)
    other = servers.start(AOF)
    other.value("SET", "theirs", 1)
    other.value("CONFIG", "SET", "durability", "quorum")
    primary.crash()
    for replica in replicas:
        replica.value("REPLICAOF", "127.0.0.1", other.port)
    other.wait_for_info(quorum_state="conflict")
    assert "quorum-conflict" in [alert.kind for alert in reading_of(other).alerts]
    succeeds("failover", replicas[0], "--yes", "--to", replicas[1])
    assert replicas[1].value("KEYS", "*") == [b"ours"] and other.value("DBSIZE") != 0


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_failover_ends_with_a_serving_member_whether_the_primary_is_up_or_down(servers):
    old, first, second = group = servers.group()
    outsider = servers.start(AOF, old)
    outsider.wait_for_info(master_link_status="up")
    assert "not a member" in fails("failover", old, "--to", outsider, "--yes", "--force")
    with PacedWriter(group) as writer:
        succeeds("failover", old, "--to", first, "--yes")
        assert first.info()["quorum_state"] == "serving"
        writer.await_more()
        first.crash()
        assert "not a reachable member" in fails("failover", old, "--to", outsider, "--yes", "--force")
        succeeds("failover", second, "--dry-run")
        assert second.info()["role"] == old.info()["role"] == "slave"
        succeeds("failover", old, "--to", second, "--yes")  # it learns of `second` from the membership
        assert second.info()["quorum_state"] == "serving"
        writer.await_more()
    assert not writer.lost_on(second)


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_failover_completes_a_promotion_that_the_others_do_not_know_of(servers):
    old, first, _ = servers.group()
    old.value("SET", "kept", 1)
    old.crash()
    first.value("REPLICAOF", "NO", "ONE")
    succeeds("failover", first, "--to", first, "--yes")
    assert first.value("GET", "kept") == b"1"
    restart(old)  # as a primary without replicas: the tools find the elected one
    assert "1 key matches" in succeeds("keys", "count", old, "*")
    assert "two-primaries" not in [alert.kind for alert in reading_of(old).alerts]


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_failover_under_sentinel_passes_over_a_replica_that_is_no_member():
    with SentinelGroup(["gossamer"], ["gossamer"] * 4, 1, 30_000, server_arguments=AOF) as group:
        *members, outsider = group.servers
        group.wait_ready(60)
        group.tolerate_pauses()
        outsider.value("CONFIG", "SET", "replica-priority", 1)
        for member in members:
            member.value("CONFIG", "SET", "durability", "quorum")
        await_group(members[0])
        with PacedWriter(members) as writer:
            succeeds("failover", f"sentinel://{at(group.sentinels[0])}/{NAME}", "--yes")
            primary = group.server_at(group.sentinels[0].primary_port())
            assert primary in members[1:] and primary.info()["quorum_state"] == "serving"
            writer.await_more()
        assert not writer.lost_on(primary)


@pytest.mark.peers
def test_config_set_switches_on_and_off_under_writes(servers):
    primary, *_ = group = with_files(servers, count=2)
    assert "two connected" in fails(
        "config", "set", primary, "durability", "quorum", "appendonly", "yes", "--yes"
    )
    group.append(servers.enter_context(Server("gossamer", ["--replicaof", "127.0.0.1", str(primary.port)])))
    redis = servers.enter_context(Server("redis-server", ["--replicaof", "127.0.0.1", str(primary.port)]))
    for replica in (group[-1], redis):
        replica.wait_for_info(master_link_status="up")
    assert "needs an AOF" in fails("config", "set", primary, "durability", "quorum", "--yes")
    assert not any("quorum_state" in server.info() for server in group)
    with PacedWriter([primary]) as writer:
        output = succeeds("config", "set", primary, "durability", "quorum", "appendonly", "yes", "--yes")
        assert f"{at(redis)} has no directive" in output and primary.info()["quorum_members_online"] == "3"
        assert all("durability quorum" in (each.directory / "server.conf").read_text() for each in group)
        assert all(server.info()["quorum_is_saved"] == "1" for server in group)
        writer.await_more()
        succeeds("config", "set", primary, "appendonly", "no", "durability", "async", "--yes")
        assert not any("quorum_state" in server.info() for server in group)
        writer.await_more()
    assert writer.acknowledged == set(range(len(writer.acknowledged))), "a write was refused"
    succeeds("failover", primary, "--to", redis, "--yes")
    assert not writer.lost_on(redis)


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_remove_takes_only_a_stopped_member_of_more_than_three(servers):
    primary, first, second, third = servers.group(members=4)
    assert "stop it first" in fails("quorum", "remove", primary, third, "--yes")
    assert "0 members are named" in fails("quorum", "remove", primary, "nobody", "--yes")
    third.crash()
    primary.wait_for_info(quorum_members_online=3)
    succeeds("quorum", "remove", first, third, "--yes")
    second.crash()
    primary.wait_for_info(quorum_members_online=2)
    assert "Three members must remain" in fails("quorum", "remove", primary, second, "--yes")
    assert primary.value("SET", "a", 1) == b"OK"  # two of four would be no majority


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_force_asks_first_and_keeps_the_longest_log(servers):
    primary, behind, ahead, *others = servers.group(members=5)
    assert "nothing needs to be forced" in fails("quorum", "force", primary, "--yes")
    primary.value("SET", "early", 1)
    await_log(primary, behind)  # with the last change of members
    behind.crash()
    primary.value("SET", "late", 1)
    await_log(primary, ahead)
    for server in (primary, *others):
        server.crash()
    restart(behind, primary)
    status, output, _ = run_tool(["quorum", "force", at(behind)], "no\n")
    assert status == 1 and "LOST" in output and all(at(each) in output for each in (primary, *others))
    assert ahead.info()["role"] == behind.info()["role"] == "slave"
    assert "once it has two replicas" in succeeds("quorum", "force", behind, "--yes")
    servers.start(QUORUM, ahead)
    await_group(ahead)
    assert sorted(ahead.value("KEYS", "*")) == [b"early", b"late"]
    assert tool("quorum", "status", behind)[0] == 0


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_the_doctor_finds_logins_that_would_fail_after_a_failover(servers, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0)
    group = primary, *replicas = servers.group()
    for server in group:
        do(server, *(["CONFIG SET masterauth pw"] if server in replicas else []), "CONFIG SET requirepass pw")
    monkeypatch.setenv("REDISCLI_AUTH", "pw")
    do(primary, "AUTH pw", "ACL SETUSER app on >secret ~* +get")
    found = findings(primary)
    assert {"masterauth", "users-differ"} <= set(found)
    assert found["masterauth"]["where"] == at(primary) and found["users-differ"]["text"].endswith(": app")
    for server in group:
        do(server, "AUTH pw", "ACL SETUSER app on >secret ~* +get", "CONFIG SET masterauth pw")
    assert not {"masterauth", "users-differ"} & set(findings(primary))
    do(replicas[0], "AUTH pw", "ACL SETUSER reports on >other ~* +get")
    assert findings(primary)["users-differ"]["severity"] == "notice"
    do(replicas[0], "AUTH pw", "ACL SETUSER app -get")
    assert findings(primary)["users-differ"]["severity"] == "warning"
