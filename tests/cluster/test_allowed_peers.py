"""A node sends `masterauth` to no address from the cluster bus that is outside `allowed-peers`.

Each test also allows the address, to show that the same step does log in. The nodes run in memory.
"""

import pytest

from gossamer.base.crc16 import key_slot
from support.systems.shards import call, cluster_of, error_of, open_slot

SLOT = key_slot(b"b")  # the first node has it


def logins(node):
    with node.client() as client:
        return client.info("commandstats").get("cmdstat_auth", {}).get("calls", 0)


def exclude(cluster, node, other):
    """Give `node` a login, and allow it every peer but `other`."""
    for each in cluster.nodes:
        call(each, "ACL SETUSER link on >secret ~* &* +@all")
    allowed = ",".join(f"127.0.0.1:{each.port}" for each in cluster.nodes if each is not other)
    call(node, "CONFIG SET masteruser link masterauth secret allowed-peers", allowed)


def allow(node):
    call(node, "CONFIG SET allowed-peers 127.0.0.1")


@pytest.mark.parametrize("compat", ["valkey:9.1", "redis:8.8"], ids=["export", "import"])
def test_an_atomic_migration_logs_in_only_at_an_allowed_node(compat):
    with cluster_of(2, compat=compat) as cluster:
        source, target = cluster.nodes
        call(source, "SET b 1")
        if compat == "valkey:9.1":
            node, other, status = source, target, "CLUSTER GETSLOTMIGRATIONS"
            start = f"CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target.node_id}"
        else:
            node, other, status = target, source, "CLUSTER MIGRATION STATUS ALL"
            start = f"CLUSTER MIGRATION IMPORT {SLOT} {SLOT}"
        exclude(cluster, node, other)
        call(node, start)
        cluster.clock.shift(3)
        assert not logins(other) and call(source, "GET b") == b"1"
        assert "allowed-peers" in str(call(node, status))
        allow(node)
        call(node, start)
        cluster.clock.shift(3)
        assert logins(other) and call(target, "GET b") == b"1"


@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_primary_that_shuts_down_asks_only_an_allowed_replica_to_take_over(is_allowed):
    with cluster_of(1, 1, compat="valkey:9.1") as cluster:
        primary, replica = cluster.nodes
        call(primary, "SET b 1")
        cluster.clock.shift(20)
        exclude(cluster, primary, None if is_allowed else replica)
        with primary.client() as client:
            client.connection_pool.make_connection().send_command("SHUTDOWN", "NOSAVE", "FAILOVER")
            cluster.clock.shift(3)
        assert bool(logins(replica)) == is_allowed


@pytest.fixture
def moving():
    """A cluster with `durability quorum` and an open slot, whose target is not allowed."""
    with cluster_of(2, 2, durability="quorum", appendonly=True) as cluster:
        source, target = cluster.nodes[:2]
        call(source, "SET b 1")
        open_slot(source, target, "b")
        cluster.clock.shift(1)
        exclude(cluster, source, target)
        yield cluster, source, target


def test_a_move_is_cancelled_only_at_an_allowed_target(moving):
    _, source, target = moving
    assert "allowed-peers" in error_of(source, f"CLUSTER SETSLOT {SLOT} STABLE") and not logins(target)
    allow(source)
    call(source, f"CLUSTER SETSLOT {SLOT} STABLE")
    assert logins(target) and b"[" not in call(target, "CLUSTER NODES")


def test_stale_copies_are_discarded_only_at_an_allowed_target(moving):
    cluster, source, target = moving
    heir = next(node for node in cluster.nodes[2:] if call(node, "ROLE")[2] == source.port)
    exclude(cluster, heir, target)
    call(heir, "CLUSTER FAILOVER")
    cluster.clock.shift(5)
    assert call(heir, "GET b") == b"1" and not logins(target)
    allow(heir)
    cluster.clock.shift(3)
    assert logins(target) and call(heir, "SET b 2") == b"OK"
