"""The files that other servers and earlier releases wrote start Gossamer, with the same settings."""

import re
import shutil
from pathlib import Path

import pytest

from support.servers import CURRENT_PEERS, ServerProcess, free_port, program_of

pytestmark = pytest.mark.processes

RELEASED = Path(__file__).parents[1] / "data" / "released" / "config"
SETTINGS = (
    "masterauth",
    "a b",
    "maxmemory",
    "123456789",
    "maxmemory-policy",
    "allkeys-lfu",
    "save",
    "10 20 30 40",
)
USER = ("app", "on", ">secret", "~app:*", "+@read", "(~log +lpush)")


class FromFile(ServerProcess):
    def command_line(self):
        options = ["--port", str(self.port), "--pidfile", "", "--dir", str(self.directory), "--logfile", ""]
        return [*program_of(self.kind), "server.conf", *options, "--daemonize", "no", *self.arguments]


def check_settings_and_user(server):
    with server.client() as client:
        assert [client.call("CONFIG", "GET", name).plain()[1].decode() for name in SETTINGS[::2]] == [
            *SETTINGS[1::2]
        ]
        assert client.call("AUTH", "app", "secret").raw == b"+OK\r\n"
        assert client.call("GET", "app:1").plain() is None
        assert client.call("GET", "other").raw.startswith(b"-NOPERM")
        assert client.call("LPUSH", "log", "x").plain() >= 1


def shipped(kind, name):
    """The example file of a release; empty where the package has none."""
    path = Path(program_of(kind)[0]).parents[1] / "etc" / name
    return re.sub(r"(?m)^dir .*", "dir .", path.read_text()) if kind.startswith("redis") else ""


@pytest.mark.peers
@pytest.mark.parametrize("acl_file", [False, True])
@pytest.mark.parametrize("compat", CURRENT_PEERS)
def test_shipped_and_rewritten_files_start_a_server(compat, acl_file, tmp_path):
    kind = CURRENT_PEERS[compat]
    (tmp_path / "server.conf").write_text(shipped(kind, "redis.conf") + "\naclfile users.acl\n" * acl_file)
    (tmp_path / "users.acl").touch()
    with FromFile("gossamer", directory=tmp_path) as server:
        assert "has no effect" not in server.log_tail()
    with (
        FromFile(kind, ["--enable-debug-command", "yes"], directory=tmp_path) as peer,
        peer.client() as client,
    ):
        # The second form writes every directive, hidden ones too.
        rewrite = ("DEBUG", "CONFIG-REWRITE-FORCE-ALL") if acl_file else ("CONFIG", "REWRITE")
        for request in [("CONFIG", "SET", *SETTINGS), ("ACL", "SETUSER", *USER), rewrite] + [
            ("ACL", "SAVE")
        ] * acl_file:
            assert client.call(*request).raw == b"+OK\r\n"
    for options in ([], ["--compat", compat]):
        with FromFile("gossamer", options, directory=tmp_path) as server:
            check_settings_and_user(server)


@pytest.mark.peers
@pytest.mark.parametrize("kind", CURRENT_PEERS.values())
def test_shipped_and_rewritten_files_start_a_sentinel(kind, tmp_path):
    port = free_port()
    text = shipped(kind, "redis-sentinel.conf") or "sentinel monitor mymaster 127.0.0.1 6379 2\n"
    identities = []
    for kinds in (["gossamer"], [kind, "gossamer"]):
        (tmp_path / "server.conf").write_text(text.replace(" 6379 ", f" {port} "))
        for each in kinds:
            with FromFile(each, ["--sentinel"], directory=tmp_path) as sentinel, sentinel.client() as client:
                address = client.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster").plain()
                assert address == [b"127.0.0.1", b"%d" % port]
                identities.append(client.call("SENTINEL", "MYID").plain())
    assert identities[1] == identities[2]


def test_the_files_of_the_first_release_start_a_server(tmp_path):
    shutil.copytree(RELEASED, tmp_path, dirs_exist_ok=True)
    with FromFile("gossamer", directory=tmp_path) as server:
        check_settings_and_user(server)


def test_the_file_of_the_first_release_starts_a_sentinel(tmp_path):
    text = (RELEASED / "sentinel.conf").read_text()
    (tmp_path / "server.conf").write_text(text.replace(" 19999 ", f" {free_port()} "))
    with FromFile("gossamer", ["--sentinel"], directory=tmp_path) as sentinel, sentinel.client() as client:
        assert f"sentinel myid {client.call('SENTINEL', 'MYID').plain().decode()}" in text
        fields = client.call("SENTINEL", "MASTER", "mymaster").plain()
        assert fields[fields.index(b"down-after-milliseconds") + 1] == b"1234"
