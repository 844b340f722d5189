"""`gossamer compare` finds every kind of difference, and none where only encodings or timing differ."""

import json
import re

import pytest

from gossamer.base.quoting import split_arguments
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, do, fails, library, succeeds

pytestmark = pytest.mark.processes

DATA = (
    "SET text a", "SET timed a PXAT 4000000000000", "RPUSH list a b", "SADD set 1 2", "ZADD zset -1 a 0.1 b",
    "HSET hash a 1 b 2", "XADD stream 1 a b", "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c STREAMS stream >",
    "PFADD hll a", library(),
)  # fmt: skip


@pytest.fixture(scope="module")
def servers():
    unpacked = [word for kind in ("hash", "zset") for word in (f"--{kind}-max-listpack-entries", "0")]
    with ServerProcess("gossamer", AT_ONCE) as one, ServerProcess("gossamer", [*AT_ONCE, *unpacked]) as other:
        yield one, other


@pytest.fixture
def pair(servers):
    for server in servers:
        do(server, "FLUSHALL", *DATA)
    return servers


@pytest.mark.parametrize(
    ("change", "line"),
    [
        ("DEL text", "only in the source: text"),
        ("COPY text text DB 4", "only in the target: (db 4) text"),
        ("SET list a", "type: list"),
        ("APPEND text b", "value: text"),
        ("RPOPLPUSH list list", "value: list"),
        (["SADD", "set", ""], "value: set"),
        ("ZADD zset -2 a", "value: zset"),
        ("HSET hash a 2 b 1", "value: hash"),
        ("HEXPIRE hash 900 FIELDS 1 a", "value: hash"),
        ("XACK stream g 1", "value: stream"),
        ("PFADD hll b", "value: hll"),
        ("PERSIST timed", "expiry time: timed"),
        ("PEXPIREAT timed 4000000900000", "expiry time: timed"),
        (library(result=2), "different: lib"),
    ],
)
def test_a_difference_is_named(pair, change, line, tmp_path):
    succeeds("restore", pair[0], tmp_path / "source.rdb")
    do(pair[1], change)
    for source in (pair[0], tmp_path / "source.rdb"):
        assert line in fails("compare", source, pair[1], "--rechecks", 1, status=3)


def test_a_key_that_catches_up_is_no_difference(pair, monkeypatch):
    do(pair[0], "SET text newer", "PFCOUNT hll")
    scan = Comparison.scan
    monkeypatch.setattr(Comparison, "scan", lambda self: (scan(self), do(pair[1], "SET text newer")))
    found = json.loads(succeeds("compare", *pair, "--json"))
    assert (found["equal"], found["source_keys"], found["equal_when_rechecked"]) == (True, 8, 1)


def test_a_restored_backup_is_equal_although_its_expiry_times_are_shifted(pair, tmp_path):
    succeeds("backup", pair[0], tmp_path)
    (path,) = tmp_path.glob("*/manifest.json")
    manifest = json.loads(path.read_text())
    manifest["shards"][0]["taken_ms"] -= 3_600_000
    path.write_text(json.dumps(manifest))
    succeeds("restore", tmp_path, pair[1], "--replace")
    assert "1 h 0 min" in succeeds("compare", tmp_path, pair[1])
    assert "timed" in fails("compare", tmp_path, pair[1], "--ttl", "keep", "--rechecks", 0, status=3)


def test_a_replica_is_read_itself(pair):
    options = ["--replicaof", "127.0.0.1", str(pair[0].port), "--replica-read-only", "no"]
    with ServerProcess("gossamer", options) as replica:
        wait_until(lambda: b"link_status:up" in do(replica, "INFO replication"), 60)
        do(replica, "DEL text")
        assert "text" in fails("compare", pair[0], replica, "--rechecks", 1, status=3)


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("valkey-server-9", marks=pytest.mark.peers)])
@pytest.mark.usefixtures("mainly_simulated")
def test_the_replica_of_a_cluster_is_compared_with_its_primary(kind):
    with ClusterOfProcesses([kind], 2, 1, [*AT_ONCE, "--enable-debug-command", "yes"]) as cluster:
        primary, other, replica, _ = cluster.nodes
        do(other, "SET a 1")
        do(primary, "SET b 1", "WAIT 1 30000")
        assert "source 1 key, target 1 key" in succeeds("compare", primary, replica)
        do(primary, "DEBUG POPULATE 1 {b}")  # is not replicated
        assert "only in the source: {b}:0" in fails("compare", primary, replica, "--rechecks", 1, status=3)
        assert "only in the target: {b}:0" in fails("compare", replica, primary, "--rechecks", 1, status=3)
        assert f"is 127.0.0.1:{primary.port}" in fails("compare", other, replica)


def test_a_server_that_is_compared_with_itself_gets_a_warning(pair):
    one, other = pair
    assert "same system" in succeeds("compare", one, f"localhost:{one.port}")
    assert "same system" not in succeeds("compare", one, other)


def test_every_difference_among_many_keys_is_counted_and_progress_shows_the_time_left(pair):
    for server in pair:
        do(server, *(f"SET k{index} {index}" for index in range(3000)))
    do(pair[1], *(f"DEL k{index}" for index in range(600)), "SET k1000 1001", "SET k3000 3000")
    output = fails("compare", *pair, "--rechecks", 1, "--progress", status=3)
    assert "600 keys only in the source: k0, k1, k10" in output
    assert "keys with a different value: k1000\n" in output
    assert "keys only in the target: k3000" in output
    assert re.search(r"rechecking .* 500 of 602 keys, \d+ s left", output)


def test_a_side_that_fails_fails_the_comparison(pair, monkeypatch, tmp_path):
    def fail(self, entry):
        raise DataError("no more keys")

    succeeds("restore", pair[0], tmp_path / "source.rdb")
    monkeypatch.setattr(ScanSnapshot, "write_entry", fail)
    for sides in (pair, (tmp_path / "source.rdb", pair[1]), (pair[1], tmp_path / "source.rdb")):
        assert "no more keys" in fails("compare", *sides)


def test_every_differing_key_can_be_listed(pair):
    names = [b"", b"a b", b'"', b"\xff\n", b"\\xff\\n", b"x" * 500, *(b"%d" % n for n in range(20))]
    do(pair[1], "DEL text", "SELECT 3", *(["SET", name, 1] for name in names))
    listing = fails("compare", *pair, "--list", "--rechecks", 0, status=3).partition("source ")[0]
    rows = [split_arguments(line.encode()) for line in listing.splitlines()]
    assert rows == [[b"missing", b"0", b"text"], *([b"extra", b"3", name] for name in sorted(names))]
