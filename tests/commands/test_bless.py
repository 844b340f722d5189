"""BLESS: a protected key is never evicted, and its mark goes wherever the key goes."""

import pytest
import redis

import gossamer
from gossamer import fakeredis
from gossamer.base.compat import REDIS_810, REDIS_812
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.dataset import KeyTally
from gossamer.ops.data.key_reader import UNKNOWN_PROTECTION, KeyReader
from gossamer.ops.data.router import Router
from support.in_process.engines import new_client
from support.servers import start_gossamer, wait_until
from support.tools.data_path import AT_ONCE, at, do, fails, succeeds, tool
from support.tools.live_copies import copying

REWRITING = ("scheduled", "in_progress")


def run(client, line):
    return client.answer(*line.split())


def protect(client, *keys):
    for key in keys:
        assert client.execute_command("BLESS", "SET", key, "NO-EVICT") == 1


def protected(client):
    cursor, keys = client.execute_command("BLESS", "SCAN", 0, "NO-EVICT")
    assert int(cursor) == 0
    return sorted(keys)


@pytest.mark.parametrize(
    ("lines", "marked"),
    [
        ("SET k other", "k"),
        ("SADD s 1; SUNIONSTORE k s", "k"),
        ("BLESS CLEAR k no-evict", ""),
        ("DEL k; SET k v", ""),
        ("PEXPIREAT k 1; SET k v", ""),
        ("FLUSHDB; SET k v", ""),
        ("RENAME k r; SET k v", "r"),
        ("SET r v; RENAME r k", ""),
        ("COPY k c", "c k"),
        ("MOVE k 1; SET k v", ""),
        ("MOVE k 1; SELECT 1", "k"),
        ("SWAPDB 0 1; SET k v", ""),
        ("SWAPDB 0 1; SELECT 1", "k"),
    ],
)
def test_the_mark_stays_with_the_key_and_ends_with_it(lines, marked):
    client = new_client(REDIS_812)
    for line in f"SET k v; BLESS SET k NO-EVICT; {lines}".split(";"):
        assert not client.call(*line.split()).is_error
    assert sorted(run(client, "BLESS SCAN 0 NO-EVICT")[1]) == marked.encode().split()
    assert client.client.db.protected.count() == len(marked.split())


