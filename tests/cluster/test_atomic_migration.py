"""CLUSTER MIGRATESLOTS between Gossamer's nodes and with Valkey 9's, while clients write: no write is lost."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from support.servers import ServerAbsent, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.wire import Reply, WireClient

pytestmark = pytest.mark.peers
PAIRS = {
    "ours": ["gossamer", "gossamer"],
    "to-valkey": ["gossamer", "valkey-server-9"],
    "from-valkey": ["valkey-server-9", "gossamer"],
}
SLOTS = range(20, 24)
LONG_S = 60.0


@pytest.fixture(scope="module", params=PAIRS)
def cluster(request: pytest.FixtureRequest) -> Iterator[ClusterOfProcesses]:
    """Two shards; the slots are those of the first."""
    try:
        cluster = ClusterOfProcesses(PAIRS[request.param], shards=2)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        for index in cluster.indices():  # interpreted, on a busy machine, one read of keys can take seconds
            cluster.call(index, "CONFIG", "SET", "cluster-node-timeout", 15_000)
        yield cluster


def last_job(cluster: ClusterOfProcesses, index: int) -> dict[bytes, object]:
    with cluster.nodes[index].client() as client:
        jobs = client.call("CLUSTER", "GETSLOTMIGRATIONS").plain()
    return dict(zip(jobs[0][::2], jobs[0][1::2], strict=True)) if jobs else {}


class Writer(threading.Thread):
    """Increments some keys and remembers the last replies; it follows redirections."""

    def __init__(self, cluster: ClusterOfProcesses) -> None:
        super().__init__()
        self.nodes = {node.port: node.client(timeout_s=LONG_S) for node in cluster.nodes}
        self.first = cluster.nodes[0].port
        self.ends = False
        self.told: dict[str, int] = {}

    def ask(self, *words: str) -> Reply:
        port = self.first
        reply = self.nodes[port].call(*words)
        while reply.is_error:
            if not reply.raw.startswith(b"-TRYAGAIN Slot handover"):
                assert reply.raw.startswith(b"-MOVED"), reply
                port = int(reply.raw.split()[2].rpartition(b":")[2])
            reply = self.nodes[port].call(*words)
        return reply

    def run(self) -> None:
        tags = [f"{{{tag_of(slot)}}}" for slot in SLOTS]
        number = 0
        while not self.ends:
            number += 1
            key = f"{tags[number % len(tags)]}count:{number % 40}"
            self.told[key] = self.ask("INCR", key).plain()
            self.ask("RPUSH", key + ":list", str(number))
            self.ask("RENAME", key + ":list", key + ":moved")
            self.ask("SET", key + ":short", "x", "PX", "1")


def test_slots_move_with_every_write(cluster: ClusterOfProcesses) -> None:
    tags = [f"{{{tag_of(slot)}}}" for slot in SLOTS]
    with cluster.nodes[0].client() as client:
        for tag in tags:
            client.pipeline([("SET", f"{tag}{number}", number) for number in range(500)])
            client.pipeline([("HSET", f"{tag}h{n}", "f", n, "g", "x" * 200) for n in range(50)])
            assert client.call("PEXPIREAT", tag + "1", 4102444800000).raw == b":1\r\n"
    ids = [cluster.node_id(index) for index in range(2)]
    writer = Writer(cluster)
    writer.start()
    try:
        wait_until(lambda: len(writer.told) == 40, LONG_S, "the writer")
        words = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOTS[0], SLOTS[-1], "NODE", ids[1])
        assert cluster.call(0, *words) == b"+OK\r\n"
        wait_until(
            lambda: last_job(cluster, 0)[b"state"] in (b"success", b"failed"),
            LONG_S,
            "the end of the migration",
        )
        assert last_job(cluster, 0)[b"state"] == b"success", last_job(cluster, 0)
        assert last_job(cluster, 1)[b"state"] == b"success"
        before = dict(writer.told)
        wait_until(lambda: writer.told != before, LONG_S, "a write after the migration")
    finally:
        writer.ends = True
        writer.join()
    for key, count in writer.told.items():
        assert cluster.call(1, "GET", key) == b"$%d\r\n%d\r\n" % (len(str(count)), count), key
    for tag in tags:
        assert cluster.call(1, "GET", tag + "499") == b"$3\r\n499\r\n"
        assert cluster.call(1, "HGET", tag + "h49", "f") == b"$2\r\n49\r\n"
        assert cluster.call(1, "PEXPIRETIME", tag + "1") == b":4102444800000\r\n"
    assert [cluster.call(0, "CLUSTER", "COUNTKEYSINSLOT", slot) for slot in SLOTS] == [b":0\r\n"] * 4
    for node in writer.nodes.values():
        node.close()


def test_a_cancelled_migration_leaves_nothing(cluster: ClusterOfProcesses) -> None:
    target = cluster.node_id(1)
    key = f"{{{tag_of(100)}}}big"
    with cluster.nodes[0].client(timeout_s=LONG_S) as client:
        client.pipeline([("SET", f"{key}{number}", "x" * 1000) for number in range(3000)])
        # DBSIZE may still count the writer's short-lived keys.
        size = b":%d\r\n" % sum(not key.endswith(b":short") for key in cluster.nodes[1].value("KEYS", "*"))
        cluster.nodes[1].suspend()  # so that it cannot end too early
        assert (
            client.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 100, 100, "NODE", target).raw == b"+OK\r\n"
        )
        assert client.call("CLUSTER", "CANCELSLOTMIGRATIONS").raw == b"+OK\r\n"
        cluster.nodes[1].resume()
        assert last_job(cluster, 0)[b"state"] == b"cancelled"
        assert client.call("CLUSTER", "CANCELSLOTMIGRATIONS").raw == b"-ERR No migrations ongoing\r\n"
        assert client.call("GET", key + "2999").plain() == b"x" * 1000
    wait_until(lambda: last_job(cluster, 1)[b"state"] != b"receiving-snapshot", LONG_S, "the target's end")
    wait_until(lambda: cluster.call(1, "DBSIZE") == size, LONG_S, "the end of what had arrived")


# -- what has arrived in part -------------------------------------------------------------------------------


def begin_to_arrive(client: WireClient, source: str, slot: int) -> None:
    """Be a source that has sent a key of a slot, and not the last word."""
    words = ("ESTABLISH", "SOURCE", source, "NAME", "f" * 40, "SLOTSRANGE", slot, slot)
    assert client.call("CLUSTER", "SYNCSLOTS", *words).raw == b"+OK\r\n"
    client.send("CLUSTER", "SYNCSLOTS", "ACK")
    client.send("SET", f"{{{tag_of(slot)}}}arrives", "1")


def shown(client: WireClient, slot: int) -> list[object]:
    """Where a key that is still another node's must not show."""
    replies = client.pipeline([("DBSIZE",), ("KEYS", "*"), ("RANDOMKEY",), ("SCAN", 0, "COUNT", 100)])
    return [reply.plain() for reply in replies] + [client.call("CLUSTER", "SLOTS").plain()[0][0] > slot]


