"""What `gossamer stat` says during a planned failover, a reshard or a change of members, from made-up samples."""

import pytest

from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.samples import REPLICA
from gossamer.ops.screens.readings import Readings
from gossamer.ops.screens.timeline import Timeline
from support.tools.made_fields import LINKED, calls, examined, findings
from support.tools.made_samples import down, node, sample


@pytest.mark.parametrize("was_primary", [True, False])
def test_a_failover_is_not_undone_for_clients_that_follow_it_late(was_primary):
    def nodes(second):
        if was_primary and not second:
            return node("a:1", REPLICA, **LINKED | {"master_host": "b"}), node("b:1", master_replid="r")
        errors = calls("set", 0) | {"errorstat_READONLY": f"count={second * 4}"}
        return node(master_replid="r"), node("b:1", REPLICA, **LINKED, **errors)

    assert ("gossamer failover" in findings(nodes, range(4))["readonly"].remedy()) != was_primary


@pytest.mark.parametrize("is_paused", [True, False])
def test_writes_are_called_lost_only_if_the_former_primary_takes_some(is_paused):
    def nodes(second):
        changes = min(second, 1) if is_paused else second
        former = node(master_replid="r", rdb_changes_since_last_save=changes)
        if not second:
            return former, node("b:1", REPLICA, **LINKED)
        return former, node("b:1", master_replid="s", master_replid2="r")

    found = findings(nodes, range(3), "sentinel")["two-primaries"]
    assert found.variant == "failover" and ("still write" in found.why) != is_paused


@pytest.mark.parametrize("is_moving", [True, False])
def test_the_commands_of_a_reshard_make_no_hot_shard(is_moving):
    def nodes(second):
        for shard, rate in enumerate((1200, 300, 300), 1):
            fields = {"total_commands_processed": rate * second} | calls("migrate", second * is_moving)
            made = node(f"a:{shard}", shard=shard, **fields)
            made.slots = [(shard, shard)]
            yield made

    assert ("hot-shard" in findings(nodes, kind="cluster")) != is_moving


@pytest.mark.parametrize("is_reset", [True, False])
def test_a_replica_that_is_removed_from_its_cluster_replaces_no_primary(is_reset):
    """The primary has given its slots away, and become a replica in another shard."""

    def nodes(second):
        if not second:
            keys = {"db0": "keys=58,expires=0,avg_ttl=0", "cluster_known_nodes": 8}
            return node(**keys), node("b:1", REPLICA, **LINKED, **keys)
        return node(role=REPLICA, shard=2), node("b:1", cluster_known_nodes=1 if is_reset else 8)

    found = findings(nodes, range(2), "cluster")
    assert ("came-back-empty" in found, "failover" in found) == (not is_reset, not is_reset)
    readings, timeline = Readings(), Timeline()
    for second in range(2):
        timeline.add(readings.add_sample(sample(second, *nodes(second))))
    assert any("Became the primary" in each.text for each in timeline.events()) != is_reset


@pytest.mark.parametrize(("seconds", "severity"), [(3, "notice"), (4, "warning")])
def test_one_answer_of_a_new_replica_shows_no_broken_link(seconds, severity):
    def nodes(second):
        new = node("b:1", REPLICA, **LINKED | {"master_link_status": "down"}, uptime_in_seconds=60)
        return [node(master_replid="r"), new][: 1 + (second >= 2)]

    assert findings(nodes, range(seconds))["cut-off"].severity == severity


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_replica_that_only_its_primary_knows_yet_is_not_missing(is_connected):
    entry = {"connected_slaves": 1, "slave0": "ip=b,port=1,state=wait_bgsave,offset=0,lag=0"}
    fields = entry if is_connected else {}
    assert ("no-replica" in [each.kind for each in examined(fields, fields).findings]) != is_connected


@pytest.mark.parametrize("has_slots", [True, False])
def test_a_former_primary_that_restarts_is_no_missing_replica(has_slots):
    def made(second):
        primary, absent = node(), down("b:1", shard=2)
        primary.slots, absent.slots = [(0, 99)], [(100, 16383)] * has_slots
        found = sample(second, primary, absent)
        found.systems[0].kind = "cluster"
        return found

    kinds = [each.kind for each in examine(Collection([made(0), made(2)], Evidence())).findings]
    assert ("no-replica" in kinds) == has_slots


def test_a_member_that_starts_empty_replaces_the_primary_only_once_it_is_elected():
    def nodes(second):
        keys = {"db0": "keys=58,expires=0,avg_ttl=0"}
        if not second:
            return node(group_state="leading", **keys), node("b:1", REPLICA, group_state="following", **keys)
        return down("a:1"), node("b:1", run_id="new", group_state="starting" if second < 2 else "leading")

    assert not {"came-back-empty", "failover"} & set(findings(nodes, range(2)))
    assert {"came-back-empty", "failover"} <= set(findings(nodes, range(3)))
    readings, timeline = Readings(), Timeline()
    for second in range(3):
        timeline.add(readings.add_sample(sample(second, *nodes(second))))
    failovers = [each.text for each in timeline.events() if each.kind == "failover"]
    assert failovers == ["Became the primary in place of a:1"]


@pytest.mark.parametrize("state", ["starting", "leading"])
def test_a_member_that_starts_has_not_become_the_primary(state):
    readings, timeline = Readings(), Timeline()
    members = node(role=REPLICA, group_state="following"), node(run_id="new", group_state=state)
    for second, member in enumerate(members):
        timeline.add(readings.add_sample(sample(second, member)))
    assert any("Became the primary" in each.text for each in timeline.events()) == (state == "leading")
