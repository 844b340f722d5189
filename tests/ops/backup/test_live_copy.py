"""A live copy follows its source into another implementation and other shards, and has every write at the
switch.
"""

from __future__ import annotations

import random
import threading
from contextlib import closing

import pytest

from gossamer.ops.backup.restore import MARKER
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.replica_feed import ReplicaFeed
from support.samples.data_set import change, content, fill
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, SLOT, add_empty_primary, data, do, library, move_slot
from support.tools.live_copies import converges, copying

pytestmark = pytest.mark.processes

REDIS = "redis-server-7.4"


@pytest.mark.peers
def test_a_server_moves_to_another_implementation_with_its_transactions_and_databases() -> None:
    with ServerProcess("valkey-server", AT_ONCE) as source, ServerProcess("redis-server") as target:
        with source.client() as client, target.client() as other:
            fill(client)
            with copying(source.port, target.port) as running:
                for number in range(5):
                    change(client, number)
                    client.pipeline(
                        [["MULTI"], ["INCR", "a"], ["SELECT", 3], ["INCR", "b"], ["SELECT", 0], ["EXEC"]]
                    )
                running.switch.set()
                running.end()
                assert running.problem is None
                client.send("SET", "too", "late")  # waits: the source takes no writes
                assert content(other) == content_of(source)
                assert other.call("EXISTS", "too", MARKER).plain() == 0


def content_of(server: ServerProcess) -> object:
    with server.client() as client:
        return content(client)


@pytest.mark.peers
def test_a_server_becomes_a_cluster_and_a_cluster_a_server() -> None:
    with (
        ServerProcess("redis-server", AT_ONCE) as source,
        ClusterOfProcesses(["valkey-server"], 3, 0, AT_ONCE) as cluster,
    ):
        with source.client() as client:
            client.pipeline([["SET", f"key:{n}", n] for n in range(200)])
            with copying(source.port, cluster.nodes[1].port) as running:
                client.call("MSET", "x", 1, "y", 2, "z", 3)
                client.call("DEL", "key:1", "key:2", "key:3")
                client.pipeline([["RPUSH", f"list:{n % 9}", n] for n in range(200)])
                client.call("ZUNIONSTORE", "{t}c", 2, "{t}a", "{t}b")
                client.pipeline([["MULTI"], ["INCR", "x"], ["INCR", "y"], ["EXEC"]])
                running.switch.set()
                running.end()
                assert running.problem is None
            wanted = content_of(source)
        sizes = [int(cluster.call(shard, "DBSIZE")[1:-2]) for shard in range(3)]
        assert all(sizes)
        with ServerProcess("redis-server") as back, copying(cluster.nodes[0].port, back.port) as running:
            assert running.problem is None
            with back.client() as client:
                wait_until(lambda: client.call("GET", "y").plain() == b"3")
            running.switch.set()
            running.end()
            assert running.problem is None
            assert content_of(back) == wanted


@pytest.fixture
def pair():
    with ServerProcess(REDIS, AT_ONCE) as source, ServerProcess(REDIS) as target:
        yield source, target


@pytest.mark.peers
def test_writes_that_a_cluster_cannot_execute_arrive_as_values():
    with ServerProcess("redis-server-8.8", AT_ONCE) as source, ClusterOfProcesses([REDIS], 2) as cluster:
        with copying(source.port, cluster.nodes[0].port) as running:
            for n in range(300):
                do(source, f"RPUSH a {n}", "LMOVE a b LEFT LEFT", "RPUSH b x", "HSETEX h EX 900 FIELDS 1 f v")
            converges([source], cluster.nodes)
            do(
                source,
                "XADD {a} 1 a b",
                "XGROUP CREATE {a} g 0",
                "XREADGROUP GROUP g c STREAMS {a} >",
                library(),
            )
            running.switch_over()
        assert do(cluster.nodes[1], "XPENDING {a} g")[0] == do(cluster.nodes[1], "FCALL lib 0") == 1


@pytest.mark.peers
def test_the_stream_of_a_replica_begins_in_its_database(pair):
    source, target = pair
    with ServerProcess(REDIS, [*AT_ONCE, "--replicaof", "127.0.0.1", str(source.port)]):
        wait_until(lambda: b"state=online" in do(source, "INFO replication"), 60)
        do(source, "SELECT 3", "SET n 1", "WAIT 1 30000")
        with copying(source.port, target.port):
            do(source, "SELECT 3", "SET n 2")
            converges([source], [target])


