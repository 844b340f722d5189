"""Hot keys are tracked on request. Nothing is left on the server, and someone else's tracking is not touched."""

from contextlib import ExitStack

import pytest

import gossamer
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.screens import hot_keys
from gossamer.ops.standby.records import ANCHOR, record_key
from support.servers import ServerProcess
from support.tools.data_path import fails, succeeds

OTHERS = ("HOTKEYS", "START", "METRICS", 1, "CPU")


@pytest.fixture(
    scope="module", params=["gossamer", pytest.param("redis-server-8.8", marks=pytest.mark.peers)]
)
def started(request):
    """The address of a server, and a function that sends it a command."""
    with ExitStack() as stack:
        if request.param == "gossamer":
            server = stack.enter_context(gossamer.Server(compat="redis:8.8"))
            server.listen()
            yield f"127.0.0.1:{server.port}", server.execute
        else:
            process = stack.enter_context(ServerProcess(request.param))
            yield f"127.0.0.1:{process.port}", process.value


@pytest.fixture
def server(started, monkeypatch):
    """While the tool waits, clients use a key."""
    address, call = started
    call("HOTKEYS", "STOP")
    call("HOTKEYS", "RESET")
    monkeypatch.setattr(hot_keys, "DURATION_S", 600)
    monkeypatch.setattr(runtime, "sleep", lambda _: [call("INCR", "订单".encode("gbk")) for _ in range(50)])
    return started


def test_the_hottest_key_is_named_and_nothing_is_left(server):
    address, call = server
    assert (
        succeeds("stat", address, "--hot-keys", "--key-encoding", "gbk").splitlines()[1].startswith("订单  ")
    )
    assert call("HOTKEYS", "GET") is None


def test_the_key_that_the_monitor_asks_for_is_not_named(server, monkeypatch):
    address, call = server
    monkeypatch.setattr(runtime, "sleep", lambda _: [call("GET", key) for key in (record_key(ANCHOR), "a")])
    rows = succeeds("stat", address, "--hot-keys").splitlines()[1:]
    assert [row.split()[0] for row in rows] == ["a"]


def test_an_interrupt_leaves_nothing(server, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    address, call = server
    monkeypatch.setattr(runtime, "sleep", interrupt)
    fails("stat", address, "--hot-keys", status=130)
    assert call("HOTKEYS", "GET") is None


def test_the_session_of_someone_else_is_shown_and_kept(server):
    address, call = server
    call(*OTHERS)
    for _ in range(50):
        call("INCR", "theirs")
    printed = succeeds("stat", address, "--hot-keys")
    assert "Someone else is tracking" in printed and "theirs" in printed
    assert call("HOTKEYS", "STOP") is not None
    assert "HOTKEYS RESET" in succeeds("stat", address, "--hot-keys")
    assert b"theirs" in call("HOTKEYS", "GET")[0][-1]


def test_a_dry_run_and_a_read_only_target_start_nothing(server, tmp_path, monkeypatch):
    address, call = server
    (tmp_path / "targets").write_text(f'[prod]\nseeds = ["{address}"]\nread-only = true\n')
    monkeypatch.setenv("GOSSAMER_TARGETS", str(tmp_path / "targets"))
    monkeypatch.setattr(runtime, "sleep", pytest.fail)
    assert "not sent: this is a dry run" in succeeds("stat", address, "--hot-keys", "--dry-run")
    assert "not sent: the target is read-only" in fails("stat", "@prod", "--hot-keys", status=1)


@pytest.mark.peers
def test_a_server_without_the_command_is_explained():
    with ServerProcess("redis-server") as server:
        assert "needs Redis 8.6" in fails("stat", f"127.0.0.1:{server.port}", "--hot-keys", status=1)


@pytest.mark.parametrize(
    ("reply", "text", "is_result"),
    [
        ([[b"key", b"cart", b"db", 0, b"qps", 900]], "requests/s", True),
        ([], "Valkey reports no hot key", False),
        ([[b"name", b"cart"]], "unknown form", False),
    ],
)
def test_another_form_of_the_reply_is_not_read_as_that_of_redis(server, monkeypatch, reply, text, is_result):
    """The first two follow https://valkey.io/commands/hotkeys-get/."""
    call = Connection.call
    monkeypatch.setattr(
        Connection, "call", lambda *args: reply if args[1:] == ("HOTKEYS", "GET") else call(*args)
    )
    words = ("stat", server[0], "--hot-keys")
    printed = succeeds(*words) if is_result else fails(*words, status=1)
    assert text in printed and ("cart" in printed) == is_result and server[1]("HOTKEYS", "GET") is None
