"""Tools warn before they turn search off."""

import json

from support.clusters import ClusterOfProcesses
from support.manager import run, run_tool
from support.servers import start_gossamer


def test_tools_warn_before_an_index_stops_answering(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ClusterOfProcesses(["gossamer"], shards=2, join=False) as cluster, start_gossamer() as source:
        old, new, alone = (f"127.0.0.1:{node.port}" for node in (*cluster.nodes, source))
        with cluster.nodes[0].client() as client, source.client() as other:
            client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            for each in (client, other):
                each.call("FT.CREATE", "products", "SCHEMA", "t", "TEXT")
            other.call("HSET", "a", "t", "word")
            assert "search" not in run(["check", old])[2]
            assert "will turn them off" in run(["add-node", new, old])[2]
            target = json.loads(run(["info", new, "--json"])[1])["nodes"][0]["id"]
            reshard = ["reshard", old, "--from", "all", "--to", target, "--slots", "1"]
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
        assert "products are not imported" in run(["import", old, "--from", alone, "--copy", "--dry-run"])[2]
        assert "products will not exist" in "".join(run_tool(["restore", alone, old, "--dry-run"])[1:])
