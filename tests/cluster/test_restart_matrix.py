"""Restarts of a cluster: persistence x order x the replicas' make and rights x a manual failover.

Redis serves whatever a restarted primary has in its own files, after 2 s. Gossamer must serve that or a later state.
"""

import pytest

from sim.tools import histories
from sim.tools.kit import KitWorld
from sim.tools.peers import PeerServer, PeerWorld
from sim.tools.systems import Cluster, keys_in
from support.servers import program_of

pytestmark = pytest.mark.slow
SLOTS = (0, 6000, 12000)
PERSISTENCE = {"none": {"save": '""'}, "snapshots": {}, "aof": {"save": '""', "appendonly": "yes"}}
RIGHTS = {
    "all": {},
    "restricted": {
        "user": "replica on >secret +psync +replconf +ping +cluster|myid",
        "masteruser": "replica",
        "masterauth": "secret",
    },
}
ORDERS = ["one primary", "all primaries", "crash, primaries first", "crash, replicas first", "clean stop"]
EMPTY, OLD, NEW = [None, None], [b"old", b"valid"], [b"new", None]


class MixedWorld(PeerWorld):
    """Gossamer primaries, and replicas of the world's kind."""

    gossamer_nodes = ("0",)  # by their numbers in a shard

    def new_server(self, name, port):
        return PeerServer(self, name, "gossamer" if name.endswith(self.gossamer_nodes) else self.kind, port)


def keys_of(slot):
    """A price that changes, and a token that is deleted."""
    return keys_in([slot], 2)


def write(primary, replicas, *requests):
    assert primary.call_each([*requests, ["WAIT", len(replicas), 50_000]], 60)[-1] >= len(replicas)


def cluster_with_history(world, persistence, rights="all", replicas=1, **settings):
    """All nodes have NEW. The replicas' last full sync, and the primaries' snapshots, have OLD."""
    settings |= PERSISTENCE[persistence] | RIGHTS[rights]
    cluster = Cluster(
        world,
        replicas=replicas,
        cluster_node_timeout=15_000,
        repl_diskless_sync_delay=0,
        enable_debug_command="yes",
        **settings,
    )
    for slot, (primary, *others) in zip(SLOTS, cluster.shards, strict=True):
        price, token = keys_of(slot)
        write(primary, others, ["MSET", price, "old", token, "valid"])
        primary.value("DEBUG", "CHANGE-REPL-ID")
        primary.value("CLIENT", "KILL", "TYPE", "replica")
    world.sleep(0.2)
    cluster.wait_until_ok()
    for slot, (primary, *others) in zip(SLOTS, cluster.shards, strict=True):
        price, token = keys_of(slot)
        assert int(primary.info("stats")["sync_full"]) == 2 * replicas
        if persistence == "snapshots":
            assert world.until(lambda primary=primary: primary.call("SAVE") == b"OK")
        write(primary, others, ["SET", price, "new"], ["DEL", token])
    return cluster


def served(cluster):
    """What each shard serves, or None while one is down."""
    replies = [cluster.call("MGET", *keys_of(slot)) for slot in SLOTS]
    return replies if all(isinstance(reply, list) for reply in replies) else None


def check_all_nodes(cluster, expected):
    cluster.wait_until_ok()
    for slot, shard in zip(SLOTS, cluster.shards, strict=True):
        for server in shard:
            assert server.call_each([["READONLY"], ["MGET", *keys_of(slot)]], 60)[1] == expected, server


def restart(cluster, order, persistence):
    primaries = [shard[0] for shard in cluster.shards]
    replicas = [server for shard in cluster.shards for server in shard[1:]]
    servers = {
        "one primary": primaries[:1],
        "all primaries": primaries,
        "crash, primaries first": primaries + replicas,
    }.get(order, replicas + primaries)
    if persistence == "snapshots":
        for shard in cluster.shards:
            shard[-1].value("SAVE")  # a further replica has only its full sync
    for server in servers:
        if order == "clean stop":
            server.call("SHUTDOWN", timeout_s=60)
            assert cluster.world.until(lambda server=server: not server.is_running, pause_s=0.05)
        server.kill()
    for server in servers:
        server.start()


