"""safe-start-guard on real processes: a worse data set never replaces a better one, and groups recover."""

import shutil
import socket
import threading
import time
from contextlib import ExitStack, contextmanager

import pytest

from support.servers import ServerAbsent, ServerProcess, free_port, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import NAME, QUICK_TIMINGS, SentinelProcess

pytestmark = pytest.mark.processes

GUARD = ("--safe-start-guard", "yes", "--safe-start-delay", "0")
AOF = ("--appendonly", "yes", "--appendfsync", "always")
RDB = ("--save", "3600 1000000")
PEERS = [pytest.param(kind, marks=pytest.mark.peers) for kind in ("redis-server", "valkey-server")]


@pytest.fixture
def start():
    with ExitStack() as stack:

        def start(*options, kind="gossamer", primary=None):
            link = ["--replicaof", "127.0.0.1", str(primary.port)] if primary else []
            try:
                server = ServerProcess(kind, ["--repl-diskless-sync-delay", "0", *options, *link])
            except ServerAbsent as absent:
                pytest.skip(f"{absent} is not installed")
            return stack.enter_context(server)

        yield start


def fill(server, prefix, count):
    assert server.value("MSET", *[word for n in range(count) for word in (f"{prefix}{n}", "v")]) == b"OK"


def await_copy(replica, keys):
    def is_complete():
        fields = replica.info()
        busy = fields["aof_rewrite_in_progress"], fields["aof_rewrite_scheduled"]
        return fields["master_link_status"] == "up" and busy == ("0", "0") and replica.value("DBSIZE") == keys

    wait_until(is_complete, 60, "the replica's copy")


def await_state(primary, state):
    wait_until(lambda: primary.info()["safe_start_state"] == state, 60, f"the state {state}")


def await_refusal(replica):
    wait_until(lambda: "master_sync_refused" in replica.info(), 60, "the refusal")


def lose_disk(server):
    server.crash()
    shutil.rmtree(server.directory)
    server.directory.mkdir()


def pair(start, *options, kind="gossamer"):
    primary = start(*(GUARD if kind == "gossamer" else ()), *options, kind=kind)
    replica = start(*GUARD, *options, primary=primary)
    await_copy(replica, 0)
    fill(primary, "old", 500)
    await_copy(replica, 500)
    return primary, replica


@pytest.mark.parametrize("storage", [AOF, RDB, (*AOF, "--aof-checksum-enabled", "yes")])
def test_an_empty_primary_yields_to_a_restarted_replica(start, storage):
    primary, replica = pair(start, *storage)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    replica.start()
    await_state(primary, "outdated")
    await_refusal(replica)
    for words in (["PING"], ["SET", "k", "v"], ["EVAL", "return redis.call('SET', 'k', 'v')", "0"]):
        assert primary.value(*words).startswith(b"-GUARDED")
    wait_until(lambda: replica.log_tail().count("refuses the primary's") >= 2, 60, "a second refusal")
    fields = replica.info()
    assert fields["slave_priority"] == "100" and int(fields["slave_repl_offset"]) > 0
    replica.value("REPLICAOF", "NO", "ONE")
    primary.value("REPLICAOF", "127.0.0.1", str(replica.port))
    await_copy(primary, 500)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["gossamer", *PEERS])
def test_an_empty_primary_yields_to_an_unguarded_replica_that_restarted_from_its_aof(start, kind):
    primary = start(*GUARD)
    replica = start(*AOF, kind=kind, primary=primary)
    fill(primary, "old", 500)
    await_copy(replica, 500)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    replica.start()
    await_state(primary, "outdated")
    assert replica.value("DBSIZE") == 500
    primary.value("REPLICAOF", "NO", "ONE")
    await_copy(replica, 0)


