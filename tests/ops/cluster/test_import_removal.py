"""`gossamer cluster import` deletes a key from its source only when the cluster has its latest value."""

import pytest

import gossamer
from gossamer.ops.cluster.importing import ATTEMPTS, Import
from gossamer.ops.data.destination import Destination
from support.tools.data_path import at, fails, succeeds, tool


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
        has_written = update(*arguments)
        if next(left, None) is not None:
            source.execute("INCR", "busy")
        return has_written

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


def test_a_read_only_source_can_only_be_copied(source, node, tmp_path, monkeypatch):
    (tmp_path / "targets.toml").write_text(f'[main]\nseeds = ["{at(source)}"]\nread-only = true\n')
    monkeypatch.setenv("GOSSAMER_TARGETS", str(tmp_path / "targets.toml"))
    assert "use --copy" in fails("cluster", "import", node, "--from", "@main")
    assert node.execute("DBSIZE") == 0
    succeeds("cluster", "import", node, "--from", "@main", "--copy")
    assert node.execute("DBSIZE") == source.execute("DBSIZE") == 2


def test_nothing_is_deleted_after_a_failover_of_the_cluster(source, node, monkeypatch):
    reconcile = Destination.reconcile

    def reconcile_after_failover(destination):
        reconcile(destination)
        destination.has_failed_over = True

    monkeypatch.setattr(Destination, "reconcile", reconcile_after_failover)
    assert "may have dropped writes" in fails("cluster", "import", node, "--from", source)
    assert source.execute("MGET", "busy", "quiet") == [b"0", b"q"]


def test_a_key_that_leaves_the_source_meanwhile_stays_in_the_cluster_and_is_named(source, node, monkeypatch):
    copy = Import.copy
    monkeypatch.setattr(Import, "copy", lambda *arguments: (copy(*arguments), source.execute("DEL", "busy")))
    assert "from the source meanwhile: busy" in succeeds("cluster", "import", node, "--from", source)
    assert node.execute("GET", "busy") == b"0"


def test_a_key_stays_in_the_source_if_the_cluster_refuses_its_last_value(source, node, monkeypatch):
    copy = Import.copy

    def copy_then_write(*arguments):
        copy(*arguments)
        source.execute("DEL", "busy")
        source.execute("TS.ADD", "busy", 1, 5)  # only RESTORE can write it
        node.execute("ACL", "SETUSER", "default", "-restore")

    monkeypatch.setattr(Import, "copy", copy_then_write)
    assert "busy" in fails("cluster", "import", node, "--from", source).partition("[ERR]")[2]
    assert source.execute("TS.RANGE", "busy", "-", "+") == [[1, b"5"]]