def check_restart(world, persistence, order, rights, fails_over, replicas, limit_s):
    cluster = cluster_with_history(world, persistence, rights, replicas)
    expected = EMPTY if persistence == "none" and order not in ORDERS[:2] else NEW
    restart(cluster, order, persistence)
    if fails_over:
        world.sleep(0.2)
        cluster.shards[0][1].call("CLUSTER", "FAILOVER")
    began_s = world.now()
    assert world.until(lambda: served(cluster), limit_s, 0.1) == [expected] * 3
    print(f"down for {world.now() - began_s:.1f} s")
    if fails_over:
        world.sleep(5)  # until the request has expired
    check_all_nodes(cluster, expected)


@pytest.mark.sample(12)
@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("fails_over", [False, True], ids=["alone", "failover"])
@pytest.mark.parametrize("rights", RIGHTS)
@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("persistence", PERSISTENCE)
def test_a_restart_soon_serves_the_latest_data(persistence, order, rights, fails_over, replicas):
    with KitWorld() as world:
        check_restart(world, persistence, order, rights, fails_over, replicas, 4)


@pytest.mark.peers
@pytest.mark.sample(2)
@pytest.mark.parametrize("fails_over", [False, True], ids=["alone", "failover"])
@pytest.mark.parametrize("rights", RIGHTS)
@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("persistence", PERSISTENCE)
@pytest.mark.parametrize("make", ["redis-server-8.8", "valkey-server-9"])
def test_a_restart_with_replicas_of_another_make(make, persistence, order, rights, fails_over):
    program_of(make)
    with MixedWorld(make) as world:
        check_restart(world, persistence, order, rights, fails_over, 1, 150)


@pytest.mark.peers
@pytest.mark.parametrize(
    ("persistence", "order"), [("snapshots", "crash, replicas first"), ("none", "clean stop")]
)
def test_restarted_redis_replicas_win_only_with_snapshots_of_their_own(persistence, order):
    with MixedWorld("redis-server-8.8") as world:
        check_restart(world, persistence, order, "restricted", False, 1, 150)


@pytest.mark.peers
def test_a_manual_failover_does_not_promote_a_leftover_sync_file():
    with MixedWorld("valkey-server-9") as world:
        cluster = Cluster(world, [16384], repl_diskless_sync_delay=0, **PERSISTENCE["none"])
        primary, replica = cluster.servers
        primary.value("SET", "token", "valid")
        crash(replica)
        assert world.until(lambda: replica.call("DBSIZE") == 1)
        write(primary, [replica], ["DEL", "token"])
        primary.value("CONFIG", "SET", "repl-diskless-sync-delay", 3)
        primary.value("CONFIG", "REWRITE")
        replica.kill()
        crash(primary, replica)
        assert world.until(lambda: replica.call("DBSIZE") == 1)
        assert world.until(
            lambda: replica.call("CLUSTER", "FAILOVER") and replica.info()["role"] == "master", pause_s=1
        )
        assert replica.value("DBSIZE") == 0


def test_a_new_cluster_fails_over_before_its_first_sync():
    with KitWorld() as world:
        cluster = Cluster(world, [], repl_diskless_sync_delay=3600, repl_ping_replica_period=3600)
        primary, replica = cluster.add_spare("a0"), cluster.add_spare("a1")
        primary.value("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        primary.value("CLUSTER", "MEET", "127.0.0.1", replica.port)
        assert world.until(lambda: replica.call("CLUSTER", "REPLICATE", primary.id) == b"OK")
        world.sleep(3)
        assert (primary.info()["master_repl_offset"], replica.info()["master_link_status"]) == ("0", "down")
        replica.value("CLUSTER", "FAILOVER")
        assert world.until(lambda: replica.info()["role"] == "master", 2)


@pytest.mark.sample(2)
@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("persistence", PERSISTENCE)
def test_safe_start_guard_adds_only_its_delay(persistence, order):
    with KitWorld() as world:
        world.settings["safe_start_guard"] = "yes"
        check_restart(world, persistence, order, "restricted", True, 2, 6)


def crash(*servers):
    for server in servers:
        server.kill()
        server.start()


def test_a_promoted_replica_does_not_restart_from_its_sync_file():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "none")
        cluster.shards[0][1].value("CLUSTER", "FAILOVER")
        world.sleep(1)
        crash(*cluster.servers)
        check_all_nodes(cluster, EMPTY)


