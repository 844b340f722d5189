"""Quorum shards recover without an operator from lost disks and partial partitions. On the test kit's clock."""

import shutil
from contextlib import contextmanager
from pathlib import Path

import pytest

import gossamer
from gossamer.cluster import voting
from gossamer.cluster.wire import AUTH_REQUEST, FORCE_ACK

SLOT = 3300  # of {b}, in the first shard


@contextmanager
def three_shards(**options):
    with gossamer.Cluster(replicas=2, durability="quorum", real_time=False, seed=1, **options) as cluster:
        first, second, _ = (cluster.nodes[shard::3] for shard in range(3))
        assert first[0].execute("INCR", "{f}") == 1  # another slot of the first shard
        yield cluster, first, second


def cut_links(cluster, node, others):
    """Partition `node` from these nodes only."""
    pairs = [{node.running().poller, other.running().poller} for other in others]
    cluster.runtime.network.is_cut = lambda source, target: {source, target} in pairs


def heal(cluster):
    del cluster.runtime.network.is_cut
    cluster.heal()


def lose_log(node):
    directory = Path(node.directory)
    shutil.rmtree(directory / "appendonlydir")
    (directory / "appendonlydir-appendonly.aof.quorum").unlink()


def primary_port(node):
    return node.client().info("replication").get("master_port")


@pytest.mark.slow
@pytest.mark.parametrize("role", ["primary", "replica"])
def test_a_node_without_its_log_rejoins_its_shard_although_it_missed_a_slot_move(role):
    with three_shards(compat="redis:7.0") as (cluster, first, second):
        wiped = first[0 if role == "primary" else 1]
        wiped.kill()
        lose_log(wiped)
        if role == "replica":
            first[2].execute("CLUSTER", "FAILOVER")
            cluster.wait_for(lambda: not first[0].is_primary)
        cluster.wait_for_failover()
        successor = cluster.get_node_from_key("{f}")
        second[0].execute("CLUSTER", "SETSLOT", SLOT, "IMPORTING", successor.node_id)
        for node in (second[0], successor):
            node.execute("CLUSTER", "SETSLOT", SLOT, "NODE", second[0].node_id)
        cluster.clock.shift(1)
        assert cluster.get_node_from_key("{b}") is second[0]
        wiped.restart()
        # It learns of its successor first, so the moved slot is the last one that its shard loses.
        cut_links(cluster, wiped, [node for node in cluster.nodes if node is not successor])
        cluster.clock.shift(0.5)
        heal(cluster)
        cluster.wait_until_ok()
        assert primary_port(wiped) == successor.port
        cluster.wait_for(lambda: successor.client().info()["quorum_members_online"] == 3)
        assert successor.execute("GET", "{f}") == b"1"


def test_a_primary_that_only_its_replicas_cannot_reach_is_failed_over():
    with three_shards() as (cluster, (old, *replicas), _):
        cut_links(cluster, old, replicas)
        cluster.wait_for(lambda: any(node.is_primary for node in replicas) and not old.is_primary)
        (successor,) = [node for node in replicas if node.is_primary]
        cluster.wait_for(lambda: successor.client().info()["quorum_state"] == "serving")
        assert successor.execute("INCR", "{f}") == 2
        cluster.clock.shift(15)
        assert successor.is_primary
        heal(cluster)
        cluster.wait_until_ok()
        assert primary_port(old) == successor.port


@pytest.mark.slow
@pytest.mark.parametrize("other_is_dead", [False, True])
def test_a_minority_that_cannot_reach_the_primary_does_not_replace_it(other_is_dead):
    with three_shards() as (cluster, (primary, cut_off, other), _):
        epoch = cut_off.client().cluster("INFO")["cluster_current_epoch"]
        cut_links(cluster, primary, [cut_off])
        if other_is_dead:
            other.kill()
        cluster.clock.shift(15)
        assert cut_off.running().server.cluster.machine.core.has_lost_leader
        assert primary.is_primary and cut_off.client().cluster("INFO")["cluster_current_epoch"] == epoch


def test_a_move_can_be_cancelled_in_the_test_kit():
    with three_shards() as (_, (source, *_), (target, *_)):
        target.execute("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
        source.execute("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id)
        source.execute("CLUSTER", "SETSLOT", SLOT, "STABLE")
        assert b"[" not in source.execute("CLUSTER", "NODES") + target.execute("CLUSTER", "NODES")


def test_a_primary_does_not_vote_for_its_replica_outside_the_group():
    """The replica and the other voters may not have had a packet that mentions the group yet."""
    with three_shards() as (_, first, _):
        primary, replica = (node.running().server.cluster.machine.core for node in first[:2])
        sender = primary.state.nodes[replica.state.myself.node_id]
        request = replica.new_message(AUTH_REQUEST)
        request.message_flags |= FORCE_ACK
        sender.is_in_group = True
        assert voting.refusal_of(primary, request, sender) == b""
        sender.is_in_group = False
        assert b"not a member" in voting.refusal_of(primary, request, sender)
