"""Gossamer as a replica, of real servers and of its own kind: equal data at equal offsets, whatever happens."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from gossamer.replication.primary_link import ANNOUNCED_VERSION
from gossamer.replication.replica import STOPS_AT_ERRORS
from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import Argument, Reply, WireClient

pytestmark = pytest.mark.peers
DEBUG = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"]


class ConnectedServer(ServerProcess):
    """Keeps one connection, for SELECT, MULTI and AUTH."""

    def start(self) -> None:
        super().start()
        self.connection = self.client()

    def call(self, *argv: Argument) -> Reply:
        return self.connection.call(*argv)

    def follow(self, primary: ServerProcess) -> None:
        assert self.value("REPLICAOF", "127.0.0.1", primary.port) == b"OK"
        self.wait_for_info(master_link_status="up")


class Nodes:
    """Servers of any kind; all end with the test."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack

    def start(self, kind: str, *options: str) -> ConnectedServer:
        try:
            return self.stack.enter_context(ConnectedServer(kind, [*DEBUG, *options]))
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is not installed")


@pytest.fixture
def nodes() -> Iterator[Nodes]:
    with ExitStack() as stack:
        yield Nodes(stack)


def agree(*all_nodes: ConnectedServer) -> None:
    """At one offset all hold the same."""

    def at_one_offset() -> bool:
        return len({node.info()["master_repl_offset"] for node in all_nodes}) == 1

    wait_until(at_one_offset, 60, "equal offsets")
    assert len({node.value("DEBUG", "DIGEST") for node in all_nodes}) == 1
    assert len({node.info()["master_replid"] for node in all_nodes}) == 1


def write_some(node: ConnectedServer, mark: str, count: int = 100) -> None:
    commands: list[tuple[str, ...]] = []
    for number in range(count):
        commands += [("SET", f"{mark}:{number}", "x" * number), ("RPUSH", f"{mark}:list", str(number))]
    commands += [
        ("SELECT", "3"),
        ("HSET", mark, "field", "value"),
        ("MULTI",),
        ("SADD", "set", "1", "2", mark),
        ("ZADD", "zset", "1.5", mark),
        ("EXEC",),
        ("EVAL", "redis.call('SET', KEYS[1], '2') return redis.call('INCR', KEYS[1])", "1", f"{mark}:n"),
        ("XADD", "stream", "*", "f", mark),
        ("SELECT", "0"),
    ]
    assert [reply for reply in node.connection.pipeline(commands) if reply.is_error] == []


PRIMARIES = ["redis-server", "valkey-server", "gossamer"]


@pytest.mark.sample(3)
@pytest.mark.parametrize("kind", PRIMARIES)
@pytest.mark.parametrize("diskless", ["yes", "no"])
@pytest.mark.parametrize("load", ["disabled", "on-empty-db", "swapdb"])
def test_follows_and_resyncs_partially_after_a_disconnect(
    nodes: Nodes, kind: str, diskless: str, load: str
) -> None:
    primary = nodes.start(kind, "--repl-diskless-sync", diskless)
    replica = nodes.start("gossamer", "--repl-diskless-load", load)
    write_some(primary, "before")
    replica.value("SET", "old", "gone")
    replica.follow(primary)
    agree(primary, replica)
    assert replica.value("GET", "old") is None
    write_some(primary, "after")
    assert primary.value("WAIT", "1", "50000") == 1
    agree(primary, replica)
    replica.value("CLIENT", "KILL", "TYPE", "master")
    write_some(primary, "during")
    replica.wait_for_info(master_link_status="up")
    agree(primary, replica)
    assert primary.info("stats")["sync_full"] == "1"
    refused = replica.call("SET", "x", "1")
    assert str(refused).find("READONLY") >= 0


def test_the_selected_database_outlasts_each_way_of_continuing_a_stream(nodes: Nodes) -> None:
    """The primary sends SELECT only once, so the replica's links and snapshots must carry the database."""
    primary, last = nodes.start("gossamer"), nodes.start("gossamer")
    replica = nodes.start("gossamer", "--replicaof", "127.0.0.1", str(primary.port))
    replica.wait_for_info(master_link_status="up")
    primary.value("SELECT", 3)

    def write_reaches(*replicas: ConnectedServer) -> None:
        primary.value("INCR", "counter")
        agree(primary, *replicas)

    write_reaches(replica)
    replica.value("CLIENT", "KILL", "TYPE", "master")
    write_reaches(replica)
    replica.value("SAVE")
    replica.crash()
    replica.start()
    write_reaches(replica)
    last.follow(replica)
    write_reaches(replica, last)
    assert primary.info("stats")["sync_full"] == "1"


