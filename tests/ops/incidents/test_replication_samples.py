"""Incidents of a primary and its replicas, and their look-alikes, on samples that are made by hand."""

import json

import pytest

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.reports import Report
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.plan import plans_of
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.samples import REPLICA
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, down, node, sample

MB = 1 << 20


def replica(**fields):
    return node("b:1", REPLICA, **{"master_host": "a", "master_port": 1, "master_link_status": "up"} | fields)


def reading(nodes_at):
    readings = Readings()
    return [readings.add_sample(sample(second, *nodes_at(second))) for second in range(3)][-1]


def alerts(nodes_at):
    return {alert.kind: alert for alert in reading(nodes_at).alerts}


@pytest.mark.parametrize(
    ("fields", "severity"),
    [
        ({}, "warning"),
        ({"second_repl_offset": MB, "probe_all_settings": '{"save": ""}'}, "warning"),
        ({"second_repl_offset": MB}, "notice"),
        ({"sync_partial_err": 0}, None),
        ({"sync_partial_ok": 1}, None),
        ({"aof_enabled": 1}, None),
        ({"cmdstat_set": "calls=500"}, None),
        ({"cmdstat_restore": "calls=9"}, None),
    ],
)
def test_a_start_from_an_old_snapshot(fields, severity):
    start = {
        "uptime_in_seconds": 5,
        "rdb_last_load_keys_loaded": 200,
        "sync_partial_err": 1,
        "second_repl_offset": 1,
    }
    found = alerts(
        lambda _: [node(**start | fields), replica(uptime_in_seconds=99, cmdstat_set="calls=500")]
    ).get("came-back-empty")
    assert (found and found.severity) == severity


@pytest.mark.parametrize(
    ("command", "peak", "is_named"), [("DEL", 30 * MB, True), ("DEL", MB, False), ("GET", 30 * MB, False)]
)
def test_a_single_stall_is_named_if_a_large_value_explains_it(command, peak, is_named):
    log = json.dumps([[1, int(START) - 3, 260_000, command, "big", "c:9", ""]])
    assert (
        "slow-commands" in alerts(lambda _: [node(probe_slow_log=log, used_memory_peak=peak)])
    ) == is_named


@pytest.mark.parametrize(
    ("replicated", "lag", "channels", "is_lost"),
    [(0, 0, 0, True), (9, 0, 0, False), (0, 900, 0, False), (0, 0, 1, False)],
)
def test_messages_on_a_replica(replicated, lag, channels, is_lost):
    def nodes(second):
        yield node(pubsub_channels=1, cmdstat_publish=f"calls={replicated * second}", master_repl_offset=lag)
        yield replica(
            pubsub_channels=channels,
            cmdstat_publish=f"calls={9 * second}",
            slave_repl_offset=lag * second // 2,
        )

    assert ("replica-publish" in alerts(nodes)) == is_lost


def test_a_setting_of_all_servers_is_changed_once():
    full = {
        "used_memory": 20 * MB,
        "maxmemory": 20 * MB,
        "maxmemory_policy": "noeviction",
        "config_file": "/c",
    }
    last = reading(lambda _: [node(**full), replica(**full)])
    [plan] = plans_of(last.sample, last.alerts)
    assert [step.command for step in plan.steps if "maxmemory" in step.command] == [
        "gossamer config set a:1 maxmemory 30mb"
    ]


def test_a_denied_replica_has_its_user_named_and_is_no_client():
    def nodes(second):
        tries = 500 * second
        yield node(
            cmdstat_psync=f"rejected_calls={tries}",
            errorstat_NOPERM=f"count={tries}",
            total_connections_received=tries,
        )
        yield replica(master_link_status="down", probe_replication_settings='{"masteruser": ""}')

    found = alerts(nodes)
    assert "SETUSER default +psync" in found["masterauth"].remedy() and "connection-churn" not in found


def test_a_deleted_directory_is_called_so():
    settings = '{"dir": "", "dbfilename": "authorized_keys"}'
    assert "dir is deleted" in alerts(lambda _: [node(probe_all_settings=settings)])["tampered"].why


@pytest.mark.parametrize(("syncing", "word"), [(0, "waits"), (1, "loading")])
def test_a_replica_behind_another_transfer_is_not_loading(syncing, word):
    def nodes(_):
        entries = {
            f"slave{n}": f"ip={host},port=1,state=wait_bgsave,offset=0,lag=0" for n, host in enumerate("bc")
        }
        yield node(rdb_bgsave_in_progress=1, connected_slaves=2, **entries)
        yield replica(master_link_status="down", master_sync_in_progress=syncing)

    assert word in alerts(nodes)["cut-off"].text


def orphan_plan(readings, second, **fields):
    """The steps for a dead primary and its replica."""
    orphan = replica(master_link_status="down", db0="keys=100", master_repl_offset=9, **fields)
    [plan] = readings.add_sample(sample(second, down(), orphan)).plans
    return [each.step for each in plan.steps]


def test_the_plan_for_a_dead_primary_does_not_change_with_the_age_of_the_link():
    readings = Readings()
    first, *later = (
        orphan_plan(readings, second, master_link_down_since_seconds=int(second + 26.5))
        for second in (0, 0.6, 1.4, 2.7, 30.2, 61.9)
    )
    assert all(steps == first for steps in later)


def test_each_conditional_step_states_its_condition():
    steps = orphan_plan(Readings(), 0, master_link_down_since_seconds=-1)
    conditions = [step.condition for step in steps if step.condition]
    assert len(set(conditions)) == len({each.name for each in conditions}) > 1


@pytest.mark.parametrize(
    ("seeds", "fields", "is_questioned"),
    [
        (["b:1"], {"cmdstat_replicaof": "calls=1"}, True),
        (["b:1", "a:1"], {"cmdstat_replicaof": "calls=1"}, False),
        (["b:1"], {}, False),  # its configuration names the primary
    ],
)
def test_no_risk_sends_a_password_to_a_primary_that_may_be_foreign(seeds, fields, is_questioned):
    samples = [sample(second, node(maxmemory=0), replica(**fields)) for second in (0, 2)]
    for each in samples:
        each.systems[0].seeds = seeds
    settings = dict.fromkeys(("a:1", "b:1"), Report({"bind": "*", "protected-mode": "no"}))
    examination = examine(Collection(samples, Evidence(passwordless=["a:1", "b:1"], settings=settings)))
    remedies = {each.kind: each.remedy() for each in examination.risks}
    assert not examination.incidents and {"no-password", "no-maxmemory"} <= set(remedies)
    assert ("config set" not in str(remedies)) == is_questioned
    assert ("If a:1 is not your server" in remedies["no-password"]) == is_questioned


def test_the_remedies_take_account_of_an_excluded_replica():
    online = "ip=b,port=1,state=online,offset=0,lag=0"
    samples = [
        sample(
            second,
            node(connected_slaves=1, slave0=online),
            down("b:1", REPLICA, cause=ErrorCause.NOT_ALLOWED),
        )
        for second in (0, 2)
    ]
    settings = {"a:1": Report({"save": "", "appendonly": "no", "bind": "127.0.0.1"})}
    findings = examine(Collection(samples, Evidence(passwordless=["a:1"], settings=settings))).findings
    remedies = {each.kind: each.remedy() for each in findings}
    assert "cli -h a -p 1 CONFIG SET appendonly yes" in remedies["persistence-off"]
    assert "first add b:1 to allowed-peers" in remedies["no-password"]
    assert "Leave it out" not in remedies["unreachable"]