def test_an_older_mode_needs_permission_to_make_data_that_its_release_cannot_load():
    client = new_client(REDIS_810)
    run(client, "SET k v")
    assert b"needs 'compat redis:8.12'" in run(client, "BLESS SET k NO-EVICT")
    client.engine.limits.allow_newer_data = 1
    assert [run(client, "BLESS SET k NO-EVICT") for _ in range(2)] == [1, 0]
    assert run(client, "BLESS GET none") == b"-ERR no such key\r\n"
    assert (
        run(client, "BLESS SET k OTHER")
        == run(client, "BLESS SCAN 0 NO-EVICT MATCH k")
        == b"-ERR syntax error\r\n"
    )


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random", "volatile-random", "volatile-ttl"])
def test_only_unprotected_keys_are_evicted_and_memory_stays_bounded(policy):
    with gossamer.Server(compat="redis:8.12", maxmemory_policy=policy) as server:
        client = server.client()
        kept = [b"kept%02d" % number for number in range(20)]
        for key in kept:
            client.set(key, bytes(20_000), ex=1000)
        protect(client, *kept)
        client.config_set("maxmemory", client.info("memory")["used_memory"] + 100_000)
        for number in range(30):
            client.set(number, bytes(20_000), ex=2000)
        assert client.info("stats")["evicted_keys"] > 20
        assert (client.exists(*kept), client.info("stats")["blessed_keys"]) == (20, 20)

        client.delete(*range(30))
        used = client.info("memory")["used_memory"]
        client.config_set("maxmemory", used * 9 // 10)
        assert client.set("tolerated", 1)
        client.config_set("maxmemory", used * 7 // 10)
        with pytest.raises(redis.OutOfMemoryError):
            client.set("refused", 1)
        assert client.exists(*kept) == 20
        assert client.execute_command("BLESS", "CLEAR", kept[0], "NO-EVICT") == 1


@pytest.mark.processes
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_the_mark_is_saved_replicated_migrated_and_copied(preamble, tmp_path):
    options = [*AT_ONCE, "--aof-use-rdb-preamble", preamble, "--enable-debug-command", "yes"]
    with start_gossamer("redis:8.12", *options) as source, start_gossamer("redis:8.12") as target:
        ours, theirs = (redis.Redis(port=each.port, protocol=2) for each in (source, target))
        do(source, "SET text v", "RPUSH list a", "SET plain v", "XADD stream 1 a b")
        marked = [b"list", b"stream", b"text"]
        protect(ours, *marked)
        ours.execute_command("DEBUG", "RELOAD")
        assert protected(ours) == marked
        ours.config_set("appendonly", "yes")
        wait_until(lambda: not any(ours.info("persistence")[f"aof_rewrite_{each}"] for each in REWRITING))
        ours.execute_command("DEBUG", "LOADAOF")
        assert protected(ours) == marked

        ours.migrate("127.0.0.1", target.port, ["text", "plain"], 0, 60_000, copy=True)
        assert protected(theirs) == [b"text"]
        for method in ([], ["--scan"]):
            theirs.flushall()
            store = tmp_path / f"store{len(method)}"
            succeeds("backup", source, store, *method)
            succeeds("restore", store, target)
            assert protected(theirs) == marked, method
        do(source, "ACL SETUSER default -bless")
        assert "BLESS SCAN is denied" in fails("backup", source, tmp_path / "denied", "--scan")
        do(source, "ACL SETUSER default +bless")

        with start_gossamer("valkey:8.0", "--replicaof", "127.0.0.1", str(source.port)) as replica:
            copy = redis.Redis(port=replica.port, protocol=2)
            wait_until(lambda: copy.info("replication")["master_link_status"] == "up")
            do(source, "BLESS SET plain NO-EVICT", "BLESS CLEAR text NO-EVICT", "LMOVEM list new LEFT LEFT")
            wait_until(lambda: copy.exists("new"))
            assert protected(copy) == [b"plain", b"stream"]


@pytest.mark.parametrize(
    ("version", "reported"), [((8, 10), "8.10.0"), ("8.12", "8.12.0"), ("8.9", "8.10.0")]
)
def test_fakeredis_takes_the_new_versions(version, reported):
    assert fakeredis.FakeRedis(version=version).info("server")["redis_version"] == reported


@pytest.mark.processes
def test_the_tools_read_and_compare_the_mark_in_an_older_mode_and_as_their_own_users(tmp_path):
    options = [*AT_ONCE, "--allow-newer-data", "yes"]
    with start_gossamer("redis:7.2", *options) as source, start_gossamer("redis:8.12") as target:
        do(source, "SET kept v", "SET plain v", "BLESS SET kept NO-EVICT")
        for server in (source, target):
            do(
                server,
                succeeds("acl", "restore", "--bless", "--name", "tool").strip(),
                "ACL SETUSER tool >pw",
            )
        succeeds("restore", *(f"redis://tool:pw@{at(each)}" for each in (source, target)), "--scan")
        assert do(target, "BLESS SCAN 0 NO-EVICT")[1] == [b"kept"]
        succeeds("compare", source, target)
        succeeds("restore", source, tmp_path / "before.rdb")

        do(target, "BLESS CLEAR kept NO-EVICT", "BLESS SET plain NO-EVICT")
        listed = fails("compare", source, target, "--list", "--rechecks", 1, status=3)
        assert 'protection 0 "kept"' in listed and 'protection 0 "plain"' in listed
        succeeds("restore", target, tmp_path / "after.rdb")
        changes = tool("rdb", "diff", tmp_path / "before.rdb", tmp_path / "after.rdb", "--csv")[1]
        assert "changed,0,string,kept" in changes

        for rule, is_protected, notes in (("+bless", True, {}), ("-bless", False, {UNKNOWN_PROTECTION: 1})):
            do(source, f"ACL SETUSER default {rule}")
            tally = KeyTally()
            with Router(Address("127.0.0.1", source.port), Access()) as router:
                entry = KeyReader(router, tally).read_one((0, b"kept"))
            assert (entry.is_protected, dict(tally.notes.counts)) == (is_protected, notes)


@pytest.mark.processes
def test_a_live_copy_clears_the_mark_of_a_key_that_it_copies_again():
    with start_gossamer("redis:8.12", *AT_ONCE) as source, start_gossamer("redis:8.12") as target:
        do(source, "MSET a 1 b 2 c 3", "BLESS SET b NO-EVICT", "BLESS SET c NO-EVICT")
        with copying(source.port, target.port) as running:
            do(source, "COPY a b REPLACE", "COPY c d")
            running.switch_over()
        assert do(target, "MGET b d") == [b"1", b"3"]
        assert sorted(do(target, "BLESS SCAN 0 NO-EVICT")[1]) == [b"c", b"d"]