def test_an_aof_that_has_deleted_all_keys_outranks_an_old_snapshot():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "aof")
        primary, replica = cluster.shards[0]
        replica.value("CONFIG", "SET", "appendonly", "no")
        replica.value("CONFIG", "REWRITE")
        primary.value("DEL", *keys_of(0))
        crash(replica, primary)
        assert world.until(lambda: served(cluster), 4)[0] == EMPTY


def test_a_shutdown_hands_over_without_the_right_to_cluster_failover():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "none", "restricted")
        cluster.shards[0][0].instance.server.cluster.hand_over()
        world.sleep(0.5)
        cluster.shards[0][0].kill()
        assert served(cluster) == [NEW] * 3


def test_a_manual_failover_waits_for_the_replica_that_has_more():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots", replicas=2)
        primary, outdated, best = cluster.shards[0]
        best.freeze()
        crash(primary, outdated)
        world.later(1.5, lambda: best.freeze(False))
        world.sleep(0.3)
        outdated.value("CLUSTER", "FAILOVER")
        world.sleep(6)
        check_all_nodes(cluster, NEW)


def test_the_failover_tool_does_not_pass_on_the_data_of_an_outdated_primary():
    histories.check(
        "failover-cluster", "crash:a0@a2 CLUSTER FAILOVER#1", "crash:a2@iteration#10", seed=910039
    )


def test_no_replica_migrates_to_a_shard_that_has_just_failed_over():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "none", replicas=2)
        observer, (old, new, other) = cluster.shards[1][1], cluster.shards[0]
        other.freeze()
        world.after_iteration.append(
            lambda server, lines: any("Reconfiguring" in line for line in lines) and old.freeze()
        )
        new.value("CLUSTER", "FAILOVER")
        world.sleep(8)  # the heartbeats with their new roles can take this long
        assert observer.value("CLUSTER", "REPLICAS", new.id) == []
        world.after_iteration.clear()
        old.freeze(False)
        other.freeze(False)
        assert not cluster.settle()


def test_a_manual_failover_goes_ahead_once_the_data_is_confirmed():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots", replicas=2)
        primary, successor, dead = cluster.shards[0]
        dead.kill()
        primary.value("SAVE")
        crash(primary)
        world.sleep(0.7)
        successor.value("CLUSTER", "FAILOVER")
        world.sleep(4)
        assert successor.value("MGET", *keys_of(0)) == NEW


@pytest.mark.parametrize("restarts_again", [False, True])
def test_a_late_replica_does_not_undo_writes_that_the_primary_has_served(restarts_again):
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots")
        primary, replica = cluster.shards[0]
        price, _ = keys_of(0)
        write(primary, [replica], ["SET", price, "lost" * 100])
        replica.freeze()
        crash(primary)
        assert world.until(lambda: primary.call("SET", price, "latest") == b"OK", 3)
        if restarts_again:
            primary.value("SAVE")
            crash(primary)
        replica.freeze(False)
        world.sleep(3)
        assert cluster.wait_until_ok().call("GET", price) == b"latest"


@pytest.mark.parametrize("deletion", [["FLUSHALL"], ["DEL", *keys_of(0)]], ids=["flush", "delete"])
def test_a_late_replica_does_not_undo_a_deletion_that_found_no_key(deletion):
    with KitWorld() as world:
        cluster = cluster_with_history(world, "none")
        primary, replica = cluster.shards[0]
        replica.freeze()
        crash(primary)
        world.sleep(3)
        primary.value(*deletion)
        replica.freeze(False)
        world.sleep(3)
        assert served(cluster.wait_until_ok())[0] == EMPTY


def test_a_replica_that_was_absent_for_longer_than_the_backlog_ttl_does_not_win():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots", repl_backlog_ttl=2)
        primary, replica = cluster.shards[0]
        price, _ = keys_of(0)
        replica.kill()
        world.sleep(5)
        primary.value("SET", price, "latest")
        primary.restart()
        replica.start()
        world.sleep(3)
        assert cluster.wait_until_ok().call("GET", price) == b"latest"


