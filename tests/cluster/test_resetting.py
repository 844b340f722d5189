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
