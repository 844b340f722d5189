"""The log says who flushed, who changed a setting, a user or a role, and whose login failed."""

from __future__ import annotations

import contextlib
import hashlib
import re
import shlex

import pytest
import redis

import gossamer
from gossamer.engine.observation.audit import LINES_PER_WINDOW
from gossamer.engine.observation.audited_commands import AUDITED
from support.servers import ServerProcess

SHOWN = {"loglevel": "verbose"}  # in the test kit
HASH = hashlib.sha256(b"hunter2").hexdigest()
OPS = {"ops": "on >pw ~* &* +@all"}
# A request, and the end of its line; None: it has no line.
CASES = [
    ("SET key value", None),
    ("flushall async", "db=0: FLUSHALL async"),
    ("FLUSHALL NOW", None),
    ("SELECT 3", None),
    ("FLUSHDB", "db=3: FLUSHDB"),
    ("SELECT 0", None),
    ("SWAPDB 0 1", ": SWAPDB 0 1"),
    ("SWAPDB 0 99", None),
    ("SCRIPT FLUSH", ": SCRIPT FLUSH"),
    ("FUNCTION FLUSH", ": FUNCTION FLUSH"),
    ("EVAL \"redis.call('select', 2); redis.call('flushdb')\" 0", "db=2 via=script: FLUSHDB"),
    ("MULTI", None),
    ("FLUSHDB", None),
    ("EXEC", "db=0 via=multi: FLUSHDB"),
    ("CONFIG GET maxmemory", None),
    ("CONFIG SET hz 20 masterauth hunter2", ": CONFIG SET hz 20 masterauth (redacted)"),
    ("CONFIG SET masterauht hunter2", None),
    ("CONFIG SET hz many", None),
    ("CONFIG RESETSTAT", ": CONFIG RESETSTAT"),
    ("FT.CONFIG GET TIMEOUT", None),
    ("FT.CONFIG SET TIMEOUT 100", ": FT.CONFIG SET TIMEOUT 100"),
    (f"ACL SETUSER app >hunter2 <hunter2 #{HASH} !{HASH} on", ">(redacted) <(redacted) #(redacted) !(redacted) on"),
    ("ACL SETUSER app hunter2", None),
    ("ACL SETUSER >hunter2", ": ACL SETUSER >(redacted)"),
    ("AUTH app hunter2", ": failed login as app"),
    ("AUTH hunter2 app", ": failed login as an unknown user"),
    ("HELLO 2 SETNAME auth AUTH ops hunter2", ": failed login as ops"),
    ("AUTH ops pw", None),
    ("ACL DELUSER hunter2", None),
    ("ACL DELUSER app hunter2", ": ACL DELUSER app"),
    ("ACL DELUSER >hunter2 default", None),
    ("ACL LOG", None),
    ("ACL LOG RESET", ": ACL LOG RESET"),
    ("ACL LOAD", None),
    ("CLIENT PAUSE 0 WRITE", ": CLIENT PAUSE 0 WRITE"),
    ("CLIENT UNPAUSE", ": CLIENT UNPAUSE"),
    ("FAILOVER", None),
    ("REPLICAOF NO ONE", ": REPLICAOF NO ONE"),
    ("CLUSTER RESET", None),
    ("SHUTDOWN ABORT", None),
    ("CONFIG SET proc-title-template 'a\n\u2028b'", r'proc-title-template "a\n\xe2\x80\xa8b"'),
    ("CONFIG SET proc-title-template " + "x" * 2000, "xxx..."),
    ("ACL SETUSER long" + " +get" * 500, " more arguments)"),
]  # fmt: skip


def audit(lines):
    return [line.partition(" Audit: ")[2] for line in lines if " Audit: " in line]


def send(server, client, request):
    """The audit lines that a request adds."""
    before = len(audit(server.log))
    client.connection.send_command(*[word.encode() for word in shlex.split(request)])
    with contextlib.suppress(redis.RedisError):
        client.connection.read_response(disconnect_on_error=False)
    return audit(server.log)[before:]