def test_a_primary_that_is_promoted_again_selects_its_database_again(nodes: Nodes) -> None:
    """Meanwhile, the other primary has selected another database in the same stream."""
    no_pings = "--repl-ping-replica-period", "3600"  # one between the role changes would force a full sync
    first, second = nodes.start("gossamer", *no_pings), nodes.start("gossamer", *no_pings)
    second.follow(first)
    second.value("SELECT", 3)
    first.value("INCR", "counter")
    agree(first, second)
    for primary, replica in ((second, first), (first, second)):
        primary.value("REPLICAOF", "NO", "ONE")
        replica.follow(primary)
        primary.value("INCR", "counter")
        agree(primary, replica)
    assert [each.info("stats")["sync_full"] for each in (first, second)] == ["1", "0"]


@pytest.mark.sample(2)
@pytest.mark.parametrize("middle", PRIMARIES)
def test_a_chain_has_one_history_and_survives_promotion(nodes: Nodes, middle: str) -> None:
    first = nodes.start("gossamer" if middle != "gossamer" else "redis-server")
    second = nodes.start(middle)
    third = nodes.start("gossamer")
    write_some(first, "a")
    second.follow(first)
    third.follow(second)
    write_some(first, "b")
    agree(first, second, third)
    assert second.value("REPLICAOF", "NO", "ONE") == b"OK"
    write_some(second, "c")
    third.wait_for_info(master_link_status="up")
    agree(second, third)
    full = second.info("stats")["sync_full"]
    first.follow(second)
    agree(first, second, third)
    assert second.info("stats")["sync_full"] == full, "the old primary goes on from the second id"


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PRIMARIES)
def test_a_restarted_replica_resyncs_partially_from_its_file(nodes: Nodes, kind: str) -> None:
    primary = nodes.start(kind)
    replica = nodes.start("gossamer", "--replicaof", f"127.0.0.1 {primary.port}")
    replica.wait_for_info(master_link_status="up")
    write_some(primary, "a")
    agree(primary, replica)
    replica.value("SAVE")
    replica.crash()
    write_some(primary, "b")
    replica.start()
    replica.wait_for_info(master_link_status="up")
    agree(primary, replica)
    assert primary.info("stats")["sync_full"] == "1"


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PRIMARIES)
def test_a_primary_that_restarts_is_still_of_the_same_history(nodes: Nodes, kind: str) -> None:
    primary = nodes.start("gossamer")
    replica = nodes.start(kind)
    replica.follow(primary)
    write_some(primary, "a")
    primary.value("SET", "due", "1", "PX", "400")
    # An expiry between two digests would make them differ, and one after the save would put the replica ahead.
    primary.value("CLIENT", "PAUSE", "600000", "WRITE")
    agree(primary, replica)
    primary.value("SAVE")
    primary.crash()
    primary.start()
    replica.wait_for_info(master_link_status="up")
    wait_until(lambda: primary.value("GET", "due") is None, 60, "the key's end")
    write_some(primary, "b")
    agree(primary, replica)
    stats = primary.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("0", "1")


def test_appends_the_primarys_writes_to_its_aof(nodes: Nodes) -> None:
    primary = nodes.start("redis-server")
    replica = nodes.start("gossamer", "--appendonly", "yes")
    write_some(primary, "a")
    replica.follow(primary)
    write_some(primary, "b")
    agree(primary, replica)
    wait_until(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "0", 60, "the first rewrite")
    digest = replica.value("DEBUG", "DIGEST")
    replica.value("REPLICAOF", "NO", "ONE")
    replica.terminate()
    replica.start()
    assert replica.value("DEBUG", "DIGEST") == digest


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PRIMARIES)
def test_failover_hands_the_role_over(nodes: Nodes, kind: str) -> None:
    primary = nodes.start("gossamer")
    replica = nodes.start(kind)
    replica.follow(primary)
    write_some(primary, "a")
    wait_until(lambda: "state=online" in primary.info()["slave0"], 60, "the replica's first word")
    assert primary.value("FAILOVER", "TO", "127.0.0.1", str(replica.port)) == b"OK"
    wait_until(lambda: replica.info()["role"] == "master", 60, "the new primary")
    primary.wait_for_info(master_link_status="up")
    write_some(replica, "b")
    agree(primary, replica)
    assert primary.info()["master_failover_state"] == "no-failover"
    assert replica.info("stats")["sync_full"] == "0"