def test_a_partial_import_is_hidden_and_then_deleted(cluster: ClusterOfProcesses) -> None:
    slot, source = 200, cluster.node_id(0)
    with cluster.nodes[1].client() as client:
        client.call("FLUSHALL")
        before = shown(client, slot)
        with cluster.nodes[1].client() as sender:
            begin_to_arrive(sender, source, slot)
            wait_until(
                lambda: client.call("CLUSTER", "COUNTKEYSINSLOT", slot).plain() == 1, LONG_S, "the key"
            )
            assert shown(client, slot) == before
        wait_until(lambda: client.call("CLUSTER", "COUNTKEYSINSLOT", slot).plain() == 0, LONG_S, "its end")
        assert last_job(cluster, 1)[b"state"] == b"failed"


def test_a_crash_leaves_no_partial_import() -> None:
    slot = 200
    options = ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["gossamer"], shards=2, replicas=1, arguments=options) as cluster:
        assert cluster.call(1, "SET", "foo", "its own") == b"+OK\r\n"
        for index in (1, 3):  # a primary that ends, and a replica that takes over
            with cluster.nodes[1].client() as sender:
                begin_to_arrive(sender, cluster.node_id(0), slot)
                count = ("CLUSTER", "COUNTKEYSINSLOT", slot)
                wait_until(lambda: cluster.call(3, *count) == b":1\r\n", LONG_S, "the key at the replica")  # noqa: B023
                assert cluster.call(3, "DBSIZE") == b":1\r\n"
                if index == 1:
                    cluster.nodes[1].crash()
                    cluster.nodes[1].start()
                else:
                    assert cluster.call(3, "CLUSTER", "FAILOVER", "TAKEOVER") == b"+OK\r\n"
            wait_until(lambda: cluster.call(index, *count) == b":0\r\n", LONG_S, "its end")  # noqa: B023
            wait_until(lambda: cluster.call(3, *count) == b":0\r\n", LONG_S, "its end at the replica")  # noqa: B023
            if index == 1:
                wait_until(cluster.agrees, LONG_S, "a cluster that is ok everywhere")
            assert b"[" not in cluster.call(1, "CLUSTER", "NODES"), "no slot stays open"
