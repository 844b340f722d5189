"""The sources of `gossamer browse`: files, backups, directories, moving clusters; and recovery from a backup."""

import itertools
import os
import re
import subprocess
import sys
import time
from contextlib import closing

import pytest

import gossamer
from gossamer.base.crc16 import key_slot
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.scans.walk import KeyWalk
from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import BrowseError
from gossamer.ops.common.targets import parse_target
from support.servers import PACKAGE_ROOT, ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.manager import run_tool
from support.tools.tool_runs import succeed
from support.web.browse import WAIT_S, ApiError, Browse, cell

pytestmark = pytest.mark.peers
SETTINGS = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"]


def files_in(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def write_and_archive(server, *words):
    with server.client() as client:  # WAIT covers only the writes of its own connection
        client.call(*words)
        wait_until(lambda: client.call("WAIT", 1, 100).plain() == 1, WAIT_S, "the archive")


def last_checkpoint_ms(store):
    names = [name for _, _, files in os.walk(store) for name in files]
    found = [re.fullmatch(r"checkpoint-(\d+)-\d+", name) for name in names]
    return max((int(each[1]) for each in found if each), default=0)


def test_a_file_keeps_the_keys_and_ttls_of_its_time_and_leaves_nothing_behind(tmp_path):
    (temporary := tmp_path / "tmp").mkdir()
    expiry = (1_700_000_001_500).to_bytes(8, "little")
    records = [
        b"REDIS0012\xfa\x05ctime\x0a1700000000",
        b"\xfe\x00\xfc" + expiry + b"\x00\x05brief\x011",
        b"\x18\x04hash" + expiry + b"\x02\x01\x01a\x011\x00\x01b\x012",  # only the first field expires
        b"\xfe\x05\x00\x03far\x011\xff" + bytes(8),
    ]
    (tmp_path / "dump.rdb").write_bytes(b"".join(records))
    before = files_in(tmp_path)
    with Browse(tmp_path / "dump.rdb", environment={"TMPDIR": str(temporary)}) as api:
        assert api.names() == ["brief", "far", "hash"] and api("value", key="far", db=5)["type"] == "string"
        fields = {row["name"]["text"]: row["ttl_ms"] for row in api("value", key="hash")["rows"]}
        assert (api("value", key="brief")["ttl_ms"], fields) == (1500, {"a": 1500, "b": None})
        with pytest.raises(ApiError, match="never changed"):
            api("change/delete", key="far", db=5)
        api.process.kill()
        wait_until(lambda: not list(temporary.iterdir()), WAIT_S, "the temporary server to clean up")
    assert files_in(tmp_path) == before


def test_a_damaged_or_absent_source_and_wrong_options_end_the_program(tmp_path):
    (tmp_path / "torn.rdb").write_bytes(b"REDIS0011\xfe\x00\x00\x01k\x05v")
    for line, status, text in (
        ("torn.rdb", 1, "cannot be opened"),
        ("absent.rdb", 1, "no such file"),
        ("torn.rdb --allow-actions", 2, "never changed"),
        ("torn.rdb --to latest", 1, "not a backup store"),
        ("torn.rdb --no-password --bind 0.0.0.0", 1, "loopback"),
    ):
        words = f"browse {tmp_path}/{line} --port 0".split()
        found, _, errors = run_tool(words)
        assert found == status and text in errors, errors


def test_a_backup_opens_at_a_point_in_time(tmp_path):
    with ServerProcess("redis-server", SETTINGS) as server:
        server.value("SET", "k", "first")
        command = [
            sys.executable,
            "-m",
            "gossamer",
            "backup",
            "follow",
            f"127.0.0.1:{server.port}",
            str(tmp_path),
        ]
        with subprocess.Popen(command, env={"PYTHONPATH": str(PACKAGE_ROOT)}) as archiver:
            try:
                wait_until(lambda: list(tmp_path.rglob("manifest.json")), WAIT_S, "the snapshot")
                write_and_archive(server, "SET", "k", "second")
                moment = int(time.time()) + 1
                # Otherwise a DEL that arrives late would put the moment into a period that cannot be restored.
                wait_until(lambda: last_checkpoint_ms(tmp_path) > moment * 1000, WAIT_S, "a checkpoint")
                write_and_archive(server, "DEL", "k")
            finally:
                archiver.terminate()
    before = files_in(tmp_path)
    with Browse(tmp_path, "--to", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment))) as api:
        assert api("value", key="k")["cell"]["text"] == "second"
    assert files_in(tmp_path) == before


