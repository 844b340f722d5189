"""Slots move with all their data, between every kind of server, or stay where they are."""

import pytest

from gossamer.ops.cluster.epoch_guard import require_epoch_known
from gossamer.ops.cluster.view import address_at, open_view
from gossamer.ops.common.session import Session, SessionOptions, Stop
from support.network.bus_proxy import ProxiedCluster
from support.servers import CURRENT_PEERS, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=app\nredis.register_function('one', function() return 1 end)"
QUICK = ["--repl-diskless-sync-delay", "0"]
FAR_MS = 4102444800000
KINDS = ["gossamer", pytest.param("valkey-server-9", marks=pytest.mark.peers)]


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def at(cluster, index=0):
    return f"127.0.0.1:{cluster.nodes[index].port}"


def reshard(cluster, source, target, *options):
    ends = ["--from", cluster.node_id(source), "--to", cluster.node_id(target)]
    status, output, errors = run(["reshard", at(cluster), *ends, "--slots", "2", "--yes", *options])
    return status, output + errors


def succeeds(result):
    assert result[0] == 0, result


def fill(cluster, index, database=0):
    with cluster.nodes[index].client() as client:
        client.call("SELECT", database)
        for tag in (f"{{{tag_of(slot)}}}" for slot in (0, 1)):
            for request in (
                f"SET @s {database} PXAT {FAR_MS}",
                "HSET @h f v",
                "RPUSH @l a b",
                "SADD @e m",
                "ZADD @z 1.5 m",
                "XADD @x 1-1 f v",
                "XGROUP CREATE @x g 0",
                "XREADGROUP GROUP g c STREAMS @x >",
            ):
                assert not client.call(*request.replace("@", tag).split()).is_error
    return content(cluster, index, database)


