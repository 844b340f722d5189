"""The archiver acknowledges only what it has stored, and offers only restore points that hold every key."""

import errno
import re
import shutil
import threading
from contextlib import ExitStack, closing

import pytest

from campaigns.toolbox.systems import HOT_TAGS, System, call
from gossamer.ops.backup.archive import (
    SegmentWriter,
    Window,
    archive_of,
    chain,
    frames_of,
    window_of,
    window_text,
)
from gossamer.ops.backup.archiver import Receiver
from gossamer.ops.backup.create import Backup, BackupError
from gossamer.ops.backup.key_moves import KeyMoves
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.shards import Layout, SlotsMoved
from gossamer.ops.stores.backup_records import backups_in, open_shard
from gossamer.ops.stores.stores import Folder, StoreError, open_location
from gossamer.rdb.transfer.entries import EntryReader
from support.network.links import Link
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, SLOT, data, do, fails, move_slot, succeeds
from support.tools.ssh import ssh_server
from support.wire import encode, take_replies

END_MS = 1 << 60


@pytest.fixture
def server():
    with ServerProcess("redis-server", ["--repl-diskless-sync-delay", "0"]) as server:
        yield server


@pytest.fixture
def full_disk(monkeypatch):
    is_full, begin = threading.Event(), Folder.begin

    def begin_unless_full(self, name):
        if is_full.is_set():
            raise OSError(errno.ENOSPC, "No space left on device")
        return begin(self, name)

    monkeypatch.setattr(Folder, "begin", begin_unless_full)
    return is_full


def restorable(place):
    store = open_location(str(place))
    backup = backups_in(store)[-1]
    window = window_of(store, backup)
    frames = frames_of(store, window.segments[0], backup.shards[0].offset, window.periods()[-1][1], None)
    return b"".join(data for _, data in frames)


@pytest.mark.peers
def test_wait_is_not_satisfied_by_a_write_in_memory(server, tmp_path):
    with following(server.port, tmp_path, every_s=1000), server.client() as client:
        client.call("SET", "precious", 1)
        assert client.call("WAIT", 1, 2500).plain() == 0
        client.call("SET", "last", 1)
    assert b"precious" in restorable(tmp_path) and b"last" in restorable(tmp_path)
    store = open_location(str(tmp_path))
    max(tmp_path.glob("*/stream/0/*.zst")).unlink()
    assert archive_of(store, backups_in(store)[0]).damage


@pytest.mark.peers
def test_min_replicas_is_satisfied_only_while_the_store_works(server, tmp_path, full_disk):
    call(server, "CONFIG", "SET", "min-replicas-to-write", 1, "min-replicas-max-lag", 2)
    with following(server.port, tmp_path, every_s=1000) as lines, server.client(timeout_s=60) as client:
        assert any("min-replicas-to-write" in line for line in lines)
        full_disk.set()
        wait_until(lambda: client.call("INCR", "n").raw.startswith(b"-NOREPLICAS"), 60, pause_s=0.1)
        full_disk.clear()
        wait_until(lambda: not client.call("SET", "precious", 1).is_error, 60, pause_s=0.1)
        assert client.call("WAIT", 1, 50_000).plain() == 1
        assert b"precious" in restorable(tmp_path)
        assert restorable(tmp_path).count(b"INCR") == int(client.call("GET", "n").plain() or 0)


@pytest.mark.peers
@pytest.mark.usefixtures("mainly_simulated")
def test_stopping_with_unstored_writes_is_an_error(server, tmp_path, full_disk):
    with pytest.raises(BackupError, match="not archived.*No space"), following(server.port, tmp_path):
        full_disk.set()
        call(server, "SET", "lost", 1)


@pytest.mark.peers
@pytest.mark.usefixtures("mainly_simulated")
def test_the_last_write_before_a_crash_of_the_source_is_restorable(server, tmp_path):
    with following(server.port, tmp_path, every_s=1000):
        call(server, "SET", "precious", 1)
        call(server, "PING")
        server.crash()
    assert b"precious" in restorable(tmp_path)


