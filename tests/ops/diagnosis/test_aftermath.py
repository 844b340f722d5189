"""An incident gets one alert, at its cause, and none once it is over."""

import json

import pytest

from gossamer.ops.common.client import LOGIN_REFUSED
from gossamer.ops.common.targets import Address, parse_target
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.sampling.cluster_views import FIELD, ClusterView, Peer
from gossamer.ops.sampling.followed import NOT_CONNECTED, Answer, FollowedSystem
from gossamer.ops.sampling.samples import REPLICA, SENTINEL
from gossamer.ops.sampling.slow_groups import SlowGroups
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, down, node, sample

LINKED = {"master_host": "a", "master_port": 1, "master_link_status": "up"}


def readings_of(nodes_at, seconds=6, kind="replication"):
    readings, found = Readings(), []
    for second in range(0, seconds, 2):
        made = sample(second, *nodes_at(second))
        made.systems[0].kind = kind
        found.append(readings.add_sample(made))
    return found


def problems(reading):
    return {alert.kind: alert for alert in reading.alerts if alert.severity != "notice"}


def failures(code, count):
    return {f"errorstat_{code}": f"count={count}", "cmdstat_set": f"rejected_calls={count},failed_calls=0"}


def sentinel(primary, *replicas):
    views = [
        {"ip": host, "port": "1", "last-ok-ping-reply": "9000"} | each for host, each in (primary, *replicas)
    ]
    return node("s:1", SENTINEL, 0, probe_sentinel_view=json.dumps([views[0], views[1:], []]))


@pytest.mark.parametrize("limit", [0, 5000])
def test_the_errors_of_an_incident_that_has_ended_are_no_new_alert(limit):
    def nodes(second):
        memory = {"used_memory": 1000, "maxmemory": 1000 if second < 5 else limit}
        return [node(**memory, **failures("OOM", 10 * min(second, 5)))]

    kinds = [set(problems(each)) for each in readings_of(nodes, 20)]
    assert kinds[2] == {"memory"} and "errors" not in kinds[3] and not any(kinds[4:])


def test_errors_that_outlast_their_explanation_are_reported():
    def nodes(second):
        return [node(used_memory=1000, maxmemory=1000 * (second < 5), **failures("OOM", 10 * second))]

    assert set(problems(readings_of(nodes, 20)[-1])) == {"errors"}


def test_a_server_with_an_expired_certificate_need_not_be_started():
    [reading] = readings_of(lambda _: [down(problem="TLS: certificate has expired")], 2)
    assert set(problems(reading)) == {"certificate"}


def test_a_server_is_not_down_before_it_was_asked():
    def nodes(second):
        return [node(), *[down("b:1", REPLICA, problem=NOT_CONNECTED)] * (second > 0)]

    assert [set(problems(each)) for each in readings_of(nodes)] == [set(), set(), {"down"}]


def test_a_replica_does_not_blame_its_primary_for_a_slow_command():
    def log(second, duration_us, client):
        return json.dumps([[second, int(START) + second, duration_us, "SUNIONSTORE", "big", client, ""]])

    def nodes(second):
        replica = node("b:1", REPLICA, **LINKED, probe_slow_log=log(second, 3_000_000, "10.0.0.1:1"))
        return node(probe_slow_log=log(second, 2_000_000, "c:9")), replica

    reading, groups = readings_of(nodes)[-1], SlowGroups()
    on_primary, on_replica = reading.alerts
    assert on_primary.who.endswith("from c:9") and on_replica.who.endswith("from replication")
    assert "-h a -p 1 SLOWLOG GET" in on_replica.remedy()
    groups.add(reading.slow, START)
    assert [each.client for each in groups.sorted()] == ["c:9"]


def test_only_the_dead_node_is_forgotten_and_the_others_know_since_when():
    view = ClusterView(peers={"b:1": Peer(True, False, 30.0, 0)}).encoded()
    [reading] = readings_of(lambda _: [node(**{FIELD: view}), down("b:1", REPLICA)], 2, "cluster")
    alert = problems(reading)["down"]
    assert "forget a:1 b:1`" in alert.remedy() and alert.since == START - 30


def test_sentinels_know_since_when_a_replica_is_down():
    def nodes(_):
        return node(), down("b:1", REPLICA), sentinel(("a", {}), ("b", {"flags": "s_down,slave"}))

    assert problems(readings_of(nodes, 2, "sentinel")[0])["down"].since == START - 9


@pytest.mark.parametrize(
    ("flags", "writes", "is_lost"),
    [("s_down,slave", 5, True), ("s_down,slave", 0, False), ("slave", 5, False)],
)
def test_writes_to_a_primary_that_is_cut_off_are_no_step_of_a_failover(flags, writes, is_lost):
    def nodes(second):
        promoted = ("b", {"config-epoch": "1", "role-reported-time": "3000"})
        old = node(rdb_changes_since_last_save=writes * second)
        return old, node("b:1"), sentinel(promoted, ("a", {"flags": flags}))

    found = problems(readings_of(nodes, kind="sentinel")[-1])
    assert ("two-primaries" in found) == is_lost
    assert not is_lost or "-h a -p 1 REPLICAOF b 1" in found["two-primaries"].remedy()


