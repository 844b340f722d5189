"""Every write is archived, and a restore ends at the requested time."""

from __future__ import annotations

import random
import re
from pathlib import Path
from typing import Any

import pytest

from gossamer.ops.backup.archive import (
    NO_END_MS,
    Segment,
    SegmentWriter,
    Window,
    chain,
    frames_of,
)
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.write_stream import WriteStream
from gossamer.ops.stores.backup_records import backups_in
from gossamer.ops.stores.stores import open_location
from support.samples.data_set import change, content, fill
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import AT_ONCE, archived_until, bring, following, now_ms, settle
from support.tools.data_path import do, succeeds

pytest.importorskip("zstandard", reason="zstandard is not installed")

KEY = bytes(range(32))


@pytest.mark.sample(1)
@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server", "valkey-server", "gossamer"])
def test_a_restore_ends_at_the_requested_time(kind: str, tmp_path: Path) -> None:
    key = KEY if kind == "redis-server" else None
    history: list[tuple[int, Any]] = []
    with ServerProcess(kind, AT_ONCE) as server, server.client() as client:
        fill(client)
        with following(server.port, tmp_path, key):
            for number in range(3):
                change(client, number)
                client.pipeline([["MULTI"], ["INCR", "together"], ["SET", "and", number], ["EXEC"]])
                client.call("SET", "gone-soon", number, "PX", 1)
                wait_until(lambda: client.call("EXISTS", "gone-soon").plain() == 0)
                history.append((settle(), content(client)))
            archived_until(tmp_path, history[-1][0], key)
    rounds = [1] if kind == "gossamer" else range(3)
    with ServerProcess("valkey-server") as other, other.client() as client:
        for number in rounds:
            at_ms, wanted = history[number]
            client.call("FLUSHALL")
            bring(tmp_path, other, to_ms=at_ms, key=key, ttl="keep")
            assert content(client) == wanted
        for at_ms in (history[0][0] - 3_600_000, now_ms() + 1000):
            with pytest.raises(DataError, match="no archive covers .* recovery windows: 20"):
                bring(tmp_path, other, to_ms=at_ms, key=key)


@pytest.mark.peers
def test_a_gap_is_reported_with_the_backlog_size_that_would_have_been_enough(tmp_path: Path) -> None:
    with ServerProcess("redis-server", [*AT_ONCE, "--repl-backlog-size", "16384"]) as server:
        with server.client() as client, following(server.port, tmp_path) as lines:
            client.call("MULTI")
            client.call("CLIENT", "KILL", "TYPE", "replica")
            for _ in range(50):
                client.call("SET", "large", "x" * 10_000)
            client.call("EXEC")
            wait_until(lambda: sum("archived" in line for line in lines) == 2, 60, "another backup")
            gap = next(line for line in lines if "gap" in line)
            assert int(gap.split("repl-backlog-size of ")[1].split()[0].replace(",", "")) > 500_000
            at_ms = settle()
            client.call("SET", "after", 1)
            archived_until(tmp_path, at_ms)
        assert len(backups_in(open_location(str(tmp_path)))) == 2


@pytest.mark.peers
def test_a_lost_connection_leaves_no_gap(tmp_path: Path) -> None:
    with ServerProcess("valkey-server", AT_ONCE) as server, server.client() as client:
        with following(server.port, tmp_path) as lines:
            for number in range(5):
                client.call("RPUSH", "list", number)
                client.call("CLIENT", "KILL", "TYPE", "replica")
            at_ms = archived_until(tmp_path, settle())
        assert len(lines) == 2
        client.call("FLUSHALL")
        bring(tmp_path, server, to_ms=at_ms)
        assert client.call("LRANGE", "list", 0, -1).plain() == [b"0", b"1", b"2", b"3", b"4"]


@pytest.mark.peers
def test_a_failover_leaves_no_gap(tmp_path: Path) -> None:
    with ServerProcess("redis-server", AT_ONCE) as first:
        options = [*AT_ONCE, "--replicaof", f"127.0.0.1 {first.port}"]
        with ServerProcess("redis-server", options) as second, second.client() as client:
            wait_until(lambda: b"master_link_status:up" in client.call("INFO", "replication").raw)
            with first.client() as primary:
                primary.call("SET", "before", 1)
                assert primary.call("WAIT", 1, 50_000).plain() == 1
            with following(first.port, tmp_path) as lines:
                first.stop()
                client.call("REPLICAOF", "NO", "ONE")
                client.call("SET", "after", 2)
                at_ms = archived_until(tmp_path, settle())
                at_ms = settle()
                client.call("DEL", "after")
                archived_until(tmp_path, at_ms)
            assert len(lines) == 2
            client.call("FLUSHALL")
            bring(tmp_path, second, to_ms=at_ms)
            assert client.call("MGET", "before", "after").plain() == [b"1", b"2"]


