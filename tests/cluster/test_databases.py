"""Several databases in a cluster, and CLUSTERSCAN over all its nodes: Gossamer and Valkey 9 side by side."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from support.servers import ServerAbsent, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.peers
LONG_S = 60.0
KEYS = 700


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterOfProcesses]:
    kinds = ["gossamer", "valkey-server-9"]
    try:
        cluster = ClusterOfProcesses(kinds, shards=2, arguments=["--cluster-databases", "3"])
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        yield cluster


def test_nodes_have_the_configured_number_of_databases(cluster: ClusterOfProcesses) -> None:
    told = []
    for index, slot in ((0, 5), (1, 16000)):
        key = f"{{{tag_of(slot)}}}"
        with cluster.nodes[index].client() as client:
            replies = client.pipeline(
                [
                    ("SELECT", 2),
                    ("SET", key, 2),
                    ("SELECT", 3),
                    ("COPY", key, key + "copy", "DB", 1),
                    ("MOVE", key, 1),
                    ("DBSIZE",),
                    ("SELECT", 1),
                    ("GET", key),
                    ("CLUSTER", "COUNTKEYSINSLOT", slot),
                    ("CLUSTER", "FLUSHSLOTS"),
                    ("SWAPDB", 0, 1),
                ]
            )
            told.append([reply.raw for reply in replies])
    assert told[0] == told[1]


def test_every_database_moves_with_its_slot(cluster: ClusterOfProcesses) -> None:
    for source, target, slot in ((0, 1, 6), (1, 0, 16001)):
        key = f"{{{tag_of(slot)}}}"
        with cluster.nodes[source].client() as client:
            client.pipeline([("SELECT", 2), ("SET", key, "two"), ("SELECT", 0), ("SET", key, "none")])
            words = ("SLOTSRANGE", slot, slot, "NODE", cluster.node_id(target))
            assert client.call("CLUSTER", "MIGRATESLOTS", *words).raw == b"+OK\r\n"
        with cluster.nodes[target].client() as client:
            wait_until(lambda: client.call("GET", key).plain() == b"none", LONG_S, "the slot")  # noqa: B023
            assert [reply.plain() for reply in client.pipeline([("SELECT", 2), ("GET", key)])] == [
                b"OK",
                b"two",
            ]


def test_a_scan_finds_every_key_of_the_cluster(cluster: ClusterOfProcesses) -> None:
    clients = {node.port: node.client() for node in cluster.nodes}
    ports = list(clients)
    written = set()
    for number in range(KEYS):
        key = f"{{{tag_of(7)}}}{number}" if number % 2 else f"key:{number}"
        written.add(key.encode())
        for port in ports:
            if clients[port].call("SET", key, "x").raw == b"+OK\r\n":
                break
    port, cursor, found = ports[0], b"0", set()
    while True:
        reply = clients[port].call("CLUSTERSCAN", cursor, "COUNT", 50)
        if reply.is_error:
            assert reply.raw.startswith(b"-MOVED"), reply
            port = int(reply.raw.split()[2].rpartition(b":")[2])
            continue
        cursor, names = reply.plain()
        found.update(names)
        if cursor == b"0":
            break
    assert written <= found
    for client in clients.values():
        client.close()
