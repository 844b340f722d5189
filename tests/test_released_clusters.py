"""Clusters continue from the files of the releases since 0.7.0. `support/released_clusters.py` recorded them."""

import json
import shutil
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossamer.cluster.nodes_file import read_file
from gossamer.ops.admin.failover.journal import FailoverJournal
from gossamer.ops.cluster.moved_keys import baseline_from_journal
from gossamer.ops.common.targets import parse_target
from support.released_clusters import KEYS, job, stored_cluster
from support.servers import ServerProcess, wait_until
from support.tools.data_path import AT_ONCE, at, do, succeeds

pytestmark = pytest.mark.usefixtures("simulated")

VALUES = {key.encode(): key.encode() for key in KEYS}


@pytest.fixture(params=["0.7.0", "0.8.0"])
def released(request):
    return Path(__file__).parent / "data/released" / request.param / "cluster"


@pytest.fixture
def start(released, simulated):
    def started(name):
        cluster = stack.enter_context(stored_cluster(released / name))
        simulated.sleep(10)  # until the nodes have reconnected and synchronized
        return cluster

    with ExitStack() as stack:
        yield started


@pytest.fixture
def resume(released, tmp_path):
    def resumed(verb, cluster):
        journal = shutil.copytree(released / verb / "journal", tmp_path / "journal")
        succeeds(*job(verb, cluster, journal))
        assert not any(journal.iterdir())
        return cluster.nodes

    return resumed


def values_on(node):
    wait_until(lambda: b"cluster_state:ok" in do(node, "CLUSTER INFO"))
    return {key: do(node, "READONLY", ["GET", key]) for key in do(node, "KEYS *")}


def slot_ranges(node):
    return sorted((first, last, owner[1]) for first, last, owner, *_ in do(node, "CLUSTER SLOTS"))


def is_alone(node):
    return len(do(node, "CLUSTER NODES").splitlines()) == 1


def test_a_new_replica_is_listed_as_unsynced_until_it_has_the_data(released, start):
    cluster = start("unsynced")
    for number, node in enumerate(cluster.nodes):
        recorded = read_file((released / f"unsynced/node-{number}/nodes.conf").read_bytes(), 1)
        assert recorded.unsynced == {cluster.node_id(1).encode()}
        assert values_on(node) == VALUES
        assert not read_file((node.directory / "nodes.conf").read_bytes(), 1).unsynced


def test_the_history_in_a_snapshot_keeps_discarded_writes_from_returning(start):
    """The replica has the higher offset, but in the history that a failover has ended."""
    for node in start("discarded").nodes:
        assert values_on(node) == VALUES | {b"later": b"1"}


def test_a_reshard_resumes_in_the_middle_of_a_slot(start, resume):
    cluster = start("reshard")
    assert [do(node, "CLUSTER COUNTKEYSINSLOT 1") for node in cluster.nodes] == [1, 1]
    source, target = resume("reshard", cluster)
    assert (values_on(source), values_on(target)) == ({}, VALUES)
    assert slot_ranges(source) == [(0, 2, target.port), (3, 8191, source.port), (8192, 16383, target.port)]


def test_the_baseline_of_a_reshard_is_read_whole(released):
    (journal,) = released.glob("reshard/journal/*")
    recorded = json.loads(journal.read_bytes())["baseline"]
    assert recorded["keys"] == {"0": 2, "1": 2, "2": 2}
    assert recorded.items() <= json.loads(json.dumps(vars(baseline_from_journal(recorded)))).items()


def test_create_resumes(start, resume):
    a, b, c = resume("create", start("create"))
    assert slot_ranges(a) == [(0, 5460, a.port), (5461, 10922, b.port), (10923, 16383, c.port)]


def test_add_node_resumes(start, resume):
    primary, added = resume("add-node", start("add-node"))
    added.wait_for_info(master_port=str(primary.port), master_link_status="up")
    assert values_on(added) == VALUES


@pytest.mark.parametrize("verb", ["del-node", "forget"])
def test_the_removal_of_a_node_resumes(start, resume, verb):
    kept, removed = resume(verb, start(verb))
    assert is_alone(kept) and is_alone(removed)
    assert values_on(kept) == VALUES and do(removed, "DBSIZE") == 0


def test_move_resumes(start, resume):
    old, new = resume("move", start("move"))
    assert is_alone(old) and is_alone(new)
    assert values_on(new) == VALUES and do(old, "DBSIZE") == 0


def test_rolling_restarts_only_the_remaining_node(start, resume):
    cluster = start("rolling")
    before = {node.info()["run_id"] for node in cluster.nodes}
    remaining, done = resume("rolling", cluster)
    assert remaining.info()["run_id"] not in before and done.info()["run_id"] in before
    assert values_on(remaining) == values_on(done) == VALUES


@pytest.mark.parametrize("released", ["0.8.0"], indirect=True)
def test_a_forced_failover_resumes_after_its_servers_have_restarted(released, simulated):
    recorded = released.parent / "failover"
    shutil.copytree(recorded / "state", simulated.directory / "state", dirs_exist_ok=True)
    dead = ServerProcess("gossamer", start=False)
    successor = ServerProcess("gossamer", AT_ONCE, start=False)
    other = ServerProcess("gossamer", ["--replicaof", "127.0.0.1", str(dead.port)], start=False)
    for number, server in enumerate((successor, other)):
        shutil.copytree(recorded / f"node-{number}", server.directory, dirs_exist_ok=True)
        server.start()
    output = succeeds("failover", f"{at(successor)},{at(other)}", "--force", "--to", successor, "--yes")
    assert at(dead) in output  # only the journal knows it
    other.wait_for_info(master_port=str(successor.port), master_link_status="up")
    assert {key: do(other, ["GET", key]) for key in do(other, "KEYS *")} == VALUES | {b"later": b"1"}
    assert not any((simulated.directory / "state").rglob("*.json"))


@pytest.mark.parametrize("released", ["0.8.0"], indirect=True)
def test_the_journal_of_a_failover_is_read_whole(released):
    (path,) = released.parent.glob("failover/state/*/*.json")
    recorded = json.loads(path.read_bytes())
    session = SimpleNamespace(options=SimpleNamespace(journal=str(path.parent)))
    read = FailoverJournal(session, parse_target(recorded["servers"][1])).read()
    assert list(map(str, [read.primary, read.successor, *read.followers])) == recorded["servers"]
    assert (read.history, read.run_ids) == (recorded["history"], recorded["run_ids"])
    assert list(read.promotion) == recorded["promotion"] and all(read.promotion)