def test_a_replica_that_is_slow_to_report_its_keys_does_not_count_as_empty(start):
    primary = start(*GUARD)
    port = free_port()
    with socket.create_server(("127.0.0.1", port)) as listener, primary.client() as link:
        listener.settimeout(60)
        link.call("REPLCONF", "listening-port", port)
        link.send("PSYNC", "?", -1)
        with listener.accept()[0] as replica:
            assert b"INFO" in replica.recv(1024)
            time.sleep(1.7)  # longer than the connect timeout
            info = b"role:slave\r\ndb0:keys=500,expires=0\r\n"
            replica.sendall(b"$%d\r\n%b\r\n" % (len(info), info))
            assert link.read().raw.startswith(b"-NOMASTERLINK Safe start")
    assert primary.info()["safe_start_state"] == "outdated"


def replica_with_keys(start, primary, announced_port):
    """A Redis replica that has restarted from its AOF, and announces another port than its own."""
    replica = start(*AOF, kind="redis-server")
    fill(replica, "old", 5)
    replica.terminate()
    replica.arguments += ["--replicaof", "127.0.0.1", str(primary.port)]
    replica.arguments += ["--replica-announce-port", str(announced_port)]
    replica.start()
    return replica


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.mark.peers
@pytest.mark.parametrize("leads_to_primary", [False, True])
def test_an_unreachable_replica_does_not_count_as_having_reported(start, closed_port, leads_to_primary):
    primary = start(*GUARD, "--safe-start-replicas", "1")
    replica = replica_with_keys(start, primary, primary.port if leads_to_primary else closed_port)
    wait_until(lambda: replica.log_tail().count("NOMASTERLINK Safe start") >= 2, 60, "a second refusal")
    assert primary.info()["safe_start_state"] == "waiting" and replica.value("DBSIZE") == 5
    primary.value("REPLICAOF", "NO", "ONE")
    await_copy(replica, 0)


@pytest.mark.peers
def test_a_first_start_syncs_an_unreachable_replica_by_default(start, closed_port):
    primary = start(*GUARD)
    fill(primary, "new", 3)
    await_copy(start("--replica-announce-port", str(closed_port), kind="redis-server", primary=primary), 3)
    assert "assumed to be empty" in primary.log_tail()


@pytest.mark.peers
def test_a_replica_that_replies_late_is_asked_again(start):
    primary = start(*GUARD)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        replica = replica_with_keys(start, primary, silent.getsockname()[1])
        primary.wait_for_log("has not replied to INFO in time")
        assert replica.value("DBSIZE") == 5
        replica.value("CONFIG", "SET", "replica-announce-port", "0")
        await_state(primary, "outdated")
    assert replica.value("DBSIZE") == 5


def logged_in(server, password, *words):
    with server.client() as client:
        return client.pipeline([["AUTH", password], words])[1].plain()