def test_expiry_reads_and_saves_do_not_count_against_a_late_replica():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots")
        primary, replica = cluster.shards[0]
        price, token = keys_of(0)
        primary.value("SET", token, "expiring", "EX", 4)
        primary.value("SAVE")
        write(primary, [replica], ["SET", price, "latest"])
        replica.freeze()
        crash(primary)
        world.sleep(6)
        assert primary.value("MGET", price, token) == NEW
        primary.value("SAVE")
        replica.freeze(False)
        world.sleep(3)
        assert cluster.wait_until_ok().call("GET", price) == b"latest"


@pytest.mark.parametrize("persistence", ["none", "snapshots"])
def test_a_primary_waits_for_a_running_replica_with_more_data_and_says_why(persistence):
    with KitWorld() as world:
        cluster = cluster_with_history(world, persistence, "restricted")
        primary, replica = cluster.shards[0]
        replica.value("CONFIG", "SET", "masterauth", "wrong")
        replica.value("ACL", "SETUSER", "replica", "-replconf")  # so the primary cannot ask for its history
        crash(primary)
        world.sleep(6)
        assert primary.call("SET", keys_of(0)[0], "early").code() == b"CLUSTERDOWN"
        assert primary.info()["safe_start_reason"] in primary.log()
        assert primary.info()["safe_start_reason"] in world.run(f"doctor {primary}").text
        replica.value("CONFIG", "SET", "masterauth", "secret")
        replica.value("ACL", "SETUSER", "replica", "+replconf")
        check_all_nodes(cluster, NEW)


def check_replica_without_login(world, persistence, *rights):
    cluster = cluster_with_history(world, persistence, "restricted")
    primary, replica = cluster.shards[0]
    replica.value("ACL", "SETUSER", "replica", *rights)
    replica.value("CONFIG", "SET", "masterauth", "wrong")
    crash(primary)
    assert world.until(lambda: served(cluster), 50, 0.1) == [NEW] * 3
    check_all_nodes(cluster, NEW)


@pytest.mark.parametrize("persistence", ["none", "snapshots"])
def test_a_replica_with_more_data_takes_over_although_it_cannot_log_in(persistence):
    with KitWorld() as world:
        check_replica_without_login(world, persistence)


@pytest.mark.peers
def test_a_redis_replica_with_more_data_takes_over_although_it_cannot_log_in():
    with MixedWorld("redis-server-8.8") as world:
        check_replica_without_login(world, "snapshots", "+info", "+cluster|failover")


def test_a_reset_of_the_statistics_is_no_write():
    with KitWorld() as world:
        cluster = cluster_with_history(world, "snapshots")
        primary, replica = cluster.shards[0]
        replica.freeze()
        crash(primary)
        primary.value("FLUSHDB")  # a write command that runs while the cluster is down
        world.sleep(3)
        primary.value("CONFIG", "RESETSTAT")
        world.sleep(0.5)
        replica.freeze(False)
        world.sleep(3)
        check_all_nodes(cluster, NEW)


def restart_with_slow_replica(world, has_more):
    """Both nodes restart from snapshots. The replica loads for 400 s, unless its `key-load-delay` is reset."""
    cluster = Cluster(world, [16384], repl_diskless_sync_delay=0, repl_ping_replica_period=3600)
    primary, replica = cluster.servers
    write(primary, [replica], *(["SET", key, world.random.randbytes(1100)] for key in range(4000)))
    primary.value("SAVE")
    write(primary, [replica], ["SET", "price", "new"])
    replica.value("SAVE")
    if not has_more:
        primary.value("SAVE")
    replica.value("CONFIG", "SET", "key-load-delay", 100_000, "loading-process-events-interval-bytes", 1024)
    replica.value("CONFIG", "REWRITE")
    primary.kill()
    crash(replica, primary)
    return cluster


@pytest.mark.peers
@pytest.mark.parametrize("make", ["gossamer", "redis-server-8.8", "valkey-server-9"])
def test_a_primary_waits_for_as_long_as_a_replica_loads_more_data(make, all_cases):
    with MixedWorld(make) as world:
        cluster = restart_with_slow_replica(world, True)
        primary, replica = cluster.servers
        world.sleep(65 if all_cases else 3)
        assert world.until(lambda: primary.info().get("safe_start_state") == "waiting")
        assert primary.call("SET", "price", "early").code() == b"CLUSTERDOWN"
        replica.value("CONFIG", "SET", "key-load-delay", 0)
        assert cluster.wait_until_ok().call("GET", "price") == b"new"


