"""One failure has one exit status, kind and hint in every subcommand, whatever the wording of its message."""

import json
import socket
import socketserver
import threading
from contextlib import contextmanager

import pytest

from gossamer.cli.subcommand import Json
from gossamer.cli.tools import all_subcommands
from support.servers import ServerProcess
from support.tools.data_path import at
from support.tools.manager import run_tool
from support.tools.scrambling import scrambled_errors
from support.tools.tool_runs import words_of

pytest.importorskip("zstandard", reason="zstandard is not installed")

PATIENT = ("standby run", "cluster join")  # these log the problem, and wait for the server
CONNECTING = [
    name
    for name, each in all_subcommands().items()
    if each.json != Json.NONE and each.needs and name not in PATIENT
]


@pytest.fixture(autouse=True)
def _own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def failure_of(name, address, options):
    """The exit status, and the JSON document."""
    operands = [address] if name == "rdb report" else words_of(name, address)
    status, output, _ = run_tool([*name.split(), "--json", *options, *operands])
    return status, json.loads(output.splitlines()[-1] if name == "stat" else output)


def check_all_subcommands(address, options, kind, hint):
    """With scrambled messages, each subcommand must fail with this kind, and with a hint that has these words."""
    wrong = {}
    with scrambled_errors():
        for name in CONNECTING:
            status, document = failure_of(name, address, options)
            found_hint = document.get("hint")
            has_right_hint = hint in (found_hint or "") if hint else found_hint is None
            if (status, document.get("error_kind"), has_right_hint) != (1, kind, True):
                wrong[name] = (status, document.get("error_kind"), found_hint)
    assert not wrong


@pytest.mark.usefixtures("simulated")
@pytest.mark.parametrize(
    ("options", "kind", "hint"),
    [
        ([], "login", "$REDISCLI_AUTH"),
        (["--pass", "wrong"], "login", "$REDISCLI_AUTH"),
        (["--user", "guest", "--pass", "his"], "permission", "`gossamer acl "),
    ],
    ids=["no password", "wrong password", "no permission"],
)
def test_a_refusal_by_the_server(options, kind, hint):
    with ServerProcess("gossamer") as server:
        server.call("ACL", "SETUSER", "guest", "on", ">his", "+ping")
        server.call("CONFIG", "SET", "requirepass", "right")
        check_all_subcommands(at(server), options, kind, hint)


@pytest.mark.usefixtures("simulated")
@pytest.mark.parametrize("problem", ["refused", "unknown host"])
def test_a_server_that_is_not_there(problem):
    with ServerProcess("gossamer") as server:
        server.crash()
        address = at(server) if problem == "refused" else "absent.invalid:6379"
        check_all_subcommands(address, [], "unreachable", "is running")


@contextmanager
def port_that_answers(answer):
    """The address of a server that reads one request, sends `answer`, and closes the connection."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.recv(1 << 16)
            self.request.sendall(answer)
            self.request.shutdown(socket.SHUT_WR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def test_a_port_that_expects_tls():
    with port_that_answers(b"") as address:
        check_all_subcommands(address, [], "failed", "pass --tls")


def test_a_port_without_tls():
    with port_that_answers(b"-ERR unknown command\r\n") as address:
        check_all_subcommands(address, ["--tls", "--insecure"], "failed", None)


def test_a_port_that_does_not_answer_the_tls_handshake_has_a_hint(monkeypatch):
    def time_out(*arguments, **options):
        raise TimeoutError

    monkeypatch.setattr("ssl.SSLContext.wrap_socket", time_out)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        status, document = failure_of("failover", f"127.0.0.1:{listener.getsockname()[1]}", ["--tls"])
    assert "during the TLS handshake" in document["error"]
    assert (status, document["error_kind"]) == (1, "unreachable") and "Check the address" in document["hint"]
