"""Each problem raises one alert with its reason; a healthy system raises none."""

from typing import Any

import pytest

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, Sample, SystemSample
from gossamer.ops.screens.readings import Readings

MB = 1 << 20


def primary(address: str = "a:1", **fields: object) -> NodeSample:
    given = {
        "role": "master",
        "run_id": address,
        "maxmemory": 0,
        "used_memory": MB,
        "repl_backlog_size": MB,
        **fields,
    }
    return NodeSample(address, "s", 1, PRIMARY, fields={name: str(value) for name, value in given.items()})


def replica(address: str = "b:1", **fields: object) -> NodeSample:
    given = {"role": "slave", "run_id": address, "master_link_status": "up", "slave_repl_offset": 0, **fields}
    return NodeSample(address, "s", 1, REPLICA, fields={name: str(value) for name, value in given.items()})


def down(node: NodeSample) -> NodeSample:
    return NodeSample(
        node.address,
        node.system,
        node.shard,
        node.role,
        problem="Connection refused",
        cause=ErrorCause.REFUSED,
    )


class Scenario:
    """Samples a second apart, and the alerts of the last one."""

    def __init__(self) -> None:
        self.readings = Readings()
        self.at = 1000.0

    def add_sample(
        self, *nodes: NodeSample, kind: str = "replication", uncovered: int = 0
    ) -> dict[str, Finding]:
        self.at += 1
        for node in nodes:
            node.at = self.at
        sample = Sample(self.at, [SystemSample("s", kind, uncovered)], list(nodes))
        return {alert.kind: alert for alert in self.readings.add_sample(sample).alerts}


def test_a_healthy_system_has_no_alerts() -> None:
    scenario = Scenario()
    for offset in range(10):
        assert (
            scenario.add_sample(
                primary(master_repl_offset=offset * MB), replica(slave_repl_offset=offset * MB)
            )
            == {}
        )


def test_the_loss_of_a_primary_is_more_severe_than_that_of_a_replica() -> None:
    scenario = Scenario()
    scenario.add_sample(primary(), replica())
    assert scenario.add_sample(primary(), down(replica()))["down"].severity == WARNING
    assert scenario.add_sample(down(primary()), replica())["down"].severity == CRITICAL


def test_a_failover_is_reported_with_the_former_primary_for_ten_minutes() -> None:
    scenario = Scenario()
    scenario.add_sample(primary("a:1"), replica("b:1"))
    alerts = scenario.add_sample(down(primary("a:1")), primary("b:1"))
    assert (alerts["failover"].where, alerts["failover"].severity) == ("b:1", NOTICE)
    assert "a:1" in alerts["failover"].why and alerts["down"].severity == WARNING
    scenario.at += 500
    assert "failover" in scenario.add_sample(replica("a:1"), primary("b:1"))
    scenario.at += 100
    assert "failover" not in scenario.add_sample(replica("a:1"), primary("b:1"))


def test_a_member_becomes_the_primary_only_by_an_election() -> None:
    scenario, leader = Scenario(), primary("a:1", group_state="leading")
    scenario.add_sample(leader, replica("b:1", group_state="following"))
    assert "failover" not in scenario.add_sample(leader, primary("b:1", group_state="seeking"))
    assert "failover" in scenario.add_sample(down(leader), primary("b:1", group_state="leading"))


def test_a_member_that_loads_its_files_has_no_lag() -> None:
    scenario = Scenario()
    loading = {"role": "master", "master_repl_offset": 0, "recovery_progress": "phase=loading,done_bytes=1"}
    for offset in range(2, 8):
        member = NodeSample(
            "b:1", "s", 1, REPLICA, fields={name: str(each) for name, each in loading.items()}
        )
        assert "lag" not in scenario.add_sample(primary(master_repl_offset=offset * MB), member)


def test_two_primaries_of_one_shard_are_critical() -> None:
    scenario = Scenario()
    assert scenario.add_sample(primary("a:1"), primary("b:1"))["two-primaries"].severity == CRITICAL
    assert scenario.add_sample(primary("a:1"), primary("b:1"), kind="single") == {}


