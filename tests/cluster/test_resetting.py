"""A node that leaves its shard drops only data of which it has a copy."""

import pytest

import gossamer
from gossamer.base.errors import CommandError

KEY = "{06S}"  # of the first shard


@pytest.mark.parametrize("request_", ["RESET SOFT", "RESET HARD", "REPLICATE NO ONE"])
def test_a_replica_is_emptied_and_a_primary_keeps_its_keys(request_):
    with gossamer.Cluster(1, 1, real_time=False, compat="valkey:9.1") as cluster:
        primary, replica = cluster.nodes
        primary.execute("SET", KEY, 1)
        cluster.wait_for(lambda: replica.execute("DBSIZE") == 1)
        if request_.startswith("RESET"):
            with pytest.raises(CommandError, match="containing keys"):
                primary.execute("CLUSTER", *request_.split())
        else:
            primary.execute("CLUSTER", *request_.split())
        replica.execute("CLUSTER", *request_.split())
        cluster.clock.shift(3)
        assert replica.execute("DBSIZE") == 0 and replica.execute("ROLE")[0] == b"master"
        assert (replica.execute("CLUSTER", "MYID").decode() != replica.node_id) == (request_ == "RESET HARD")
        assert primary.execute("GET", KEY) == b"1"


def test_an_empty_primary_gives_up_its_slots_and_takes_no_more_keys():
    with gossamer.Cluster(1, 0, real_time=False) as cluster:
        [primary] = cluster.nodes
        primary.execute("CLUSTER", "RESET")
        assert primary.execute("CLUSTER", "SLOTS") == []
        with pytest.raises(CommandError, match="CLUSTERDOWN"):
            primary.execute("SET", KEY, 1)


def test_a_replica_forgets_neither_itself_nor_its_primary():
    with gossamer.Cluster(1, 1, real_time=False) as cluster:
        primary, replica = cluster.nodes
        for node in cluster.nodes:
            with pytest.raises(CommandError, match="forget my"):
                replica.execute("CLUSTER", "FORGET", node.node_id)
        primary.execute("SET", KEY, 1)
        cluster.wait_for(lambda: replica.execute("DBSIZE") == 1)


def test_the_aof_does_not_bring_back_the_keys_of_a_reset_replica():
    with gossamer.Cluster(1, 1, real_time=False, appendonly="yes", appendfsync="always") as cluster:
        primary, replica = cluster.nodes
        cluster.wait_for(lambda: b"aof_rewrite_in_progress:0" in replica.execute("INFO", "persistence"))
        primary.execute("SET", KEY, 1)
        cluster.wait_for(lambda: replica.execute("DBSIZE") == 1)
        replica.execute("CLUSTER", "RESET", "HARD")
        cluster.clock.shift(1)
        replica.kill()
        replica.restart()
        assert replica.execute("DBSIZE") == 0 and primary.execute("DBSIZE") == 1


def test_a_member_that_moves_to_another_shard_drops_its_keys_before_it_syncs():
    with gossamer.Cluster(2, 2, real_time=False, seed=1, durability="quorum") as cluster:
        primary, other, member = cluster.nodes[:3]
        primary.execute("SET", "{b}", 1)
        cluster.wait_for(lambda: member.execute("DBSIZE") == 1)
        cluster.partition(member)
        member.execute("CLUSTER", "REPLICATE", other.node_id)
        assert member.execute("DBSIZE") == 0
        cluster.clock.shift(0.1)
        member.kill()
        member.restart()
        assert member.execute("DBSIZE") == 0 and primary.execute("GET", "{b}") == b"1"
