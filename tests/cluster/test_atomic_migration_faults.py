"""Atomic migration together with everything else. The test plays one end, so it chooses the moment."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator

import pytest

from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.systems.held_script import HOLD, await_script, release_script
from support.wire import Argument, WireClient

pytestmark = pytest.mark.peers
LONG_S = 60.0
OK = b"+OK\r\n"
SLOT = 200
TAG = f"{{{tag_of(SLOT)}}}"
KEY = TAG + "key"
SYNC = ("CLUSTER", "SYNCSLOTS")


@pytest.fixture
def cluster() -> Iterator[ClusterOfProcesses]:
    """SLOT is the first node's, and the key `foo` the second's."""
    options = ["--busy-reply-threshold", "10"]
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=options, compat="valkey:8.0") as cluster:
        yield cluster


def states(cluster: ClusterOfProcesses, index: int) -> list[bytes]:
    with cluster.nodes[index].client() as client:
        jobs = client.call("CLUSTER", "GETSLOTMIGRATIONS").plain()
    return [job[job.index(b"state") + 1] for job in jobs]


def wait_for(cluster: ClusterOfProcesses, index: int, *wanted: bytes) -> None:
    wait_until(lambda: states(cluster, index) == list(wanted), LONG_S, f"the states {wanted}")


def read_until(peer: WireClient, word: bytes) -> list[list[bytes]]:
    """The requests before CLUSTER SYNCSLOTS word."""
    requests: list[list[bytes]] = []
    ends = time.monotonic() + LONG_S
    while (request := peer.read().plain())[1:3] != [b"SYNCSLOTS", word]:
        assert time.monotonic() < ends, word
        if request[0] != b"CLUSTER":
            requests.append(request)
    return requests


def establish(cluster: ClusterOfProcesses, name: str = "f" * 40) -> tuple[Argument, ...]:
    return (*SYNC, "ESTABLISH", "SOURCE", cluster.node_id(0), "NAME", name, "SLOTSRANGE", SLOT, SLOT)


@contextlib.contextmanager
def as_source(cluster: ClusterOfProcesses) -> Iterator[WireClient]:
    with cluster.nodes[1].client() as source:
        assert source.call(*establish(cluster)).raw == OK
        source.send(*SYNC, "ACK")
        yield source


def hand_over(cluster: ClusterOfProcesses, source: WireClient) -> None:
    source.send(*SYNC, "SNAPSHOT-EOF")
    source.send(*SYNC, "PAUSED")
    read_until(source, b"REQUEST-FAILOVER")
    source.send(*SYNC, "FAILOVER-GRANTED")
    wait_for(cluster, 1, b"success")


def migrate(cluster: ClusterOfProcesses, slot: int, target: int) -> tuple[Argument, ...]:
    return ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", cluster.node_id(target))


@contextlib.contextmanager
def as_target(cluster: ClusterOfProcesses) -> Iterator[WireClient]:
    """The second node announces a port of the test, and so the first one sends SLOT there."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(LONG_S)
        port = listener.getsockname()[1]
        assert cluster.call(1, "CONFIG", "SET", "cluster-announce-port", port) == OK
        wait_until(lambda: b":%d@" % port in cluster.call(0, "CLUSTER", "NODES"), LONG_S, "the new port")
        assert cluster.call(0, *migrate(cluster, SLOT, 1)) == OK
        target = WireClient.__new__(WireClient)
        target.start(listener.accept()[0], LONG_S)
    with target:
        read_until(target, b"ESTABLISH")
        target.send_raw(OK)
        read_until(target, b"ACK")
        yield target


def wait_for_keys(cluster: ClusterOfProcesses, count: int) -> None:
    words = ("CLUSTER", "COUNTKEYSINSLOT", SLOT)
    wait_until(lambda: cluster.call(1, *words) == b":%d\r\n" % count, LONG_S, "the keys")


def test_importing_fields_do_not_expire(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster) as source:
        source.send("HSET", KEY, "kept", "1", "due", "2")
        source.send("HPEXPIREAT", KEY, 1000, "FIELDS", 2, "kept", "due")
        time.sleep(0.4)  # the source was in time, but its word is late
        source.send("HPERSIST", KEY, "FIELDS", 1, "kept")
        hand_over(cluster, source)
    assert cluster.call(1, "HKEYS", KEY) == b"*1\r\n$4\r\nkept\r\n"


