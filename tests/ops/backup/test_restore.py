"""A restore that exits 0 has put everything into the target; otherwise it names what is missing."""

import gzip
import random
import socket
import subprocess
import sys
import tracemalloc
from pathlib import Path

import pytest

import gossamer
from gossamer.ops.data import reader as reader_module
from gossamer.ops.data import writer as writer_module
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.data.writer import KeyWriter
from gossamer.rdb.writer import Writer
from ops.backup.interruptions import REDIS, after_first_batch
from support.samples.data_set import fill
from support.servers import PACKAGE_ROOT, ServerProcess
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, at, data, do, fails, library, move_slot, succeeds, tool

pytestmark = pytest.mark.peers
MODULES = Path(__file__).resolve().parents[2] / "data" / "modules"
LATER_MS = 4_000_000_000_000


@pytest.fixture
def source():
    with ServerProcess(REDIS, AT_ONCE) as server:
        yield server


@pytest.fixture
def target():
    with ServerProcess(REDIS, AT_ONCE) as server:
        yield server


@pytest.mark.sample(4)
@pytest.mark.parametrize("origin", ["redis-server-8.8", "valkey-server-9"])
@pytest.mark.parametrize(
    "kind", ["gossamer", "redis-server-7.2", REDIS, "redis-server-8.8", "valkey-server", "valkey-server-9"]
)
def test_values_are_converted_and_only_a_real_loss_is_reported(origin, kind):
    with ServerProcess(origin, AT_ONCE) as source, ServerProcess(kind) as target:
        with source.client() as client:
            fill(client)
        do(source, "HSET session a 1 b 2", f"HPEXPIREAT session {LATER_MS} FIELDS 1 a", library())
        status, output = tool("restore", source, target)
        assert do(target, "HMGET session a b") == [b"1", b"2"] and do(target, "FCALL lib 0") == 1
        assert data(target).keys() == data(source).keys()
        if kind in ("redis-server-7.2", "valkey-server"):
            assert status == 1 and "no longer expire: session" in output
            assert "keys with a different value: session\nNOT" in fails(
                "compare", source, target, "--rechecks", 0, status=3
            )
        else:
            assert status == 0, output
            assert do(target, "HPEXPIRETIME session FIELDS 2 a b") == [LATER_MS, -1]
            succeeds("compare", source, target)


@pytest.mark.parametrize("limit", ["proto-max-bulk-len", "client-query-buffer-limit"])
def test_values_above_a_limit_of_the_target_go_in_pieces(source, target, limit):
    blobs = [random.Random(n).randbytes(50_000) for n in range(30)]
    for n, blob in enumerate(blobs, 1):
        do(
            source,
            ["RPUSH", "l", blob],
            ["SADD", "s", blob],
            ["ZADD", "z", n / 7, blob],
            ["HSET", "}h", n, blob],
        )
        do(source, ["XADD", "x", n, "f", blob])
    do(
        source,
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g c COUNT 9 STREAMS x >",
        "XDEL x 5",
        "XTRIM x MINID 3",
    )
    do(source, "EXPIRE l 9000", f"HPEXPIREAT }}h {LATER_MS} FIELDS 1 3")
    do(target, f"CONFIG SET {limit} 1mb")
    succeeds("restore", source, target)
    assert data(target) == data(source) and do(target, "HPEXPIRETIME }h FIELDS 1 3") == [LATER_MS]
    do(source, ["RPUSH", "l", b"".join(blobs)])
    before = data(target)
    assert "buffer-limit): l" in fails("restore", source, target, "--replace", "--keys", "l")
    assert data(target) == before


def test_large_values_are_held_in_memory_once(target, tmp_path):
    size = 40 << 20
    with (tmp_path / "large.rdb").open("wb") as file:
        writer = Writer(file.write, compress=False)
        writer.begin()
        writer.key(b"large", bytes(size), -1, -1, -1)
        writer.end()
    code = "import sys, tracemalloc as t; from gossamer.cli.main import main; import gossamer.ops.restore.job"
    code += "; t.start(); main(sys.argv[1:]); print(t.get_traced_memory()[1])"
    words = [sys.executable, "-c", code, "restore", tmp_path / "large.rdb", at(target)]
    peak = int(subprocess.check_output(words, cwd=PACKAGE_ROOT).split()[-1])
    assert do(target, "STRLEN large") == size and peak < 1.5 * size


