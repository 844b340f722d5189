"""Scaling in leaves no node that could be elected without the keys of its new shard."""

import pytest

from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

pytestmark = [pytest.mark.processes, pytest.mark.peers]

SOURCE, TARGET, REPLICA = range(3)
MIGRATION = "cluster-allow-replica-migration"


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


class SmallSource(ClusterOfProcesses):
    """Two shards, of which the first has 40 slots."""

    def call(self, index, *words):
        if words[:2] == ("CLUSTER", "ADDSLOTSRANGE"):
            words = (*words[:2], *[(0, 39), (40, 16383)][index])
        return super().call(index, *words)

    def tool(self, verb, *words):
        result = run([verb, f"127.0.0.1:{self.nodes[TARGET].port}", *words, "--yes"])
        assert result[0] == 0, result[1] + result[2]
        return result

    def drain(self, *options):
        assert self.nodes[SOURCE].value("SET", "{06S}a", "kept") == b"OK"
        result = self.tool("rebalance", "--weight", f"{self.node_id(SOURCE)}=0", *options)
        assert self.nodes[TARGET].value("GET", "{06S}a") == b"kept"
        return result


@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server", "valkey-server-9"])
def test_the_nodes_of_a_drained_shard_are_no_candidates_in_the_receiving_one(kind):
    with SmallSource([kind], 2, 1) as cluster:
        source, target, replica = cluster.nodes[:3]
        cluster.drain()
        assert source.info()["role"] == "master" and replica.info()["master_port"] == str(source.port)
        assert [node.value("CONFIG", "GET", MIGRATION)[1] for node in (source, replica)] == [b"yes"] * 2

        target.value("CONFIG", "SET", "repl-diskless-sync-delay", 600)
        cluster.tool("del-node", cluster.node_id(SOURCE))
        assert replica.info()["master_port"] == str(target.port)
        # A replica that was never linked requests no votes.
        assert replica.info()["master_link_down_since_seconds"] == "-1"
        target.value("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        wait_until(lambda: replica.value("DBSIZE") == 1, 60, "the full sync")


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server-9"])
def test_a_user_who_may_not_change_the_configuration_leaves_no_candidate_either(kind):
    with SmallSource([kind], 2, 1) as cluster:
        for node in cluster.nodes:
            node.value("ACL", "SETUSER", "ops", "on", ">pw", "~*", "+@all", "-config")
        cluster.nodes[TARGET].value("CONFIG", "SET", "repl-diskless-sync-delay", 600)
        assert "cannot be turned off" in cluster.drain("--user", "ops", "-a", "pw")[2]
        for index in (SOURCE, REPLICA):
            assert cluster.nodes[index].info().get("master_link_down_since_seconds", "-1") == "-1"
        cluster.tool("del-node", cluster.node_id(REPLICA))