@pytest.mark.peers
def test_a_cluster_restores_to_a_point_in_time_with_other_shards(tmp_path: Path) -> None:
    chance = random.Random(7)
    names = [b"key:%d" % number for number in range(60)]
    recorded: dict[bytes, bytes] = {}
    with ClusterOfProcesses(["redis-server"], 2, 0, AT_ONCE) as cluster:
        clients = [node.client() for node in cluster.nodes]

        def write(rounds: int) -> None:
            for _ in range(rounds):
                name, value = chance.choice(names), b"%d" % chance.randrange(10**9)
                assert any(not client.call("SET", name, value).is_error for client in clients)
                recorded[name] = value

        write(100)
        with following(cluster.nodes[0].port, tmp_path):
            write(200)
            at_ms, wanted = settle(), dict(recorded)
            write(200)
            archived_until(tmp_path, at_ms)
        for client in clients:
            client.close()
    assert wanted != recorded
    with ClusterOfProcesses(["valkey-server"], 3) as cluster:
        bring(tmp_path, cluster.nodes[0], to_ms=at_ms)
        found: dict[bytes, bytes] = {}
        for node in cluster.nodes:
            with node.client() as client:
                for name in client.call("KEYS", "*").plain():
                    found[name] = client.call("GET", name).plain()
        assert found == wanted


# -- segments -----------------------------------------------------------------------------------------------


def test_segments_join_without_losing_a_byte_or_a_timestamp(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [1000.0]
    monkeypatch.setattr("gossamer.ops.common.runtime.monotonic", lambda: clock[0])
    store = open_location(str(tmp_path))
    writer = SegmentWriter(store, "b/stream/0", 500, KEY)
    sent: list[tuple[int, bytes]] = []
    for number in range(100):
        data = b"%d," % number
        writer.add(data, int(clock[0] * 1000))
        sent.append((int(clock[0] * 1000), data))
        if number % 3 == 0:
            writer.flush()
        clock[0] += 1.5 if number != 50 else -20
    writer.flush()
    files = list(store.files())
    assert len(files) < 25
    segments = chain(files, 500)
    assert segments[-1].end == writer.offset == 500 + sum(len(data) for _, data in sent)
    assert [data for _, data in frames_of(store, segments, 500, 1 << 60, KEY)] == [data for _, data in sent]
    until_ms = sent[30][0]
    assert list(frames_of(store, segments, 500, until_ms, KEY)) == sent[:31]
    assert list(frames_of(store, segments, 502, until_ms, KEY)) == sent[1:31]


def test_late_data_is_not_offered_as_a_restore_point() -> None:
    window = Window(100, 900, [], [(100, 150), (400, 500), (450, 600)])
    assert window.periods() == [(150, 400), (600, 900)]
    assert [at for at in (99, 100, 149, 150, 400, 401, 599, 600, 900, 901) if window.holds(at)] == [
        150,
        400,
        600,
        900,
    ]
    assert Window(100, 900, [], [(500, NO_END_MS)]).periods() == [(100, 500)]
    assert Window(100, 900, [], []).periods() == [(100, 900)]


def test_a_chain_ends_before_a_gap_and_skips_overlaps() -> None:
    spans = [(0, 10), (10, 20), (0, 20), (20, 25), (26, 40)]
    files = [f"s/{start:016x}-{end:016x}-1-2.zst" for start, end in spans]
    assert [(each.start, each.end) for each in chain(files, 0)] == [(0, 20), (20, 25)]
    assert [(each.start, each.end) for each in chain(files, 12)] == [(0, 20), (20, 25)]
    assert chain(files, 30) == [Segment(26, 40, 1, 2, files[-1])]
    assert chain(["s/notes.txt"], 0) == []


def test_only_complete_commands_and_transactions_pass() -> None:
    ping, multi = b"*1\r\n$4\r\nPING\r\n", b"*1\r\n$5\r\nMULTI\r\n"
    command, run = b"*2\r\n$3\r\nDEL\r\n$5\r\na\r\nbc\r\n", b"*1\r\n$4\r\nexec\r\n"
    stream = ping + multi + command + command + run + command + multi + command
    ends = {len(stream) - len(command + multi + command): 2, len(stream) - len(multi + command): 1}
    for cut in range(len(stream) + 1):
        writes = WriteStream(3)
        units = [
            unit for start in range(0, cut, 7) for unit in writes.units(stream[start : min(start + 7, cut)])
        ]
        assert units == [[(3, [b"DEL", b"a\r\nbc"])] * count for end, count in ends.items() if end <= cut]


@pytest.mark.peers
def test_a_backup_a_replay_and_the_check_of_the_target_show_their_progress(tmp_path: Path) -> None:
    with ServerProcess("redis-server", AT_ONCE) as source, ServerProcess("redis-server") as target:
        do(source, "MSET a 1 b 2")
        assert "2 of 2 keys" in succeeds("backup", source, tmp_path / "plain", "--progress")
        with following(source.port, tmp_path / "store"):
            do(source, "SET c 3")
            archived_until(tmp_path / "store", settle())
        do(target, "SET a 0")
        output = succeeds("restore", tmp_path / "store", target, "--to", "latest", "--replace", "--progress")
        assert re.search(r"replaying shard-0\S+ .* left", output)
        assert re.search(r"(?m)^shard-0\S+ +100% .* 3 of 3 keys", output)
        assert re.search(r"checking the target +100% .* 3 of 3 keys", output)