def test_eviction_fails_the_restore_and_a_second_run_completes_it(source, target, tmp_path):
    do(source, *(["SET", f"key:{n}", "x" * 1000] for n in range(5000)))
    succeeds("backup", source, tmp_path)
    do(target, "CONFIG SET maxmemory 3mb maxmemory-policy allkeys-lru")
    output = fails("restore", tmp_path, target)
    assert "evicted" in output and "not in the target: key:" in output
    do(target, "CONFIG SET maxmemory 0")
    succeeds("restore", tmp_path, target, "--if-empty")
    assert do(target, "DBSIZE") == 5000


def test_keys_of_the_target_are_not_evicted_for_a_restore(source, target):
    do(source, *(["SET", f"key:{n}", "x" * 1000] for n in range(5000)))
    do(
        target,
        *(f"SET mine:{n} 1" for n in range(100)),
        "CONFIG SET maxmemory 3mb maxmemory-policy allkeys-lru",
    )
    output = fails("restore", source, target, "--replace")
    assert "would evict" in output and "--allow-loss" in output
    assert len(do(target, "KEYS mine:*")) == 100
    assert "out of memory" in succeeds("restore", source, target, "--replace", "--allow-loss")


def test_a_connection_that_is_lost_with_batches_in_flight_loses_no_key(source, target, monkeypatch):
    source.call("EVAL", "for n = 1, 6000 do redis.call('SET', 'key:' .. n, n) end", 0)
    monkeypatch.setattr(writer_module, "PIPELINED_KEYS", 500)
    submit, in_flight = KeyWriter.submit, []

    def submit_then_disconnect(writer, entries):
        submit(writer, entries)
        in_flight.append(len(writer.in_flight))
        if len(in_flight) % 4 == 0:
            writer.router.link(writer.router.owners[0]).connection.socket.shutdown(socket.SHUT_RDWR)

    monkeypatch.setattr(KeyWriter, "submit", submit_then_disconnect)
    succeeds("restore", source, target)
    assert any(in_flight) and do(target, "DBSIZE") == 6000 and do(target, "GET key:6000") == b"6000"
    succeeds("compare", source, target)


def test_strings_go_by_restore_where_set_is_denied(source, target):
    do(source, *(f"SET key:{n} {n} EX 9000" for n in range(700)))
    do(target, "ACL SETUSER default -set")
    succeeds("restore", source, target)
    assert data(target) == data(source)
    assert int(target.info("commandstats")["cmdstat_set"].split("rejected_calls=")[1].split(",")[0]) <= 501


@pytest.mark.usefixtures("mainly_simulated")
def test_shards_are_written_side_by_side_and_an_interrupted_restore_resumes(monkeypatch, tmp_path):
    with ClusterOfProcesses([REDIS], 2, 0, AT_ONCE) as cluster:
        for node, tag in zip(cluster.nodes, ("{b}", "{a}"), strict=True):
            do(node, *(f"SET {tag}{n} {n}" for n in range(1200 if tag == "{b}" else 3000)))
        expected = data(*cluster.nodes)
        succeeds("backup", cluster.nodes[0], tmp_path)
        monkeypatch.setattr(reader_module, "BATCH_BYTES", 4000)
        add_all, tags = KeyWriter.add_all, []

        def add_all_until_interrupted(writer, entries):
            tags.append(entries[0].key[:3])
            if tags.count(b"{a}") == 8:
                raise KeyboardInterrupt
            add_all(writer, entries)

        for node in cluster.nodes:
            do(node, "FLUSHALL")
        with monkeypatch.context() as patch:
            patch.setattr(KeyWriter, "add_all", add_all_until_interrupted)
            fails("restore", tmp_path, cluster.nodes[0], status=130)
        assert sorted(tags[:4]) == [b"{a}", b"{a}", b"{b}", b"{b}"]
        assert "1 of 2 parts are already written" in succeeds("restore", tmp_path, cluster.nodes[0])
        assert data(*cluster.nodes) == expected


@pytest.mark.parametrize("origin", ["server", "files"])
def test_progress_covers_the_whole_job(origin, source, target, tmp_path):
    for name in "ab":
        do(source, "FLUSHALL", *(f"SET {name}{n} {'x' * 20}" for n in range(300)), "SAVE")
        (tmp_path / f"{name}.rdb.gz").write_bytes(gzip.compress((source.directory / "dump.rdb").read_bytes()))
    output = succeeds("restore", source if origin == "server" else tmp_path, target, "--progress")
    if origin == "server":
        assert "300 of 300 keys" in output
    else:
        assert (
            "and 1 more" in output and " left" in output and output.count("100%") == 2
        )  # checked, then written


