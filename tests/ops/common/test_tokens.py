"""Passwords that expire are fetched again, and a refused login is reported as such."""

import base64
import json
import signal
import subprocess
import sys
import time

import pytest

from gossamer.ops.common.client import Connection, Refused, encode
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.router import Router
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.readings import Readings
from support.network.service_proxies import ManagedServer
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run_tool
from support.tools.tool_runs import succeed

pytestmark = pytest.mark.processes


class Tokens:
    """A server whose password changes, and the target @service with a command that prints it."""

    def __init__(self, server, directory):
        self.server, self.directory = server, directory
        self.admin = server.client()
        self.file = directory / "token"
        self.rotate("first")
        self.name(server.port)

    def name(self, port, more=""):
        command = f"echo >> {self.directory}/runs; cat {self.file}"
        entry = f'[service]\nseeds = ["127.0.0.1:{port}"]\npassword-command = "{command}"\n{more}'
        (self.directory / "targets.toml").write_text(entry)

    def rotate(self, token, published=None, disconnects=True):
        self.file.write_text(published or token)
        self.admin.call("CONFIG", "SET", "requirepass", token)
        self.admin.call("AUTH", token)
        for kind in ("normal", "replica") if disconnects else ():
            self.admin.call("CLIENT", "KILL", "TYPE", kind)

    def runs(self):
        return len((self.directory / "runs").read_text())


