"""Every length and integer at which an encoding changes, on every path between Gossamer and each real release.

A server accepts some wrong encodings and crashes only when it reads them, so all values are read in both directions.
The full size adds the lengths around 2 MiB, and the releases that encode as their neighbours do.
"""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from gossamer.cli.main import main
from support.cases import Size
from support.servers import PACKAGE_ROOT, ServerProcess, free_port, wait_until
from support.systems.replicas import attach, catch_up

pytestmark = pytest.mark.peers
IS_FULL = Size.is_full

AMBIGUOUS = 16378
LENGTHS = [0, 1, 11, 12, 20, 21, 63, 64, 65, 125, 126, 250, 251, 253, 254, 255, 4095, 4096, 8192]
LENGTHS += [AMBIGUOUS - 1, AMBIGUOUS, AMBIGUOUS + 1, 16383, 16384]
LENGTHS += [65535, 65536, 2097145, 2097146, 2097147] * IS_FULL
INTEGERS = [0, 12, 13, *(s * 2**b + d for b in (7, 12, 15, 23, 31, 63) for s in (1, -1) for d in (-1, 0))]
ELEMENTS = [b"v" * length for length in LENGTHS] + [b"%d" % number for number in INTEGERS]

# Each release, with its name for `rdb convert` and the arguments with which Gossamer saves files for it.
PEERS = {
    "redis-server-6.2": ("redis-6.2", ["--rdb-version", "9"]),
    "redis-server-7.2": ("redis-7.2", []),
    "redis-server-8.8": ("redis-8.8", ["--compat", "redis:8.8"]),
    "valkey-server-9": ("valkey-9.1", ["--compat", "valkey:9.1"]),
}
if IS_FULL:
    PEERS["redis-server"] = ("redis-7.0", ["--compat", "redis:7.0"])
    PEERS["redis-server-7.4"] = ("redis-7.4", ["--compat", "redis:7.4"])
    PEERS["redis-server-8.6"] = ("redis-8.6", [])
    PEERS["valkey-server"] = ("valkey-8", ["--compat", "valkey:8.0"])


def start(kind, *arguments, directory=None):
    """A server that keeps long elements in listpacks."""
    names = ["hash-max-ziplist-value", "zset-max-ziplist-value"]
    names += ["set-max-listpack-value"] * (kind not in ("redis-server-6.2", "redis-server"))
    options = [word for name in names for word in (f"--{name}", "3000000")]
    options += ["--rdbcompression", "no"] * IS_FULL  # interpreted, LZF takes minutes for that much
    options += ["--repl-diskless-sync-delay", "0", *arguments]
    return ServerProcess(kind, options, directory=directory)


def fill(server, elements=ELEMENTS):
    commands = []
    for index, element in enumerate(elements):
        commands += [
            ["SET", f"string:{index}", element],
            ["CONFIG", "SET", "list-max-ziplist-size", "-2"],
            ["RPUSH", f"list:{index}", "a", element, "z"],
            ["CONFIG", "SET", "list-max-ziplist-size", "-5"],
            ["RPUSH", f"list:wide:{index}", "a", element, element, "z"],
            ["HSET", f"hash:{index}", "a", element, element, "b", "z", "c"],
            ["SADD", f"set:{index}", 1, element, 2],
            ["ZADD", f"zset:{index}", -0.5, "a", 2, element, "inf", "z"],
            ["XADD", f"stream:{index}", "1-1", "f", element, element, "after"],
            ["XADD", f"stream:{index}", "2-1", "g", element],
        ]
    with server.client() as client:
        assert not any(reply.is_error for reply in client.pipeline(commands))


READS = {
    b"string": [["GET"]],
    b"list": [["LRANGE", 0, -1], ["LINDEX", -2], ["LPOS", "a", "RANK", -1]],
    b"hash": [["HMGET", "a", "z"], ["HGETALL"]],
    b"set": [["SMEMBERS"]],
    b"zset": [["ZRANGE", 0, -1, "WITHSCORES"], ["ZREVRANGE", 0, -1]],
    b"stream": [["XRANGE", "-", "+"], ["XREVRANGE", "+", "-"]],
}


def content(server):
    with server.client() as client:
        keys = sorted(client.call("KEYS", "*").plain())
        reads = [[name, key, *rest] for key in keys for name, *rest in READS[key.split(b":")[0]]]
        replies = [reply.plain() for reply in client.pipeline(reads)]
    return {
        (read[0], read[1]): sorted(reply) if read[0] in ("HGETALL", "SMEMBERS") else reply
        for read, reply in zip(reads, replies, strict=True)
    }


def differing(server, expected):
    found = content(server)
    return [name for name in {*found, *expected} if found.get(name) != expected.get(name)]


def tool(*words):
    return main([str(word) for word in words])