@pytest.mark.peers
def test_a_key_that_is_renewed_during_a_slow_first_copy_survives(pair, monkeypatch):
    source, target = pair
    load = ShardCopy.load

    def slow_load(shard):
        do(source, "HSET session a 1", "PEXPIRE session 2500")
        database = load(shard)
        assert do(source, "HSET session b 2", "EXPIRE session 900")
        wait_until(lambda: not do(target, "EXISTS session"))
        return database

    monkeypatch.setattr(ShardCopy, "load", slow_load)
    with copying(source.port, target.port):
        converges([source], [target])


@pytest.mark.peers
@pytest.mark.parametrize("kind", [REDIS, "redis-server-8.8", "valkey-server-9"])
def test_a_copy_follows_slots_to_a_new_shard(kind):
    with ClusterOfProcesses([kind], 1, 0, AT_ONCE) as cluster, ServerProcess(REDIS) as target:
        do(cluster.nodes[0], "SET a 1", *(f"RPUSH {{b}}{n} a b" for n in range(20)))
        with copying(cluster.nodes[0].port, target.port) as running:
            new = add_empty_primary(cluster)
            move_slot(cluster)
            do(new, "DEL {b}1", "RPUSH {b}2 c")
            converges(cluster.nodes, [target])
            running.switch_over()
        assert data(target) == data(*cluster.nodes)


@pytest.mark.peers
@pytest.mark.parametrize("starts_first", ["the copy", "the migration"])
def test_keys_stay_when_a_shard_deletes_what_it_exported_long_before(starts_first):
    options = [*AT_ONCE, "--enable-debug-command", "yes"]
    with ClusterOfProcesses(["valkey-server-9"], 2, 0, options) as cluster, ServerProcess(REDIS) as target:
        old, new = cluster.nodes
        do(old, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1", *(f"RPUSH {{b}}{n} a b" for n in range(20)))

        def export():
            do(old, f"CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {cluster.node_id(1)}")
            wait_until(lambda: do(new, f"CLUSTER COUNTKEYSINSLOT {SLOT}") == 20)

        if starts_first == "the migration":
            export()
        with copying(old.port, target.port) as running:
            if starts_first == "the copy":
                export()
            do(new, "SET a 1")
            wait_until(lambda: do(target, "EXISTS a"))  # so the imported keys were seen
            applier = running.copy.applier
            wait_until(lambda: not applier.stale and not applier.settling)
            do(old, "DEBUG SLOTMIGRATION PREVENT-PAUSE 0")
            wait_until(lambda: cluster.call(0, "EXISTS", "{b}").startswith(b"-MOVED"))
            do(old, "SET b{c} 1")
            do(new, "DEL {b}1")
            converges(cluster.nodes, [target])
            assert len(data(*cluster.nodes)) == 21


@pytest.mark.peers
@pytest.mark.parametrize("kind", [REDIS, "redis-server-8.8", "valkey-server-9"])
def test_slots_move_between_the_snapshots_of_two_shards(kind, monkeypatch):
    with ClusterOfProcesses([kind], 2, 0, AT_ONCE) as cluster, ServerProcess(REDIS) as target:
        old, new = cluster.nodes
        do(old, *(f"RPUSH {{b}}{n} a b" for n in range(20)))
        load = ShardCopy.load

        def load_and_move(shard):
            monkeypatch.setattr(ShardCopy, "load", load)
            database = load(shard)
            do(old, "RPUSH {b}2 c")
            move_slot(cluster)
            do(new, "DEL {b}1", "RPUSH {b}2 d")
            return database

        monkeypatch.setattr(ShardCopy, "load", load_and_move)
        with copying(old.port, target.port):
            converges(cluster.nodes, [target])


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["valkey-server", "valkey-server-9", "gossamer"])
def test_resharding_does_not_wait_for_a_follower(kind):
    with ClusterOfProcesses([kind], 1, 1, AT_ONCE, compat="valkey:9.1") as cluster:
        primary = cluster.nodes[0]
        feed = ReplicaFeed(lambda: [DiscoveredNode(Address("127.0.0.1", primary.port))], Access())
        with closing(feed):
            snapshot = feed.begin()
            while snapshot.read(1 << 16):
                pass
            for _ in ("after the snapshot", "after a lost connection"):
                wait_until(lambda: (feed.read(0.1), feed.is_live())[1])
                assert do(primary, "CLUSTER SETSLOT 0 STABLE TIMEOUT 10000") == b"OK"
                wait_until(lambda: b"SETSLOT" in feed.read(0.1))
                feed.close()


