"""The tools send no password to an address that a restricted user has announced."""

import os
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

from gossamer.ops.data.dataset import Scope
from gossamer.replication.forwarding import Forwarder
from support.network.password_trap import (
    APPLICATION,
    RELEASED_BACKUP,
    REPLICATION,
    SENTINEL,
    client_as,
    password_trap,
)
from support.servers import PACKAGE_ROOT, ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run_tool
from support.tools.tool_runs import succeed

HELLO = "__sentinel__:hello"
OPTIONS = ["--repl-diskless-sync-delay", "0", "--user", "admin", "on", ">secret", "~*", "&*", "+@all"]


@pytest.fixture
def redis():
    with ServerProcess("redis-server", OPTIONS) as server:
        yield server


def url(server, login="admin:secret"):
    return f"redis://{login}@127.0.0.1:{server.port}"


def printed_rules(subcommand):
    return succeed(f"acl {subcommand}").split(" ", 5)[5]


@contextmanager
def hello_messages(server, rules, port):
    """A user poses as a Sentinel that listens on a port."""
    done = threading.Event()

    def publish():
        while not done.wait(0.05):
            client.call("PUBLISH", HELLO, f"127.0.0.1,{port},{'6' * 40},9,main,127.0.0.1,{port},9")

    with client_as(server, rules) as client, server.client() as listener:
        client.call("CLIENT", "SETNAME", "sentinel-66666666-cmd")
        listener.call("SUBSCRIBE", HELLO)
        (thread := threading.Thread(target=publish)).start()
        try:
            yield
        finally:
            done.set()
            thread.join()


@pytest.mark.processes
@pytest.mark.parametrize("line", ["keys delete {} k* --yes", "failover {} --yes"])
@pytest.mark.parametrize("rules", [APPLICATION, SENTINEL])
def test_a_hello_message_earns_a_password_only_if_no_application_can_publish_one(redis, line, rules):
    redis.call("SET", "k", 1)
    with password_trap() as trap, hello_messages(redis, rules, trap.port):
        result = run_tool(line.format(url(redis)).split())
    assert trap.received and (b"secret" in trap.received) == (rules == SENTINEL), result
    assert redis.value("EXISTS", "k") == line.startswith("failover")


@pytest.mark.processes
def test_a_replica_outside_allowed_peers_is_not_contacted(redis, monkeypatch):
    monkeypatch.setenv("GOSSAMER_ALLOWED_PEERS", "127.0.0.1:1")
    with password_trap() as trap, client_as(redis, RELEASED_BACKUP) as client:
        client.call("REPLCONF", "listening-port", trap.port)
        client.send("PSYNC", "?", -1)
        redis.wait_for_info(connected_slaves=1)
        _, output, errors = run_tool(["config", "get", url(redis), "maxmemory"])
    assert not trap.received and "not in allowed-peers" in output + errors


@pytest.mark.processes
def test_cli_reaches_the_addresses_that_its_user_names(redis):
    command = [
        sys.executable,
        "-m",
        "gossamer",
        "cli",
        "--allowed-peers",
        "127.0.0.1:1",
        "-p",
        str(redis.port),
    ]
    lines = f"incr n\nconnect localhost {redis.port}\nincr n\n"
    environment = os.environ | {"PYTHONPATH": str(PACKAGE_ROOT)}
    subprocess.run(command, input=lines, text=True, env=environment, timeout=60, check=True)
    assert redis.value("GET", "n") == b"2"


@pytest.mark.processes
@pytest.mark.parametrize("kind", ["gossamer", "redis-server", "valkey-server"])
def test_printed_users_are_harmless_and_old_and_new_ones_read_a_snapshot(kind):
    with ServerProcess(kind, OPTIONS) as server:
        server.call("SET", "greeting", "bonjour")
        for subcommand in (
            "backup",
            "backup follow",
            "restore --follow",
            "compare",
            "cluster backup",
            "cli --rdb",
        ):
            with client_as(server, printed_rules(subcommand)) as client:
                requests = [
                    "REPLCONF listening-port 7",
                    "REPLCONF capa eof listening-port 7",
                    f"PUBLISH {HELLO} x",
                ]
                if kind == "gossamer" or "follow" not in subcommand:
                    requests.append(f"PSYNC {'0' * 40} 1 FAILOVER")
                for request in requests:
                    assert client.call(*request.split()).raw.startswith(b"-NOPERM"), (subcommand, request)
        for rules in (RELEASED_BACKUP, printed_rules("backup")):
            with client_as(server, rules):
                assert "greeting" in succeed(f"rdb report {url(server, 'limited:weak')}")


@pytest.mark.processes
@pytest.mark.parametrize(("kind", "named"), [("gossamer", ["wide"]), ("redis-server", ["old", "wide"])])
def test_doctor_names_only_the_users_who_are_too_powerful(kind, named, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.01)
    users = {"old": RELEASED_BACKUP, "new": printed_rules("backup"), "app": APPLICATION, "link": REPLICATION,
             "sentinel": SENTINEL, "disabled": f"{RELEASED_BACKUP} off",
             "wide": f"~* +@all -@admin {REPLICATION}"}  # fmt: skip
    with ServerProcess(kind, [*OPTIONS, "--masteruser", "link"]) as server:
        for name, rules in users.items():
            assert server.value("ACL", "SETUSER", name, "on", ">weak", *rules.split()) == b"OK"
        output = run_tool(["doctor", url(server)])[1]
    assert [name for name in users if f"The user {name} " in output] == named


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
@pytest.mark.parametrize(
    "line", ["stat redis://admin:secret@{}", "stat {} --user admin -a secret", "stat --user admin {}/secret"]
)
def test_a_password_leaves_the_process_title(redis, line):
    command = [sys.executable, "-m", "gossamer", *line.format(f"127.0.0.1:{redis.port}").split()]
    environment = os.environ | {"PYTHONPATH": str(PACKAGE_ROOT)}
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment) as process:
        try:
            wait_until(lambda: b"user=admin" in redis.value("CLIENT", "LIST"), 60, "a login")
            title = Path(f"/proc/{process.pid}/cmdline").read_bytes()
        finally:
            process.kill()
    assert b"stat" in title and b"secret" not in title


def test_a_live_copy_does_not_forward_hello_messages():
    forwarder = Forwarder(Scope().selection, -1, {}, None, None, None)
    forwarder.add_message([b"PUBLISH", HELLO.encode(), b"text"])
    assert not forwarder.pop_batches()
    forwarder.add_message([b"PUBLISH", b"news", b"text"])
    assert forwarder.pop_batches()


@pytest.mark.processes
def test_migrate_carries_no_password_to_an_address_outside_allowed_peers():
    """The target is named as localhost, but the source knows it by the address from the cluster bus."""
    with ClusterOfProcesses(["gossamer"], 2, 0, OPTIONS) as cluster:
        source, target = cluster.nodes
        source.call("SET", "", "in slot 0")
        words = [
            "cluster",
            "reshard",
            f"redis://admin:secret@localhost:{target.port}",
            "--yes",
            "--slots",
            "1",
        ]
        words += ["--from", cluster.node_id(0), "--to", cluster.node_id(1), "--no-atomic", "--allowed-peers"]
        status, output, errors = run_tool([*words, f"127.0.0.1:{source.port}"])
        assert status and "not in allowed-peers" in output + errors
        assert (
            "cmdstat_migrate" not in source.info("commandstats") and source.value("GET", "") == b"in slot 0"
        )
        assert run_tool([*words, "127.0.0.1"])[0] == 0 and target.value("GET", "") == b"in slot 0"