def test_failover_never_chooses_a_tool_that_reads_the_stream(nodes: Nodes) -> None:
    primary = nodes.start("gossamer", "--repl-ping-replica-period", "3600")
    with primary.client() as tool:
        tool.send("PSYNC", "?", "-1")
        wait_until(lambda: "state=online" in primary.info().get("slave0", ""), 60, "the tool's snapshot")
        tool.send("REPLCONF", "ACK", primary.info()["master_repl_offset"])
        assert primary.call("FAILOVER").raw == b"-ERR FAILOVER requires connected replicas.\r\n"
        replica = nodes.start("gossamer")
        replica.follow(primary)
        wait_until(lambda: "state=online" in primary.info()["slave1"], 60, "the replica's first word")
        tool.send("REPLCONF", "ACK", primary.info()["master_repl_offset"])
        assert primary.value("FAILOVER") == b"OK"
        primary.wait_for_info(master_port=str(replica.port), master_link_status="up")
    write_some(replica, "a")
    agree(primary, replica)


def test_takes_the_role_over_from_a_real_server(nodes: Nodes) -> None:
    primary = nodes.start("redis-server")
    replica = nodes.start("gossamer")
    replica.follow(primary)
    write_some(primary, "a")
    assert primary.value("FAILOVER") == b"OK"
    wait_until(lambda: replica.info()["role"] == "master", 60, "the new primary")
    primary.wait_for_info(master_link_status="up")
    write_some(replica, "b")
    agree(primary, replica)


def test_serves_no_stale_data_if_so_configured(nodes: Nodes) -> None:
    primary = nodes.start("redis-server")
    replica = nodes.start("gossamer", "--replica-serve-stale-data", "no")
    primary.value("SET", "k", "v")
    replica.follow(primary)
    agree(primary, replica)
    primary.crash()
    wait_until(lambda: "MASTERDOWN" in str(replica.call("GET", "k")), 60, "the loss of the link")
    assert replica.info()["master_link_status"] == "down"
    replica.value("CONFIG", "SET", "replica-serve-stale-data", "yes")
    assert replica.value("GET", "k") == b"v"
    assert "NOMASTERLINK" in str(replica.call("PSYNC", "?", "-1"))


def test_expired_keys_are_hidden_until_the_primary_deletes_them(nodes: Nodes) -> None:
    primary = nodes.start("gossamer")
    replica = nodes.start("gossamer")
    replica.follow(primary)
    primary.value("DEBUG", "SET-ACTIVE-EXPIRE", "0")
    primary.value("SET", "k", "v", "PX", "100")
    agree(primary, replica)
    wait_until(lambda: replica.value("GET", "k") is None, 60, "the key's end")
    assert replica.value("DBSIZE") == 1
    assert replica.value("EXISTS", "k") == 0
    assert primary.value("GET", "k") is None
    wait_until(lambda: replica.value("DBSIZE") == 0, 60, "the primary's DEL")
    agree(primary, replica)


def test_local_writes_of_a_writable_replica_are_not_propagated(nodes: Nodes) -> None:
    primary = nodes.start("redis-server")
    middle = nodes.start("gossamer", "--replica-read-only", "no")
    last = nodes.start("gossamer")
    middle.follow(primary)
    last.follow(middle)
    assert middle.value("SET", "own", "1") == b"OK"
    primary.value("SET", "k", "v")
    wait_until(lambda: last.value("GET", "k") == b"v", 60, "the write")
    assert last.value("GET", "own") is None
    assert "cannot be used with replica" in str(middle.call("WAIT", "1", "10"))