@pytest.mark.peers
def test_a_copy_heals_after_disconnects_flushes_and_restarts(pair):
    source, target = pair
    with copying(source.port, target.port) as running:
        for event in (
            lambda: do(target, "CLIENT KILL TYPE normal"),
            lambda: do(source, "SWAPDB 0 1", "SET m 1", "MOVE m 2"),
            lambda: (target.crash(), target.start()),
            lambda: do(source, "SELECT 1", "FLUSHDB"),
            lambda: (do(source, "SAVE"), source.crash(), source.start()),
        ):
            event()
            do(source, "INCR counter", "RPUSH list a")
            converges([source], [target])
        running.switch_over()


@pytest.mark.peers
def test_a_switch_is_refused_while_the_target_differs_and_the_copy_can_restart(pair):
    source, target = pair
    do(source, "MSET a 1 b 2")
    with copying(source.port, target.port) as running:
        with copying(source.port, target.port, replaces=True) as second:
            assert "another copy into it is running" in str(second.problem)
        do(target, "SET foreign 1")
        with pytest.raises(DataError, match="not safe to switch: 1 keys only in the target: foreign"):
            running.switch_over()
    with source.client() as client:
        client.call("DEL", "b")  # the pause was lifted
    with copying(source.port, target.port, replaces=True) as running:
        do(target, "SET a damaged")
        running.switch_over()
    assert data(target) == data(source)


@pytest.mark.peers
def test_a_copy_that_sees_a_promotion_before_the_old_primary_does_needs_no_snapshot(pair, monkeypatch):
    old, target = pair
    with ServerProcess(old.kind, [*AT_ONCE, "--replicaof", "127.0.0.1", str(old.port)]) as new:
        new.wait_for_info(master_link_status="up")
        wait_until(lambda: "online" in old.info()["slave0"])
        do(old, "CONFIG SET repl-ping-replica-period 9999", "INCR counter", "WAIT 1 60000")
        with copying(old.port, target.port) as running:
            (shard,) = running.copy.mirror.shards.shards
            monkeypatch.setattr("gossamer.ops.copy.copy_shards.PROMOTION_WAIT_S", 600)
            asked, has_seen_promotion = threading.Event(), shard.has_seen_promotion
            shard.has_seen_promotion = lambda: (asked.set(), has_seen_promotion())[1]
            shard.feed.nodes = lambda: [
                DiscoveredNode(Address("127.0.0.1", new.port))
            ]  # as a Sentinel lists it
            shard.feed.access = shard.feed.access.untracked()  # which would also make it a member
            do(new, "REPLICAOF NO ONE", "INCR counter")
            assert asked.wait(60)
            do(old, f"REPLICAOF 127.0.0.1 {new.port}")
            old.wait_for_info(master_link_status="up")
            converges([new], [target])
            running.switch_over()
        assert do(target, "GET counter") == b"2" and running.copy.mirror.shards.shards == [shard]


def interrupt(source, target):
    """Leave the target as a killed copy does: with writes that are newer than its marker's checkpoint."""
    with copying(source.port, target.port):
        wait_until(lambda: do(target, ["GET", MARKER]).count(b'"needs_repair":false'))
        marker = do(target, ["GET", MARKER])
        do(source, "SELECT 1", "INCR counter", "RPUSH list a")
    do(target, ["SET", MARKER, marker])
    do(source, "SELECT 1", "INCR counter", "RPUSH list b")


@pytest.mark.peers
def test_an_interrupted_copy_continues_without_a_snapshot_and_applies_no_write_twice(pair, monkeypatch):
    monkeypatch.setattr("gossamer.ops.copy.copy_marker.MISSED_HEARTBEATS", 1)
    source, target = pair
    interrupt(source, target)
    monkeypatch.setattr(ShardCopy, "load", None)
    with copying(source.port, target.port) as running:
        assert do(target, "SELECT 1", "GET counter") == b"2"
        running.switch_over()
    assert data(target) == data(source)


@pytest.mark.peers
def test_only_replace_continues_a_copy_whose_target_has_got_other_writes(pair, monkeypatch):
    monkeypatch.setattr("gossamer.ops.copy.copy_marker.MISSED_HEARTBEATS", 1)
    source, target = pair
    interrupt(source, target)
    do(target, "SET foreign 1")
    monkeypatch.setattr(ShardCopy, "load", None)
    with copying(source.port, target.port) as running:
        assert "foreign); --replace restarts it" in str(running.problem) and do(target, "EXISTS foreign")
    with copying(source.port, target.port, replaces=True) as running:
        running.switch_over()
    assert data(target) == data(source)


