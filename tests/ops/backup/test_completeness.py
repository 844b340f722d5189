"""Backups and archives hold every key, whatever is denied or being moved."""

import io
import shlex

import pytest

from gossamer.ops.backup.archive import KeyCount, with_counts
from gossamer.ops.backup.create import Backup, store_snapshot
from gossamer.ops.data.dataset import DataError
from gossamer.ops.stores.backup_records import ShardRecord
from gossamer.ops.stores.stores import open_location
from gossamer.rdb.crc64 import crc64
from support.servers import NO_MODULES, ServerProcess, packaged_program, program_of, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import (
    AT_ONCE,
    add_empty_primary,
    data,
    do,
    fails,
    library,
    move_slot,
    open_slot,
    succeeds,
)

pytestmark = pytest.mark.peers
REDIS = "redis-server-7.4"


def restored(*words, kind=REDIS):
    with ServerProcess(kind) as target:
        succeeds("restore", words[0], target, *words[1:])
        return data(target)


def test_a_managed_cluster_with_replicas_is_read_by_scan(tmp_path):
    with ClusterOfProcesses([REDIS], 1, 1, AT_ONCE) as cluster:
        do(cluster.nodes[0], *(f"SET key:{n} {n} EX 900" for n in range(100)))
        for node in cluster.nodes:
            do(node, "ACL SETUSER reader on >secret ~* +@read +@connection +info +cluster|nodes")
        login = ["--user", "reader", "--pass", "secret"]
        assert "(replica)" in succeeds("backup", cluster.nodes[0], tmp_path, *login)
        assert restored(tmp_path) == data(cluster.nodes[0])
        assert succeeds("rdb", "-c", "justkeys", cluster.nodes[0], *login).count("key:") == 100


@pytest.mark.parametrize(
    "denied", ["dump", "scan", "select", "function", "function|list", "time", "pexpiretime"]
)
def test_a_denied_command_gives_a_complete_backup_or_none(denied, tmp_path):
    with ServerProcess(REDIS) as source:
        do(source, library(), "SET a 1 EX 900", "SELECT 2", "SET b 2")
        wanted = data(source)
        do(source, f"ACL SETUSER default -psync -{denied}")
        if denied in ("dump", "scan", "select", "function"):
            assert denied in fails("backup", source, tmp_path).lower()
            assert not list(tmp_path.glob("*/manifest.json"))
            fails("backup", "check", source, tmp_path, status=3)
        else:
            succeeds("backup", source, tmp_path)
            assert restored(tmp_path) == wanted == restored(source)


def test_a_half_moved_first_slot_is_saved_and_restored_into(tmp_path):
    with ClusterOfProcesses([REDIS], 1, 0, AT_ONCE) as cluster:
        old, new = cluster.nodes[0], add_empty_primary(cluster)
        do(old, *(f"SET {{b}}{n} {n}" for n in range(100)))
        wanted = data(old)
        open_slot(cluster, [f"{{b}}{n}" for n in range(60)])
        do(new, "ASKING", "SET {b}99 outdated")
        for options in ([], ["--scan"]):
            succeeds("backup", old, tmp_path, *options)
            assert restored(tmp_path) == wanted
        do(new, "FLUSHALL")
        succeeds("restore", tmp_path, old, "--replace")
        assert (do(old, "DBSIZE"), do(new, "DBSIZE")) == (40, 60)
        succeeds("compare", tmp_path, old)


@pytest.mark.parametrize("kind", ["valkey-server-9", "redis-server-8.8"])
def test_an_archive_replays_an_atomic_slot_migration(kind, tmp_path):
    with ClusterOfProcesses([kind], 2, 0, AT_ONCE) as cluster:
        do(cluster.nodes[0], library(), *(f"RPUSH {{b}}{n} a b" for n in range(20)))
        with following(cluster.nodes[0].port, tmp_path):
            move_slot(cluster)
            do(cluster.nodes[1], "DEL {b}1", "RPUSH {b}2 c")
            wait_until(lambda: not do(cluster.nodes[0], "DBSIZE"))
            archived_until(tmp_path, now_ms())
        assert restored(tmp_path, "--to", "latest") == data(*cluster.nodes)
    assert list(tmp_path.glob("*/stream/*/keys-*-19"))


def test_a_replay_with_fewer_keys_than_the_source_fails(tmp_path):
    store, hidden = tmp_path / "store", "redis.set_repl(redis.REPL_NONE);redis.call('set','hidden',1)"
    with ServerProcess(REDIS, AT_ONCE) as source, ServerProcess(REDIS) as target:
        with following(source.port, store), source.client() as client:
            client.pipeline([("EVAL", hidden, 0), ("SET", "a", 1)])
        reason = "the source had 2 keys and the replay 1"
        assert reason in fails("restore", store, target, "--to", "latest")
        assert reason in fails("restore", store, tmp_path / "out.rdb", "--to", "latest")
        assert reason in fails("backup", "verify", store, status=3)
        assert reason in succeeds("restore", store, target, "--to", "latest", "--replace", "--allow-loss")
        assert do(target, "KEYS *") == [b"a"]


