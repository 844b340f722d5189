"""Tools warn before they turn search off, and only then."""

import json

import pytest

from support.servers import start_gossamer, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import at, do, tool
from support.tools.manager import run, run_tool

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("mainly_simulated")]

PATIENT = ["--cluster-node-timeout", "60000"]  # a node pauses once, to import the search module
CREATE = "FT.CREATE products SCHEMA t TEXT"


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def alone(kind):
    """A node that is in no cluster yet. Without its modules, a Gossamer node takes no part in queries, like 0.3."""
    arguments = ["--builtin-modules", "no"] if kind == "no modules" else []
    name = "gossamer" if arguments else kind
    return ClusterOfProcesses([name], shards=1, join=False, arguments=[*PATIENT, *arguments])


@pytest.mark.parametrize("kind", ["no modules", pytest.param("redis-server", marks=pytest.mark.peers)])
def test_tools_warn_before_an_index_stops_answering(kind):
    with alone("gossamer") as first, alone(kind) as second, start_gossamer() as source:
        old, new, single = map(at, (first.nodes[0], second.nodes[0], source))
        with first.nodes[0].client() as client:
            client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            do(first.nodes[0], CREATE)
            do(source, CREATE, "HSET a t word")
            assert "search" not in run(["check", old])[2]
            assert "will turn them off" in run(["add-node", new, old])[2]
            reshard = ["reshard", old, "--from", "all", "--to", second.node_id(0), "--slots", "1"]
            warning = "turns off the search indexes products"
            assert warning in run(["rebalance", old, "--use-empty-masters", "--dry-run"])[2]
            assert warning in run(reshard, "no\n")[2]
            assert client.call("FT.SEARCH", "products", "*").plain() == [0]
            status, _, errors = run([*reshard, "--yes"])
            assert status == 0 and errors.count(warning) == 1
            assert b"FT.SEARCH" in client.call("FT.SEARCH", "products", "*").value
        assert (
            "products, which cannot be queried" in json.loads(run(["check", old, "--json"])[1])["warnings"][0]
        )
        assert "products will not exist" in "".join(run_tool(["restore", single, old, "--dry-run"])[1:])


def test_indexes_follow_new_shards_and_a_move_without_a_warning():
    with ClusterOfProcesses(["gossamer"], shards=4, join=False, arguments=PATIENT) as cluster:
        first, second, *heirs = cluster.nodes
        do(first, "CLUSTER ADDSLOTSRANGE 0 16383")
        wait_until(lambda: cluster.cluster_info(0)["cluster_state"] == "ok", 60)
        do(first, CREATE, "HSET a t word", "HSET b t word")

        def manages(*words):
            status, output = tool("cluster", *words)
            assert status == 0 and "search" not in output, output

        def found(*nodes):
            wait_until(lambda: all(b"cluster_state:ok" in do(node, "CLUSTER INFO") for node in nodes), 60)
            return [do(node, "FT.SEARCH products word NOCONTENT") for node in nodes]

        manages("add-node", second, first)
        manages("reshard", first, "--from", "all", "--to", cluster.node_id(1), "--slots", 4000, "--yes")
        manages("check", first)
        assert do(second, "DBSIZE") == 1 and found(first, second) == [[2, b"a", b"b"]] * 2
        with alone("no modules") as one, alone("no modules") as other:
            for words in (["add-node", *one.nodes, first], ["move", first, "--to", *one.nodes, *other.nodes]):
                assert "turns off the search indexes products" in tool("cluster", *words, "--dry-run")[1]
        manages("move", first, "--to", *heirs, "--yes")
        assert found(*heirs) == [[2, b"a", b"b"]] * 2


def test_an_import_names_the_indexes_that_the_cluster_lacks():
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=PATIENT) as cluster, start_gossamer() as source:
        do(source, CREATE, "FT.CREATE other SCHEMA t TEXT", "HSET a t word", "HSET b t word")
        do(cluster.nodes[0], CREATE)
        output = tool("cluster", "import", cluster.nodes[0], "--from", source, "--copy")[1]
        assert "indexes other are not imported" in output, output
        assert do(cluster.nodes[1], "FT.SEARCH products word NOCONTENT") == [2, b"a", b"b"]


def test_doctor_finds_shards_that_cannot_log_in_to_each_other():
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=PATIENT) as cluster:
        finding = "search queries cannot reach the other shards"

        def configure(*settings):
            for node in cluster.nodes:
                with node.client() as client:
                    client.call("AUTH", "secret")
                    assert not client.call("CONFIG", "SET", *settings).is_error
            return tool("doctor", f"redis://:secret@{at(cluster.nodes[0])}")[1]

        assert finding not in configure("requirepass", "secret")
        assert finding not in configure("requirepass", "")
        do(cluster.nodes[0], CREATE)
        assert finding in configure("requirepass", "secret")
        assert finding in configure("masterauth", "wrong")
        assert finding not in configure("masterauth", "secret")
