"""A data directory gives its current data, or is refused. It never gives a stale snapshot."""

import shutil
import subprocess
import sys

import pytest

import gossamer
from support.servers import ServerProcess, server_environment
from support.tools.data_path import at, data, do, fails, library, succeeds

pytestmark = pytest.mark.peers
AOF = ["--appendonly", "yes", "--appendfsync", "always"]
SET = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_an_embedded_store_gives_its_current_data_open_or_closed(kit_pair, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with gossamer.open("app", repl_diskless_sync_delay=0) as db:
        db.set("old", 1)
        db.save()
        db.set("new", 2, ex=9000)
        db.execute_command("JSON.SET", "doc", "$", "[1]")
        db.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        succeeds("restore", "app", kit_pair[0], "--exact")
    before = contents(tmp_path / "app")
    succeeds("restore", "./app", kit_pair[1], "--exact")
    for client in (server.client() for server in kit_pair):
        assert sorted(client.keys()) == [b"doc", b"new", b"old"] and 8000 < client.ttl("new") < 9002
        assert list(client.execute_command("FT._LIST")) == [b"i"]
    succeeds("compare", "app", kit_pair[0])
    assert "beside it may have later writes" in fails("compare", "app", "app/dump.rdb", status=3)
    assert "new" in succeeds("rdb", "-c", "justkeys", f"file://{tmp_path}/app")
    assert contents(tmp_path / "app") == before


@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server-9"])
def test_a_servers_directory_is_refused_only_if_its_snapshot_and_aof_differ(redis_pair, kind):
    target = redis_pair[1]
    with ServerProcess(kind, [*AOF, "--appenddirname", "log", "--appendfilename", "writes"]) as source:
        do(source, "SET old 1 EX 9000", library(), "SAVE")
        succeeds("restore", source.directory, target)
        do(source, "SELECT 3", "RPUSH new a b")
        assert "different data" in fails("restore", source.directory, target, "--exact")
        [base] = source.directory.glob("log/*.base.rdb")
        assert "later writes" in fails("restore", base, target, "--exact")
        assert "later writes" in fails("compare", base, target)
        succeeds("restore", source.directory / "log", target, "--exact")
        assert data(target) == data(source) and do(target, "FCALL lib 0") == 1


@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9"])
def test_a_stale_aof_does_not_hide_a_snapshot_with_an_unusual_name(redis_pair, kind):
    with ServerProcess(kind, [*AOF, "--dbfilename", "redis.db"]) as source:
        do(source, "SET old 1", "CONFIG SET appendonly no", "SET new 1", "SAVE")
        succeeds("restore", source.directory / "redis.db", redis_pair[1])
        assert "redis.db" in fails("restore", source.directory, redis_pair[1], "--exact")
        assert data(redis_pair[1]) == data(source)


def test_a_single_file_aof_is_read_without_its_torn_end(redis_pair, tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(SET + SET[:9])
    assert "incomplete write" in succeeds("restore", tmp_path, redis_pair[1])
    assert do(redis_pair[1], "GET a") == b"1"
    assert list(contents(tmp_path).values()) == [SET + SET[:9]]


SNAPSHOT = b"REDIS0009\xfe\0\0\3old\1v\xff" + bytes(8)


@pytest.mark.parametrize("preamble", [SNAPSHOT, b""], ids=["preamble", "commands"])
def test_the_single_aof_of_redis_6_can_be_named_itself(redis_pair, tmp_path, preamble):
    (path := tmp_path / "appendonly.aof").write_bytes(preamble + SET)
    (tmp_path / "other.aof").write_bytes(SET.replace(b"a", b"b"))
    succeeds("restore", path, redis_pair[1])
    assert sorted(do(redis_pair[1], "KEYS *")) == [b"a", *[b"old"] * bool(preamble)]
    succeeds("compare", path, redis_pair[1])
    assert "a" in succeeds("rdb", "-c", "justkeys", path).split()
    refusal = fails("restore", path.rename(tmp_path / "appendonly.bak"), redis_pair[0])
    assert "append-only file" in refusal and "ends in .aof" in refusal


def test_a_part_of_an_aof_is_not_taken_for_the_whole(redis_pair, tmp_path):
    """After an upgrade from Redis 6, the base has the name of the old single file."""
    (base := tmp_path / "appendonly.aof").write_bytes(SNAPSHOT)
    (increment := tmp_path / "appendonly.aof.1.incr.aof").write_bytes(SET)
    (tmp_path / "appendonly.aof.manifest").write_text(
        f"file {base.name} seq 1 type b\nfile {increment.name} seq 1 type i\n"
    )
    assert "name the directory" in fails("restore", increment, redis_pair[1])
    succeeds("restore", base, redis_pair[1])
    assert sorted(do(redis_pair[1], "KEYS *")) == [b"a", b"old"]


@pytest.mark.parametrize(
    "damage",
    [
        {"appendonly.aof.manifest": None},
        {"appendonly.aof.manifest": b"nonsense\n"},
        {"a.incr.aof": None},
        {"a.incr.aof": SET + b"nonsense\r\n" + SET},
        {"a.incr.aof": SET + SET.replace(b"3\r\nSET", b"4\r\nSADD")},
    ],
)
def test_a_damaged_aof_is_neither_partial_data_nor_an_absent_backup(redis_pair, tmp_path, damage):
    (folder := tmp_path / "appendonlydir").mkdir()
    for name, content in (
        {"appendonly.aof.manifest": b"file a.incr.aof seq 1 type i\n", "a.incr.aof": SET} | damage
    ).items():
        if content:
            (folder / name).write_bytes(content)
    assert "appendonlydir" in fails("restore", tmp_path, redis_pair[1], "--if-backup-exists")
    assert not data(redis_pair[1])


def test_a_word_with_two_meanings_is_refused(redis_pair, tmp_path, monkeypatch):
    source, target = redis_pair
    monkeypatch.chdir(tmp_path)
    do(source, "SET backed-up 1")
    succeeds("backup", source, store := tmp_path / at(source))
    assert "both an address and a path" in fails("restore", source, target)
    (store / "appendonly.aof").write_bytes(SET)
    assert "both backups and" in fails("restore", store, target)
    succeeds("restore", store, target, "--to", "latest")
    assert data(target) == data(source)


def test_the_file_of_a_killed_save_is_not_a_shard(redis_pair, tmp_path):
    source, target = redis_pair
    do(source, "SET a 1")
    succeeds("restore", source, tmp_path / "dump.rdb")
    shutil.copy(tmp_path / "dump.rdb", tmp_path / "temp-123.rdb")
    assert "1 key read" in succeeds("restore", tmp_path, target)


@pytest.mark.skipif(sys.platform != "linux", reason="needs a limit on the address space")
def test_a_value_larger_than_memory_gives_one_line(tmp_path):
    with (tmp_path / "large.rdb").open("wb") as file:
        file.write(b"REDIS0009\xfe\0\0\1k\x80" + (400 << 20).to_bytes(4, "big"))
        file.seek(400 << 20, 1)
        file.write(b"\xff" + bytes(8))
    code = """if True:
        import resource, sys, gossamer.ops.backup.jobs, gossamer.ops.restore.job
        from gossamer.cli.main import main
        limit = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize() + (100 << 20)
        resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
        sys.exit(main(["restore", "large.rdb", "out.rdb"]))"""
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=tmp_path, env=server_environment(), capture_output=True, text=True
    )
    assert (done.returncode, done.stderr.count("\n")) == (1, 1) and "out of memory" in done.stderr