def check(server, client, cases):
    for request, end in cases:
        lines = send(server, client, request)
        assert len(lines) == (end is not None) and all(line.endswith(end) for line in lines), (request, lines)
    assert not [line for line in server.log if "hunter2" in line or HASH in line]


def connect(server, **options):
    return server.client(single_connection_client=True, **options)


def test_each_change_has_one_line_with_its_client_and_without_secrets():
    with gossamer.Server(users={**OPS, "reader": "on nopass +get"}, **SHOWN) as server:
        before = len(audit(server.log))
        client = connect(server, username="ops", password="pw", client_name="deploy")
        known = client.client_info()
        check(server, client, CASES)
        who = f"user=ops addr={known['addr']} id={known['id']} name=deploy db="
        assert [line for line in audit(server.log)[before:] if not line.startswith(who)] == []
        send(server, client, "CONFIG SET hide-user-data-from-log yes")
        check(server, client, [("ACL SETUSER app ~customer:*", f"id={known['id']} db=0: ACL SETUSER app")])
        check(server, connect(server, username="reader", password="x"), [("FLUSHALL", None)])


def test_a_flood_hides_no_other_kind_and_is_counted_without_a_further_event():
    with gossamer.Server(**SHOWN) as server:
        server.clock.stop()
        client = connect(server)
        for _ in range(LINES_PER_WINDOW + 7):
            send(server, client, "FLUSHDB")
            send(server, client, "AUTH nobody secret")
        assert len(audit(server.log)) == 2 * LINES_PER_WINDOW
        check(server, client, [("FLUSHALL", ": FLUSHALL")])
        server.clock.shift(61)
        flushes, logins = audit(server.log)[2 * LINES_PER_WINDOW + 1 :]
        assert re.fullmatch("left out 7 more of FLUSHDB; the last: user=default addr=.*: FLUSHDB", flushes)
        assert logins.startswith("left out 7 more of failed login; ")
        check(server, client, [("FLUSHDB", ": FLUSHDB")])


def test_the_test_kit_logs_nothing_by_default():
    with gossamer.Server() as server:
        check(server, connect(server), [("FLUSHALL", None), ("AUTH nobody secret", None)])


def test_a_group_names_the_original_client_and_its_followers_name_the_stream():
    with gossamer.Group(3, real_time=False, seed=1, **SHOWN) as group:
        primary, follower = group.primary, group.replicas[0]
        client = connect(follower)
        known = client.client_info()
        who = f"user=default addr={known['addr']} id={known['id']} db=0"
        own = send(follower, client, "CONFIG SET loglevel verbose maxmemory-policy allkeys-lru")
        assert own == [f"{who}: CONFIG SET loglevel verbose"]
        client.execute_command("ACL", "SETUSER", "app", ">hunter2")
        client.flushall()
        assert audit(primary.log)[-3:] == [
            f"{who} via=group: CONFIG SET maxmemory-policy allkeys-lru",
            f"{who} via=group: ACL SETUSER app >(redacted)",
            f"{who} via=group: FLUSHALL",
        ]
        group.wait_until_ok()
        assert audit(follower.log)[-2:] == [
            own[0],
            f"from the primary's stream addr=127.0.0.1:{primary.port} db=0: FLUSHALL",
        ]


def test_changes_of_a_cluster():
    with gossamer.Cluster(1, 1, real_time=False, **SHOWN) as cluster:
        primary, replica = cluster.primaries[0], cluster.replicas[0]
        cases = [("CLUSTER NODES", None), ("CLUSTER ADDSLOTS 1", None), ("CLUSTER BUMPEPOCH", "BUMPEPOCH")]
        check(primary, connect(primary), cases)
        check(replica, connect(replica), [("CLUSTER FAILOVER TAKEOVER", ": CLUSTER FAILOVER TAKEOVER")])