@pytest.fixture
def tokens(tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSAMER_TARGETS", str(tmp_path / "targets.toml"))
    with ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0"]) as server:
        yield Tokens(server, tmp_path)


def connect(target):
    return Connection(target.seeds[0], target.access)


def test_the_command_runs_again_only_after_a_refusal(tokens):
    target = parse_target("@service")
    for runs, token in enumerate(("second", "third"), 2):
        tokens.rotate(token)
        for _ in range(3):
            with connect(target) as connection:
                assert connection.call("DBSIZE") == 0
        assert tokens.runs() == runs


def test_a_failing_command_is_named_with_the_refused_login(tokens):
    target = parse_target("@service")
    tokens.rotate("second")
    tokens.file.unlink()
    with pytest.raises(Refused, match="WRONGPASS.*login refused.*the password command failed"):
        connect(target)


def test_the_monitor_names_a_refused_login_and_recovers(tokens):
    monitor, readings = Monitor([parse_target("@service")], timeout_s=60), Readings()

    def alerts():
        return {alert.kind for alert in readings.add_sample(monitor.poll()).alerts}

    try:
        wait_until(lambda: alerts() == set())
        tokens.rotate("second", published="stale")
        wait_until(lambda: alerts() == {"login"}, pause_s=0.1)
        tokens.file.write_text("second")
        wait_until(lambda: alerts() == set(), pause_s=0.1)
    finally:
        monitor.close()


def test_an_open_connection_logs_in_before_its_token_expires(tokens, monkeypatch):
    def token(lifetime_s):
        claims = base64.urlsafe_b64encode(json.dumps({"exp": int(time.time()) + lifetime_s}).encode())
        return f"eyJhbGciOiJub25lIn0.{claims.decode().rstrip('=')}.c2ln"

    logins = []
    tokens.rotate(first := token(3600))
    with ManagedServer(
        tokens.server.port, lambda words: logins.append(words[1]) if words[0] == b"AUTH" else None
    ) as proxy:
        tokens.name(proxy.port)
        with connect(parse_target("@service")) as connection:
            tokens.rotate(second := token(7200), disconnects=False)
            connection.call("PING")
            assert logins == [first.encode()]
            now_s = time.time()
            monkeypatch.setattr(time, "time", lambda: now_s + 3420)
            connection.call("PING")
            assert logins == [first.encode(), second.encode()]


def test_a_pipeline_continues_where_the_login_expired(tokens):
    state = {"count": 0, "is_expired": False}

    def answer(words):
        state["count"] += words[0] == b"INCR"
        state["is_expired"] = words[0] != b"AUTH" and (state["is_expired"] or state["count"] == 3)
        return b"-NOAUTH Authentication required.\r\n" if state["is_expired"] else None

    with ManagedServer(tokens.server.port, answer) as proxy:
        tokens.name(proxy.port)
        with connect(parse_target("@service")) as connection:
            tokens.rotate("second", disconnects=False)
            assert connection.call_each([["INCR", "n"]] * 5) == [1, 2, 3, 4, 5]


def test_batches_that_are_not_repeated_get_a_new_login_after_one_has_expired(tokens):
    state = {"is_expired": False}

    def answer(words):
        state["is_expired"] &= words[0] != b"AUTH"
        return b"-NOAUTH Authentication required.\r\n" if state["is_expired"] else None

    with ManagedServer(tokens.server.port, answer) as proxy:
        tokens.name(proxy.port)
        target = parse_target("@service")
        with Router(target.seeds[0], target.access, Connection) as router:
            replies = []
            for number in range(3):
                state["is_expired"] |= number == 1
                replies += router.send(target.seeds[0], 0, encode(["INCR", "n"]), 1).wait()
        assert replies[0] == 1 and replies[1].code() == b"NOAUTH" and replies[2] == 2


def test_the_password_of_sentinels_is_renewed_too(tokens, tmp_path):
    (tmp_path / "sentinel.conf").write_text("requirepass one\n")
    (tmp_path / "own").write_text("one")

    class Sentinel(ServerProcess):
        def command_line(self):
            return [
                sys.executable,
                "-m",
                "gossamer",
                "sentinel",
                f"{tmp_path}/sentinel.conf",
                "--port",
                str(self.port),
            ]

    with Sentinel("gossamer") as sentinel:
        tokens.name(sentinel.port, f'sentinel-password-file = "{tmp_path}/own"')
        target = parse_target("@service")
        with connect(target) as connection:
            connection.call("ACL", "SETUSER", "default", "resetpass", ">two")
        assert tokens.runs() == 1
        (tmp_path / "own").write_text("two")
        with connect(target) as connection:
            assert connection.call("SENTINEL", "MASTERS") == []


def test_an_archive_continues_with_a_rotated_password_file(tokens, tmp_path):
    log, store = tmp_path / "log", tmp_path / "store"
    words = ["backup", "follow", f"127.0.0.1:{tokens.server.port}", store, "--password-file", tokens.file]
    with log.open("w") as output:
        process = subprocess.Popen([sys.executable, "-m", "gossamer", *words], stdout=output, stderr=output)
    with process:
        try:
            wait_until(lambda: "every write is archived" in log.read_text())
            tokens.rotate("second", published="stale")
            tokens.admin.call("SET", "later", "1")
            wait_until(lambda: "login refused" in log.read_text())
            tokens.file.write_text("second")
            wait_until(lambda: b"state=online" in tokens.admin.call("INFO", "replication").raw)
        finally:
            process.send_signal(signal.SIGTERM)
    assert process.returncode == 0, log.read_text()
    with ServerProcess("gossamer") as target:
        succeed(f"restore {store} 127.0.0.1:{target.port} --to latest")
        assert target.client().call("GET", "later").plain() == b"1"


@pytest.mark.peers
def test_migrate_gets_the_new_password(tmp_path, monkeypatch):
    from gossamer.ops.cluster.key_mover import KeyMover

    file, drain = tmp_path / "token", KeyMover.drain
    with ClusterOfProcesses(["redis-server"], 2, 0) as cluster:
        admins = [node.client() for node in cluster.nodes]
        admins[0].call("SET", "{06S}", "in slot 0")
        source, target = cluster.node_id(0), cluster.node_id(1)

        def rotate(token):
            file.write_text(token)
            for admin in admins:
                admin.call("CONFIG", "SET", "requirepass", token)

        rotate("first")
        monkeypatch.setattr(KeyMover, "drain", lambda *given: (rotate("second"), drain(*given)))
        address = f"127.0.0.1:{cluster.nodes[0].port}"
        succeed(
            f"cluster reshard {address} --from {source} --to {target} --slots 1 --yes --password-file {file}"
        )
        assert admins[1].call("GET", "{06S}").plain() == b"in slot 0"


def test_a_disabled_user_is_no_reason_to_scan(tokens, tmp_path):
    status, output, errors = run_tool(
        ["backup", f"wrong@127.0.0.1:{tokens.server.port}", str(tmp_path / "store")]
    )
    assert status == 1 and "login refused" in errors and "SCAN" not in output + errors