@pytest.mark.peers
def test_a_copy_obeys_its_filters(pair):
    source, target = pair
    do(source, "SET k:0 0", "SELECT 1", "MSET k:1 1 other 2")
    do(target, "SELECT 2", "SET mine 1")
    with copying(source.port, target.port, keys=(b"k:*",), db=1, into_db=2) as running:
        do(source, "FLUSHDB", "SELECT 1", "RENAME other k:2", "SET no 1", "INCR k:1")
        running.switch_over()
    assert data(target) == {
        (2, b"mine"): (b"1", False),
        (2, b"k:1"): (b"2", False),
        (2, b"k:2"): (b"2", False),
    }


@pytest.mark.peers
def test_a_switch_compares_by_replication_if_dump_exceeds_a_limit(pair):
    source, target = pair
    do(source, ["SET", "large", random.Random(1).randbytes(400_000)])
    do(
        target,
        ["CONFIG", "SET", "client-output-buffer-limit", "normal 100kb 0 0", "repl-diskless-sync-delay", 0],
    )
    with copying(source.port, target.port) as running:
        running.switch_over()
    assert any("starts over" in line for line in running.lines) and do(target, "STRLEN large") == 400_000


@pytest.mark.peers
def test_writes_keep_their_database_after_an_atomic_import_of_valkey():
    options = [*AT_ONCE, "--cluster-databases", "4"]
    with ClusterOfProcesses(["valkey-server-9"], 2, 0, options) as cluster, ServerProcess(REDIS) as target:
        do(cluster.nodes[0], "SELECT 2", "SET {b} 1")
        with copying(cluster.nodes[0].port, target.port) as running:
            do(cluster.nodes[1], "SET a 1")
            move_slot(cluster)
            do(cluster.nodes[1], "SET a 2")
            converges(cluster.nodes, [target])
            running.switch_over()


@pytest.mark.parametrize("is_old_marker", [False, True])
def test_a_restart_removes_the_definitions_that_the_source_has_dropped(is_old_marker: bool) -> None:
    with ServerProcess("gossamer", AT_ONCE) as source, ServerProcess("gossamer", AT_ONCE) as target:
        do(target, "FT.CREATE own SCHEMA t TEXT", library("own"))
        do(source, "HSET h t word", "FT.CREATE kept SCHEMA t TEXT", "FT.CREATE old SCHEMA t TAG", library())
        do(source, "FT.ALIASADD alias kept", "FT.DICTADD words a b")
        with copying(source.port, target.port):
            marker = do(target, ["GET", MARKER])
        do(target, ["SET", MARKER, b"\n".join(marker.split(b"\n")[:3]) if is_old_marker else marker])
        do(source, "FT.DROPINDEX old", "FT.ALIASDEL alias", "FT.DICTDEL words b", "FUNCTION FLUSH")
        with copying(source.port, target.port, replaces=True) as running:
            running.switch_over()
        assert do(target, "FCALL own 0") == 1
        if is_old_marker:
            assert "target's own: old, own" in "".join(running.lines) and len(do(target, "FT._LIST")) == 3
        else:
            assert sorted(do(target, "FT._LIST")) == [b"kept", b"own"]
            assert do(target, "FT.ALIASADD alias own", "FT.DICTDUMP words") == [b"a"]
            assert len(do(target, "FUNCTION LIST")) == 1


@pytest.mark.parametrize(
    ("selection", "own"),
    [({"keys": (b"a*",)}, ["SET own 1"]), ({"db": 0}, ["SELECT 3", "SET own 1"])],
    ids=["keys", "db"],
)
def test_a_restart_without_its_filter_never_deletes_the_targets_own_keys(selection, own) -> None:
    with ServerProcess("gossamer", AT_ONCE) as source, ServerProcess("gossamer", AT_ONCE) as target:
        do(source, "MSET a 1 b 2")
        do(target, *own)
        with copying(source.port, target.port, **selection):
            marker = do(target, ["GET", MARKER])
        do(target, ["SET", MARKER, marker])
        before = data(target)
        with copying(source.port, target.port, replaces=True) as running:
            assert "holds 1 keys that the interrupted copy did not select" in str(running.problem)
        assert data(target) == before
        do(target, *own[:-1], "DEL own")
        with copying(source.port, target.port, replaces=True) as running:
            running.switch_over()
        assert data(target) == data(source)