def test_a_cluster_with_databases_gets_its_keys_while_a_slot_moves(source, monkeypatch):
    do(source, library(), "SELECT 2", *(f"SET {{b}}{n} {n}" for n in range(700)), "SET a 1")
    with ClusterOfProcesses(["valkey-server-9"], 2, 0, ["--cluster-databases", "4"]) as cluster:
        after_first_batch(monkeypatch, lambda: move_slot(cluster))
        succeeds("restore", source, cluster.nodes[0])
        assert data(*cluster.nodes) == data(source)
        do(cluster.nodes[0], "FUNCTION FLUSH")
        assert "missing or different: lib" in fails("compare", source, cluster.nodes[1], status=3)
        do(source, "SET first 1", "SELECT 9", "SET last 1")
        assert "cannot use database 9" in fails("restore", source, cluster.nodes[0], "--replace")
        assert len(data(*cluster.nodes)) == 701


@pytest.mark.usefixtures("mainly_simulated")
def test_the_database_in_an_address_is_obeyed(source, target):
    do(source, "SET k old", library(result=1))
    do(target, "SET k production", library(result=2))
    assert "lib" in succeeds("restore", source, f"redis://{at(target)}/5", "--replace")
    assert data(target) == {(0, b"k"): (b"production", False), (5, b"k"): (b"old", False)}
    assert do(target, "FCALL lib 0") == 2
    succeeds("compare", source, f"redis://{at(target)}/5")
    do(source, "SELECT 1", "MSET k one only 1")
    assert "databases 0, 1" in fails("restore", source, f"redis://{at(target)}/6")
    assert "more than once" in fails("restore", source, target, "--into-db", 7)
    succeeds("restore", f"redis://{at(source)}/1", f"redis://{at(target)}/6")
    assert do(target, "SELECT 6", "GET k") == b"one"
    assert succeeds("rdb", "-c", "justkeys", f"redis://{at(source)}/0") == "k\n"


@pytest.mark.usefixtures("mainly_simulated")
def test_guards_hold_for_selective_and_dry_runs(source, target, tmp_path):
    do(source, "MSET a 1 b 2")
    do(target, "SET a mine")
    assert "nothing to do" in succeeds("restore", source, target, "--if-empty", "--db", 0)
    assert "holds 1 key; --dry-run shows" in fails("restore", source, target, "--dry-run")
    assert "another value: a" in fails("restore", source, target, "--dry-run", "--db", 0)
    assert "2 keys would be written" in succeeds("restore", source, target, "--dry-run", "--replace")
    assert "nothing to do" in succeeds("restore", tmp_path / "none", target, "--if-backup-exists")
    succeeds("restore", source, tmp_path / "a.rdb")
    (tmp_path / "a.rdb").write_bytes((tmp_path / "a.rdb").read_bytes()[:-2] + b"xx")
    assert "damaged" in fails("restore", tmp_path / "a.rdb", target, "--replace")
    do(source, "CONFIG SET requirepass secret")
    assert "NOAUTH" in fails("restore", source, target, "--if-backup-exists")
    assert data(target) == {(0, b"a"): (b"mine", False)}


@pytest.mark.usefixtures("mainly_simulated")
def test_an_interrupted_selective_restore_resumes(source, target, monkeypatch):
    def interrupt():
        raise KeyboardInterrupt

    do(source, *(f"SET key:{n} {n}" for n in range(700)))
    after_first_batch(monkeypatch, interrupt)
    fails("restore", source, target, "--db", 0, status=130)
    assert do(target, ["EXISTS", MARKER]) == 1
    succeeds("restore", source, target, "--db", 0, "--if-empty")
    assert data(target) == data(source)


def test_libraries_are_carried_without_keys(source, target):
    do(source, library())
    for options in ([], ["--db", 0], ["--keys", "*"]):
        do(target, "FUNCTION FLUSH")
        succeeds("restore", source, target, *options)
        assert do(target, "FCALL lib 0") == 1
    assert "register_function" in succeeds("rdb", "-c", "protocol", source)