@pytest.mark.sample(1)
@pytest.mark.processes
@pytest.mark.parametrize("has_more", [False, True], ids=["has no more", "crashes"])
def test_a_primary_does_not_wait_for_a_load_that_saves_nothing(has_more):
    with PeerWorld("gossamer") as world:
        primary, replica = restart_with_slow_replica(world, has_more).servers
        if has_more:
            assert world.until(lambda: primary.info().get("safe_start_state") == "waiting")
            replica.kill()
            world.sleep(2)
            replica.start()
        assert world.until(lambda: primary.call("SET", "price", "latest") == b"OK", 50)
        assert replica.info("persistence")["loading"] == "1"


@pytest.mark.peers
def test_a_loading_primary_does_not_hand_over_to_a_longer_history_that_a_failover_has_discarded():
    settings = {"loading_process_events_interval_bytes": 1024, "key_load_delay": 10_000}
    with MixedWorld("redis-server-8.8") as world:
        world.gossamer_nodes = ("0", "1")
        cluster = Cluster(
            world, [16384], replicas=2, repl_diskless_sync_delay=0, **settings, **RIGHTS["restricted"]
        )
        former, primary, replica = cluster.servers
        replica.value("ACL", "SETUSER", "replica", "+info", "+cluster|failover")
        for server in (primary, replica):
            server.value("CONFIG", "SET", "masterauth", "wrong")
        primary.value("CLIENT", "KILL", "TYPE", "master")
        write(former, [replica], ["SET", "discarded", bytes(1_000_000)])
        former.kill()
        primary.value("CLUSTER", "FAILOVER", "TAKEOVER")
        assert world.until(lambda: primary.value("CLUSTER", "REPLICAS", primary.id))
        assert world.until(lambda: primary.call("SET", 0, 0) == b"OK")
        write(primary, [], *(["SET", key, world.random.randbytes(1100)] for key in range(300)))
        primary.value("SAVE")
        crash(primary)
        assert world.until(lambda: primary.call("EXISTS", 299) == 1, 50)
        assert replica.info()["role"] == "slave"


@pytest.mark.parametrize("persistence", PERSISTENCE)
def test_a_dead_replica_delays_no_restart(persistence):
    with KitWorld() as world:
        cluster = cluster_with_history(world, persistence)
        primary, replica = cluster.shards[0]
        replica.kill()
        crash(primary)
        world.sleep(2.3)
        assert (
            primary.value("MGET", *keys_of(0)) == {"none": EMPTY, "snapshots": OLD, "aof": NEW}[persistence]
        )


@pytest.mark.processes
@pytest.mark.sample(2)
@pytest.mark.parametrize(("persistence", "lags"), [("aof", True), ("snapshots", True), ("snapshots", False)])
def test_a_loading_primary_hands_over_only_to_a_replica_that_has_all_its_data(persistence, lags):
    settings = {"loading_process_events_interval_bytes": 1024, "key_load_delay": 10_000}
    with PeerWorld("gossamer") as world:
        cluster = Cluster(
            world,
            [16384],
            repl_diskless_sync_delay=0,
            cluster_node_timeout=120_000,
            **settings,
            **PERSISTENCE[persistence],
            **RIGHTS["restricted"],
        )
        primary, replica = cluster.servers
        keys = keys_in([0], 300)
        write(primary, [replica], ["SET", keys[0], "first"])
        replica.value("ACL", "SETUSER", "replica", "+cluster|failover")
        replica.value("CONFIG", "SET", "masterauth", "wrong", "key-load-delay", 0)  # so it sends no PSYNC
        if lags:
            primary.value("CLIENT", "KILL", "TYPE", "replica")
        write(primary, [], *(["SET", key, world.random.randbytes(1100)] for key in keys))
        primary.value("SAVE")
        write(primary, [] if lags else [replica], ["SET", keys[0], "last"])
        crash(primary)
        assert world.until(lambda: primary.info("persistence").get("loading") == "0")
        assert (replica.info()["role"] == "slave") == lags
        replica.value("CONFIG", "SET", "masterauth", "secret")
        assert cluster.wait_until_ok().call("EXISTS", *keys) == len(keys)