@pytest.mark.peers
def test_the_archive_continues_after_an_sftp_outage(server, tmp_path, monkeypatch):
    with ssh_server(tmp_path) as (port, program), closing(Link(port, 0)) as link:
        monkeypatch.setenv("GOSSAMER_SSH", program)
        with following(server.port, f"sftp://127.0.0.1:{link.port}{tmp_path}/store", every_s=0.3) as lines:
            link.refuses = True
            link.cut()
            call(server, "SET", "precious", 1)
            wait_until(lambda: any("retrying" in line for line in lines), 60)
            link.heal()
            wait_until(lambda: "the store works again" in lines, 60)
    assert b"precious" in restorable(tmp_path / "store")


def keys_at(store, backup, window, at_ms):
    found = []
    for shard, segments in zip(backup.shards, window.segments, strict=True):
        reader = open_shard(store, backup, shard, None)
        keys = {entry.key for entry in EntryReader(reader.read).batch(1 << 20)}
        reader.close()
        frames = frames_of(store, segments, shard.offset, at_ms, None)
        for request in take_replies(bytearray().join(piece for _, piece in frames)):
            name, *words = request.plain()
            keys = keys - set(words) if name == b"DEL" else keys | {words[0]} if b"RESTORE" in name else keys
        found += keys
    return sorted(found)


@pytest.mark.sample(1)
@pytest.mark.peers
@pytest.mark.parametrize("taker", ["existing", "slotless", "new"])
@pytest.mark.usefixtures("mainly_simulated")
def test_every_restorable_time_during_a_reshard_holds_each_key_once(tmp_path, taker):
    keys = sorted(f"{HOT_TAGS[0]}{number}".encode() for number in range(60))
    with ExitStack() as stack:
        system = System(stack, "redis-server", "cluster+replicas", 2, None)
        system.write([("SET", key, 1) for key in keys])
        if taker == "slotless":
            system.add_shard()
        with following(system.nodes[0].port, tmp_path):
            if taker == "new":
                system.add_shard()
            begun_ms = now_ms()
            system.move_slot(0)
            ended_ms = now_ms()
            archived_until(tmp_path, ended_ms)
    store = open_location(str(tmp_path))
    for backup in backups_in(store):
        window = window_of(store, backup)
        for at_ms in filter(window.holds, [*range(begun_ms, ended_ms), window.last_ms]):
            assert keys_at(store, backup, window, at_ms) == keys
    assert len(backup.shards) == (2 if taker == "existing" else 3)


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-7.4", "redis-server-8.8", "valkey-server-9"])
def test_a_plain_restore_has_the_slots_that_moved_between_the_snapshots(kind, tmp_path, monkeypatch):
    with ClusterOfProcesses([kind], 2, 0, AT_ONCE) as cluster, ServerProcess("gossamer") as target:
        do(cluster.nodes[0], *(f"RPUSH {{b}}{n} a b" for n in range(20)))
        do(cluster.nodes[1], "SET a 1")
        make, take = Backup.__init__, Receiver.store_first_snapshot

        def importer_first(backup, *arguments):
            make(backup, *arguments)
            backup.shards.reverse()

        def move_and_take(receiver, *arguments):
            if receiver.index == 1:
                move_slot(cluster)
            take(receiver, *arguments)

        monkeypatch.setattr(Backup, "__init__", importer_first)
        monkeypatch.setattr(Receiver, "store_first_snapshot", move_and_take)
        with following(cluster.nodes[0].port, tmp_path):
            pass
        succeeds("restore", tmp_path, target)
        assert data(target) == data(*cluster.nodes)
        assert "21 keys" in succeeds("backup", "verify", tmp_path)
        assert "slots moved" in fails("rdb", "merge", next(tmp_path.glob("2*")), tmp_path / "merged.rdb")
        shutil.rmtree(next(tmp_path.glob("*/stream")))
        assert "no recovery window" in fails("restore", tmp_path, target, "--replace")
        assert "no recovery window" in fails("backup", "list", tmp_path, status=3)


