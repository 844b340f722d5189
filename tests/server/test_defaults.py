"""The environment can change the defaults of `compat` and `protected-mode`, as the drop-in images do."""

import subprocess
import sys

import pytest

from gossamer.cli.roles import role_of
from support.servers import ServerProcess, program_of, server_environment

pytestmark = pytest.mark.processes

WARNING = "Protected mode is off"


class Configured(ServerProcess):
    def command_line(self):
        return [*program_of(self.kind), "redis.conf", "--port", str(self.port), *self.arguments]


@pytest.fixture
def serve(tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSAMER_DEFAULT_COMPAT", "valkey:9.1")
    monkeypatch.setenv("GOSSAMER_DEFAULT_PROTECTED_MODE", "no")

    def start(text, *arguments):
        (tmp_path / "redis.conf").write_text(f"bind 127.0.0.1\n{text}\n")
        return Configured("gossamer", arguments, directory=tmp_path)

    return start


def settings(server):
    return [server.value("CONFIG", "GET", name)[1].decode() for name in ("compat", "protected-mode")]


def rewritten(server):
    assert server.value("CONFIG", "REWRITE") == b"OK"
    lines = (server.directory / "redis.conf").read_text().splitlines()
    return [line for line in lines if line.startswith(("compat", "protected-mode"))]


def test_a_rewrite_writes_only_what_differs_from_these_defaults(serve):
    with serve("") as server:
        assert settings(server) == ["valkey:9.1", "no"]
        assert WARNING in server.log_tail()
        assert rewritten(server) == []
        assert server.value("CONFIG", "SET", "protected-mode", "yes") == b"OK"
        assert rewritten(server) == ["protected-mode yes"]


@pytest.mark.parametrize(
    "given",
    [("compat redis:7.2\nprotected-mode yes",), ("", "--compat", "redis:7.2", "--protected-mode", "yes")],
)
def test_a_file_or_a_flag_overrides_them(serve, given):
    with serve(*given) as server:
        assert settings(server) == ["redis:7.2", "yes"]
        assert WARNING not in server.log_tail()
        assert sorted(rewritten(server)) == ["compat redis:7.2", "protected-mode yes"]


@pytest.mark.parametrize("line", ["requirepass secret", "user default on >secret ~* +@all"])
def test_a_server_with_a_password_does_not_warn(serve, line):
    with serve(line) as server:
        server.wait_for_log("Ready to accept connections")
        assert WARNING not in server.log_tail() and "requirepass has no effect" not in server.log_tail()


def test_a_server_warns_of_a_password_that_a_user_line_overrides(serve):
    with serve("user default on nopass ~* +@all\nrequirepass added") as server:
        server.wait_for_log("requirepass has no effect, and the default user needs no password")


def test_every_link_emulates_the_default_release(monkeypatch):
    monkeypatch.setenv("GOSSAMER_DEFAULT_COMPAT", "valkey:9.1")
    assert {role_of(name)[1].name for name in ("redis-server", "valkey-server", "redis-cli")} == {
        "valkey:9.1"
    }


@pytest.mark.parametrize("variable", ["GOSSAMER_DEFAULT_COMPAT", "GOSSAMER_DEFAULT_PROTECTED_MODE"])
def test_an_unknown_value_is_refused(variable, tmp_path):
    done = subprocess.run(
        [sys.executable, "-m", "gossamer", "serve", "--port", "0"],
        env=server_environment() | {variable: "off"},
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1
    assert f"{variable} is 'off', but must be one of" in done.stderr