def test_keys_imported_during_a_pause_do_not_expire(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster) as source:
        assert cluster.call(1, "CLIENT", "PAUSE", 60_000, "WRITE") == OK
        source.send("SET", KEY, "1", "PXAT", 1000)
        source.send("PERSIST", KEY)
        hand_over(cluster, source)
    assert cluster.call(1, "GET", KEY) == b"$1\r\n1\r\n"


def test_keys_that_expired_during_the_import_are_deleted_afterwards(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster) as source:
        source.send("SET", KEY, "1", "PXAT", 1000)
        source.send("HSET", TAG + "hash", "f", "1")
        source.send("HPEXPIREAT", TAG + "hash", 1000, "FIELDS", 1, "f")
        time.sleep(0.4)
        hand_over(cluster, source)
    wait_for_keys(cluster, 0)


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random", "volatile-random"])
def test_importing_keys_are_not_evicted(cluster: ClusterOfProcesses, policy: str) -> None:
    assert cluster.call(1, "SET", "foo", "its own", "EX", 1000) == OK
    with as_source(cluster) as source:
        source.send("SET", KEY, "a", "EX", 1000)
        wait_for_keys(cluster, 1)
        assert cluster.call(1, "CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", 1) == OK
        assert cluster.call(1, "EXISTS", "foo") == b":0\r\n"
        assert cluster.call(1, "CONFIG", "SET", "maxmemory", 0) == OK
        source.send("APPEND", KEY, "b")
        hand_over(cluster, source)
    assert cluster.call(1, "GET", KEY) == b"$2\r\nab\r\n"


def test_a_target_without_memory_gives_up(cluster: ClusterOfProcesses) -> None:
    assert cluster.call(1, "CONFIG", "SET", "maxmemory", "2mb") == OK
    for number in range(20):
        assert cluster.call(0, "SET", f"{KEY}{number}", "x" * 200_000) == OK
    assert cluster.call(0, *migrate(cluster, SLOT, 1)) == OK
    wait_for(cluster, 0, b"failed")
    assert cluster.call(1, "SET", "foo", "1") == OK


def test_old_keys_of_the_target_do_not_mix_with_imported_ones(cluster: ClusterOfProcesses) -> None:
    with cluster.nodes[1].client() as client:
        client.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.node_id(0))
        client.pipeline([("ASKING",), ("RPUSH", KEY, "old"), ("CLUSTER", "SETSLOT", SLOT, "STABLE")])
        cluster.call(0, "RPUSH", KEY, "new")
        assert cluster.call(0, *migrate(cluster, SLOT, 1)) == OK
        wait_for(cluster, 0, b"success")
        assert client.call("LRANGE", KEY, 0, -1).plain() == [b"new"]


def test_a_slot_cannot_migrate_by_both_methods_at_once(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster), as_target(cluster):
        reply = cluster.call(1, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.node_id(0))
        assert reply == b"-ERR Slot import in progress.\r\n"
        reply = cluster.call(0, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.node_id(1))
        assert reply == b"-ERR Slot export in progress.\r\n"


def test_a_source_that_sends_only_keys_does_not_time_out(cluster: ClusterOfProcesses) -> None:
    assert cluster.call(1, "CONFIG", "SET", "repl-timeout", 6) == OK  # longer than a busy machine pauses
    with as_source(cluster) as source:
        for _ in range(40):
            source.send("INCR", KEY)
            time.sleep(0.2)
        hand_over(cluster, source)


def test_a_source_may_only_write_to_its_slots(cluster: ClusterOfProcesses) -> None:
    requests = [("ACL", "SETUSER", "thief"), ("SET", "foo", "1"), ("RESET",), establish(cluster)]
    for count, request in enumerate(requests, 1):
        with as_source(cluster) as source:
            source.send(*request)
            wait_for(cluster, 1, *[b"failed"] * count)
    assert b"thief" not in cluster.call(1, "ACL", "USERS")
    assert cluster.call(1, "EXISTS", "foo") == b":0\r\n"


def test_scripts_and_transactions_cannot_start_an_import(cluster: ClusterOfProcesses) -> None:
    with cluster.nodes[1].client() as client:
        client.call("EVAL", "return redis.call(unpack(ARGV))", 0, *establish(cluster))
        client.pipeline([("MULTI",), establish(cluster), ("EXEC",)])
    assert states(cluster, 1) == []


