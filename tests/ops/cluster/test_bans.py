"""A node that is added again within a minute of its removal stays in the cluster."""

import pytest

from gossamer.ops.common.targets import parse_address
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import at, fails, succeeds

pytestmark = pytest.mark.peers


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["redis-server-8.8", "gossamer"])
@pytest.mark.parametrize("how", ["add-node", "join"])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_node_that_is_added_again_is_not_banned(kind, how, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ClusterOfProcesses([kind], 1, 2) as cluster:
        primary, replica, removed = cluster.nodes
        forgotten = cluster.node_id(2)
        succeeds("cluster", "del-node", primary, forgotten)
        if how == "add-node":
            succeeds("cluster", "add-node", removed, primary, "--replica")
        else:
            monkeypatch.setattr(
                "gossamer.ops.cluster.dns_lookup.Lookup.addresses",
                lambda _: {parse_address(at(node)) for node in cluster.nodes},
            )
            succeeds("cluster", "join", "--dns", primary, "--shards", 1, "--replicas", 2, "--once")
        assert cluster.node_id(2) != forgotten
        for node in (primary, replica):
            wait_until(
                lambda node=node: cluster.node_id(2).encode() in node.value("CLUSTER", "NODES"), 60, "it"
            )
        assert removed.info()["role"] == "slave"


def test_a_node_that_another_cluster_has_forgotten_keeps_its_id(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with (
        ClusterOfProcesses(["redis-server-8.8"], 1, 1) as former,
        ClusterOfProcesses(["redis-server-8.8"], 1, 0) as other,
    ):
        node_id = former.node_id(1)
        succeeds("cluster", "del-node", former.nodes[0], node_id)
        succeeds("cluster", "add-node", former.nodes[1], other.nodes[0])
        assert former.node_id(1) == node_id


@pytest.mark.usefixtures("mainly_simulated")
def test_a_removal_that_gossip_undoes_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("gossamer.ops.cluster.members.confirm_forgotten", lambda *_: False)
    with ClusterOfProcesses(["redis-server-8.8"], 1, 1) as cluster:
        assert "brings the node back" in fails("cluster", "del-node", cluster.nodes[0], cluster.node_id(1))
