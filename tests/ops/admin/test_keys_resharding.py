"""`gossamer keys` while a slot moves to a node that it has already scanned."""

import pytest

from gossamer.base.crc16 import key_slot
from gossamer.ops.admin import keys
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import do, fails, succeeds

pytestmark = pytest.mark.peers
NAMES = [b"{a}%d" % number for number in range(20)]  # in the second of two shards


@pytest.fixture
def cluster():
    with ClusterOfProcesses(["redis-server"], 2, 0) as running:
        do(running.nodes[1], *(["SET", name, 1] for name in NAMES))
        yield running


def move_slot(cluster, slot, names=()):
    first, second = cluster.nodes
    do(first, f"CLUSTER SETSLOT {slot} IMPORTING {cluster.node_id(1)}")
    do(second, f"CLUSTER SETSLOT {slot} MIGRATING {cluster.node_id(0)}")
    if names:
        do(second, ["MIGRATE", "127.0.0.1", first.port, "", 0, 60_000, "KEYS", *names])
    for node in cluster.nodes:
        do(node, f"CLUSTER SETSLOT {slot} NODE {cluster.node_id(0)}")


def before_each_scan(monkeypatch, action):
    scan, scans = keys.scan, []

    def disturbed(*arguments):
        scans.append(arguments)
        action(len(scans))
        return scan(*arguments)

    monkeypatch.setattr(keys, "scan", disturbed)


@pytest.mark.parametrize("moment", [2, 4], ids=["while counting", "while deleting"])
@pytest.mark.usefixtures("mainly_simulated")
def test_keys_that_move_are_counted_and_deleted(cluster, monkeypatch, moment):
    before_each_scan(
        monkeypatch, lambda number: number == moment and move_slot(cluster, key_slot(b"a"), NAMES)
    )
    output = succeeds("keys", "delete", cluster.nodes[0], "*", "--yes")
    assert [node.value("DBSIZE") for node in cluster.nodes] == [0, 0]
    assert "20 keys match" in output and "20 keys deleted" in output


@pytest.mark.usefixtures("mainly_simulated")
def test_a_deletion_fails_if_slots_keep_moving(cluster, monkeypatch):
    before_each_scan(monkeypatch, lambda number: move_slot(cluster, 9000 + number))
    assert "Slots keep moving" in fails("keys", "delete", cluster.nodes[0], "*", "--yes")
