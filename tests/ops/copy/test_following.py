"""A live copy stays equal to its source through flushes, restarts and failovers."""

from contextlib import closing

import pytest

from gossamer.ops.common import runtime
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.targets import Address, parse_target
from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.copy.foreign_writes import compare_beside
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import SystemRouter
from ops.copy.simulated import Node, shards, single
from sim.tools.kit import KitWorld
from sim.tools.scenarios.copies import CountingModel
from sim.tools.systems import QUORUM, Cluster, Replicated
from support.tools.data_path import data, do
from support.tools.live_copies import converges, copying, eventually

pytestmark = pytest.mark.slow


def test_a_key_that_is_renewed_during_a_slow_first_copy_survives(source, target, monkeypatch):
    load = ShardCopy.load

    def slow_load(shard):
        do(source, "HSET session a 1", "PEXPIRE session 2500")
        database = load(shard)
        assert do(source, "HSET session b 2", "EXPIRE session 900")
        eventually(lambda: not do(target, "EXISTS session"))
        return database

    monkeypatch.setattr(ShardCopy, "load", slow_load)
    with copying(source.port, target.port):
        converges([source], [target])


def test_a_copy_heals_after_disconnects_flushes_and_restarts(source, target):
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


def test_a_copy_that_sees_a_promotion_before_the_old_primary_does_needs_no_snapshot(
    world, target, monkeypatch
):
    old = single(world)
    new = single(world, replicaof=f"127.0.0.1 {old.port}")
    eventually(lambda: new.info()["master_link_status"] == "up")
    eventually(lambda: "online" in old.info()["slave0"])
    do(old, "CONFIG SET repl-ping-replica-period 9999", "INCR counter", "WAIT 1 60000")
    with copying(old.port, target.port) as running:
        (shard,) = running.copy.mirror.shards.shards
        monkeypatch.setattr("gossamer.ops.copy.copy_shards.PROMOTION_WAIT_S", 600)
        asked, has_seen_promotion = runtime.new_event(), shard.has_seen_promotion
        shard.has_seen_promotion = lambda: (asked.set(), has_seen_promotion())[1]
        shard.feed.nodes = lambda: [DiscoveredNode(Address("127.0.0.1", new.port))]  # as a Sentinel lists it
        shard.feed.access = shard.feed.access.untracked()  # which would also make it a member
        do(new, "REPLICAOF NO ONE", "INCR counter")
        assert asked.wait(60)
        do(old, f"REPLICAOF 127.0.0.1 {new.port}")
        eventually(lambda: old.info()["master_link_status"] == "up")
        converges([new], [target])
        running.switch_over()
    assert do(target, "GET counter") == b"2" and running.copy.mirror.shards.shards == [shard]


def test_a_copy_obeys_its_filters(source, target):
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


@pytest.mark.parametrize("is_cluster", [False, True])
def test_a_forwarded_flush_starts_no_comparison(world, source, is_cluster):
    targets = shards(world, 8192, 8192) if is_cluster else [single(world)]
    do(source, "MSET a 1 b 2", *([] if is_cluster else ["SELECT 1", "SET cached 1"]))
    with copying(source.port, targets[0].port) as running:
        for flush in (["FLUSHDB"] if is_cluster else ["SELECT 1", "FLUSHDB"], ["FLUSHALL"]):
            do(source, "COPY a copied", *flush, "INCR a")
            converges([source], targets)
            assert (0, MARKER) in data(*targets)
    assert not any("comparing" in line for line in running.lines)


@pytest.mark.parametrize("change", ["FLUSHALL", "FLUSHDB", "DEL copied", "RENAME copied other"])
def test_a_key_that_is_read_ahead_of_the_stream_survives_an_earlier_deletion(world, source, target, change):
    """The value is read after the deletion and the next write, but reaches the target before them."""

    def replace_before_the_read(sock, request):
        if sock.server is source.server and b"DUMP" in request:
            world.before_request.remove(replace_before_the_read)
            for line in (change, "RPUSH copied new"):
                source.server.value(*line.split())

    do(source, "RPUSH copied old")
    with copying(source.port, target.port) as running:
        world.before_request.append(replace_before_the_read)
        running.copy.applier.mark_stale([(0, b"copied")])
        eventually(lambda: replace_before_the_read not in world.before_request)
        do(source, "SET last 1")
        eventually(lambda: do(target, "EXISTS last"))
        world.sleep(2)
        assert do(target, "LRANGE copied 0 -1") == [b"new"]