def test_authenticates_itself(nodes: Nodes) -> None:
    primary = nodes.start("redis-server")
    primary.value("ACL", "SETUSER", "link", "on", ">secret", "+psync", "+replconf", "+ping")
    primary.value("CONFIG", "SET", "requirepass", "other")
    replica = nodes.start("gossamer", "--masteruser", "link", "--masterauth", "secret")
    replica.follow(primary)
    wrong = nodes.start("gossamer", "--masterauth", "wrong")
    wrong.value("REPLICAOF", "127.0.0.1", str(primary.port))
    wait_until(lambda: "Unable to AUTH" in wrong.log_tail(), 60, "the refusal in the log")
    assert wrong.info()["master_link_status"] == "down"


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PRIMARIES)
def test_a_primary_that_comes_back_empty_does_not_wipe_its_replicas(nodes: Nodes, kind: str) -> None:
    primary = nodes.start(
        "gossamer", "--safe-start-guard", "yes", "--safe-start-delay", "600", "--safe-start-replicas", "1"
    )
    replica = nodes.start(kind)
    replica.follow(primary)
    write_some(primary, "a")
    agree(primary, replica)
    primary.crash()
    primary.start()
    wait_until(lambda: "GUARDED" in str(primary.call("SET", "x", "1")), 60, "the guard")
    assert "GUARDED" in str(primary.call("PING"))
    assert replica.value("GET", "a:7") == b"x" * 7, "what the replica has stays"
    replica.value("REPLICAOF", "NO", "ONE")
    primary.follow(replica)
    write_some(replica, "b")
    agree(primary, replica)


def test_an_operator_can_end_the_safe_start(nodes: Nodes) -> None:
    primary = nodes.start("gossamer", "--safe-start-guard", "yes", "--safe-start-delay", "600")
    replica = nodes.start("gossamer")
    other = nodes.start("gossamer")
    replica.follow(other)
    write_some(other, "a")
    agree(other, replica)
    replica.value("REPLICAOF", "127.0.0.1", str(primary.port))
    wait_until(lambda: "GUARDED" in str(primary.call("SET", "x", "1")), 60, "the guard")
    assert primary.value("REPLICAOF", "NO", "ONE") == b"OK"
    assert primary.value("SET", "x", "1") == b"OK"
    replica.wait_for_info(master_link_status="up")
    agree(primary, replica)
    assert replica.value("DBSIZE") == 1


@pytest.mark.parametrize("below", ["gossamer", "redis-server"])
def test_a_writable_replica_expires_what_only_it_has(nodes: Nodes, below: str) -> None:
    primary, replica = nodes.start("gossamer"), nodes.start(below, "--replica-read-only", "no")
    replica.follow(primary)
    primary.value("SET", "of the primary", "v", "PX", "100")
    replica.value("SET", "lasting", "v")
    replica.value("SET", "kept", "v", "EX", "1000")
    replica.value("SET", "written", "v", "PX", "100")
    replica.value("SELECT", "5")
    replica.value("RPUSH", "list", "a")
    replica.value("PEXPIRE", "list", "150")
    wait_until(lambda: replica.value("DBSIZE") == 0, 60, "the list to expire")
    replica.value("SELECT", "0")
    wait_until(lambda: replica.value("DBSIZE") == 2, 60, "the key to expire, and that of the primary with it")
    assert replica.info("stats")["slave_expires_tracked_keys"] == "1"
    assert replica.value("EXISTS", "lasting", "kept") == 2
    replica.value("PERSIST", "kept")
    wait_until(lambda: replica.info("stats")["slave_expires_tracked_keys"] == "0", 60, "it to be forgotten")


def test_a_key_that_the_primary_overwrites_is_no_longer_local(nodes: Nodes) -> None:
    primary, replica = nodes.start("gossamer"), nodes.start("gossamer", "--replica-read-only", "no")
    replica.follow(primary)
    replica.value("SET", "k", "mine", "EX", "1000")
    assert replica.info("stats")["slave_expires_tracked_keys"] == "1"
    primary.value("SET", "k", "its own", "EX", "1000")
    wait_until(lambda: replica.value("GET", "k") == b"its own", 60, "the write")
    assert replica.info("stats")["slave_expires_tracked_keys"] == "0"


def test_a_replica_that_becomes_a_primary_or_gets_another_data_set_tracks_nothing(nodes: Nodes) -> None:
    primary, replica = nodes.start("gossamer"), nodes.start("gossamer", "--replica-read-only", "no")
    replica.follow(primary)
    replica.value("SET", "k", "mine", "EX", "1000")
    replica.value("REPLICAOF", "NO", "ONE")
    assert replica.info("stats")["slave_expires_tracked_keys"] == "0"
    assert 990 < int(str(replica.value("TTL", "k"))) <= 1000