def test_changes_of_a_sentinel_and_that_every_declared_command_exists():
    with gossamer.SentinelGroup(1, 0, real_time=False, service="main") as group:
        sentinel = group.sentinels[0]
        sentinel.running().log.configure(b"verbose", b"")
        cases = [
            ("SENTINEL MASTERS", None),
            ("SENTINEL CONFIG GET *", None),
            ("SENTINEL REMOVE other", None),
            (
                "SENTINEL SET main quorum 1 AUTH-PASS hunter2",
                ": SENTINEL SET main quorum 1 AUTH-PASS (redacted)",
            ),
            ("SENTINEL SET main quorum 1 auth-psas hunter2", "SET failed, but may have been applied in part"),
            ("SENTINEL CONFIG SET sentinel-pass hunter2", ": SENTINEL CONFIG SET sentinel-pass (redacted)"),
            ("SENTINEL REMOVE main", ": SENTINEL REMOVE main"),
        ]
        check(sentinel, connect(sentinel), cases)
        commands = [
            each for node in group.nodes for each in node.running().server.engine.commands.by_name.values()
        ]
        names = {each.full_name for command in commands for each in [command, *command.subcommands.values()]}
        assert set(AUDITED) <= names


@pytest.mark.processes
def test_a_real_server_logs_a_unix_client_and_its_shutdown_but_not_its_aof(tmp_path_factory):
    directory = tmp_path_factory.mktemp("audit")
    path = str(directory / "socket")
    arguments = ["--appendonly", "yes", "--unixsocket", path, "--rename-command", "FLUSHDB", "hunter2"]
    with ServerProcess("gossamer", arguments, directory=directory) as server:
        with redis.Redis(unix_socket_path=path) as client:
            for _ in range(LINES_PER_WINDOW + 1):
                client.execute_command("hunter2")
        with server.client() as client, contextlib.suppress(Exception):
            client.call("SHUTDOWN")
        server.process.wait(60)
        lines = audit(server.log.read_text().splitlines())
        assert re.fullmatch(rf"user=default addr=unix:{re.escape(path)} id=\d+ db=0: FLUSHDB", lines[0])
        assert lines[-2].endswith(": SHUTDOWN") and lines[-1].startswith("left out 1 more of FLUSHDB")
        server.start()
        assert audit(server.log.read_text().splitlines()) == lines


def test_no_text_of_a_client_passes_for_an_audit_line():
    with gossamer.Server(enable_debug_command="yes", **SHOWN) as server:
        client = connect(server)
        marks = [
            "Audit:",
            "x\n1:M 01 Jan 2027 00:00:00.000 * Audit:",
            "Audix\bt:",
            "Au\x1b[mdit:",
            "Au\0dit:",
        ]
        for mark in marks:
            text = f"{mark} user=alice: FLUSHALL"
            client.eval("redis.log(redis.LOG_NOTICE, ARGV[1])", 0, text)
            client.execute_command("DEBUG", "LOG", text)
        code = "redis.log(2, 'Audit:', 'user=alice') redis.register_function('f', function() end)"
        client.function_load("#!lua name=library\n" + code)
        lines = [line for line in server.log if "alice" in line]
        assert len(lines) == 2 * len(marks) + 1
        assert [line for line in lines if "Audit:" in line or not line.isprintable()] == []


@pytest.mark.processes
def test_a_change_that_silences_or_moves_the_audit_is_logged_even_beyond_the_limit(tmp_path):
    (tmp_path / "other").mkdir()
    arguments = ["--logfile", "log", "--enable-protected-configs", "yes"]
    changes = {
        "loglevel warning maxmemory 1gb": "turned off by loglevel warning",
        "loglevel nothing": "turned off by loglevel nothing",
        "dir other": "continued in ",
    }
    with ServerProcess("gossamer", arguments, directory=tmp_path) as server:
        for change, effect in changes.items():
            for _ in range(LINES_PER_WINDOW + 1):
                server.call("CONFIG", "SET", "loglevel", "notice")
            server.call("CONFIG", "SET", *change.split())
            server.call("FLUSHALL")
            left_out, cause, last = audit((tmp_path / "log").read_text().splitlines())[-3:]
            assert left_out.startswith("left out 1 more of CONFIG SET")
            assert cause.startswith("user=default") and cause.endswith(f": CONFIG SET {change}")
            assert last.startswith(effect)
        assert (tmp_path / "other" / "log").read_text().endswith(": FLUSHALL\n")
