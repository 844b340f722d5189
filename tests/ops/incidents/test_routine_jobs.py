"""What `gossamer stat` says during a planned failover or a reshard. The samples are made by hand."""

import pytest

from gossamer.ops.sampling.samples import REPLICA
from support.tools.made_fields import LINKED, calls, findings
from support.tools.made_samples import node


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
