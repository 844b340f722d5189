"""A step that changes a server is printed only if its precondition was observed. The samples are made by hand."""

import json

import pytest

from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.key_survey import Group
from gossamer.ops.sampling.samples import REPLICA, SENTINEL
from gossamer.ops.screens.readings import Readings
from support.tools.made_fields import FULL, LINKED, MB, alerts, calls, examined, findings, settings, surveyed
from support.tools.made_samples import down, node, sample

KEYS = {"db0": "keys=5,expires=0"}


def test_maxmemory_is_not_raised_beyond_the_memory_of_the_host():
    assert "CONFIG SET" in alerts(FULL | {"total_system_memory": 1000 * MB})["memory"].remedy()
    assert "CONFIG SET" not in alerts(FULL | {"total_system_memory": 25 * MB})["memory"].remedy()


def test_a_small_cache_of_scripts_is_not_flushed():
    states = ({"number_of_cached_scripts": count} for count in (400, 500))
    assert "FLUSH" not in alerts(*states)["script-cache"].remedy()


def test_notifications_are_not_enabled_for_patterns_that_are_unknown():
    fields = {"pubsub_patterns": 1, "expired_keys": 1} | settings({"notify-keyspace-events": ""})
    assert "CONFIG SET" not in alerts(fields)["notifications-off"].remedy()


@pytest.mark.parametrize("mode", ["yes", "no"])
def test_a_password_is_advised_only_if_protected_mode_is_on(mode):
    fields = {"maxclients": 1000, "total_connections_received": 1}
    fields |= settings({"protected-mode": mode, "requirepass": "(not set)"})
    found = alerts(*(fields | {"rejected_connections": count} for count in (0, 5)))["protected-mode"]
    assert ("set requirepass" in found.remedy()) == (mode == "yes")


def test_a_replica_is_resynchronized_only_if_its_data_still_differs():
    def steps(**fields):
        replica = {"unexpected_error_replies": 1, **LINKED, **fields}
        return findings(lambda _: [node(), node("b:1", REPLICA, **replica)])["diverged"].steps

    _, compare, resynchronize = steps()
    assert compare.command.subcommand == "compare" and resynchronize.condition
    assert not [step for step in steps(gossamer_version="1") if step.loses]


@pytest.mark.parametrize(("idle_s", "request_name"), [(10, "XINFO"), (3600, "XAUTOCLAIM")])
def test_entries_are_not_taken_from_a_consumer_that_may_be_at_work(idle_s, request_name):
    group = Group(0, "s", "g", 0, 200)._replace(idle_s=idle_s)
    assert request_name in alerts(surveyed(groups=[group]))["consumer-group"].remedy()


def sentinel(fields, **primary):
    seen = {"name": "orders", "ip": "a", "port": "1", "runid": "a:1", "flags": "master", "quorum": "1"}
    seen |= {"down-after-milliseconds": "1000", **primary}
    replica = {"ip": "b", "port": "1", "flags": "slave", "slave-priority": "100"}
    return node("s:1", SENTINEL, 0, probe_sentinel_view=json.dumps([seen, [replica], []]), **fields)


@pytest.mark.parametrize(
    ("fields", "seconds", "is_passed_over"),
    [({"gossamer_version": "1"}, 12, True), ({"gossamer_version": "1"}, 6, False), ({}, 12, False)],
)
def test_gossamers_sentinel_passes_over_a_replica_that_stays_far_behind(fields, seconds, is_passed_over):
    def nodes(second):
        primary = node(master_replid="r", master_repl_offset=300 * MB + second)
        return primary, node("b:1", REPLICA, **LINKED, slave_repl_offset=second), sentinel(fields)

    found = findings(nodes, range(seconds + 1), "sentinel")
    assert ("no-candidate" in found) == is_passed_over and ("Sentinels" in found["lag"].why) == bool(fields)
    assert not is_passed_over or found["no-candidate"].remedy() == "Wait until b:1 has caught up."


def test_a_replica_far_behind_a_dead_primary_explains_why_no_failover_follows():
    def nodes(second):
        unlinked = LINKED | KEYS | {"master_link_status": "down", "master_link_down_since_seconds": 20}
        fields = {
            "gossamer_version": "1",
            "probe_sentinel_offset": json.dumps(["r", 300 * MB] if second else None),
        }
        dead = {
            "flags": "master,s_down,o_down",
            "s-down-time": "19000",
            "o-down-time": "18000",
            "last-ok-ping-reply": "20000",
        }
        return down(), node("b:1", REPLICA, **unlinked, slave_repl_offset=1), sentinel(fields, **dead)

    found = findings(nodes, kind="sentinel")["failover-blocked"]
    assert "far behind" in found.why


# -- ordinary days ------------------------------------------------------------------------------------------


def test_writes_to_a_replica_that_have_stopped_are_a_notice():
    def nodes(second):
        errors = calls("set", 0) | {"errorstat_READONLY": f"count={min(second, 1) * 4}"}
        return node(), node("b:1", REPLICA, **LINKED, **errors)

    assert findings(nodes, range(9))["readonly"].severity == "notice"


def test_a_replica_in_its_full_synchronization_has_no_growing_lag():
    def nodes(second):
        syncing = LINKED | {"master_link_status": "down", "master_sync_in_progress": 1}
        return node(master_repl_offset=second * MB), node("b:1", REPLICA, **syncing, slave_repl_offset=1)

    assert "lag" not in findings(nodes, range(6))


@pytest.mark.parametrize(("uptime_s", "severity"), [(0, "notice"), (60, "warning")])
def test_a_replica_has_a_moment_to_connect_after_its_start(uptime_s, severity):
    replica = LINKED | {"master_link_status": "down", "uptime_in_seconds": uptime_s}
    assert findings(lambda _: [node(), node("b:1", REPLICA, **replica)], [0])["cut-off"].severity == severity


def test_a_replica_waits_for_the_synchronization_of_its_own_primary():
    def nodes(_):
        syncing = LINKED | {"master_link_status": "down", "master_sync_in_progress": 1}
        waiting = LINKED | {"master_host": "b", "master_link_status": "down"}
        return node(), node("c:1", REPLICA, **waiting), node("b:1", REPLICA, **syncing)

    readings = Readings()
    found = [readings.add_sample(sample(second, *nodes(second))).alerts for second in range(3)][-1]
    assert {each.severity for each in found if each.kind == "cut-off"} == {"notice"}


@pytest.mark.parametrize(("linked_at", "severity"), [(9, "notice"), (3, "warning")])
def test_a_replica_has_a_moment_to_connect_after_its_own_primary_has(linked_at, severity):
    def nodes(second):
        upstream = LINKED | {"master_link_status": "up" if second >= linked_at else "down"}
        waiting = LINKED | {"master_host": "b", "master_link_status": "down"}
        return node(), node("c:1", REPLICA, **waiting), node("b:1", REPLICA, **upstream)

    assert findings(nodes, range(10))["cut-off"].severity == severity


def test_slot_commands_that_a_replica_could_not_replay_are_no_divergence():
    replica = LINKED | {"unexpected_error_replies": 7} | calls("cluster|setslot", 9, failed=7)
    assert "diverged" not in findings(lambda _: [node(), node("b:1", REPLICA, **replica)])


def test_an_evicting_cache_needs_no_persistence():
    cache = {"maxmemory": 100 * MB, "maxmemory_policy": "allkeys-lru"}
    risks = examined(cache, settings={"a:1": Info({"save": "", "appendonly": "no"})}).risks
    assert [each.severity for each in risks if each.kind == "persistence-off"] == ["notice"]
