"""A flush that is refused deletes no key and gives up no slot."""

import pytest

import gossamer
from gossamer.base.errors import CommandError

KEY = "{06S}a"  # in slot 0, which the first node owns


@pytest.fixture
def cluster():
    with gossamer.Cluster(3, 0, real_time=False, seed=1, compat="valkey:9.1") as cluster:
        cluster.nodes[0].execute("SET", KEY, "kept")
        yield cluster


def test_a_flush_with_a_wrong_option_or_of_slots_with_keys_changes_nothing(cluster):
    node = cluster.nodes[0]
    for command, reason in (
        ("FLUSHALL LATER", "syntax error"),
        ("FLUSHDB 1", "syntax error"),
        ("FLUSHDB SYNC ASYNC", "syntax error|wrong number"),
        ("CLUSTER FLUSHSLOT 0 LATER", "syntax error"),
        ("CLUSTER FLUSHSLOT 0 SYNC 1", "wrong number"),
        ("CLUSTER FLUSHSLOTS", "must be empty"),
    ):
        with pytest.raises(CommandError, match=reason):
            node.execute(*command.split())
        assert node.execute("GET", KEY) == b"kept", command


def test_the_slot_of_a_handover_is_not_flushed(cluster):
    source, target, _ = cluster.nodes
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.node_id)
    cluster.wait_for(lambda: b"cluster_slots_fenced:1" in source.execute("CLUSTER", "INFO"))
    target.kill()
    with pytest.raises(CommandError, match="import in progress"):
        source.execute("CLUSTER", "FLUSHSLOT", 0)
    assert source.execute("CLUSTER", "COUNTKEYSINSLOT", 0) == 1


def test_flushslot_deletes_only_the_keys_of_its_slot(cluster):
    node = cluster.nodes[0]
    node.execute("SET", "{b}", "other slot")
    node.execute("CLUSTER", "FLUSHSLOT", 0)
    assert node.execute("KEYS", "*") == [b"{b}"]


def test_a_node_discards_only_keys_of_slots_that_it_does_not_own(cluster):
    owner, holder, _ = cluster.nodes
    holder.execute("CLUSTER", "SETSLOT", 0, "IMPORTING", owner.node_id)
    with holder.client(single_connection_client=True) as client:
        client.execute_command("ASKING")
        client.set(KEY, "copy")
    for node in (owner, holder):
        node.execute("CLUSTER", "SYNCSLOTS", "DISCARD", 0, KEY)
    assert owner.execute("GET", KEY) == b"kept" and holder.execute("DBSIZE") == 0