def test_lag_alarms_only_where_it_grows_each_time() -> None:
    scenario = Scenario()
    lags = [2, 3, 4, 5, 5, 6, 7, 8]
    said = ["lag" in scenario.add_sample(primary(master_repl_offset=lag * MB), replica()) for lag in lags]
    assert said == [False, False, False, True, False, False, False, True]


def test_memory_near_its_limit_is_an_alarm_unless_keys_can_be_evicted() -> None:
    full: dict[str, Any] = {"maxmemory": 10 * MB, "used_memory": int(9.5 * MB)}
    assert Scenario().add_sample(primary(**full))["memory"].severity == WARNING
    assert Scenario().add_sample(primary(**full, maxmemory_policy="allkeys-lru"))["memory"].severity == NOTICE
    assert Scenario().add_sample(primary(maxmemory=10 * MB, used_memory=8 * MB)) == {}


def test_an_outage_that_the_backlog_does_not_cover_is_reported_with_the_needed_size() -> None:
    scenario = Scenario()
    scenario.add_sample(primary(master_repl_offset=100), replica(slave_repl_offset=100))
    assert "backlog" not in scenario.add_sample(primary(master_repl_offset=MB // 2), down(replica()))
    assert "backlog" in scenario.add_sample(primary(master_repl_offset=5 * MB), down(replica()))
    alert = scenario.add_sample(primary(master_repl_offset=5 * MB), replica(slave_repl_offset=5 * MB))[
        "backlog"
    ]
    assert "5.0 MiB" in alert.why and "1.0 MiB" in alert.why


@pytest.mark.parametrize(("missed_mb", "is_reported"), [(20, False), (70, True)])
def test_a_member_of_a_group_may_miss_more_than_the_backlog(missed_mb: int, is_reported: bool) -> None:
    scenario = Scenario()
    scenario.add_sample(primary(master_repl_offset=100), replica(slave_repl_offset=100))
    later = primary(master_repl_offset=missed_mb * MB, group_state="leading")
    scenario.add_sample(later, down(replica()))
    assert ("backlog" in scenario.add_sample(later, replica(group_state="following"))) == is_reported


def test_a_short_outage_is_forgotten() -> None:
    scenario = Scenario()
    scenario.add_sample(primary(master_repl_offset=100), replica(slave_repl_offset=100))
    scenario.add_sample(primary(master_repl_offset=200), down(replica()))
    assert scenario.add_sample(primary(master_repl_offset=300), replica(slave_repl_offset=300)) == {}


def test_slots_failed_writes_and_refused_clients_are_reported() -> None:
    scenario = Scenario()
    scenario.add_sample(primary(rejected_connections=1))
    alerts = scenario.add_sample(
        primary(rejected_connections=4, rdb_last_bgsave_status="err"), kind="cluster", uncovered=7
    )
    assert set(alerts) == {"slots", "persistence", "rejected"}
    assert "7 slots" in alerts["slots"].text and alerts["rejected"].why.startswith("3 connections")


def test_an_alert_keeps_the_time_when_it_began() -> None:
    scenario = Scenario()
    scenario.add_sample(primary(), replica())
    began = scenario.add_sample(primary(), down(replica()))["down"].since
    assert began == scenario.at
    assert scenario.add_sample(primary(), down(replica()))["down"].since == began


def test_a_delayed_reply_causes_no_spike() -> None:
    """A busy machine reads one answer late and the next at once; the server's clock shows when they were made."""
    readings = Readings()
    for at, second, commands in ((10.0, 9, 0), (19.99, 10, 1000), (20.0, 20, 11_000)):
        node = primary(server_time_usec=second * 1_000_000, total_commands_processed=commands)
        node.at = at
        reading = readings.add_sample(Sample(at, [SystemSample("s", "single")], [node]))
    assert reading.columns["cmd/s"] == reading.rows[0].commands == 1000