def test_a_comparison_leaves_out_only_the_keys_that_the_copy_overwrites_meanwhile(
    source, target, monkeypatch
):
    do(source, "SELECT 1", "MSET overwritten 1 deleted 1 namesake 1 appended 1")
    wait_for = Comparison.wait_for

    def wait_and_write(comparison, live):
        wait_for(comparison, live)
        do(source, "SET namesake 2", "SELECT 1", "APPEND appended 2", "DEL deleted", "SET overwritten 2")
        eventually(lambda: do(target, "GET overwritten") == b"2")

    with copying(source.port, target.port, db=1, into_db=0) as running:
        do(target, "MSET overwritten 0 deleted 0 namesake 0 appended 0")
        monkeypatch.setattr(Comparison, "wait_for", wait_and_write)
        with closing(compare_beside(running.copy, running.copy.applier)) as comparison:
            assert [name for name, _ in comparison.differing_keys()] == [(0, b"appended"), (0, b"namesake")]


def test_only_a_flush_of_the_selected_database_needs_a_repair(source, target):
    do(source, "SET a 1")
    with copying(source.port, target.port, db=0) as running:
        do(source, "SELECT 1", "FLUSHDB ASYNC", "SELECT 0", "FLUSHDB")
    (repair,) = (line for line in running.lines if "repair" in line)
    assert repair.endswith("repair the copy: the source has run FLUSHDB") and not data(target)


def test_the_pause_of_a_cluster_outlasts_a_failover(world, target):
    primary, replica = Cluster(world, (16384,)).servers
    with copying(primary.port, target.port) as running:
        running.switch_over()
    primary.kill()
    replica.value("CLUSTER", "FAILOVER", "TAKEOVER")
    eventually(lambda: replica.call("GET", "late") is None)
    assert replica.call("SET", "late", 1) != b"OK" and replica.call("GET", "late") is None


def test_a_copy_follows_failovers_of_a_source_and_a_target_with_a_quorum(world):
    source, target = (Replicated(world, 2, name, **QUORUM) for name in "st")
    model = CountingModel(source, ["a", "b", "c", "d"])
    model.start()
    first, second, _ = source.servers
    with copying(first.port, target.servers[0].port) as running:
        second.kill()  # the next primary is behind, and has to fetch
        world.sleep(1.5)
        first.kill()
        second.start()
        world.sleep(0.5)
        world.succeed(f"failover {second} --to {second} --yes")
        world.sleep(1)
        target.servers[0].kill()
        world.succeed(f"failover {target.servers[1]} --to {target.servers[1]} --yes")
        world.sleep(1)
        model.stop()
        running.switch_over()
    model.system = target
    assert not model.differences() and data(Node(target.servers[1])) == data(Node(second))


def test_a_snapshot_by_an_outdated_router_still_shows_the_next_failover(world):
    def fail_over():
        old = cluster.fail_over(cluster.servers[0])
        assert world.until(lambda: old.info()["role"] == "slave")
        world.sleep(5 * world.failure_s)  # until the next election is allowed

    cluster = Cluster(world, [16384])
    with SystemRouter(parse_target(str(cluster))) as router:
        fail_over()
        before = InfoSnapshot(router)
        assert not InfoSnapshot(router).has_failed_over_since(before)
        fail_over()
        assert InfoSnapshot(router).has_failed_over_since(before)


def test_a_copy_does_not_wait_for_writes_that_a_failover_has_lost(world):
    primary, replica = Replicated(world, hz=2, repl_diskless_sync_delay=0).servers
    run = world.start(f"restore {primary} {Replicated(world, 0, 't', hz=2)} --follow")
    assert run.wait_for_text(" follows ")
    replica.isolate()
    primary.value("SET", "lost", "x" * 10_000)
    world.sleep(1.5)
    primary.kill()
    replica.value("REPLICAOF", "NO", "ONE")
    run.signal("SIGUSR1")
    assert run.wait(20).status == 0


@pytest.mark.parametrize("line", ["restore {} {} --follow", "standby run {} {}"])
@pytest.mark.sample(1)
def test_a_copy_leaves_a_replica_that_is_cut_off_from_its_primary(line):
    with KitWorld() as world:
        source, target = Replicated(world, 1, "s", hz=1), Replicated(world, 0, "t", hz=1)
        run = world.start(line.format(source, target))
        assert run.wait_for_text(" follows ") and source.servers[1].info()["connected_slaves"] == "1"
        source.servers[1].isolate()
        source.call("INCR", "count")
        assert world.until(lambda: target.call("GET", "count") == b"1", 35, 1) and not run.has_ended