def test_a_name_cannot_break_the_snapshots_of_replicas(cluster: ClusterOfProcesses) -> None:
    assert cluster.call(1, *establish(cluster, "," * 40)) == b"-ERR syntax error\r\n"


def test_sort_reads_keys_that_were_not_sent_yet(cluster: ClusterOfProcesses) -> None:
    with cluster.nodes[0].client() as client:
        for number in range(100):  # more than the connection holds
            client.call("SETRANGE", f"{TAG}filler{number}", 200_000, "x")
            client.call("HSET", f"{TAG}h{number}", "f", number)
        with as_target(cluster) as target:
            assert target.read().plain()
            client.call("RPUSH", TAG + "ids", *range(100))
            assert client.call("SORT", TAG + "ids", "GET", TAG + "h*->f", "STORE", KEY).plain() == 100
            requests = read_until(target, b"SNAPSHOT-EOF")
    with as_source(cluster) as source, cluster.nodes[1].client() as client:
        for request in requests:
            source.send(*request)
        hand_over(cluster, source)
        assert client.call("LRANGE", KEY, 0, -1).plain() == [b"%d" % number for number in range(100)]


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "writes",
    [
        "TS.ADD @raw# 10 1",
        "TS.MADD @raw# 10 1 @other# 10 1",
        "RENAME @raw# @new#; TS.ADD @new# 10 1",
        "TS.CREATERULE @raw# @other# AGGREGATION max 10; TS.ADD @raw# 10 1",
        "TS.ADD @raw# 10 1; TS.DELETERULE @raw# @sums#",
        "TS.MADD @raw# 10 1 @other# 10 1; DEL @raw#",
        "MULTI; TS.MADD @raw# 10 1 @other# 10 1; RENAME @raw# @new#; DEL @new#; EXEC",
    ],
)
def test_a_write_reaches_the_other_key_of_a_compaction_rule(cluster: ClusterOfProcesses, writes: str) -> None:
    def run(client: WireClient, lines: str) -> list[object]:
        each = [line.replace("@", TAG).replace("#", str(n)) for n in range(100) for line in lines.split(";")]
        replies = client.pipeline(line.split() for line in each)
        assert not any(reply.is_error for reply in replies)
        return [reply.plain() for reply in replies]

    reads = "TS.GET @sums#; DUMP @sums#; DUMP @raw#; DUMP @new#; DUMP @other#"
    with cluster.nodes[0].client() as client:
        run(client, "SETRANGE @filler# 200000 x")  # more than the connection holds
        run(client, "TS.CREATE @raw#; TS.CREATE @sums#; TS.CREATE @other#")
        run(client, "TS.CREATERULE @raw# @sums# AGGREGATION sum 10; TS.ADD @raw# 1 7")
        with as_target(cluster) as target:
            requests: list[list[bytes]] = []
            while sum(request[0] == b"RESTORE" for request in requests) < 60:
                requests += [request for request in [target.read().plain()] if request[0] != b"CLUSTER"]
            run(client, writes)
            wanted = run(client, reads)
            requests += read_until(target, b"SNAPSHOT-EOF")
            target.send(*SYNC, "REQUEST-PAUSE")
            requests += read_until(target, b"PAUSED")
    with as_source(cluster) as source, cluster.nodes[1].client() as client:
        for request in requests:
            source.send(*request)
        hand_over(cluster, source)
        assert run(client, reads) == wanted and wanted[::5] == [[0, b"7"]] * 100


def test_what_a_script_writes_for_replicas_only_is_sent(cluster: ClusterOfProcesses) -> None:
    with as_target(cluster) as target:
        read_until(target, b"SNAPSHOT-EOF")
        cluster.call(0, "EVAL", "redis.set_repl(redis.REPL_REPLICA) redis.call('INCR', KEYS[1])", 1, KEY)
        target.send(*SYNC, "REQUEST-PAUSE")
        assert read_until(target, b"PAUSED") == [[b"INCR", KEY.encode()]]


def test_the_source_does_not_pause_within_a_script(cluster: ClusterOfProcesses) -> None:
    with as_target(cluster) as target, cluster.nodes[0].client() as client:
        read_until(target, b"SNAPSHOT-EOF")
        client.send("EVAL", HOLD + "redis.call('INCR', KEYS[1])", 1, KEY)
        await_script(cluster.nodes[0])
        target.send(*SYNC, "REQUEST-PAUSE")
        release_script(cluster.nodes[0])
        assert read_until(target, b"PAUSED") == [[b"INCR", KEY.encode()]]