def address(server):
    return f"127.0.0.1:{server.port}"


def saved(server):
    assert server.value("SAVE") == b"OK"
    return server.directory / "dump.rdb"


def empty(server):
    server.value("REPLICAOF", "NO", "ONE")
    server.value("FLUSHALL")
    return server


@pytest.fixture(scope="module")
def ours():
    with start("gossamer") as filled, start("gossamer") as other:
        fill(filled)
        yield filled, other, content(filled)


@pytest.fixture(scope="module", params=PEERS)
def theirs(request):
    with start(request.param) as filled, start(request.param) as other:
        fill(filled)
        yield filled, other


@pytest.fixture(params=["to Gossamer", "from Gossamer"])
def route(request, ours, theirs):
    """A filled source, an empty target, and what both must hold afterwards."""
    source, target = (theirs[0], ours[1]) if request.param == "to Gossamer" else (ours[0], theirs[1])
    yield source, empty(target), ours[2]
    empty(target)


def test_full_sync(route):
    source, target, expected = route
    attach(target, source)
    assert not differing(target, expected)


def test_restore_tool(route):
    source, target, expected = route
    assert tool("restore", saved(source), address(target)) == 0
    assert not differing(target, expected)
    assert tool("compare", address(source), address(target)) == 0


def test_migrate(route):
    source, target, expected = route
    if target.kind == "redis-server-6.2":
        source.value("CONFIG", "SET", "rdb-version", 9)
    keys = source.value("KEYS", "*")
    reply = source.value("MIGRATE", "127.0.0.1", target.port, "", 0, 60000, "COPY", "KEYS", *keys)
    source.value("CONFIG", "SET", "rdb-version", 10)
    assert reply == b"OK"
    assert not differing(target, expected)


def test_file_tools_read_a_real_snapshot(theirs, ours, tmp_path, capsys):
    path = saved(theirs[0])
    assert tool("check-rdb", path) == 0
    assert tool("rdb", "-c", "memory", "-f", tmp_path / "memory", path) == 0
    assert f",3,{AMBIGUOUS}," in (tmp_path / "memory").read_text()
    assert tool("rdb", "-c", "protocol", "-f", tmp_path / "commands", path) == 0
    with empty(ours[1]).client() as client:
        client.send_raw((tmp_path / "commands").read_bytes())
        client.send("ECHO", "end")
        while client.read().plain() != b"end":
            pass
    assert not differing(ours[1], ours[2])


def test_snapshot_and_dump_suit_the_emulated_release(theirs, ours, tmp_path):
    peer, other = theirs
    shutil.copy(saved(peer), tmp_path)
    with start("gossamer", *PEERS[peer.kind][1], directory=tmp_path) as server:
        assert not differing(server, ours[2])
        path = saved(server)
        assert "has a stream with a field or value of exactly 16378" in server.log_tail()
        if peer.kind == "redis-server-6.2":
            return  # it reads neither; its files come from `rdb convert`
        with server.client() as source, empty(other).client() as target:
            for key in source.call("KEYS", "*").plain():
                assert target.call("RESTORE", key, 0, source.call("DUMP", key).plain()).plain() == b"OK"
    assert path.exists() and not differing(other, ours[2])
    with start(peer.kind, directory=tmp_path) as loaded:
        assert not differing(loaded, ours[2])


@pytest.fixture(scope="module", params=["redis-server-7.2", "redis-server-8.8"])
def real_file(request):
    """The snapshot of a real server, in each of the two forms."""
    with start(request.param) as server:
        fill(server)
        yield saved(server)


@pytest.mark.sample(3)
def test_tools_between_real_servers(real_file, theirs, ours, tmp_path):
    peer, other = theirs
    assert tool("restore", real_file, address(empty(other))) == 0
    assert not differing(other, ours[2])
    assert tool("rdb", "convert", "--to", PEERS[peer.kind][0], real_file, tmp_path / "dump.rdb") == 0
    with start(peer.kind, directory=tmp_path) as loaded:
        assert not differing(loaded, ours[2])


@pytest.mark.parametrize("line", ["redis-8", "valkey-9"])
def test_convert_refuses_a_line_of_releases_with_both_forms(real_file, line, tmp_path, capsys):
    assert tool("rdb", "convert", "--to", line, real_file, tmp_path / "dump.rdb") == 1
    assert "name the exact release" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_restore_command_reaches_a_replica_in_a_form_that_it_reads(theirs, ours):
    primary, replica = empty(ours[1]), empty(theirs[1])
    attach(replica, primary)
    with start("redis-server-8.8") as short, primary.client() as client:
        fill(short, [b"v" * AMBIGUOUS])
        expected = content(short)
        for key in short.value("KEYS", "*"):
            assert client.call("RESTORE", key, 10**6, short.value("DUMP", key)).plain() == b"OK"
        catch_up(client)
    assert not differing(replica, expected)
    assert replica.value("TTL", "stream:0") > 0
    empty(replica)