@pytest.mark.parametrize("above", ["gossamer", "redis-server"])
def test_a_snapshot_for_replicas_is_a_background_save_in_info(nodes: Nodes, above: str) -> None:
    primary, replica = nodes.start(above), nodes.start("gossamer")
    primary.value("DEBUG", "POPULATE", "20")
    primary.value("CONFIG", "SET", "rdb-key-save-delay", "100000")
    assert primary.info("persistence")["rdb_bgsave_in_progress"] == "0"
    replica.value("REPLICAOF", "127.0.0.1", str(primary.port))
    wait_until(
        lambda: primary.info("persistence")["rdb_bgsave_in_progress"] == "1",
        60,
        "the transfer to be told of",
    )
    replica.wait_for_info(master_link_status="up")
    wait_until(
        lambda: primary.info("persistence")["rdb_bgsave_in_progress"] == "0", 60, "its end to be told of"
    )


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", PRIMARIES)
@pytest.mark.parametrize("known", [True, False])
@pytest.mark.long
def test_a_load_is_reported_and_not_disturbed(nodes: Nodes, kind: str, known: bool) -> None:
    """Beside the old data set of the same history it is an asynchronous one, as Redis calls it."""
    primary = nodes.start(kind, "--repl-diskless-sync", "yes", "--repl-backlog-size", "16kb")
    replica = nodes.start("gossamer", "--repl-diskless-load", "swapdb", "--key-load-delay", "20000")
    replica.value("CONFIG", "SET", "loading-process-events-interval-bytes", "1024")
    primary.value("SET", "old", "1")
    if known:
        replica.follow(primary)
        replica.value("REPLICAOF", "127.0.0.1", "1")
    else:
        replica.value("SET", "old", "1")
    primary.value("DEBUG", "POPULATE", "3000", "key", "200")
    primary.value("SET", "large", "x" * 100_000)
    name = "async_loading" if known else "loading"
    replica.value("REPLICAOF", "127.0.0.1", str(primary.port))
    wait_until(lambda: replica.info("persistence")[name] == "1", 60, "the load")
    info_fields = replica.info("persistence")
    assert "loading_loaded_bytes" in info_fields and "loading_total_bytes" in info_fields
    assert info_fields["loading" if known else "async_loading"] == "0"
    read = str(replica.call("GET", "old"))
    assert ("LOADING" in read) != known
    assert "LOADING" in str(replica.call("CONFIG", "SET", "appendonly", "yes"))
    replica.value("CONFIG", "SET", "key-load-delay", "0")
    replica.wait_for_info(master_link_status="up")
    info_fields = replica.info("persistence")
    assert (info_fields["loading"], info_fields["async_loading"]) == ("0", "0")
    agree(primary, replica)


def test_a_replica_that_stops_reading_a_snapshot_does_not_hold_up_the_others(nodes: Nodes) -> None:
    primary = nodes.start(
        "gossamer", "--repl-diskless-sync", "yes", "--repl-timeout", "5", "--rdbcompression", "no"
    )
    primary.value("CONFIG", "SET", "repl-diskless-sync-max-replicas", "2", "repl-diskless-sync-delay", "60")
    primary.value("DEBUG", "POPULATE", "2000", "key", "10000")
    replica = nodes.start("gossamer")
    with WireClient(primary.port) as stuck:
        # The same handshake as Gossamer's, or the two would not share a snapshot.
        stuck.call("REPLCONF", "capa", "eof", "capa", "psync2", "capa", STOPS_AT_ERRORS)
        stuck.call("REPLCONF", "version", ANNOUNCED_VERSION)
        stuck.send("PSYNC", "?", "-1")  # and never reads: the socket alone takes something
        wait_until(lambda: "wait_bgsave" in primary.info().get("slave0", ""), 60, "the stuck replica")
        replica.follow(primary)
        wait_until(lambda: b",port=0," not in primary.value("INFO"), 60, "the stuck replica's timeout")
        primary.value(
            "CONFIG", "SET", "repl-timeout", "600"
        )  # the other is silent while it loads and digests
        agree(primary, replica)
        assert primary.info()["connected_slaves"] == "1"
        assert primary.info("clients")["connected_clients"] == "1"