def test_a_search_index_is_carried_or_the_job_fails(target, tmp_path):
    indexed, made = MODULES / "stack74-hash-index.rdb", tmp_path / "made.rdb"
    convert = ["rdb", "convert", "--to", "redis-7.4", indexed, made]
    assert "search indexes): ft_index0" in fails(*convert) and not list(tmp_path.iterdir())
    assert "FT.CREATE" in succeeds("rdb", "-c", "protocol", indexed)
    assert "unknown command 'FT.CREATE'): index hidx" in fails("restore", indexed, target)
    assert "index hidx" in fails("compare", indexed, target, status=3)
    succeeds("restore", MODULES / "stack74-plain.rdb", target, "--replace")
    for words in ([*convert, "--keep-modules"], ["rdb", "merge", indexed, made], ["restore", indexed, made]):
        succeeds(*words)
        assert b"hidx" in made.read_bytes()
        succeeds("compare", indexed, made)
        made.unlink()


def test_module_values_and_arrays_reach_a_server_that_has_them(target, tmp_path):
    with ServerProcess("redis-server-8.8", AT_ONCE) as source, ServerProcess("redis-server-8.8") as same:
        do(
            source,
            "ARSET array 5 a b",
            "SET plain 1",
            *(f"VADD vectors VALUES 2 {n} 3 e{n}" for n in range(40)),
        )
        succeeds("backup", source, tmp_path)
        assert "restored 3 keys" in succeeds("backup", "verify", tmp_path)
        succeeds("restore", tmp_path, same)
        assert do(same, "VCARD vectors") == 40 and do(same, "ARGET array 6") == b"b"
        succeeds("compare", source, same)
        do(same, "VREM vectors e1", "VADD vectors VALUES 2 -9 3 e1")
        assert "vectors" in fails("compare", source, same, "--rechecks", 0, status=3)
    output = fails("restore", tmp_path, target)
    assert ": vectors" in output and ": array" in output and do(target, "KEYS *") == [b"plain"]


@pytest.mark.usefixtures("mainly_simulated")
def test_import_deletes_nothing_until_the_cluster_has_everything(source):
    do(
        source,
        library(),
        "HSET h a 1",
        f"HPEXPIREAT h {LATER_MS} FIELDS 1 a",
        "MSET a 1 b 2",
        "SELECT 1",
        "SET c 3",
    )
    wanted = data(source)
    with ClusterOfProcesses(["valkey-server-9"], 2, 0, ["--cluster-databases", "2"]) as cluster:
        words = ["cluster", "import", cluster.nodes[0], "--from", source]
        do(cluster.nodes[0], "SET b other")
        assert "overwrites it): b" in fails(*words)
        assert data(source) == wanted
        succeeds(*words, "--replace")
        assert data(*cluster.nodes) == wanted and not data(source)
        assert [do(node, "FCALL lib 0") for node in cluster.nodes] == [1, 1]


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_a_full_disk_is_blamed_on_the_file(tmp_path):
    (tmp_path / "full.rdb").symlink_to("/dev/full")
    for words in (["restore"], ["rdb", "-c", "json"]):
        output = fails(
            *words, MODULES / "stack74-plain.rdb", *["-f"] * (len(words) > 1), tmp_path / "full.rdb"
        )
        assert "full.rdb: No space left" in output


@pytest.mark.parametrize("options", [[], ["--db", 0], ["--into-db", 0]])
@pytest.mark.usefixtures("mainly_simulated")
def test_if_empty_does_not_mistake_a_partial_older_restore_for_data(
    source, target, monkeypatch, tmp_path, options
):
    def interrupt():
        raise KeyboardInterrupt

    do(source, *(f"SET key:{n} {n}" for n in range(700)))
    succeeds("backup", source, tmp_path)
    after_first_batch(monkeypatch, interrupt)
    words = ["restore", tmp_path, target, "--if-empty", *options]
    fails(*words, status=130)
    succeeds("backup", source, tmp_path)
    assert "resuming" in succeeds(*words)
    assert data(target) == data(source)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_database_in_the_address_never_merges_databases(source, target, tmp_path, monkeypatch):
    do(source, "SET order:1 a", "SELECT 3", "SET cart:1 b")
    succeeds("backup", source, tmp_path / "store")
    succeeds("restore", source, tmp_path / "a.rdb")
    for origin in ("-", tmp_path / "store", source):
        words = ["restore", origin, f"redis://{at(target)}/5"]
        monkeypatch.setattr(sys, "stdin", (tmp_path / "a.rdb").open())
        assert "databases 0, 3" in fails(*words) and not data(target)
        monkeypatch.setattr(sys, "stdin", (tmp_path / "a.rdb").open())
        succeeds(*words, "--keys", "cart:*")
        assert data(target) == {(5, b"cart:1"): (b"b", False)}
        do(target, "FLUSHALL")


