"""The search definitions of a cluster of release 0.4.0 are read whole, from a node's file and from a backup."""

import shutil
from pathlib import Path

import pytest

import gossamer
from gossamer.cli.main import main
from support.systems.shards import call, cluster_of, count, indexes

RELEASED = Path(__file__).parents[2] / "data/released"
COMMANDS = (RELEASED / "cluster/definitions.txt").read_text().splitlines()  # those that 0.4.0 was given


def definitions_of(node):
    found = {"indexes": indexes(node), "words": call(node, "FT.DICTDUMP words")}
    for name in ("books", "library", "shops"):
        info = call(node, "FT.INFO", name)
        parts = (b"index_name", b"index_options", b"index_definition", b"attributes", b"stopwords_list")
        found[name] = {part: info[info.index(part) + 1] for part in parts if part in info}
        found[name]["synonyms"] = call(node, "FT.SYNDUMP", name)
    with pytest.raises(Exception, match="former"):
        call(node, "FT.SEARCH former *")
    return found


@pytest.fixture(scope="module")
def wanted():
    with gossamer.Server() as server:
        for line in COMMANDS:
            call(server, line)
        found = definitions_of(server)
    assert (found["indexes"], found["words"]) == ([b"books", b"shops"], [b"one", b"three"])
    assert len(found["library"][b"attributes"]) == 3 and b"kitten" in found["library"]["synonyms"]
    return found


def test_the_file_of_one_node_gives_all_nodes_the_definitions(wanted):
    with cluster_of(2) as cluster:
        node = cluster.nodes[0]
        node.kill()
        shutil.copy(RELEASED / "cluster/nodes.conf.definitions", node.directory)
        node.restart()
        cluster.clock.shift(5)
        assert [definitions_of(each) for each in cluster.nodes] == [wanted] * 2
        call(cluster.get_node_from_key("book:1"), "HSET book:1 title cat")
        assert count(cluster.nodes[1], "library", "kitten") == 1


def test_a_backup_with_shared_definitions_restores_them_with_its_keys(wanted):
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    backup = RELEASED / "stores/pinned-cluster/20261230-074751"
    with gossamer.Server() as server:
        assert main(["restore", str(backup), f"127.0.0.1:{server.port}"]) == 0
        assert definitions_of(server) == wanted
        assert call(server, "DBSIZE") == 30 and count(server, "library", "kitten") == 20
        for n in range(30):
            fields = call(server, f"HMGET book:{n} title year")
            assert fields == [b"cat" if n % 3 else b"dog", b"%d" % (2000 + n)]
