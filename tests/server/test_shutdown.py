"""What a shutdown of the server, or of the caller's sending side, does to a script that runs."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

import pytest

from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import WireClient

pytestmark = pytest.mark.processes

SLOW_WRITES = "redis.call('SET', 'a', 1) for i = 1, 1e8 do end redis.call('SET', 'b', 1)"
KINDS = ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)]


def start(kind: str, directory: Path, kept: str) -> ServerProcess:
    words = ["--busy-reply-threshold", "10", "--save", "3600 100000"]
    if kept == "append only file":
        words += ["--appendonly", "yes", "--appendfsync", "always"]
    try:
        return ServerProcess(kind, words, directory=directory)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")


def begin_slow_writes(server: ServerProcess, client: WireClient, in_transaction: bool) -> None:
    """Have a slow script in progress that has written and is to write."""
    if in_transaction:
        client.pipeline(
            [("MULTI",), ("SET", "before", "1"), ("EVAL", SLOW_WRITES, "0"), ("SET", "after", "1")]
        )
        client.send("EXEC")
    else:
        client.send("EVAL", SLOW_WRITES, "0")
    with server.client() as other:
        wait_until(lambda: other.call("PING").raw.startswith(b"-BUSY"), what="a slow script")


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("kept", ["snapshot", "append only file"])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_script_comes_to_its_end_before_the_server_does(
    kind: str, kept: str, in_transaction: bool, tmp_path: Path
) -> None:
    with start(kind, tmp_path, kept) as server, server.client() as client:
        begin_slow_writes(server, client, in_transaction)
        assert server.terminate(60) == 0
    with start(kind, tmp_path, kept) as server, server.client() as client:
        assert client.call("DBSIZE").value == (4 if in_transaction else 2)


@pytest.mark.parametrize("kind", KINDS)
def test_a_script_that_is_cut_off_without_saving_leaves_nothing(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, "append only file") as server:
        with server.client() as client, server.client() as other:
            begin_slow_writes(server, client, False)
            with contextlib.suppress(OSError):
                assert not other.call("SHUTDOWN", "NOSAVE").is_error
            assert server.process is not None and server.process.wait(60) == 0
    with start(kind, tmp_path, "append only file") as server, server.client() as client:
        assert client.call("DBSIZE").value == 0


@pytest.mark.parametrize("kind", KINDS)
def test_a_caller_that_closes_its_sending_side_gets_the_replies(kind, tmp_path):
    with start(kind, tmp_path, "") as server, server.client() as caller, server.client() as other:
        caller.send_raw(b"EVAL 'while true do end' 0\r\nINCR after\r\n")
        caller.socket.shutdown(socket.SHUT_WR)
        for _ in range(3):  # iterations of the loop, in which the server can see the end of the input
            wait_until(lambda: other.call("PING").raw.startswith(b"-BUSY"))
        assert other.call("SCRIPT", "KILL").value == b"OK"
        assert b"killed" in caller.read().raw and caller.read().value == 1
        assert caller.socket.recv(1) == b""