@pytest.mark.parametrize(
    ("other_limit", "changes_all"), [(1000, True), (9000, False), (0, False), (None, False)]
)
def test_a_remedy_that_raises_a_limit_lowers_no_other(other_limit, changes_all):
    def nodes(_):
        other = down("b:1", REPLICA) if other_limit is None else node("b:1", shard=2, maxmemory=other_limit)
        return node(used_memory=1000, maxmemory=1000, config_file="a.conf"), other

    remedy = problems(readings_of(nodes, 2)[0])["memory"].remedy()
    assert ("config set a:1" in remedy, "-h a -p 1 CONFIG REWRITE" in remedy) == (
        changes_all,
        not changes_all,
    )


def test_a_demoted_primary_has_not_missed_what_it_wrote_itself():
    def nodes(second):
        stream = {"master_repl_offset": second << 20, "repl_backlog_size": 1000, "repl_backlog_histlen": 1000}
        link = LINKED | {
            "master_link_status": "down" if second == 4 else "up",
            "slave_repl_offset": second << 20,
        }
        if second == 2:
            return node("b:1", **stream), node("a:1", REPLICA)
        return node(**stream), node("b:1", REPLICA, **link, **stream)

    assert not any("backlog" in problems(each) for each in readings_of(nodes, 8))


def test_a_primary_that_has_outlasted_a_rival_is_missed():
    def nodes(second):
        rival = node("b:1") if second == 2 else node("b:1", REPLICA, **LINKED)
        return node() if second < 6 else down(), rival

    assert problems(readings_of(nodes, 8)[-1])["down"].severity == "critical"


def test_a_reshard_of_small_slots_is_noticed():
    readings = readings_of(
        lambda second: [node(**{"cmdstat_cluster|setslot": f"calls={second}"})], 4, "cluster"
    )
    assert [alert.kind for alert in readings[-1].alerts] == ["resharding"]


@pytest.mark.parametrize(("reply_ms", "kind"), [("9000", "sentinel-down"), ("4000", "sentinel-login")])
def test_the_failed_logins_of_others_do_not_explain_a_firewall(reply_ms, kind):
    def nodes(second):
        refusing = node(errorstat_NOAUTH=f"count={second}", cmdstat_ping=f"rejected_calls={second}")
        return refusing, sentinel(("a", {"flags": "s_down,master", "last-ping-reply": reply_ms}))

    assert set(problems(readings_of(nodes, kind="sentinel")[-1])) == {kind}


def test_a_member_that_has_just_started_is_not_cut_off_and_none_that_runs_is_to_be_started():
    def nodes(second):
        lonely = node(
            "b:1", REPLICA, group_state="following", quorum_state="follower", quorum_problem="no answer"
        )
        return node(), lonely if second else down("b:1", REPLICA), node("c:1", REPLICA, **LINKED)

    _, started, later = map(problems, readings_of(nodes))
    assert "quorum-isolated" not in started
    assert [step.action for step in later["quorum-isolated"].steps] == [Task("open-firewall")]


def test_a_replica_that_has_logged_in_again_leaves_no_stranger_behind():
    def nodes(second):
        count = min(second, 2)
        refusing = node(errorstat_NOAUTH=f"count={count}", cmdstat_replconf=f"rejected_calls={count}")
        return refusing, node(
            "b:1", REPLICA, **LINKED | {"master_link_status": "down" if second < 4 else "up"}
        )

    assert not problems(readings_of(nodes)[-1])


@pytest.mark.parametrize("known", [1, 2])
def test_a_node_without_an_address_is_noticed(known):
    reading = readings_of(lambda _: [node(cluster_known_nodes=known)], 4, "cluster")[-1]
    assert [alert.kind for alert in reading.alerts] == ["ghost-nodes"] * (known - 1)


def test_a_login_that_only_one_server_refuses_is_not_our_fault():
    [reading] = readings_of(
        lambda _: [node(), down("b:1", REPLICA, problem=f"{LOGIN_REFUSED}: WRONGPASS")], 2
    )
    login = problems(reading)["login"]
    assert "a:1 accepts this login" in login.why and login.steps[0].action.task == "copy-users"


def test_a_member_is_missed_until_it_is_removed():
    system = FollowedSystem(parse_target("h:1"))
    system.accept_seeds((Address("h", 1),))
    system.follows = True
    for count in (4, 4, 3):
        fields = {f"group_node{i}": f"address=h:{i + 1},state=absent,listed=1" for i in range(count)}
        fields |= {"role": "master", "quorum_state": "serving", "group_state": "leading"}
        system.learn({each: Answer(fields if each.port == 1 else {}) for each in system.addresses()}, 0)
        assert len(system.addresses()) == count