def content(cluster, index, database=0):
    reads = (
        "GET @s,PEXPIRETIME @s,HGETALL @h,LRANGE @l 0 -1,SMEMBERS @e,ZSCORE @z m,XRANGE @x - +,XPENDING @x g"
    )
    with cluster.nodes[index].client() as client:
        client.call("SELECT", database)
        replies = [
            client.call(*read.replace("@", f"{{{tag_of(slot)}}}").split()).raw
            for slot in (0, 1)
            for read in reads.split(",")
        ]
    # MIGRATE sends the remaining time, so a deadline shifts by the time in transit.
    return [round(int(raw[1:]), -5) if raw.startswith(b":") else raw for raw in replies]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_every_database_moves(kind):
    with ClusterOfProcesses([kind], 2, 0, ["--cluster-databases", "4"]) as cluster:
        data = [fill(cluster, 0, database) for database in (2, 3)]
        cluster.call(0, "FUNCTION", "LOAD", LIBRARY)
        assert "[OK] 24 keys in 2" in run(["info", at(cluster)])[1]
        for slot in (0, 1):
            cluster.call(1, "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(0))
            cluster.call(0, "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(1))
        succeeds(run(["fix", at(cluster), "--yes"]))
        assert cluster.call(1, "FCALL", "one", 0) == b":1\r\n"
        for source, options in ((1, ["--pipeline", "2"]), (0, []), (1, ["--use-atomic-slot-migration"])):
            succeeds(reshard(cluster, source, 1 - source, *options))
            assert [content(cluster, 1 - source, database) for database in (2, 3)] == data
        atomic = cluster.call(0, "CLUSTER", "GETSLOTMIGRATIONS").count(b"success")
        assert atomic == (2 if kind == "gossamer" else 0)

        cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
        with cluster.nodes[1].client() as stray, cluster.nodes[0].client() as owner:
            stray.pipeline([("SELECT", 1), ("ASKING",), ("SET", tag_of(0), "stray")])
            owner.call("CONFIG", "RESETSTAT")  # as if no client had deleted a key
            succeeds(run(["fix", at(cluster), "--yes"]))
            assert owner.pipeline([("SELECT", 1), ("GET", tag_of(0))])[1].plain() == b"stray"

        cluster.call(1, "CONFIG", "SET", "maxmemory", 1, "maxmemory-policy", "allkeys-lru")
        status, output = reshard(cluster, 0, 1)
        assert status == 1 and "maxmemory" in output
        assert [content(cluster, 0, database) for database in (2, 3)] == data


@pytest.mark.usefixtures("mainly_simulated")
def test_a_source_keeps_the_keys_that_a_careless_move_left_behind():
    with ClusterOfProcesses(["gossamer"], 2, 0, ["--cluster-databases", "4"]) as cluster:
        data = fill(cluster, 0, 2)
        for slot in (0, 1):
            for node, word, other in ((1, "IMPORTING", 0), (0, "MIGRATING", 1), (1, "NODE", 1)):
                cluster.call(node, "CLUSTER", "SETSLOT", slot, word, cluster.node_id(other))
        wait_until(lambda: b"[1-<-" in cluster.call(0, "CLUSTER", "NODES"), 60, "the slot to be reopened")
        succeeds(run(["fix", at(cluster), "--yes"]))
        assert content(cluster, 1, 2) == data


@pytest.mark.peers
def test_values_are_converted_or_the_slot_stays_closed(monkeypatch):
    with ClusterOfProcesses(["redis-server-8.8", "valkey-server-9", "redis-server-7.2"]) as cluster:
        data = fill(cluster, 0)
        key = f"{{{tag_of(0)}}}h"
        cluster.call(0, "HPEXPIREAT", key, FAR_MS, "FIELDS", 1, "f")
        succeeds(reshard(cluster, 0, 1))
        assert content(cluster, 1) == data
        for _ in range(2):  # found beforehand, and in the middle of the slot
            status, output = reshard(cluster, 1, 2, "--pipeline", "1")
            assert status == 1 and key in output and "Slot 0 stays" in output, output
            wait_until(lambda: run(["check", at(cluster)])[0] == 0, 60, "no open slot")
            assert content(cluster, 1)[:8] == data[:8]
            assert b"%d" % FAR_MS in cluster.call(1, "HPEXPIRETIME", key, "FIELDS", 1, "f")
            monkeypatch.setattr("gossamer.ops.cluster.slot_mover.check_target", lambda *_: None)


@pytest.mark.peers
@pytest.mark.parametrize("peer", CURRENT_PEERS.values())
def test_reshard_failover_and_move_in_both_directions(peer):
    """Two shards, one of each server. `move` fails each over to a replica of the other server."""
    with (
        ClusterOfProcesses([peer, "gossamer"], 2, 0, QUICK) as old,
        ClusterOfProcesses(["gossamer", peer], 2, 0, QUICK, join=False) as new,
    ):
        data = fill(old, 0)
        old.call(1, "XADD", "foo", "1-1", "f", "v")
        old.call(0, "FUNCTION", "LOAD", LIBRARY)
        for source in (0, 1):
            succeeds(reshard(old, source, 1 - source))
            assert content(old, 1 - source) == data
        succeeds(run(["move", at(old), "--to", at(new, 0), at(new, 1), "--yes"]))
        wait_until(new.agrees, 60, "the new cluster")
        assert content(new, 0) == data and new.call(1, "XLEN", "foo") == b":1\r\n"
        assert [new.call(index, "FCALL", "one", 0) for index in (0, 1)] == [b":1\r\n"] * 2


@pytest.mark.sample(1)
@pytest.mark.timing
@pytest.mark.peers
@pytest.mark.parametrize("peer", CURRENT_PEERS.values())
def test_a_killed_primary_is_replaced_in_both_directions(peer):
    with ClusterOfProcesses([peer, peer, "gossamer", "gossamer", peer, peer], 3, 1, QUICK) as cluster:
        data = fill(cluster, 0)
        for primary, replica in ((0, 3), (3, 0)):
            with cluster.nodes[primary].client(timeout_s=60) as client:
                assert client.pipeline([("INCR", tag_of(0)), ("WAIT", 1, 0)])[1].value == 1
            cluster.nodes[primary].crash()
            wait_until(lambda r=replica: content(cluster, r) == data, 60, "the failover")
            cluster.nodes[primary].start()
            wait_until(cluster.agrees, 60, "the old primary as a replica")


@pytest.mark.peers
def test_a_partitioned_redis_primary_is_given_no_slot(monkeypatch):
    with ProxiedCluster(["redis-server-8.8"], 2, 1, QUICK) as cluster:
        for index in cluster.indices():
            cluster.call(index, "CONFIG", "SET", "cluster-node-timeout", 600_000)
        cluster.stall(0, 120)
        monkeypatch.setattr("gossamer.ops.cluster.epoch_guard.CONTACT_TIMEOUT_S", 1.5)
        status, output = reshard(cluster, 1, 0)
        assert status == 1 and "is cut off" in output, output
        assert b"cluster_my_epoch:1\r" in cluster.call(0, "CLUSTER", "INFO")
        # The same cut, had it come just after that check:
        with open_view(Session(SessionOptions([address_at(at(cluster))]))) as view:
            cluster.call(0, "CLUSTER", "BUMPEPOCH")
            with pytest.raises(Stop, match="not all primaries have heard"):
                require_epoch_known(view, view.members[0])


@pytest.mark.peers
def test_move_stops_when_full_syncs_keep_failing(monkeypatch):
    monkeypatch.setattr("gossamer.ops.cluster.replace_nodes.cannot_load", lambda *_: "")
    with (
        ClusterOfProcesses(["redis-server-8.8"], 1, 0, QUICK) as old,
        ClusterOfProcesses(["redis-server-7.2"], 1, 0, QUICK, join=False) as new,
    ):
        data = fill(old, 0)
        status, output, _ = run(["move", at(old), "--to", at(new), "--yes", "--wait", "1000"])
        assert status == 1 and "cannot synchronize" in output and content(old, 0) == data


@pytest.mark.peers
def test_fix_finds_the_keys_that_redis_hides():
    with ClusterOfProcesses(["redis-server-8.8"], 2) as cluster:
        cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
        cluster.call(0, "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(1))
        with cluster.nodes[1].client() as target:  # it forgets the import, as a promoted replica does
            target.pipeline([("ASKING",), ("SET", tag_of(0), "kept"), ("CLUSTER", "SETSLOT", 0, "STABLE")])
        succeeds(run(["fix", at(cluster), "--yes"]))
        assert cluster.call(1, "GET", tag_of(0)) == b"$4\r\nkept\r\n"
        cluster.call(1, "CLUSTER", "SETSLOT", 1, "IMPORTING", cluster.node_id(0))
        with cluster.nodes[1].client() as target:  # now no node has the slot open
            target.pipeline([("ASKING",), ("SET", tag_of(1), "kept"), ("CLUSTER", "SETSLOT", 1, "STABLE")])
        succeeds(run(["fix", at(cluster), "--yes"]))
        assert cluster.call(0, "GET", tag_of(1)) == b"$4\r\nkept\r\n"


@pytest.mark.peers
def test_valkey_moves_atomically_only_on_request():
    with ClusterOfProcesses(["valkey-server-9"], 2) as cluster:
        data = fill(cluster, 0)
        for source, options in enumerate([[], ["--use-atomic-slot-migration"]]):
            succeeds(reshard(cluster, source, 1 - source, *options))
            assert cluster.call(0, "CLUSTER", "GETSLOTMIGRATIONS").count(b"success") == len(options)
        assert content(cluster, 0) == data