def await_keys(replica, password, keys):
    def is_complete():
        text = logged_in(replica, password, "INFO")
        wanted = (b"master_link_status:up", b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0")
        return all(each in text for each in wanted) and logged_in(replica, password, "DBSIZE") == keys

    wait_until(is_complete, 60, "the replica's copy")


def await_state_with_password(primary, state):
    wait_until(lambda: b"safe_start_state:" + state in logged_in(primary, "secret", "INFO"), 60, "the state")


@pytest.mark.parametrize(
    ("kind", "password"),
    [("gossamer", "other"), pytest.param("redis-server", "secret", marks=pytest.mark.peers)],
)
def test_an_empty_primary_yields_to_an_unguarded_replica_with_a_password(start, kind, password):
    primary = start(*GUARD, "--requirepass", "secret")
    replica = start(*AOF, "--requirepass", password, "--masterauth", "secret", kind=kind, primary=primary)
    await_keys(replica, password, 0)  # a first start needs no operator
    logged_in(primary, "secret", "MSET", "a", "1", "b", "2")
    await_keys(replica, password, 2)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    replica.start()
    await_state_with_password(primary, b"outdated")
    assert logged_in(replica, password, "DBSIZE") == 2


@pytest.mark.peers
def test_an_empty_primary_does_not_overwrite_a_redis_whose_password_it_lacks(start):
    primary = start(*GUARD, "--requirepass", "secret")
    replica = start("--requirepass", "other", "--masterauth", "secret", kind="redis-server")
    logged_in(replica, "other", "MSET", "a", "1", "b", "2")
    logged_in(replica, "other", "CONFIG", "SET", "appendonly", "yes")
    wait_until(lambda: "AOF rewrite finished" in replica.log_tail(), 60, "the AOF")
    replica.terminate()
    replica.arguments += [*AOF, "--replicaof", "127.0.0.1", str(primary.port)]
    replica.start()
    await_state_with_password(primary, b"conflict")
    assert "it replies WRONGPASS" in primary.log_tail()
    assert logged_in(replica, "other", "DBSIZE") == 2
    logged_in(primary, "secret", "REPLICAOF", "NO", "ONE")
    await_keys(replica, "other", 0)


@pytest.mark.peers
def test_a_replica_is_not_sent_the_password_of_another_user(start):
    link_user = ("--user", "link", "on", ">weak", "+psync", "+replconf", "+ping")
    primary = start(*GUARD, "--requirepass", "secret", "--masterauth", "secret", *link_user)
    credentials = ("--masteruser", "link", "--masterauth", "weak")
    start("--requirepass", "secret", *credentials, kind="redis-server", primary=primary)
    await_state_with_password(primary, b"conflict")
    assert "it replies NOAUTH" in primary.log_tail()


def test_a_primary_with_a_truncated_aof_yields(start):
    primary, replica = pair(start, *AOF)
    (increment,) = primary.directory.glob("appendonlydir/*.incr.aof")
    size = increment.stat().st_size
    fill(primary, "last", 1)
    await_copy(replica, 501)
    replica.crash()
    primary.crash()
    increment.write_bytes(increment.read_bytes()[: size + 5])
    primary.start()
    replica.start()
    await_state(primary, "outdated")
    await_refusal(replica)
    assert "restarted without the last" in replica.info()["master_sync_refused"]
    assert (primary.value("DBSIZE"), replica.value("DBSIZE")) == (500, 501)


def test_intact_restarts_and_commanded_deletions_need_no_operator(start):
    primary, replica = pair(start, *AOF)
    replica.crash()
    for _ in range(2):
        assert primary.value("FLUSHALL") == b"OK"
        primary.crash()
        primary.start()
    fill(primary, "new", 3)
    replica.start()
    await_copy(replica, 3)
    assert primary.info()["safe_start_state"] == "serving"


def test_an_empty_primary_acknowledges_nothing_until_its_replicas_have_reported(start):
    primary = start("--safe-start-guard", "yes", "--safe-start-delay", "0", "--safe-start-replicas", "2")
    first = start(*GUARD, primary=primary)
    wait_until(lambda: "waits for its replicas" in first.log_tail(), 60, "the first report")
    assert primary.value("SET", "k", "v").startswith(b"-GUARDED")
    assert primary.value("PING") == b"PONG"
    assert first.info()["slave_priority"] == "0"
    start(primary=primary)
    await_state(primary, "serving")
    fill(primary, "k", 1)
    await_copy(first, 1)


def test_a_write_during_the_delay_waits_for_the_decision(start):
    primary, replica = pair(start, *AOF)
    replica.terminate()
    lose_disk(primary)
    primary.arguments += ["--safe-start-delay", "600"]
    primary.start()
    replies = []
    writer = threading.Thread(target=lambda: replies.append(primary.value("SET", "k", "v")))
    writer.start()
    wait_until(lambda: primary.info()["blocked_clients"] == "1", 60, "the delayed write")
    assert primary.value("PUBLISH", "__sentinel__:hello", "x") == 0
    replica.start()
    writer.join()
    assert replies[0].startswith(b"-GUARDED")


def test_a_lone_first_start_accepts_writes_after_the_delay(start):
    assert start("--safe-start-guard", "yes", "--safe-start-delay", "1").value("SET", "k", "v") == b"OK"


def test_a_late_replica_and_acknowledged_writes_both_stay_until_an_operator_decides(start):
    primary, replica = pair(start, *AOF)
    below = start(*GUARD, primary=replica)
    await_copy(below, 500)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    fill(primary, "new", 900)
    replica.start()
    await_refusal(replica)
    await_state(primary, "conflict")
    fill(primary, "more", 1)
    assert [each.value("DBSIZE") for each in (primary, replica, below)] == [901, 500, 500]
    assert primary.value("REPLICAOF", "NO", "ONE") == b"OK"
    await_copy(replica, 901)
    await_copy(below, 901)


def test_a_late_replica_keeps_what_the_promoted_one_lacks(start):
    primary, stale = pair(start, *AOF)
    stale.terminate()
    fill(primary, "last", 5)
    best = start(*GUARD, *AOF, primary=primary)
    await_copy(best, 505)
    best.terminate()
    lose_disk(primary)
    primary.start()
    stale.start()
    await_refusal(stale)
    stale.value("REPLICAOF", "NO", "ONE")
    best.start()
    best.value("REPLICAOF", "127.0.0.1", str(stale.port))
    await_state(stale, "conflict")
    await_refusal(best)
    assert best.value("DBSIZE") == 505


def test_a_failover_does_not_discard_the_writes_of_a_primary_in_conflict(start):
    primary, replica = pair(start, *AOF)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    fill(primary, "new", 20)
    replica.start()
    await_state(primary, "conflict")
    replica.value("REPLICAOF", "NO", "ONE")
    primary.terminate()
    primary.arguments += ["--replicaof", "127.0.0.1", str(replica.port)]
    primary.start()
    await_refusal(primary)
    assert primary.value("DBSIZE") == 20


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["gossamer", *PEERS])
def test_an_ordinary_failover_discards_the_last_writes_of_the_old_primary(start, kind):
    primary = start(*GUARD, *AOF)
    replica = start(*(GUARD if kind == "gossamer" else ()), kind=kind, primary=primary)
    fill(primary, "old", 500)
    await_copy(replica, 500)
    replica.value("REPLICAOF", "NO", "ONE")
    fill(primary, "lost", 5)
    primary.value("REPLICAOF", "127.0.0.1", str(replica.port))
    await_copy(primary, 500)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PEERS)
