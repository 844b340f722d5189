"""A server quotes the arguments of a command that it does not know. They must reach no log and no message."""

import subprocess
import sys

import pytest

from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.targets import Access, Address
from support.servers import start_gossamer, wait_until

pytestmark = pytest.mark.processes

PASSWORD = "correct-horse"


@pytest.fixture(scope="module")
def server():
    with start_gossamer("redis:7.2", "--rename-command", "AUTH", "x", "--rename-command", "ACL", "y") as made:
        yield made


@pytest.mark.parametrize("tool", [["cli", "-p", "{}", "PING"], ["doctor", "127.0.0.1:{}"]])
def test_a_tool_does_not_print_its_password(server, tool, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    command = [sys.executable, "-m", "gossamer", *(word.format(server.port) for word in tool)]
    output = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout
    assert "unknown command 'AUTH'" in output and PASSWORD not in output


def test_an_error_does_not_have_the_password_that_was_to_be_set(server):
    connection = Connection(Address("127.0.0.1", server.port), Access(), 30)
    with connection, pytest.raises(Refused, match="unknown command 'ACL'") as raised:
        connection.call("ACL", "SETUSER", "shop", f">{PASSWORD}")
    assert PASSWORD not in str(raised.value)


def test_a_replica_does_not_log_its_password(server, tmp_path):
    log = tmp_path / "replica.log"
    options = ["--replicaof", "127.0.0.1", str(server.port), "--masterauth", PASSWORD, "--logfile", str(log)]
    with start_gossamer("redis:7.2", *options):
        wait_until(lambda: "unknown command 'AUTH'" in log.read_text(), 60, "the refusal")
    assert PASSWORD not in log.read_text()