def test_the_target_runs_nothing_within_a_script(cluster: ClusterOfProcesses) -> None:
    count = "return redis.call('CLUSTER', 'COUNTKEYSINSLOT', ARGV[1])"
    with as_source(cluster) as source, cluster.nodes[1].client() as client:
        client.send("EVAL", HOLD + count, 0, SLOT)
        await_script(cluster.nodes[1])
        source.send("INCR", KEY)
        release_script(cluster.nodes[1])
        assert client.read().plain() == 0
        hand_over(cluster, source)
    assert cluster.call(1, "GET", KEY) == b"$1\r\n1\r\n"


def test_a_granted_migration_cannot_be_cancelled(cluster: ClusterOfProcesses) -> None:
    with as_target(cluster) as target, cluster.nodes[0].client() as client:
        read_until(target, b"SNAPSHOT-EOF")
        target.send(*SYNC, "REQUEST-PAUSE")
        read_until(target, b"PAUSED")
        target.send(*SYNC, "REQUEST-FAILOVER")
        read_until(target, b"FAILOVER-GRANTED")
        client.send("SET", KEY, "would be lost")
        cluster.call(0, "CLUSTER", "CANCELSLOTMIGRATIONS")
        with as_source(cluster) as source:
            hand_over(cluster, source)
        assert client.read().raw.startswith(b"-MOVED")


def test_a_grant_that_comes_after_the_pause_is_rejected(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster) as source:
        source.send(*SYNC, "SNAPSHOT-EOF")
        source.send(*SYNC, "PAUSED")
        read_until(source, b"REQUEST-FAILOVER")
        time.sleep(10)  # a source takes writes again by now
        source.send(*SYNC, "FAILOVER-GRANTED")
        wait_for(cluster, 1, b"failed")


def test_two_nodes_exchange_slots_at_the_same_time(cluster: ClusterOfProcesses) -> None:
    with cluster.nodes[0].client() as first, cluster.nodes[1].client() as second:
        for count in range(1, 11):
            there, back = migrate(cluster, count, 1), migrate(cluster, 10_000 + count, 0)
            first.send(*there)
            second.send(*back)
            assert first.read().raw == second.read().raw == OK
            for index in range(2):
                wait_for(cluster, index, *[b"success"] * 2 * count)


def test_writes_after_the_snapshot_begin_in_database_0() -> None:
    """Valkey 9.1 sends them without SELECT, in whichever database its snapshot ended."""
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=["--cluster-databases", "2"]) as cluster:
        with cluster.nodes[0].client() as client:
            client.pipeline([("SELECT", 1), ("SET", KEY, "1")])
        with as_target(cluster) as target:
            assert read_until(target, b"SNAPSHOT-EOF")[-1] == [b"SELECT", b"0"]
        with as_source(cluster) as source:
            for request in [("SELECT", 1), (*SYNC, "SNAPSHOT-EOF"), ("SET", KEY, "0")]:
                source.send(*request)
            wait_until(lambda: b"db" in cluster.call(1, "INFO", "keyspace"), LONG_S, "the key")
            assert b"db0" in cluster.call(1, "INFO", "keyspace")


@pytest.fixture
def replicated() -> Iterator[ClusterOfProcesses]:
    """The third node replicates the first one, the fourth the second."""
    with ClusterOfProcesses(["gossamer"], shards=2, replicas=1, compat="valkey:8.0") as cluster:
        wait_until(lambda: all(b"status:up" in cluster.call(i, "INFO") for i in (2, 3)), LONG_S, "replicas")
        yield cluster


def test_a_cancelled_shutdown_keeps_the_migration_pause(replicated: ClusterOfProcesses) -> None:
    replicated.nodes[3].crash()  # it would follow its primary to the port of the test
    with as_target(replicated) as target, replicated.nodes[0].client() as client:
        read_until(target, b"SNAPSHOT-EOF")
        replicated.nodes[2].suspend()  # the shutdown waits for it
        try:
            assert client.call("SET", KEY, "1").raw == OK
            target.send(*SYNC, "REQUEST-PAUSE")
            read_until(target, b"PAUSED")
            client.send("SHUTDOWN", "NOSAVE")
            wait_until(lambda: replicated.call(0, "SHUTDOWN", "ABORT") == OK, LONG_S, "the shutdown")
            target.send(*SYNC, "REQUEST-FAILOVER")
            read_until(target, b"FAILOVER-GRANTED")
        finally:
            replicated.nodes[2].resume()