def test_an_embedded_directory_opens_in_use_closed_and_for_changes(tmp_path):
    store = tmp_path / "store"
    with gossamer.open(store) as client, Browse(store) as api:
        client.set("k", "v")
        assert api("overview")["main"]["kind"] == "live" and api.names() == ["k"]
    wait_until(lambda: not (store / "gossamer-embedded" / "socket").exists(), WAIT_S, "its server to stop")
    before = files_in(store / "appendonlydir")
    with Browse(store) as api:
        assert api("overview")["main"]["kind"] == "directory" and api.names() == ["k"]
    assert files_in(store / "appendonlydir") == before
    with Browse(store, "--allow-actions") as api:
        api("change/add", key="new", type="string", value=cell("1"), creates=True)
    with gossamer.open(store) as client:
        assert client.get("new") == b"1"


@pytest.mark.parametrize("event", ["reshard", "failover", "restart"])
def test_a_walk_finds_every_key_although_they_move(event):
    """The event happens between two steps, when the first shard is half scanned and the second is finished."""
    arguments = [*SETTINGS, "--cluster-node-timeout", "60000"]
    with ClusterOfProcesses(["redis-server"], 2, int(event == "failover"), arguments) as cluster:
        first, second = cluster.nodes[:2]
        keys = {b"{b}%d" % number for number in range(3000)}
        first.value("MSET", *(each for key in keys for each in (key, 1)))
        with closing(DataSource("", "live", 10**9)) as source:
            source.attach(parse_target(f"127.0.0.1:{second.port}"))
            job = Job()
            job.pauses_unwatched = False
            with SourceRouter(source) as router:
                walk = KeyWalk(router, job, b"*", -1)
                batches = walk.batches()
                found = {*next(batches)[2], *next(batches)[2]}
                assert 0 < walk.status()["examined"] < walk.status()["total"] == 3000
                if event == "reshard":
                    slot, ids = key_slot(b"b"), [cluster.node_id(0), cluster.node_id(1)]
                    second.value("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[0])
                    first.value("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[1])
                    assert (
                        first.value("MIGRATE", "127.0.0.1", second.port, "", 0, 60_000, "KEYS", *keys)
                        == b"OK"
                    )
                    for node in (second, first):
                        node.value("CLUSTER", "SETSLOT", slot, "NODE", ids[1])
                elif event == "failover":
                    wait_until(lambda: cluster.nodes[2].value("DBSIZE") == 3000, WAIT_S, "the replica")
                    first.crash()
                    cluster.nodes[2].value("CLUSTER", "FAILOVER", "TAKEOVER")
                else:
                    first.value("SAVE")
                    first.crash()
                    first.start()
                assert found.union(*(batch for _, _, batch in batches)) == keys


def test_recovery_compares_by_content_without_dumping_large_keys_and_restores_only_what_is_chosen(tmp_path):
    with ServerProcess("redis-server-8.8", SETTINGS) as server, server.client() as client:

        def run(text):
            for line in text.split(";"):
                assert not client.call(*line.split()).is_error, line

        numbers = " ".join(map(str, range(10_100)))
        for state in ("same", "changed"):
            run(
                f"SETRANGE {state}:string 3000000 a; RPUSH {state}:list {numbers}; ZADD {state}:zset 0.1 a 2 b"
            )
            client.call("HSET", f"{state}:hash", *(each for n in range(20) for each in (n, "x" * 300_000)))
        run(
            "SET gone 1 EX 5000; SET back 1; SET ttl 1; SET type 1; SADD same:set 1 2; XADD changed:stream 1-1 a b"
        )
        succeed(f"backup 127.0.0.1:{server.port} {tmp_path}")
        run("SETRANGE changed:string 2999999 b; LSET changed:list 9000 x")
        run("ZADD changed:zset 3 b; XADD changed:stream 2-1 c d")
        run("DEL gone back type; EXPIRE ttl 5000; SADD type 1; SET new 1")
        run("SADD same:set x; SREM same:set x; CONFIG RESETSTAT")
        client.call("HSET", "changed:hash", 19, "x" * 299_999 + "y")
        with Browse(f"127.0.0.1:{server.port}", "--backup", tmp_path, "--allow-actions") as api:
            result = api.until_done("recovery")
            changed = {f"changed:{kind}": "changed" for kind in ("string", "list", "zset", "hash", "stream")}
            others = {"gone": "missing", "back": "missing", "ttl": "ttl", "type": "changed", "new": "added"}
            assert {row["key"]: row["verdict"] for row in result["rows"]} == changed | others
            # Five small keys are compared, and four small ones that a restore may change get a version.
            assert server.info("commandstats")["cmdstat_dump"].startswith("calls=9,")
            for kind, name in (
                ("list", "9000"),
                ("zset", "b"),
                ("hash", "19"),
                ("stream", "2-1"),
                ("string", "from byte 2999935"),
            ):
                assert [
                    each[0]["text"] for each in api("recovery/key", key=f"changed:{kind}")["differences"]
                ] == [name]

            assert api.until_done("recovery", search="new")["rows"][0]["verdict"] == "added"
            run("SET back recreated")
            job = api.change("restore", id=result["scan"]["id"], verdicts=["missing"])
            assert job["restored"] == 1 and "back" in job["problems"][0]
            assert (
                server.value("MGET", "gone", "back") == [b"1", b"recreated"]
                and 4000 < server.value("TTL", "gone") <= 5000
            )
            assert server.value("LINDEX", "changed:list", 9000) == b"x"
            assert (
                api.change("restore", id=result["scan"]["id"], verdicts=["changed", "ttl"])["restored"] == 7
            )
            assert [row["key"] for row in api.until_done("recovery")["rows"]] == ["back", "new"]


def test_recovery_finds_a_lost_field_ttl_and_does_not_link_a_truncated_name(tmp_path):
    with ServerProcess("redis-server-8.8", ["--dir", str(tmp_path)]) as server:
        server.value("HSET", "large", *range(20_200))
        server.value("HSET", "small", 0, 1)
        server.value("SET", "n" * 20_000, 1)
        for key in ("large", "small"):
            server.value("HEXPIRE", key, 5000, "FIELDS", 1, 0)
        server.value("SAVE")
        for key in ("large", "small"):
            server.value("HPERSIST", key, "FIELDS", 1, 0)
        server.value("DEL", "n" * 20_000)
        with Browse(f"127.0.0.1:{server.port}", "--backup", tmp_path / "dump.rdb") as api:
            rows = api.until_done("recovery")["rows"]
            assert [(row["verdict"], row["too_long"]) for row in rows] == [
                ("changed", False),
                ("missing", True),
                ("changed", False),
            ]
            ((field, saved, present),) = api("recovery/key", key="small")["differences"]
            assert (field["text"], saved["text"][:10], present["text"]) == ("0", "expires at", "no TTL")


def test_recovery_compare_and_rdb_diff_find_the_same_keys(tmp_path):
    before, after = tmp_path / "before.rdb", tmp_path / "dump.rdb"
    with ServerProcess("redis-server-8.8", ["--dir", str(tmp_path)]) as server:
        later_ms = int(time.time() * 1000) + 5_000_000
        changes = {
            "same:untouched": ("EXISTS",),
            "same:ttl-within-tolerance": ("PEXPIREAT", later_ms + 200),
            "same:field-ttl-within-tolerance": ("HPEXPIREAT", later_ms + 200, "FIELDS", 1, 0),
            "same:field-expired": ("EXISTS",),
            "differs:value": ("HSET", 2, "other"),
            "differs:field-removed": ("HDEL", 2),
            "differs:field-ttl": ("HPEXPIREAT", later_ms + 60_000, "FIELDS", 1, 0),
            "differs:ttl-shorter": ("PEXPIREAT", later_ms - 60_000),
            "differs:ttl-longer": ("PEXPIREAT", later_ms + 3_600_000),
            "differs:ttl-removed": ("PERSIST",),
            "differs:deleted": ("DEL",),
        }
        sizes = {"small": 1, "large": 360_000}  # recovery reads a large value without DUMP
        for name, size in itertools.product(changes, sizes):
            server.value(
                "HSET", f"{name}:{size}", *(each for n in range(3) for each in (n, "x" * sizes[size]))
            )
            server.value("PEXPIREAT", f"{name}:{size}", later_ms)
            server.value("HPEXPIREAT", f"{name}:{size}", later_ms, "FIELDS", 1, 0)
        expiring = [f"same:field-expired:{size}" for size in sizes]
        for key in expiring:
            server.value("HPEXPIRE", key, 2000, "FIELDS", 1, 1)
        server.value("SAVE")
        after.rename(before)
        wait_until(lambda: not any(server.value("HEXISTS", key, 1) for key in expiring), WAIT_S, "the expiry")
        for (name, (command, *arguments)), size in itertools.product(changes.items(), sizes):
            server.value(command, f"{name}:{size}", *arguments)
        server.value("SAVE")
        expected = {f"{name}:{size}" for name in changes for size in sizes if name.startswith("differs")}
        with Browse(f"127.0.0.1:{server.port}", "--backup", before) as api:
            assert {row["key"] for row in api.until_done("recovery")["rows"]} == expected
        _, listed, _ = run_tool(
            ["compare", str(before), f"127.0.0.1:{server.port}", "--list", "--rechecks", "0"]
        )
        assert set(re.findall(r"(?:same|differs):[\w:-]+", listed)) == expected
        # `rdb diff` reports every change between two files: it has no tolerance for times, and no clock.
        changed = set(re.findall(r"(?:same|differs):[\w:-]+", succeed(f"rdb diff {before} {after} --csv")))
        assert expected <= changed and not any("untouched" in key for key in changed)


def test_a_change_does_not_go_to_a_primary_that_sentinel_has_replaced():
    with SentinelGroup(
        ["valkey-server"], ["valkey-server"] * 2, 1, 60_000, server_arguments=SETTINGS
    ) as group:
        group.wait_ready(WAIT_S)
        group.tolerate_pauses()
        (sentinel,), (_, new) = group.sentinels, group.servers
        address = f"sentinel://127.0.0.1:{sentinel.port}/{NAME}"
        with Browse(address, "--allow-actions") as editor, Browse(address, "--allow-actions") as console:
            source = DataSource(address, "live", 1000)
            source.attach(parse_target(address))
            with pytest.raises(BrowseError, match="may have been lost"), source.changing():
                wait_until(
                    lambda: sentinel.value("SENTINEL", "FAILOVER", NAME) == b"OK", WAIT_S, "a failover"
                )
                wait_until(
                    lambda: sentinel.state("SENTINEL", "MASTER", NAME)["port"] == str(new.port),
                    WAIT_S,
                    "the switch",
                )
            editor("change/add", key="a", type="string", value=cell("1"), creates=True)
            console.command("SET b 2")
            with pytest.raises(ApiError, match=rf"2 keys in database 0 of {NAME} \(Sentinel 127"):
                console.command("FLUSHDB")
            assert new.value("MGET", "a", "b") == [b"1", b"2"]