def test_a_huge_value_is_not_in_memory_beside_the_existing_one(source, target, tmp_path):
    size = 20 << 20
    do(source, "CONFIG SET rdbcompression no", f"SETRANGE big {size} a")
    do(target, "CONFIG SET rdbcompression no")
    succeeds("restore", source, tmp_path / "a.rdb")
    for last, status in (("a", 0), ("b", 1)):
        do(target, f"SETRANGE big {size} {last}")
        tracemalloc.start()
        try:
            fails("restore", tmp_path / "a.rdb", target, "--keys", "big", status=status)
            assert tracemalloc.get_traced_memory()[1] < 2.33 * size
        finally:
            tracemalloc.stop()
        assert do(target, "GETRANGE big -1 -1") == last.encode()


def test_compare_distinguishes_stream_metadata_from_content(source, target):
    do(source, "XADD s 1 a b", "XGROUP CREATE s g 0")
    succeeds("restore", source, target)
    words = ["compare", source, target, "--rechecks", 0]
    do(source, "XAUTOCLAIM s g idle 0 0")
    assert "without pending entries: s" in fails(*words, status=3)
    do(source, "XREADGROUP GROUP g idle STREAMS s >")
    assert "different value: s" in fails(*words, status=3)


def test_the_base_of_an_aof_is_not_mistaken_for_the_whole_aof(target, tmp_path):
    base, write = (MODULES / "stack74-plain.rdb").read_bytes(), b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"
    (tmp_path / "dir").mkdir()
    files = {"dir/a.1.base.rdb": base, "dir/a.1.incr.aof": write, "a.bak": base + write, "two": base * 2}
    for name, content in {**files, "padded": base + bytes(9)}.items():
        (tmp_path / name).write_bytes(content)
    do(target, "SET mine 1")
    for name, reason in (("dir", "append-only"), ("a.bak", "append-only"), ("two", "another snapshot")):
        assert reason in fails("restore", tmp_path / name, target, "--replace")
        assert reason in fails("rdb", "convert", "--to", "valkey-8", tmp_path / name, tmp_path / "made.rdb")
        assert reason in succeeds("rdb", "-c", "json", tmp_path / name)
    assert do(target, "DBSIZE") == 1
    succeeds("compare", tmp_path / "padded", tmp_path / "dir/a.1.base.rdb")


def test_a_linked_or_renamed_backup_is_recognized(source, target, tmp_path):
    do(source, "SET a 1")
    (tmp_path / "key").write_text("ab" * 32)
    succeeds("backup", source, tmp_path / "store", "--key-file", tmp_path / "key")
    [backup] = (tmp_path / "store").glob("2*")
    words = [target, "--key-file", tmp_path / "key", "--if-backup-exists"]
    (tmp_path / "latest").symlink_to(backup)
    succeeds("restore", tmp_path / "latest", *words)
    assert data(target) == data(source)
    assert "renamed backup" in fails("restore", backup.rename(tmp_path / "monday"), *words)


@pytest.mark.parametrize("kind", [REDIS, "valkey-server-9"])
def test_fields_that_expired_since_the_backup_are_named_and_can_be_recovered(kind, target, tmp_path):
    with ServerProcess(kind, AT_ONCE) as source:
        do(source, "HSET h a 1", f"HPEXPIREAT h {LATER_MS} FIELDS 1 a")
        succeeds("backup", source, tmp_path)
    with gossamer.Server() as later:
        later.clock.shift(LATER_MS / 1000 - later.clock.time() + 1)
        assert "drop-all keeps them): h" in succeeds("restore", tmp_path, later)
    succeeds("restore", tmp_path, target, "--ttl", "drop-all")
    assert do(target, "HGET h a") == b"1" and do(target, "HTTL h FIELDS 1 a") == [-1]


@pytest.mark.usefixtures("mainly_simulated")
def test_a_selective_copy_by_scan_reads_only_the_selected_keys(source, target):
    do(source, "MSET app:1 a other:1 b", "ACL SETUSER app on >secret ~app:* +@all -psync")
    succeeds("restore", f"app:secret@{at(source)}", target, "--keys", "app:*")
    assert list(data(target)) == [(0, b"app:1")]


def test_a_full_target_is_not_mistaken_for_one_that_forbids_the_marker(source, target):
    do(source, "SET a 1")
    do(target, "CONFIG SET maxmemory 1")
    output = fails("restore", source, target)
    assert "OOM" in output and "cannot be resumed" not in output
