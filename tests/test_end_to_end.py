"""Every subsystem and tool works once on real processes. These tests are in `make test`, so they need only Gossamer."""

import csv
import json
import re
import shlex
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
import redis
import trustme

import gossamer
from gossamer.cli.tools import TOOLS
from support.servers import ServerProcess, free_port, server_environment, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import Servers
from support.systems.sentinels import SentinelGroup
from support.tools.data_path import at, do
from support.tools.tool_runs import Server
from support.web.browse import Browse

pytestmark = pytest.mark.smoke

AT_ONCE = ["--repl-diskless-sync-delay", "0"]


def tool(line, status=0):
    """The output of `gossamer LINE`."""
    done = subprocess.run(
        [sys.executable, "-m", "gossamer", *shlex.split(line)], env=server_environment(), timeout=200,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip
    assert done.returncode == status, done.stdout
    return done.stdout


@pytest.fixture
def server():
    with Server("gossamer", AT_ONCE) as started:
        do(started, "SET greeting hello", "RPUSH queue a b")
        yield started


def test_every_tool_is_run_here():
    used = re.findall(r'tool\(f?"([a-z-]+)', Path(__file__).read_text("utf-8"))
    assert set(TOOLS) == {*used, "browse"}


def test_a_snapshot_survives_a_crash_and_the_tools_read_it(server):
    do(server, "BGSAVE")
    server.wait_for_info(rdb_changes_since_last_save=0)
    server.crash()
    dump = server.directory / "dump.rdb"
    tool(f"check-rdb {dump}")
    assert json.loads(tool(f"rdb -c json {dump}")) == [{"greeting": "hello", "queue": ["a", "b"]}]
    server.start()
    assert server.value("LRANGE", "queue", 0, -1) == [b"a", b"b"]


def test_an_aof_survives_a_rewrite_a_crash_and_a_repair():
    with ServerProcess("gossamer", ["--appendonly", "yes", "--appendfsync", "always"]) as server:
        do(server, "INCR n", "BGREWRITEAOF", "INCR n")
        server.wait_for_info(aof_rewrites=1, aof_rewrite_in_progress=0)
        server.crash()
        files = server.directory / "appendonlydir"
        with max(files.glob("*.incr.aof")).open("ab") as last:
            last.write(b"*2\r\n$4\r\nINCR")
        tool(f"check-aof {files}/appendonly.aof.manifest", status=1)
        tool(f"check-aof --fix --yes {files}/appendonly.aof.manifest")
        server.start()
        assert server.value("GET", "n") == b"2"


def test_scripts_and_modules_run(server):
    assert (
        server.value("EVAL", "return cjson.encode(redis.call('LRANGE', 'queue', 0, -1))", 0) == b'["a","b"]'
    )
    do(server, "FT.CREATE i ON JSON SCHEMA $.title AS title TEXT", """JSON.SET book $ {"title":"running"}""")
    assert server.value("FT.SEARCH", "i", "runs", "NOCONTENT") == [1, b"book"]
    do(server, "BF.ADD seen x", "TS.ADD heat 1 20")
    assert (server.value("BF.EXISTS", "seen", "x"), server.value("TS.GET", "heat")) == (1, [1, b"20"])


def test_a_user_logs_in_over_tls_and_is_held_to_its_rules(tmp_path):
    authority, port = trustme.CA(), free_port()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(tmp_path / "server.pem")
    files = f"--tls-cert-file {tmp_path}/server.pem --tls-key-file {tmp_path}/server.pem"
    with ServerProcess("gossamer", f"--tls-port {port} --tls-auth-clients no {files}".split()) as server:
        do(server, "ACL SETUSER shop on >secret ~shop:* +@all")
        options = {"ssl": True, "ssl_ca_certs": tmp_path / "ca.pem", "ssl_cert_reqs": ssl.CERT_REQUIRED}
        with redis.Redis("127.0.0.1", port, username="shop", password="secret", **options) as client:
            assert client.incr("shop:orders") == 1
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.get("other")


def test_a_replica_follows_and_is_promoted(server):
    with ServerProcess("gossamer", ["--replicaof", "127.0.0.1", str(server.port)]) as replica:
        replica.wait_for_info(master_link_status="up")
        do(server, "RPUSH queue c")
        tool(f"failover {at(server)} --yes --wait 120")
        assert replica.value("RPUSH", "queue", "d") == 4


def test_a_quorum_confirms_writes():
    with Servers() as servers:
        primary, first, second = servers.group()
        assert "3 of 3" in tool(f"quorum status {at(primary)}")
        first.crash()
        assert primary.value("INCR", "n") == 1
        wait_until(lambda: second.value("GET", "n") == b"1", what="the write")


def test_a_group_keeps_a_write_when_its_primary_stops():
    with GroupOfProcesses(arguments=["--quorum-timeout", "60"]) as group:
        primary, follower = group.primary(), group.followers()[0]
        assert group.value(follower, "INCR", "n") == 1
        assert primary.terminate() == 0
        assert group.value(follower, "INCR", "n") == 2


def test_a_sentinel_fails_over_on_request():
    with SentinelGroup(["gossamer"], ["gossamer"] * 2, quorum=1) as watched:
        old, new = watched.servers
        do(old, "SET greeting hello")
        watched.wait_ready()
        watched.tolerate_pauses()
        tool(f"failover {at(watched.sentinels[0])} --yes --wait 120")
        assert watched.wait_switch(old.port) == new.port
        assert new.value("GETSET", "greeting", "again") == b"hello"


def test_a_cluster_is_created_and_resharded():
    with ClusterOfProcesses(["gossamer"], join=False) as cluster:
        first = cluster.nodes[0]
        tool(f"cluster create {' '.join(map(at, cluster.nodes))} --yes")
        with redis.RedisCluster("127.0.0.1", first.port) as client:
            for number in range(100):
                client.set(f"key:{number}", number)
            before = first.value("DBSIZE")
            tool(f"cluster reshard {at(first)} --from all --to {cluster.node_id(0)} --slots 1000 --yes")
            assert first.value("DBSIZE") > before
            assert [int(client.get(f"key:{number}")) for number in range(100)] == list(range(100))


def test_a_backup_brings_back_flushed_data(server, tmp_path):
    tool(f"backup {at(server)} {tmp_path}")
    do(server, "FLUSHALL")
    tool(f"restore {tmp_path} {at(server)}")
    assert server.value("GET", "greeting") == b"hello"
    tool(f"compare {tmp_path} {at(server)}")


def test_a_standby_follows_and_is_promoted(server):
    with ServerProcess("gossamer") as other:
        command = [sys.executable, "-m", "gossamer", "standby", "run", at(server), at(other)]
        with subprocess.Popen(command, env=server_environment(), stdout=subprocess.PIPE, text=True) as copy:
            try:
                assert any("follows" in line for line in copy.stdout)
                assert other.call("SET", "greeting", "other").is_error
            finally:
                copy.terminate()
        assert "every write up to" in tool(f"standby promote {at(other)}")
        assert other.value("RPUSH", "queue", "c") == 3


def test_the_administration_tools_act_on_a_server(server):
    assert tool(f"cli -p {server.port} get greeting") == "hello\n"
    assert "Memory has no limit" in tool(f"doctor {at(server)}", status=3)
    tool(f"config set {at(server)} maxmemory 100mb --yes")
    assert server.value("CONFIG", "GET", "maxmemory")[1] == b"104857600"
    tool(f"keys delete {at(server)} greet* --yes")
    assert server.value("KEYS", "*") == [b"queue"]
    assert "+psync" in tool("acl backup")


def test_the_monitor_and_the_browser_show_a_server(server, tmp_path):
    tool(f"stat {at(server)} 0.1 1 --csv={tmp_path}/readings.csv")
    (reading,) = csv.DictReader((tmp_path / "readings.csv").read_text().splitlines())
    assert reading["keys"] == "2"
    with Browse(at(server), environment={}) as browse:
        assert browse.names() == ["greeting", "queue"]


def test_completion_and_man_pages_come_with_the_package(tmp_path):
    assert "__complete" in tool("completion bash")
    tool(f"man {tmp_path}")
    assert "targets.toml" in (tmp_path / "man1/gossamer-targets.1").read_text()


def test_a_link_runs_under_the_name_of_redis_cli(server, tmp_path):
    tool(f"link {tmp_path}")
    command = [tmp_path / "redis-cli", "-p", str(server.port), "get", "greeting"]
    assert subprocess.check_output(command, env=server_environment()) == b"hello\n"


def test_an_embedded_store_keeps_its_data(tmp_path):
    for expected in (1, 2):
        with gossamer.open(tmp_path / "store") as client:
            assert client.incr("n") == expected
