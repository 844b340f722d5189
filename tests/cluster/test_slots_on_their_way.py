"""Replicas know the migrating and importing slots, as in Valkey 8, so that a promoted one continues the
migration.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from support.servers import ServerAbsent, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.peers
LONG_S = 60.0


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterOfProcesses]:
    """Gossamer with a replica of Valkey, and Valkey with one of Gossamer."""
    kinds = ["gossamer", "valkey-server", "valkey-server", "gossamer"]
    try:
        cluster = ClusterOfProcesses(kinds, shards=2, replicas=1, compat="valkey:8.0")
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        for index in (0, 1):  # the replica's word that it is there may come later
            wait_until(
                lambda i=index: b"state=online" in cluster.call(i, "INFO", "replication"),  # type: ignore[misc]
                LONG_S,
                "a replica",
            )
        yield cluster


def open_slots(cluster: ClusterOfProcesses, index: int) -> list[bytes]:
    lines = cluster.call(index, "CLUSTER", "NODES").split(b"\n")
    return [word for line in lines if b"myself" in line for word in line.split() if word.startswith(b"[")]


def owners(cluster: ClusterOfProcesses, index: int) -> list[object]:
    """First and last slot of each range, and the id of its primary."""
    with cluster.nodes[index].client() as client:
        return [[*row[:2], row[2][2]] for row in client.call("CLUSTER", "SLOTS").plain()]


def test_setslot_reaches_replicas_before_it_takes_effect(cluster: ClusterOfProcesses) -> None:
    ids = [cluster.node_id(index) for index in range(4)]
    for source, target in ((0, 1), (1, 0)):
        slot = 5 if source == 0 else 16000
        leaving = [b"[%d->-%b]" % (slot, ids[target].encode())]
        arriving = [b"[%d-<-%b]" % (slot, ids[source].encode())]
        for node, word, other in ((target, "IMPORTING", source), (source, "MIGRATING", target)):
            assert cluster.call(node, "CLUSTER", "SETSLOT", slot, word, ids[other]) == b"+OK\r\n"
        assert [open_slots(cluster, index) for index in (source, source + 2)] == [leaving] * 2
        assert [open_slots(cluster, index) for index in (target, target + 2)] == [arriving] * 2
        for node in (target, source):
            assert cluster.call(node, "CLUSTER", "SETSLOT", slot, "NODE", ids[target]) == b"+OK\r\n"
        assert [open_slots(cluster, index) for index in range(4)] == [[]] * 4
        assert owners(cluster, source + 2) == owners(cluster, source)


def test_without_its_replica_a_slot_does_not_begin_to_move(cluster: ClusterOfProcesses) -> None:
    other = cluster.node_id(1)
    cluster.nodes[2].suspend()
    try:
        words = ("CLUSTER", "SETSLOT", 6, "MIGRATING", other)
        refusal = b"-NOREPLICAS Not enough good replicas to write.\r\n"
        assert cluster.call(0, *words, "TIMEOUT", 50) == refusal
        assert open_slots(cluster, 0) == []
    finally:
        cluster.nodes[2].resume()
    wait_until(lambda: open_slots(cluster, 2) != [], LONG_S, "what the replica had yet to read")
    assert cluster.call(0, "CLUSTER", "SETSLOT", 6, "STABLE") == b"+OK\r\n"
    assert open_slots(cluster, 2) == []


def test_a_snapshot_carries_the_open_slots_to_replicas(cluster: ClusterOfProcesses) -> None:
    ids = [cluster.node_id(index) for index in range(4)]
    for source, target, slot in ((0, 1, 7), (1, 0, 16001)):
        assert cluster.call(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", ids[source]) == b"+OK\r\n"
        assert cluster.call(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", ids[target]) == b"+OK\r\n"
    before = [open_slots(cluster, index) for index in (2, 3)]
    assert [len(slots) for slots in before] == [2, 2]
    # Valkey 8.0 does not start from a file in which a replica has not taken its primary's shard ID yet.
    saved = cluster.nodes[2].directory / "nodes.conf"
    wait_until(lambda: len(set(re.findall(r"shard-id=\w+", saved.read_text()))) == 2, LONG_S, "two shard IDs")
    for index in (2, 3):
        replica = cluster.nodes[index]
        replica.crash()
        path = replica.directory / "nodes.conf"
        lines = path.read_text().splitlines()
        path.write_text("\n".join(line.split(" [")[0] for line in lines) + "\n")
        replica.start()
        wait_until(
            lambda index=index: open_slots(cluster, index) == before[index - 2],  # type: ignore[misc]
            LONG_S,
            "the primary's snapshot",
        )
