"""`gossamer cluster import` deletes a key from its source only when the cluster has its latest value."""

import pytest

import gossamer
from gossamer.ops.cluster.importing import ATTEMPTS, Import
from support.tools.data_path import tool


@pytest.fixture
def source():
    with gossamer.Server() as server:
        server.execute("MSET", "busy", 0, "quiet", "q")
        yield server


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with gossamer.Cluster(1, 0, cluster_node_timeout=600_000) as cluster:
        cluster.open_ports()
        yield cluster.nodes[0]


def write_before_deletions(monkeypatch, source, times):
    update, left = Import.update, iter(range(times))

    def update_then_write(*arguments):
        update(*arguments)
        if next(left, None) is not None:
            source.execute("INCR", "busy")

    monkeypatch.setattr(Import, "update", update_then_write)


def test_a_write_just_before_the_deletion_reaches_the_cluster(source, node, monkeypatch):
    write_before_deletions(monkeypatch, source, 1)
    status, output = tool("cluster", "import", node, "--from", source)
    assert status == 0 and source.execute("DBSIZE") == 0, output
    assert (node.execute("GET", "busy"), node.execute("GET", "quiet")) == (b"1", b"q")


def test_a_key_that_keeps_changing_stays_in_the_source(source, node, monkeypatch):
    write_before_deletions(monkeypatch, source, 10_000)
    status, output = tool("cluster", "import", node, "--from", source)
    assert status == 1 and "keeps changing" in output, output
    assert int(source.execute("GET", "busy")) > ATTEMPTS


@pytest.mark.parametrize("option", ["--dry-run", "--copy"])
def test_a_dry_run_and_a_copy_delete_nothing(source, node, option):
    status, output = tool("cluster", "import", node, "--from", source, option)
    assert status == 0 and source.execute("MGET", "busy", "quiet") == [b"0", b"q"], output
    assert node.execute("DBSIZE") == (2 if option == "--copy" else 0)
