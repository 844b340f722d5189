"""The test kit's Cluster answers search and time series queries across its shards."""

import pytest

import gossamer
from gossamer.base.errors import CommandError

KEYS = 20
QUERY = "FT.SEARCH i fox WITHSCORES SCORER BM25 NOCONTENT SORTBY n LIMIT 0 99".split()


def test_data_with_an_index_is_divided_among_the_shards(tmp_path):
    with gossamer.Server(dir=tmp_path) as server:
        server.execute(*"FT.CREATE i SCHEMA t TEXT n NUMERIC".split())
        for n in range(KEYS):
            server.execute("HSET", f"h:{n}", "t", "fox " * (n % 3) + "dog", "n", n)
            server.execute("TS.ADD", f"s:{n}", 1, n, "LABELS", "a", "b")
        server.execute("SAVE")
        wanted = server.execute(*QUERY)
    with gossamer.Cluster(data=tmp_path / "dump.rdb", requirepass="secret") as cluster:
        assert [node.execute(*QUERY) for node in cluster.nodes] == [wanted] * 6
        assert not any(b"[" in node.execute("CLUSTER", "NODES") for node in cluster.nodes)  # no open slot
        client = cluster.client(password="secret")
        assert int(client.ft("i").info()["num_docs"]) == KEYS
        assert len(client.execute_command("TS.MGET", "FILTER", "a=b", target_nodes=client.RANDOM)) == KEYS


@pytest.mark.parametrize("real_time", [True, False])
def test_execute_waits_for_the_other_shards(real_time):
    with gossamer.Cluster(replicas=0, real_time=real_time) as cluster:
        first, second, third = cluster.nodes
        assert first.execute(*"FT.CREATE i SCHEMA t TEXT".split()) == b"OK"
        with pytest.raises(CommandError, match="already exists"):
            second.execute(*"FT.CREATE i SCHEMA t TEXT".split())
        third.kill()
        with pytest.raises(CommandError, match="CLUSTERDOWN"):
            first.execute("FT.SEARCH", "i", "*")


@pytest.mark.slow
def test_a_rollback_restores_the_definitions():
    with gossamer.Cluster() as cluster:
        node = cluster.primaries[0]
        node.execute(*"FT.CREATE i SCHEMA t TEXT".split())
        for n in range(KEYS):
            cluster.client().hset(f"h:{n}", "t", "fox")
        snapshots = {each: each.snapshot() for each in cluster.primaries}
        for command in ("FT.DROPINDEX i DD", "FT.CREATE later SCHEMA t TAG"):
            node.execute(*command.split())
        for each, snapshot in snapshots.items():
            each.rollback(snapshot)
        cluster.clock.shift(3)
        assert [each.execute("FT._LIST") for each in cluster.nodes] == [[b"i"]] * 6
        assert node.execute(*"FT.SEARCH i fox LIMIT 0 0".split()) == [KEYS]