@pytest.mark.peers
@pytest.mark.usefixtures("mainly_simulated")
def test_a_slot_that_moved_there_and_back_is_noticed():
    with ClusterOfProcesses(["redis-server-7.4"], 2) as cluster:
        layout = Layout(parse_target(f"127.0.0.1:{cluster.nodes[0].port}"), Connection)
        layout.check_unchanged()
        do(cluster.nodes[0], "SET b 1")
        for _ in ("there", "back"):
            move_slot(cluster)
            cluster.nodes.reverse()
        with pytest.raises(SlotsMoved):
            layout.check_unchanged()


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["valkey-server", "valkey-server-9"])
def test_the_archive_advances_while_valkey_moves_slots_key_by_key(kind, tmp_path):
    with ClusterOfProcesses([kind], 2, 1, AT_ONCE) as cluster, ServerProcess("gossamer") as target:
        first, second = cluster.nodes[:2]
        do(first, *(f"RPUSH {{b}}{n} a b" for n in range(20)))
        with following(first.port, tmp_path):
            archived_until(tmp_path, now_ms() + 1000)
            do(second, f"CLUSTER SETSLOT {SLOT} IMPORTING {cluster.node_id(0)}")
            do(first, f"CLUSTER SETSLOT {SLOT} MIGRATING {cluster.node_id(1)}")
            do(first, ["MIGRATE", "127.0.0.1", second.port, "", 0, 9000, "KEYS", *do(first, "KEYS *")])
            for node in (second, first):
                do(node, f"CLUSTER SETSLOT {SLOT} NODE {cluster.node_id(1)}")
            store, begun_ms = open_location(str(tmp_path)), now_ms()

            def has_restorable_second():
                """A busy machine may make some writes late, but not all."""
                do(second, "INCR a")
                do(first, "CLUSTER SETSLOT 1 STABLE")
                periods = window_of(store, backups_in(store)[0]).periods()
                return any(end - max(begin, begun_ms) > 1000 for begin, end in periods)

            wait_until(has_restorable_second, 60, pause_s=0.02)
        succeeds("restore", tmp_path, target, "--to", "latest")
        assert data(target) == data(first, second)


def test_only_an_atomic_migration_and_its_cleanup_count_as_one():
    moves = KeyMoves(2)

    def counts(text, at_ms):
        moves.feed(0, encode(text.split()), at_ms)
        return moves.migration_ms == at_ms

    ordinary = ["CLUSTER SETSLOT 1 NODE a", "cluster flushslot 1", "TRIMSLOTS RANGES 1 1 1"]
    assert not any(counts(text, 1) for text in ordinary)
    assert counts("CLUSTER SYNCSLOTS FINISH STATE success NAME a", 2)
    assert [counts(text, 3 + n) for n, text in enumerate(ordinary)] == [False, True, True]
    assert not any(counts(text, 3_600_000) for text in ordinary)


def test_a_period_within_one_second_is_listed_with_milliseconds():
    assert re.search(r"\.200\S* to .*\.700", window_text(Window(86_400_200, 86_400_700, [], [])))


def test_only_the_two_halves_of_a_migration_make_a_span():
    moves = KeyMoves(2)
    for at_ms, shard, text in [
        (10, 0, "DEL a b"), (12, 1, "RESTORE-ASKING a"), (14, 1, "RESTORE-ASKING b"),
        (20, 0, "DEL c"), (21, 0, "SET c 1"), (30, 1, "RESTORE-ASKING c"), (33, 0, "DEL c"),
        (40, 0, "DEL d"), (45, 1, "SELECT 2"), (45, 1, "RESTORE-ASKING d"),
    ]:  # fmt: skip
        moves.feed(shard, encode(text.split()), at_ms)
    assert moves.spans == [(10, 14), (30, 33)]
    assert [moves.span_around(at_ms)[1] for at_ms in (9, 10, 13, 14, 25, 31)] == [9, 14, 14, 14, 25, 33]


def test_a_restore_survives_a_join_but_not_a_cut_segment(tmp_path):
    store = open_location(str(tmp_path))
    writer = SegmentWriter(store, "b/stream/0", 0, None)
    for number in range(4):
        listed = chain(list(store.files()), 0)
        writer.add(b"%d" % number, number)
        writer.flush()
    writer.join()
    assert list(frames_of(store, listed, 0, END_MS, None)) == [(0, b"0"), (1, b"1"), (2, b"2")]
    (name,) = store.files()
    store.put(name, store.get(name)[:-2])
    with pytest.raises(StoreError):
        next(frames_of(store, listed, 0, 0, None))
