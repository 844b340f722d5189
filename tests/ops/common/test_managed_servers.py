"""The tools behind proxies that deny commands in their own words, and report less about themselves."""

import re
from contextlib import ExitStack

import pytest

from gossamer.cli.main import main
from support.network.service_proxies import ManagedServer
from support.servers import ServerProcess
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run_tool
from support.tools.tool_runs import succeed

pytestmark = pytest.mark.peers
REPLICATION = (b"PSYNC", b"SYNC", b"REPLCONF")
DENIALS = [b"-ERR Command disallowed\r\n", b"-ERR Command is not available\r\n", b"-FORBIDDEN by plan\r\n"]


def denying(server, commands, reply, **more):
    return ManagedServer(server.port, lambda words: reply if words[0].upper() in commands else None, **more)


def digest(server):
    with server.client() as client:
        return client.call("DEBUG", "DIGEST").raw


@pytest.fixture
def target():
    with ServerProcess("redis-server", ["--enable-debug-command", "yes"]) as server:
        yield server


@pytest.fixture(scope="module")
def source():
    with (
        ServerProcess("redis-server", ["--enable-debug-command", "yes"]) as server,
        server.client() as client,
    ):
        for command in (
            "SET text 1",
            "RPUSH list a b",
            "HSET hash f v",
            "ZADD zset 1 a",
            "XADD stream 1-1 f v",
        ):
            client.call(*command.split())
        yield server


@pytest.mark.parametrize("reply", [*DENIALS, b""])
def test_every_reader_falls_back_to_scan(source, target, reply, tmp_path):
    with denying(source, REPLICATION, reply) as managed:
        assert "SCAN" in succeed(f"backup {managed} {tmp_path}/store")
        succeed(f"restore {managed} 127.0.0.1:{target.port}")
        assert digest(target) == digest(source)
        succeed(f"compare {tmp_path}/store 127.0.0.1:{target.port}")
        assert main(["rdb", str(managed), "-c", "json", "-f", f"{tmp_path}/keys.json"]) == 0
        assert "stream" in (tmp_path / "keys.json").read_text()


@pytest.mark.parametrize(
    "reply", [b"-LOADING Redis is loading\r\n", b"-ERR BGSAVE failed, replication can't continue\r\n"]
)
def test_a_temporary_error_does_not_lower_the_quality_of_a_backup(source, reply, tmp_path):
    with denying(source, REPLICATION, reply) as managed:
        status, output, errors = run_tool(["backup", str(managed), str(tmp_path)])
    assert status == 1 and "SCAN" not in output + errors


def test_following_suggests_an_alternative(source, tmp_path):
    with denying(source, REPLICATION, DENIALS[0]) as managed:
        status, _, errors = run_tool(["backup", "follow", str(managed), str(tmp_path)])
    assert status == 1 and "needs replication" in errors


def test_restore_scans_on_request(source, target, tmp_path):
    succeed(f"restore 127.0.0.1:{source.port} 127.0.0.1:{target.port} --scan")
    assert digest(target) == digest(source)
    assert b"sync_full:0" in source.client().call("INFO", "stats").raw
    assert run_tool(["restore", str(tmp_path), f"127.0.0.1:{target.port}", "--scan"])[0] == 2


@pytest.mark.parametrize(
    "reply", [*DENIALS, b"-NOPERM this user has no permissions to run the 'restore' command\r\n"]
)
def test_a_target_that_denies_restore_gets_plain_commands(source, target, reply):
    with denying(target, (b"RESTORE",), reply) as managed:
        succeed(f"restore 127.0.0.1:{source.port} {managed} --scan")
    assert digest(target) == digest(source)


def test_a_service_older_than_functions_has_none_to_lose(source, tmp_path):
    def as_redis_6(text):
        return re.sub(
            rb"number_of_libraries:.*\n", b"", re.sub(rb"redis_version:\S+", b"redis_version:6.0.14", text)
        )

    with denying(source, (*REPLICATION, b"FUNCTION", b"FT._LIST"), DENIALS[0], rewrite=as_redis_6) as managed:
        assert "5 keys" in succeed(f"backup {managed} {tmp_path}")


def test_a_cluster_that_calls_itself_standalone_is_read_completely(tmp_path):
    ports = {}

    def disguise(text):
        text = re.sub(rb"executable:.*\n", b"", text.replace(b"redis_mode:cluster", b"redis_mode:standalone"))
        return re.sub(rb":(\d+)@", lambda found: b":%d@" % ports[int(found[1])], text)

    with ClusterOfProcesses(["redis-server"], 2, 0) as cluster, ExitStack() as proxies:
        for node in cluster.nodes:
            ports[node.port] = proxies.enter_context(
                denying(node, REPLICATION, DENIALS[0], rewrite=disguise)
            ).port
            for number in range(20):
                node.client().call("SET", f"key{number}", "each node takes its own")
        assert "20 keys, all 16384 slots" in succeed(f"backup 127.0.0.1:{min(ports.values())} {tmp_path}")
