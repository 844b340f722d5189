"""A cache with a weighted policy can return to Redis, which lacks that policy."""

import pytest

from support.servers import wait_until
from support.tools.data_path import AT_ONCE, do, fails, succeeds
from support.tools.tool_runs import Server

pytestmark = [pytest.mark.processes, pytest.mark.peers]

REDIS = "redis-server-8.8"
KEYS = [f"key:{number}" for number in range(300)]


def set_policy(server, policy):
    return "config", "set", server, "maxmemory-policy", policy, "--yes"


def overfill(server):
    succeeds(*set_policy(server, "allkeys-weighted"))
    do(
        server,
        "CONFIG SET maxmemory 500kb",
        *(["SET", key, key * 500] for key in KEYS),
        "CONFIG SET maxmemory 0",
    )
    assert 0 < do(server, "DBSIZE") < len(KEYS)
    return do(server, ["MGET", *KEYS])


@pytest.mark.sample(2)
@pytest.mark.parametrize("appendonly", ["no", "yes"])
@pytest.mark.parametrize("kind", [REDIS, "valkey-server-9"])
def test_a_peer_loads_the_files_once_the_configuration_names_another_policy(kind, appendonly):
    with Server("gossamer") as server:
        values = overfill(server)
        if appendonly == "yes":
            succeeds("config", "set", server, "appendonly", "yes", "--yes")
        else:
            do(server, "SAVE")
        succeeds(*set_policy(server, "allkeys-lru"))
        assert server.terminate() == 0
        with Server(kind, directory=server.directory) as peer:
            assert do(peer, ["MGET", *KEYS]) == values
            assert peer.info("memory")["maxmemory_policy"] == "allkeys-lru"


def test_the_tools_copy_the_keys_to_redis_and_set_no_policy_that_it_lacks():
    with Server("gossamer", AT_ONCE) as server, Server(REDIS) as peer:
        values = overfill(server)
        succeeds("restore", server, peer)
        assert do(peer, ["MGET", *KEYS]) == values
        do(peer, f"REPLICAOF 127.0.0.1 {server.port}")
        wait_until(lambda: peer.info()["master_link_status"] == "up" and "online" in server.info()["slave0"])
        assert do(peer, ["MGET", *KEYS]) == values
        assert "nothing was changed" in fails(*set_policy(server, "volatile-weighted"))
        assert server.info("memory")["maxmemory_policy"] == "allkeys-weighted"
