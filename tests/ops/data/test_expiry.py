"""The servers' clocks decide what has expired, not the clock of the tool's host."""

import json
import time

import pytest

import gossamer
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.key_copy import copy_keys
from support.servers import ServerProcess
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, data, do, fails, succeeds
from support.tools.live_copies import copying

TTL_S, SKEW_S = 900, 1200
KEPT = pytest.approx(TTL_S, abs=120)
DATA = ("SET plain 1", f"SET timed 1 EX {TTL_S}", "HSET hash a 1", f"HEXPIRE hash {TTL_S} FIELDS 1 a")
ONCE = ("--rechecks", 0)


def move_host_clock(monkeypatch, by_s):
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + by_s)


@pytest.fixture(scope="module")
def redis_62_process():
    with ServerProcess("redis-server-6.2", AT_ONCE) as server:
        yield server


@pytest.fixture
def redis_62(redis_62_process):
    do(redis_62_process, "FLUSHALL")
    return redis_62_process


@pytest.mark.peers
@pytest.mark.parametrize("by_s", [SKEW_S, -SKEW_S])
@pytest.mark.parametrize("way", ["live", "file", "backup", "wrong backup", "wrong scan"])
def test_a_wrong_host_clock_changes_no_ttl(redis_pair, monkeypatch, tmp_path, by_s, way):
    source, target = redis_pair
    do(source, *DATA)
    origin = {"live": source, "file": tmp_path / "a.rdb"}.get(way, tmp_path)
    if way == "backup":
        succeeds("backup", source, origin)
    move_host_clock(monkeypatch, by_s)
    if way == "file":
        succeeds("restore", source, origin)
    elif way.startswith("wrong"):
        succeeds("backup", source, origin, *["--scan"] * (way == "wrong scan"))
        monkeypatch.undo()
    succeeds("restore", origin, target)
    assert data(target) == data(source)
    assert [do(target, "TTL timed"), *do(target, "HTTL hash FIELDS 1 a")] == [KEPT, KEPT]
    succeeds("compare", origin, target)
    do(target, "DEL timed hash")
    assert "only in the source: hash, timed" in fails("compare", origin, target, *ONCE, status=3)


@pytest.mark.peers
def test_an_older_manifest_from_a_fast_host_drops_no_key(redis_pair, monkeypatch, tmp_path):
    source, target = redis_pair
    do(source, *DATA)
    succeeds("backup", source, tmp_path)
    (path,) = tmp_path.glob("*/manifest.json")
    manifest = json.loads(path.read_text())
    assert "clock_lead_ms" not in manifest["shards"][0]
    manifest["shards"][0]["taken_ms"] += SKEW_S * 1000
    path.write_text(json.dumps(manifest))
    succeeds("restore", tmp_path, target)
    assert do(target, "TTL timed") == KEPT