@pytest.mark.parametrize("info_rule", ["+info", "-info"])
def test_a_replica_refuses_an_empty_redis_until_the_guard_is_switched_off(start, kind, info_rule):
    primary = start("--user", "link", "on", ">secret", "+@all", info_rule, kind=kind)
    credentials = ("--masteruser", "link", "--masterauth", "secret")
    replica = start(*GUARD, *AOF, *credentials, "--repl-diskless-load", "swapdb", primary=primary)
    fill(primary, "old", 500)
    await_copy(replica, 500)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    replica.start()
    await_refusal(replica)
    assert replica.value("DBSIZE") == 500
    assert info_rule == "-info" or primary.info()["sync_full"] == "0"
    replica.value("CONFIG", "SET", "safe-start-guard", "no")
    await_copy(replica, 0)


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", PEERS)
def test_a_replica_refuses_a_redis_that_restarts_from_a_stale_snapshot(start, kind):
    primary, replica = pair(start, kind=kind)
    primary.value("SAVE")
    fill(primary, "last", 1)
    await_copy(replica, 501)
    primary.crash()
    primary.start()
    await_refusal(replica)
    assert replica.value("DBSIZE") == 501


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", PEERS)
def test_redis_loads_the_files_of_a_guarded_server(start, kind):
    server = start(*GUARD, *AOF)
    fill(server, "k", 10)
    server.terminate()
    server.kind, server.arguments = kind, list(AOF)
    server.start()
    assert server.value("DBSIZE") == 10


def test_without_the_guard_the_files_hold_no_history(start):
    primary = start(*AOF)
    fill(primary, "k", 1)
    await_copy(start(primary=primary), 1)
    primary.wait_for_info(rdb_bgsave_in_progress=0)  # the replica can finish before the child has exited
    assert primary.value("SAVE") == b"OK"
    (increment,) = primary.directory.glob("appendonlydir/*.incr.aof")
    assert b"#" not in increment.read_bytes()
    assert b"repl-history" not in (primary.directory / "dump.rdb").read_bytes()
    for option in ("copy", "key-count"):
        assert primary.value("REPLCONF", option, "1").startswith(b"-ERR Unrecognized REPLCONF option")
    assert primary.value("REPLCONF", "capa", "stops-at-errors") == b"OK"