def test_key_counts_are_checked_at_their_exact_offsets():
    _, first, inside, last, _ = counts = [KeyCount(offset, 1) for offset in (9, 10, 12, 15, 16)]
    stream = with_counts([(1, b"abc"), (2, b"de")], 10, counts)
    items = [item for item in stream if isinstance(item, KeyCount) or item[1]]
    assert items == [first, (1, b"ab"), inside, (1, b"c"), (2, b"de"), last]


def test_an_archive_is_mentioned_replayed_and_verified(tmp_path):
    with ServerProcess(REDIS, AT_ONCE) as source, ServerProcess(REDIS) as target:
        do(
            source,
            "HSET h a 1 b 2",
            "HSET gone a 1",
            "HPEXPIRE h 1500 FIELDS 1 a",
            "HPEXPIRE gone 1500 FIELDS 1 a",
        )
        with following(source.port, tmp_path):
            do(source, "SELECT 3", "HSET later a 1", "HEXPIRE later 900 FIELDS 1 a")
            archived_until(tmp_path, now_ms())
        wait_until(lambda: do(source, "HGET gone a") is None)
        assert "--to latest" in succeeds("restore", tmp_path, target)
        assert restored(tmp_path, "--to", "latest") == data(source)
    assert " replayed to " in succeeds("backup", "verify", tmp_path)
    for segment in tmp_path.glob("*/stream/0/*.zst"):
        segment.write_bytes(segment.read_bytes()[: segment.stat().st_size // 2])
    assert "stream/0/" in fails("backup", "verify", tmp_path, status=3)


@pytest.mark.parametrize("is_in_snapshot", [True, False])
def test_an_archive_with_module_data_needs_a_server_with_the_module(is_in_snapshot, tmp_path):
    kind = "redis-server-8.8"
    with ServerProcess(kind, AT_ONCE) as source, ServerProcess(kind) as target:
        do(source, "VADD v VALUES 2 1 2 a" if is_in_snapshot else "PING")
        with following(source.port, tmp_path):
            do(source, "VADD v VALUES 2 2 1 b")
            archived_until(tmp_path, now_ms())
        words = ["restore", tmp_path, target, "--to", "latest"]
        bare = shlex.join([*program_of("gossamer"), *NO_MODULES])
        assert "--replay-server" in fails(*words, "--replay-server", bare) and not do(target, "DBSIZE")
        for options in ([], ["--replay-server", packaged_program(kind)]):
            do(target, "FLUSHALL")
            succeeds(*words, *options)
            assert do(target, "VSIM v ELE b") == do(source, "VSIM v ELE b")


@pytest.mark.parametrize("header", [b"REDIS0042", b"VALKEY099"])
def test_a_newer_rdb_version_is_stored_if_its_checksum_is_right(header, tmp_path):
    body = header + b"\x63anything" * 50_000 + b"\xff"
    snapshot = body + crc64(body).to_bytes(8, "little")
    store, record = open_location(str(tmp_path)), ShardRecord("shard", "node", "primary", [], 0)
    for damaged in (snapshot[:-1], snapshot.replace(b"any", b"Any", 1), body + bytes(8)):
        with pytest.raises(DataError, match="checksum"):
            store_snapshot(io.BytesIO(damaged), store, "name", None, record)
    assert not store.files()
    store_snapshot(io.BytesIO(snapshot), store, "name", None, record)
    assert not record.is_parsed and record.snapshot_bytes == len(snapshot) and "name/shard" in store.files()


@pytest.mark.usefixtures("mainly_simulated")
def test_a_replica_that_lacks_keys_is_not_backed_up(tmp_path):
    with ServerProcess(REDIS, [*AT_ONCE, "--repl-ping-replica-period", "3600"]) as primary:
        do(primary, "MSET a 1 b 2")
        options = ["--replicaof", "127.0.0.1", str(primary.port), "--replica-read-only", "no"]
        with ServerProcess(REDIS, [*AT_ONCE, *options]) as replica:
            wait_until(lambda: b"link_status:up" in do(replica, "INFO replication"), 60)
            do(replica, "FLUSHALL")
            succeeds("backup", primary, tmp_path)
        assert restored(tmp_path) == data(primary)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_backup_starts_over_when_a_slot_moves(tmp_path, monkeypatch):
    with ClusterOfProcesses([REDIS], 2, 0, AT_ONCE) as cluster:
        do(cluster.nodes[0], "MSET {b}1 1 {b}2 2")
        save, events = Backup.save, [lambda: (move_slot(cluster), do(cluster.nodes[1], "DEL {b}1"))]

        def save_then_move(*arguments):
            record = save(*arguments)
            if events:
                events.pop()()
            return record

        monkeypatch.setattr(Backup, "save", save_then_move)
        assert "starting over" in succeeds("backup", cluster.nodes[0], tmp_path)
        assert restored(tmp_path) == data(*cluster.nodes)
