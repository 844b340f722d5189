"""What Redis 8.8 and Valkey 9.1 do in a cluster. Each test runs on the real server as well as on Gossamer."""

import pytest

from gossamer.base.compat import REDIS_70
from gossamer.cluster.nodes_file import file_text
from sim.cluster.scenarios import ScenarioRun
from sim.cluster.succession_scenarios import replace_partitioned
from support.servers import CURRENT_PEERS, ServerProcess, free_port, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes

OK = b"+OK\r\n"
LONG_S = 60
OPTIONS = [
    "--repl-diskless-sync-delay",
    "0",
    "--enable-debug-command",
    "yes",
    "--cluster-slot-stats-enabled",
    "yes",
]


def ours_and(peer):
    """The peer's primaries get Gossamer replicas."""
    mixed = pytest.param([peer, peer, "gossamer", "gossamer"], marks=pytest.mark.peers, id=peer)
    return [pytest.param(["gossamer"], id="gossamer"), mixed]


@pytest.fixture(scope="module", params=ours_and("valkey-server-9"))
def valkey(request):
    with ClusterOfProcesses(request.param, 2, 1, OPTIONS, compat="valkey:9.1") as cluster:
        for index in (0, 1):
            await_reply(cluster, index, b"state=online", "INFO", "replication")
        yield cluster


def await_reply(cluster, index, part, *words):
    wait_until(lambda: part in cluster.call(index, *words), LONG_S, f"{part} in the reply to {words}")