# -- a server's own files -------------------------------------------------------------------------------------


def restart(server, *arguments):
    server.crash()
    server.arguments = list(arguments)
    server.start()


def saved_without_aof(start):
    server = start()
    fill(server, "k", 500)
    server.value("SAVE")
    return server


def test_appendonly_beside_a_dump_keeps_the_data(start):
    server = saved_without_aof(start)
    restart(server, *GUARD, *AOF)
    fill(server, "new", 1)
    (server.directory / "dump.rdb").unlink()
    restart(server, *GUARD, *AOF)
    assert server.value("DBSIZE") == 501


def test_a_primary_does_not_start_from_an_unused_aof_beside_a_dump(start):
    server = saved_without_aof(start)
    restart(server, *AOF)
    with pytest.raises(RuntimeError, match=r"poorer copy than dump\.rdb"):
        restart(server, *GUARD, *AOF)
    shutil.rmtree(server.directory / "appendonlydir")
    server.start()
    assert server.value("DBSIZE") == 500


def test_a_stale_aof_stops_a_primary_and_is_replaced_on_a_replica(start):
    server = start(*GUARD, *AOF)
    fill(server, "k", 500)
    server.value("CONFIG", "SET", "appendonly", "no")
    fill(server, "later", 1)
    server.value("SAVE")
    with pytest.raises(RuntimeError, match="earlier state"):
        restart(server, *GUARD, *AOF)
    empty = start()
    as_replica = (*GUARD, *AOF, "--replicaof", "127.0.0.1", str(empty.port))
    restart(server, *as_replica)
    await_refusal(server)
    wait_until(lambda: server.info()["aof_rewrite_in_progress"] == "0", 60, "the new AOF")
    server.terminate()
    (server.directory / "dump.rdb").unlink()
    server.start()
    assert server.value("DBSIZE") == 501


def test_a_stale_dump_is_not_loaded_beside_a_later_aof(start):
    server = start(*GUARD, *AOF)
    fill(server, "k", 500)
    server.value("SAVE")
    fill(server, "later", 1)
    with pytest.raises(RuntimeError, match="Start with appendonly yes"):
        restart(server, *GUARD)
    restart(server, *GUARD, *AOF)
    assert server.value("DBSIZE") == 501


def test_a_save_keeps_the_snapshot_of_another_server_but_not_its_own(start):
    first = start(*GUARD)
    with ServerProcess("gossamer", GUARD, directory=first.directory) as second:
        fill(first, "k", 5)
        first.value("SAVE")
        first.value("FLUSHALL")
        first.value("SAVE")
        assert not list(first.directory.glob("*.kept-*"))
        fill(first, "k", 500)
        first.value("SAVE")
        good = (first.directory / "dump.rdb").read_bytes()
        assert second.value("SAVE") == b"OK"
    assert [path.read_bytes() for path in first.directory.glob("dump.rdb.kept-*")] == [good]


# -- groups ---------------------------------------------------------------------------------------------------