def attached(node: ConnectedServer) -> WireClient:
    """A replica that takes no notice of what it is sent."""
    client = WireClient(node.port)
    client.send("SYNC")
    wait_until(lambda: "state=online" in node.info().get("slave0", ""), 60, "the snapshot")
    client.socket.settimeout(60)
    return client


@pytest.mark.parametrize("kind", ["gossamer", "redis-server"])
def test_nothing_but_the_stream_goes_to_a_replica(nodes: Nodes, kind: str) -> None:
    """Any reply would corrupt the stream: both servers close the connection, and run nothing on the keyspace."""
    requests = (
        ["PING"], ["GET", "k"], ["SET", "k", "1"], ["SLOWLOG", "GET"], ["XINFO", "HELP"], ["NOSUCH"], ["GET"],
        ["MULTI"], ["SUBSCRIBE", "c"], ["REPLCONF", "listening-port", "1"], ["PUBLISH", "c", "m"],
        ["EVAL", "redis.call('SET', 'k', '1')", "0"], ["BLPOP", "k", "0"], ["CLIENT", "REPLY", "ON"],
    )  # fmt: skip
    primary = nodes.start(kind, "--repl-diskless-sync", "no")
    for request in requests:
        with attached(primary) as replica:
            replica.send(*request)
            sent = b""
            while True:
                try:
                    piece = replica.socket.recv(1 << 16)
                except ConnectionResetError:
                    break
                if not piece:
                    break
                sent += piece
        sent = sent.lstrip(b"\n")  # a sign of life while the snapshot is made
        assert sent.startswith(b"$") and b"PONG" not in sent and b"-ERR" not in sent, (
            kind,
            request,
            sent[-80:],
        )
        wait_until(lambda: primary.info()["connected_slaves"] == "0", 60, "the end of the connection")
    assert primary.value("EXISTS", "k") == 0
    with attached(primary) as replica:
        replica.send("REPLCONF", "ACK", "0")
        replica.send("PSYNC", "?", "-1")
        assert primary.value("SET", "k", "1") == b"OK"
        wait_until(lambda: primary.info()["connected_slaves"] == "1", 60, "it to stay")
    wrong = WireClient(primary.port)
    assert str(wrong.call("PSYNC", "?", "one")) == "-ERR value is not an integer or out of range\\r\\n"
    assert wrong.call("PING").value == b"PONG"


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_snapshot_of_what_was_flushed_is_not_sent(nodes: Nodes, diskless: str) -> None:
    primary = nodes.start("gossamer", "--repl-diskless-sync", diskless, "--rdb-key-save-delay", "100000")
    replica = nodes.start("gossamer", "--repl-diskless-load", "swapdb")
    primary.value("DEBUG", "POPULATE", "2000", "key", "10000")
    replica.value("REPLICAOF", "127.0.0.1", str(primary.port))
    wait_until(lambda: primary.info("persistence")["rdb_bgsave_in_progress"] == "1", 60, "the snapshot")
    primary.value("FLUSHALL")
    replica.wait_for_info(master_link_status="up")  # the first snapshot would take 200 seconds
    agree(primary, replica)
    assert replica.value("DBSIZE") == 0
    assert primary.info("stats")["sync_full"] == "2"


def test_a_killed_snapshot_is_noticed_though_no_replica_reads_it(nodes: Nodes) -> None:
    primary = nodes.start("gossamer", "--repl-diskless-sync", "yes", "--rdbcompression", "no")
    primary.value("DEBUG", "POPULATE", "2000", "key", "10000")
    with WireClient(primary.port) as stuck:
        stuck.call("REPLCONF", "capa", "eof")
        stuck.send("PSYNC", "?", "-1")
        wait_until(lambda: "wait_bgsave" in primary.info().get("slave0", ""), 60, "the stuck replica")
        log = primary.log
        wait_until(lambda: "transfer started by pid" in log.read_text(), 60, "the child")
        os.kill(int(log.read_text().split("transfer started by pid")[1].split()[0]), signal.SIGKILL)
        wait_until(lambda: primary.info()["connected_slaves"] == "0", 60, "the end of the transfer")
        assert primary.info("persistence")["rdb_bgsave_in_progress"] == "0"