@pytest.mark.parametrize(
    ("kind", "full_syncs"), [("redis-server-7.2", 1), ("redis-server-8.8", 2), ("valkey-server-9", 2)]
)
def test_a_restore_command_from_further_up_a_chain_does_not_crash_the_last_replica(kind, full_syncs):
    with start("redis-server-7.2") as primary, start("gossamer") as middle, start(kind) as last:
        attach(middle, primary)
        last.value("REPLICAOF", "127.0.0.1", middle.port)
        wait_until(lambda: b"master_link_status:up" in last.value("INFO", "replication"))
        primary.value("XADD", "stream:0", "1-1", "f", b"v" * AMBIGUOUS, "g", "after")
        primary.value("RESTORE", "stream:copy", 0, primary.value("DUMP", "stream:0"))
        wait_until(lambda: last.value("EXISTS", "stream:0", "stream:copy") == 2)
        assert not differing(last, content(primary))
        assert b"sync_full:%d" % full_syncs in middle.value("INFO", "stats")


def test_migrate_keeps_a_stream_if_the_release_of_the_target_is_hidden(ours):
    source = empty(ours[1])
    source.value("XADD", "s", "1-1", "f", b"v" * AMBIGUOUS)
    with start("redis-server-8.8", "--rename-command", "INFO", "") as target, source.client() as client:
        assert b"INFO does not show it" in client.call("MIGRATE", "127.0.0.1", target.port, "s", 0, 60000).raw
        assert (source.value("XLEN", "s"), target.value("DBSIZE")) == (1, 0)


def test_a_replica_that_cannot_be_probed_does_not_get_the_stream():
    with start("gossamer") as primary:
        primary.value("XADD", "s", "1-1", "f", b"v" * AMBIGUOUS)
        options = ["--replica-announce-port", str(free_port()), "--replicaof", "127.0.0.1", str(primary.port)]
        with start("redis-server-8.8", *options) as replica:
            wait_until(lambda: "encoding of streams with a field or value" in primary.log_tail())
            assert replica.value("DBSIZE") == 0


def test_live_copy_converts_a_restore_command():
    with start("redis-server-7.2") as source, start("redis-server-8.8") as target:
        fill(source, [b"v" * AMBIGUOUS])
        words = [sys.executable, "-m", "gossamer", "restore", address(source), address(target), "--follow"]
        with subprocess.Popen(words, env={**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)}) as copy:
            try:
                wait_until(lambda: target.value("EXISTS", "stream:0"))
                for key in source.value("KEYS", "*"):
                    source.value("RESTORE", key + b":again", 0, source.value("DUMP", key))
                wait_until(lambda: len(target.value("KEYS", "*:again")) == 7)
                copy.send_signal(signal.SIGUSR1)
                assert copy.wait(60) == 0
            finally:
                copy.kill()
        assert not differing(target, content(source))


@pytest.mark.parametrize(
    ("kinds", "options"),
    [
        (("redis-server-7.2", "redis-server-8.8"), []),
        (("gossamer", "redis-server-8.8"), []),
        (("gossamer", "valkey-server-9"), ["--atomic"]),
    ],
)
def test_reshard(kinds, options, tmp_path):
    cluster = ("--cluster-enabled", "yes")
    with start(kinds[0], *cluster) as source, start(kinds[1], *cluster) as target:
        for epoch, node in enumerate((source, target), 1):  # equal epochs might be resolved during the move
            assert node.value("CLUSTER", "SET-CONFIG-EPOCH", epoch) == b"OK"
        source.value("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        source.value("CLUSTER", "MEET", "127.0.0.1", target.port)
        for node in (source, target):
            wait_until(lambda node=node: b"cluster_state:ok" in node.value("CLUSTER", "INFO"))
        wait_until(lambda: b"handshake" not in source.value("CLUSTER", "NODES"))
        element, slot = b"v" * AMBIGUOUS, "{06S}"  # slot 0
        source.value("RPUSH", f"list:{slot}", "a", element, "z")
        source.value("XADD", f"stream:{slot}", "1-1", "f", element, "g", "after")
        source.value("XGROUP", "CREATE", f"stream:{slot}", "group", 0)
        source.value("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", f"stream:{slot}", ">")
        source.value("SET", "string:{Qi}", "in slot 1")
        expected = content(source)
        ids = [node.value("CLUSTER", "MYID").decode() for node in (source, target)]
        move = ["--from", ids[0], "--to", ids[1], "--slots", 2, "--yes", "--journal", tmp_path, *options]
        assert tool("cluster", "reshard", address(source), *move) == 0
        assert not differing(target, expected)
        assert target.value("XPENDING", f"stream:{slot}", "group")[0] == 1