@pytest.mark.peers
def test_a_live_copy_and_verify_on_a_fast_host_cover_all_keys(redis_pair, monkeypatch, tmp_path):
    source, target = redis_pair
    do(source, *DATA)
    succeeds("backup", source, tmp_path)
    move_host_clock(monkeypatch, SKEW_S)
    with copying(source.port, target.port) as copy:
        copy.switch_over()
    do(source, "CLIENT UNPAUSE")
    assert data(target) == data(source)
    assert "restored 3 keys" in succeeds("backup", "verify", tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("ahead", [0, 1])
@pytest.mark.parametrize("is_stored", [False, True])
def test_keys_keep_their_ttls_between_servers_that_disagree(kit_pair, ahead, is_stored, tmp_path):
    source, target = kit_pair
    kit_pair[ahead].clock.shift(SKEW_S)
    source.client().set("timed", 1, ex=TTL_S)
    if is_stored:
        succeeds("backup", source, tmp_path)
        source = tmp_path
    output = succeeds("restore", source, target)
    assert target.client().ttl("timed") == KEPT and ("clocks differ" in output) != is_stored
    for status in (0, 3):
        fails("compare", source, target, *ONCE, status=status)
        fails("compare", target, source, *ONCE, status=status)
        target.client().delete("timed")


def test_what_a_fast_target_expires_early_is_a_loss(kit_pair):
    source, target = kit_pair
    target.clock.shift(SKEW_S)
    for command in DATA:
        source.client().execute_command(*command.split())
    with copying(source.port, target.port) as copy, pytest.raises(Exception, match=r"not safe.*hash, timed"):
        copy.switch_over()
    output = fails("restore", source, target, "--ttl", "keep", "--replace")
    assert "target's clock: timed" in output and "target's clock: hash" in output


def test_keys_that_move_into_a_fast_cluster_keep_their_ttls(kit_pair):
    source = kit_pair[0]
    source.client().set("timed", 1, ex=TTL_S)
    with gossamer.Cluster(1, 0) as cluster, gossamer.Cluster(1, 0) as later:
        for each, by_s in ((cluster, SKEW_S), (later, 2 * SKEW_S)):
            each.open_ports()
            each.clock.shift(by_s)
        nodes = cluster.nodes[0], later.nodes[0]
        succeeds("cluster", "import", nodes[0], "--from", source)
        assert nodes[0].client().ttl("timed") == KEPT and not source.client().dbsize()
        one, other = (Connection(Address("127.0.0.1", node.port), Access()) for node in nodes)
        with one, other:
            copy_keys(one, other, 0, [b"timed"], False)
        assert nodes[1].client().ttl("timed") == KEPT


@pytest.mark.parametrize("has_sample", [False, True])
def test_compare_gives_one_verdict_whichever_side_the_backup_is_on(
    kit_pair, monkeypatch, tmp_path, has_sample
):
    source, target = kit_pair
    source.client().set("timed", 1, ex=TTL_S)
    source.client().set("other", 1, ex=100 * TTL_S if has_sample else None)
    succeeds("backup", source, tmp_path)
    move_host_clock(monkeypatch, SKEW_S)  # these servers follow it
    assert not source.client().exists("timed")

    def compare(server, status):
        fails("compare", tmp_path, server, *ONCE, status=status)
        return fails("compare", server, tmp_path, *ONCE, status=status)

    compare(source, 0)
    succeeds("restore", tmp_path, target)
    compare(target, 0)
    assert target.client().delete("timed")
    assert ("--ttl keep" in compare(target, 3)) != has_sample


@pytest.mark.peers
def test_relative_ttls_in_an_archive_count_from_their_arrival(redis_62, redis_pair, monkeypatch, tmp_path):
    move_host_clock(monkeypatch, SKEW_S)
    with following(redis_62.port, tmp_path):
        payload = do(redis_62, "MSET a 1 b 1 c 1", "DUMP a")
        begun_ms = now_ms() - SKEW_S * 1000
        do(
            redis_62,
            "EXPIRE a 900",
            "PEXPIRE b 900000",
            "GETEX c EX 900",
            "SET d 1 ex 900 NX",
            "SETEX e 900 1",
        )
        do(redis_62, "PSETEX f 900000 1", ["RESTORE", "g", 900_000, payload], "SET plain EX")
        archived_until(tmp_path, now_ms())
    ended_ms = now_ms() - SKEW_S * 1000
    target = redis_pair[1]
    succeeds("restore", tmp_path, target, "--to", "latest", "--ttl", "keep")
    assert data(target) == data(redis_62)
    for key in "abcdefg":
        assert begun_ms - 1000 <= do(target, f"PEXPIRETIME {key}") - 900_000 <= ended_ms


@pytest.mark.peers
def test_a_scan_of_redis_62_reads_the_last_expiry_time_on_a_fast_host(
    redis_62, redis_pair, monkeypatch, tmp_path
):
    do(redis_62, *DATA[:2], "MSET a 1 b 1", *(f"PEXPIREAT {key} {2**63 - 1}" for key in "ab"))
    move_host_clock(monkeypatch, SKEW_S)
    succeeds("backup", redis_62, tmp_path, "--scan")
    target = redis_pair[1]
    succeeds("restore", tmp_path, target, "--ttl", "keep")
    assert do(target, "TTL timed") == KEPT and do(target, "PEXPIRETIME a") > 2**63 - 60_000
    succeeds("compare", redis_62, target, "--ttl", "ignore")