def open_slot(cluster, slot):
    assert cluster.call(1, "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(0)) == OK
    assert cluster.call(0, "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(1)) == OK


def test_flushslot_reaches_the_replica(valkey):
    for slot in (1, 2):
        valkey.call(0, "SET", tag_of(slot), 1)
    await_reply(valkey, 2, b":1", "CLUSTER", "COUNTKEYSINSLOT", 2)
    assert valkey.call(0, "CLUSTER", "FLUSHSLOT", 1, "x") == b"-ERR syntax error\r\n"
    assert valkey.call(2, "CLUSTER", "FLUSHSLOT", 1).startswith(b"-READONLY")
    assert valkey.call(0, "CLUSTER", "FLUSHSLOT", 1, "ASYNC") == OK
    await_reply(valkey, 2, b":0", "CLUSTER", "COUNTKEYSINSLOT", 1)
    assert valkey.call(2, "CLUSTER", "COUNTKEYSINSLOT", 2) == b":1\r\n"


def test_a_replica_runs_a_transaction_that_only_publishes_to_its_shard(valkey):
    with valkey.nodes[2].client() as client:
        replies = client.pipeline([("MULTI",), ("SPUBLISH", tag_of(1), "message"), ("EXEC",)])
    assert replies[2].plain() == [0]


def test_slot_stats_count_every_kind_of_traffic(valkey):
    with valkey.nodes[0].client() as client, valkey.nodes[0].client() as other:

        def successes():
            return sum(valkey.call(i, "CLUSTER", "GETSLOTMIGRATIONS").count(b"success") for i in (0, 1))

        def traffic(slot):
            fields = client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot).plain()[0][1]
            return fields[5], fields[7]

        client.call("SET", tag_of(9), 1)  # the replication stream has its SELECT now
        client.send_raw(b"SET aga 1\r\n")
        client.read()
        assert traffic(609) == (11, 5 + 29)
        client.call("CONFIG", "RESETSTAT")
        client.call("EVAL", "#!lua\nreturn redis.call('get', 'aga')", 0)
        assert traffic(609)[0] == 65
        client.call("DEL", "aga")
        client.call("CONFIG", "RESETSTAT")
        other.send("BLPOP", "aga", 0)
        await_reply(valkey, 0, b"blocked_clients:1", "INFO", "clients")
        assert traffic(609) == (0, 0)
        client.call("RPUSH", "aga", 1)
        other.read()
        assert traffic(609)[0] == 31 + 31
        other.call("SSUBSCRIBE", "aga")
        client.call("CONFIG", "RESETSTAT")
        client.call("SPUBLISH", "aga", 1)
        assert traffic(609) == (34, 4 + 34)
        for source, target in ((0, 1), (1, 0)):
            words = ("SLOTSRANGE", 609, 609, "NODE", valkey.node_id(target))
            assert valkey.call(source, "CLUSTER", "MIGRATESLOTS", *words) == OK
            wait_until(lambda moves=source + 1: successes() == 2 * moves, LONG_S, "both ends")
        assert traffic(609) == (0, 0)


@pytest.mark.parametrize(("node", "observer"), [(0, 2), (2, 0)])
def test_client_addresses_are_announced_and_withdrawn(valkey, node, observer):
    def announce(ip, port, zone):
        words = (
            "cluster-announce-client-ipv4",
            ip,
            "cluster-announce-client-port",
            port,
            "availability-zone",
            zone,
        )
        assert valkey.call(node, "CONFIG", "SET", *words) == OK

    announce("127.0.0.9", 1234, "zone-a")
    await_reply(valkey, observer, b"127.0.0.9:1234@", "CLUSTER", "NODES")
    await_reply(valkey, observer, b"zone-a", "CLUSTER", "SHARDS")
    announce("", 0, "")
    await_reply(valkey, observer, b"127.0.0.1:%d@" % valkey.nodes[node].port, "CLUSTER", "NODES")


def test_the_target_claims_a_slot_whose_setslot_reached_only_the_source(valkey):
    with valkey.nodes[2].client() as subscriber:
        subscriber.call("SSUBSCRIBE", tag_of(5))
        open_slot(valkey, 5)
        assert valkey.call(0, "CLUSTER", "SETSLOT", 5, "NODE", valkey.node_id(1)) == OK
        assert subscriber.read().plain()[0] == b"sunsubscribe"
    await_reply(valkey, 1, b"$-1", "GET", tag_of(5))


def test_an_open_slot_survives_two_failovers(valkey):
    open_slot(valkey, 6)
    for new, old in ((2, 0), (0, 2)):
        assert valkey.call(new, "CLUSTER", "FAILOVER") == OK
        await_reply(valkey, old, b"master_link_status:up", "INFO", "replication")
        wait_until(valkey.agrees, LONG_S, "agreement")
        await_reply(valkey, new, b"-ASK 6 ", "GET", tag_of(6))


def test_replicate_no_one_makes_an_empty_shard(valkey):
    valkey.call(1, "SET", "foo", 1)
    await_reply(valkey, 3, b":1", "DBSIZE")
    assert valkey.call(3, "CLUSTER", "REPLICATE", "NO", "ONE") == OK
    assert valkey.call(3, "DBSIZE") == b":0\r\n" and valkey.call(1, "DBSIZE") == b":1\r\n"
    assert valkey.call(3, "CLUSTER", "MYSHARDID") != valkey.call(1, "CLUSTER", "MYSHARDID")
    await_reply(valkey, 0, b"*0\r\n", "CLUSTER", "REPLICAS", valkey.node_id(1))


REFUSED = {
    "CLUSTER MIGRATION x y": "unknown argument",
    "CLUSTER MIGRATION IMPORT 1": "wrong number of arguments for 'cluster|migration' command",
    "CLUSTER MIGRATION IMPORT 1 2": "this node is already the owner of the slot range",
    "CLUSTER MIGRATION IMPORT 2 1": "start slot number 2 is greater than end slot number 1",
    "CLUSTER MIGRATION IMPORT 1 9000": "slots belong to different source nodes",
    "CLUSTER MIGRATION IMPORT 9000 9005 9001 9002": "Slot 9001 specified multiple times",
    "TRIMSLOTS RANGES 1 609 609": "the slot 609 is served by this node",
    "TRIMSLOTS RANGES 2 9000 9001": "invalid number of ranges",
    "TRIMSLOTS x 1 9000 9001": "missing ranges argument",
}


@pytest.mark.parametrize("kinds", ours_and("redis-server-8.8"))
def test_a_migration_is_started_at_the_target(kinds):
    with ClusterOfProcesses(kinds, 2, 1, OPTIONS, compat="redis:8.8") as cluster:
        for request, error in REFUSED.items():
            assert cluster.call(0, *request.split()).decode() == f"-ERR {error}\r\n"
        cluster.call(0, "SET", "aga", 1)
        assert b"memory-bytes\r\n:0" not in cluster.call(0, "CLUSTER", "SLOT-STATS", "SLOTSRANGE", 609, 609)
        task = cluster.call(1, "CLUSTER", "MIGRATION", "IMPORT", 611, 612, 600, 610).split()[1]
        for index in (0, 1):
            await_reply(cluster, index, b"completed", "CLUSTER", "MIGRATION", "STATUS", "ID", task)
        assert cluster.call(1, "CLUSTER", "MIGRATION", "CANCEL", "ALL") == b":0\r\n"
        for index, size in enumerate([b":0", b":1"] * 2):
            await_reply(cluster, index, size, "DBSIZE")
            assert b"diverged" not in cluster.call(index, "INFO", "replication")


def test_a_meet_whose_link_breaks_is_repeated():
    with ClusterOfProcesses(
        ["gossamer"], 2, 0, [*OPTIONS, "--cluster-node-timeout", "60000"], False, "valkey:8.0"
    ) as cluster:
        assert cluster.call(1, "DEBUG", "CLOSE-CLUSTER-LINK-ON-PACKET-DROP", 1) == OK
        assert cluster.call(1, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", 2) == OK
        cluster.call(0, "CLUSTER", "MEET", "127.0.0.1", cluster.nodes[1].port, cluster.bus_ports[1])
        await_reply(cluster, 1, b"meet_received", "CLUSTER", "INFO")
        cluster.call(1, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
        wait_until(lambda: cluster.known(0) == cluster.known(1) == 2, LONG_S, "the handshake")


def test_a_torn_nodes_file_is_not_blamed_on_tls(tmp_path):
    (tmp_path / "nodes.conf").write_text(f"{'a' * 40} :0@0 myself,master - 0 0 0 connected\nvars currentEp")
    with pytest.raises(RuntimeError, match="corrupted cluster config file") as refusal:
        ServerProcess("gossamer", ["--cluster-enabled", "yes"], directory=tmp_path)
    assert "TLS" not in str(refusal.value)


@pytest.mark.peers
@pytest.mark.parametrize("peer", ["redis-server", *CURRENT_PEERS.values()])
def test_a_peer_starts_from_the_nodes_file_of_a_successor(peer, tmp_path):
    run = ScenarioRun(ScenarioRun.begin, 0)
    successor = replace_partitioned(run)
    if peer == "redis-server":
        successor.state.settings.compat = REDIS_70
    for node in successor.state.order:
        node.ip, node.bus_port = b"127.0.0.1", free_port()
        node.port = node.bus_port
    text = file_text(successor.state)
    assert b" term " in text and b" replaced-" in text
    (tmp_path / "nodes.conf").write_bytes(text)
    options = ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
    with ServerProcess(peer, options, directory=tmp_path) as server, server.client() as client:
        assert b"cluster_my_epoch:%d\r" % successor.state.myself.term in client.call("CLUSTER", "INFO").raw