@pytest.mark.sample(1)
@pytest.mark.timing
@pytest.mark.parametrize(
    ("sentinel", "primary_kind"),
    [
        ("gossamer", "gossamer"),
        pytest.param("redis-server", "gossamer", marks=pytest.mark.peers),
        pytest.param("gossamer", "redis-server", marks=pytest.mark.peers),
    ],
)
def test_sentinels_recover_a_group_whose_primary_and_one_replica_lost_their_disks(
    start, sentinel, primary_kind
):
    primary = start(*(GUARD if primary_kind == "gossamer" else ()), *AOF, kind=primary_kind)
    good, emptied = (start(*GUARD, *AOF, primary=primary) for _ in range(2))
    fill(primary, "old", 500)
    for replica in (good, emptied):
        await_copy(replica, 500)
    lines = [f"monitor {NAME} 127.0.0.1 {primary.port} 1", f"down-after-milliseconds {NAME} 2000"]
    lines.append(f"failover-timeout {NAME} {600_000 if sentinel == 'gossamer' else 2000}")
    try:
        monitor = SentinelProcess(sentinel, [f"sentinel {line}" for line in lines])
        monitor.start()
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is not installed")
    with monitor:
        monitor.call("SENTINEL", "DEBUG", *QUICK_TIMINGS)
        wait_until(lambda: monitor.state("SENTINEL", "MASTER", NAME)["num-slaves"] == "2", 60, "the replicas")
        good.terminate()
        lose_disk(emptied)
        lose_disk(primary)
        wait_until(lambda: monitor.has_logged("-failover-abort-no-good-slave"), 60, "a failover that fails")
        if primary_kind == "gossamer":
            primary.arguments += ["--safe-start-replicas", "2"]
        for server in (emptied, primary, good):
            server.start()
        wait_until(lambda: monitor.primary_port() == good.port, 60, "the promotion")
        servers = (good, emptied, primary)
        wait_until(lambda: {each.call("DBSIZE").value for each in servers} == {500}, 90, "three copies")


@contextmanager
def guarded_cluster(shards):
    arguments = [*GUARD, *AOF, "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["gossamer"], shards=shards, replicas=1, arguments=arguments) as cluster:
        yield cluster
        for node in cluster.nodes:
            node.crash()  # a shutdown would wait for a handover


def test_a_cluster_replica_that_restarted_from_its_aof_takes_over_from_an_empty_primary():
    with guarded_cluster(1) as cluster:
        primary, replica = cluster.nodes
        fill(primary, "{a}", 500)
        await_copy(replica, 500)
        replica.crash()
        primary.crash()
        shutil.rmtree(primary.directory / "appendonlydir")
        primary.start()
        replica.start()
        wait_until(lambda: primary.info()["role"] == "slave", 60, "the takeover")
        await_copy(primary, 500)


def test_a_cluster_replica_may_move_to_a_smaller_shard():
    with guarded_cluster(2) as cluster:
        fill(cluster.nodes[0], "{b}", 500)
        await_copy(cluster.nodes[2], 500)
        assert cluster.call(2, "CLUSTER", "REPLICATE", cluster.node_id(1)) == b"+OK\r\n"
        await_copy(cluster.nodes[2], 0)


def test_a_cluster_replica_refuses_another_shards_primary_at_the_address_of_its_own():
    with guarded_cluster(2) as cluster:
        own, other, replica, spare = cluster.nodes
        fill(own, "{b}", 500)
        fill(other, "{a}", 900)
        await_copy(replica, 500)
        for node in (spare, replica, own, other):
            node.crash()
        other.port = own.port  # its bus port stays, so only replication reaches the wrong node
        other.start()
        replica.start()
        wait_until(lambda: "master_sync_refused" in replica.info() or replica.value("DBSIZE") != 500)
        assert (replica.value("DBSIZE"), other.value("DBSIZE")) == (500, 900)
        wait_until(lambda: not other.value("PING").startswith(b"-GUARDED"))


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["gossamer", *PEERS])
def test_a_replica_refuses_an_empty_primary_that_has_a_password(start, kind):
    primary = start(*(GUARD if kind == "gossamer" else ()), "--requirepass", "secret", kind=kind)
    replica = start(*GUARD, *AOF, "--masterauth", "secret", primary=primary)
    await_copy(replica, 0)
    with primary.client() as client:
        client.pipeline([["AUTH", "secret"], ["MSET", "a", "1", "b", "2"]])
    await_copy(replica, 2)
    replica.terminate()
    lose_disk(primary)
    primary.start()
    replica.start()
    await_refusal(replica)
    assert replica.value("DBSIZE") == 2
    with primary.client() as client:
        _, reply = client.pipeline([["AUTH", "secret"], ["SET", "k", "v"]])
    assert reply.raw.startswith(b"-GUARDED") == (kind == "gossamer")