@pytest.mark.parametrize("compat", ["valkey:8.0", ""])
def test_deleted_messages_stay_pending(compat: str) -> None:
    with ClusterOfProcesses(["gossamer"], shards=2, compat=compat) as cluster:
        cluster.call(0, "XADD", KEY, "1-1", "f", "v")
        cluster.call(0, "XGROUP", "CREATE", KEY, "group", 0)
        cluster.call(0, "XREADGROUP", "GROUP", "group", "reader", "STREAMS", KEY, ">")
        cluster.call(0, "XDEL", KEY, "1-1")
        assert cluster.call(0, *migrate(cluster, SLOT, 1)) == OK
        wait_for(cluster, 0, b"success")
        assert b"1-1" in cluster.call(1, "XPENDING", KEY, "group")


def test_only_its_primary_ends_the_import_of_a_replica(replicated: ClusterOfProcesses) -> None:
    with as_source(replicated):
        wait_for(replicated, 3, b"occurring-on-primary")
        assert replicated.call(3, *SYNC, "FINISH", "STATE", "success", "NAME", "f" * 40).startswith(b"-ERR")
    wait_for(replicated, 3, b"failed")


def test_an_error_within_a_transaction_ends_the_import(cluster: ClusterOfProcesses) -> None:
    with as_source(cluster) as source:
        for request in [("MULTI",), ("SET", KEY, "-a"), ("EXEC",)]:
            source.send(*request)
        wait_for_keys(cluster, 1)
        for request in [("MULTI",), ("SET", KEY, "a"), ("INCR", KEY), ("EXEC",)]:
            source.send(*request)
        wait_for(cluster, 1, b"failed")


def test_a_promoted_replica_keeps_a_lost_slot_that_was_emptied_and_filled_within_one_tick() -> None:
    options = ["--enable-debug-command", "yes"]
    with (
        ClusterOfProcesses(["gossamer"], 2, 1, options, compat="valkey:8.0") as cluster,
        cluster.nodes[0].client() as primary,
        cluster.nodes[2].client() as replica,
    ):
        for index in cluster.indices():
            cluster.call(index, "CONFIG", "SET", "cluster-node-timeout", 60_000)
        primary.call("SET", KEY, "old")
        primary.call("SET", tag_of(SLOT + 1), "old")
        assert primary.call("WAIT", 1, 20_000).value == 1
        assert primary.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -2).raw == OK
        for slot in (SLOT + 1, SLOT):
            cluster.call(1, "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(0))
            cluster.call(1, "CLUSTER", "SETSLOT", slot, "NODE", cluster.node_id(1))
        wait_until(lambda: b":%d" % cluster.nodes[1].port in replica.call("GET", KEY).raw, LONG_S, "the loss")
        for request in (("MULTI",), ("DEL", KEY), ("SET", KEY, "new"), ("EXEC",)):
            primary.call(*request)
        assert primary.call("WAIT", 1, 20_000).value == 1
        assert replica.call("CLUSTER", "FAILOVER", "TAKEOVER").raw == OK
        assert replica.call("KEYS", "*").plain() == [KEY.encode()]


def test_writes_are_not_paused_until_the_targets_replica_has_caught_up(cluster):
    target = cluster.nodes[1]
    target.value("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    with target.client() as replica:
        replica.call("REPLCONF", "listening-port", target.port, "capa", "stops-at-errors")
        replica.send("PSYNC", "?", -1)
        wait_until(lambda: "online" in target.info().get("slave0", ""))
        replica.send("REPLCONF", "ACK", 1)
        with as_source(cluster) as source:
            source.send("SET", KEY, b"x" * (9 << 20))
            source.send(*SYNC, "SNAPSHOT-EOF")
            source.send("SET", TAG + "later", 1)
            wait_until(lambda: target.value("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 2)
            assert states(cluster, 1) == [b"receiving-snapshot"]
            replica.send("REPLCONF", "ACK", target.info()["master_repl_offset"])
            read_until(source, b"REQUEST-PAUSE")
