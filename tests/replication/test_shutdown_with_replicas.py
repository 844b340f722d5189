"""A shutdown waits for replicas that lag, for as long as shutdown-timeout; it can be aborted or forced."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Iterator

import pytest

from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import WireClient

pytestmark = pytest.mark.peers

REFUSED = b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n"


@pytest.fixture
def replica() -> Iterator[ServerProcess]:
    try:
        with ServerProcess("redis-server", []) as server:
            yield server
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")


@pytest.fixture
def primary(replica: ServerProcess) -> Iterator[ServerProcess]:
    """A primary whose only replica is stopped, with a write that it does not have."""
    with ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0"]) as server:
        with replica.client() as client:
            client.call("REPLICAOF", "127.0.0.1", str(server.port))
            wait_until(
                lambda: b"master_link_status:up" in client.call("INFO", "replication").raw, 60, "the link"
            )
        with server.client() as client:
            client.call("CONFIG", "SET", "save", "", "shutdown-timeout", "60")
            client.call("SET", "k", "old")
            client.call("WAIT", "1", "10000")
            os.kill(replica.pid, signal.SIGSTOP)
            client.call("SET", "k", "new")
        try:
            yield server
        finally:
            os.kill(replica.pid, signal.SIGCONT)


def ask(server: ServerProcess, *words: str) -> WireClient:
    """A client that asked for a shutdown, which waits."""
    client = server.client()
    client.send("SHUTDOWN", *words)
    server.wait_for_log("Waiting for replicas before shutting down")
    return client


def has_ended(server: ServerProcess) -> bool:
    return server.process is not None and server.process.poll() is not None


def test_it_waits_with_writes_paused_and_can_be_cancelled(primary: ServerProcess) -> None:
    first = ask(primary)
    second = primary.client()
    second.send("SHUTDOWN", "NOSAVE")
    with primary.client() as other, primary.client() as writer:
        writer.send("SET", "k", "later")
        assert other.call("GET", "k").plain() == b"new"
        assert b"shutdown_in_milliseconds:" in other.call("INFO", "server").raw
        wait_until(
            lambda: b"blocked_clients:3" in other.call("INFO", "clients").raw, 60, "three clients to wait"
        )
        assert other.call("SHUTDOWN", "ABORT").raw == b"+OK\r\n"
        assert first.read().raw == REFUSED and second.read().raw == REFUSED
        assert writer.read().raw == b"+OK\r\n"
        assert b"shutdown_in_milliseconds:" not in other.call("INFO", "server").raw
        assert other.call("SHUTDOWN", "ABORT").raw == b"-ERR No shutdown in progress.\r\n"
    assert "Shutdown manually aborted." in primary.log_tail()
    first.close()
    second.close()


def test_it_ends_once_the_replica_has_everything(primary: ServerProcess, replica: ServerProcess) -> None:
    client = ask(primary)
    os.kill(replica.pid, signal.SIGCONT)
    wait_until(lambda: has_ended(primary), 60, "the primary to end")
    with replica.client() as reader:
        assert reader.call("GET", "k").plain() == b"new"
    assert "1 of 1 replicas are in sync when shutting down." in primary.log_tail()
    client.close()


def test_it_ends_when_the_time_is_up(primary: ServerProcess) -> None:
    with primary.client() as client:
        client.call("CONFIG", "SET", "shutdown-timeout", "1")
    client = ask(primary)
    wait_until(lambda: has_ended(primary), 60, "the primary to end")
    assert "0 of 1 replicas are in sync when shutting down." in primary.log_tail()
    client.close()


def test_now_waits_for_nobody(primary: ServerProcess) -> None:
    with primary.client() as client:
        client.send("SHUTDOWN", "NOW")
        wait_until(lambda: has_ended(primary), 60, "the primary to end")
    assert "Waiting for replicas" not in primary.log_tail()
    assert "Lagging replica" in primary.log_tail()


def test_a_second_signal_ends_the_wait(primary: ServerProcess) -> None:
    os.kill(primary.pid, signal.SIGTERM)
    primary.wait_for_log("Waiting for replicas before shutting down")
    os.kill(primary.pid, signal.SIGTERM)
    wait_until(lambda: has_ended(primary), 60, "the primary to end")
    assert primary.process is not None and primary.process.returncode == 0


def test_after_an_abort_a_signal_is_graceful_again(primary: ServerProcess) -> None:
    os.kill(primary.pid, signal.SIGINT)
    primary.wait_for_log("Waiting for replicas before shutting down")
    with primary.client() as client:
        assert client.call("SHUTDOWN", "ABORT").raw == b"+OK\r\n"
        client.call("CONFIG", "SET", "shutdown-timeout", "0")
    os.kill(primary.pid, signal.SIGINT)
    wait_until(lambda: has_ended(primary), 60, "the primary to end")
    assert primary.process is not None and primary.process.returncode == 0


@pytest.mark.parametrize("request_words", [("SHUTDOWN",), ("FAILOVER",), ("FAILOVER", "TIMEOUT", "1000")])
def test_a_postponed_blocking_command_still_blocks_after_an_aborted_shutdown(
    primary: ServerProcess, request_words: tuple[str, ...]
) -> None:
    with primary.client() as asking, primary.client() as waiting, primary.client() as other:
        asking.send(*request_words)
        if request_words == ("SHUTDOWN",):
            primary.wait_for_log("Waiting for replicas before shutting down")
        else:
            assert asking.read().raw == b"+OK\r\n"
        waiting.send("BLPOP", "q", "0")
        wait_until(lambda: b"cmd=blpop" in other.call("CLIENT", "LIST").raw, 60, "the command to arrive")
        if "TIMEOUT" not in request_words:
            assert other.call(request_words[0], "ABORT").raw == b"+OK\r\n"
        assert other.call("RPUSH", "q", "x").plain() == 1
        assert waiting.read().plain() == [b"q", b"x"]


def test_a_replica_does_not_wait_for_its_own_replica_to_catch_up_with_later_writes() -> None:
    arguments = ["--repl-diskless-sync-delay", "0", "--shutdown-timeout", "600"]
    with contextlib.ExitStack() as stack:
        first, middle, last = [stack.enter_context(ServerProcess("gossamer", arguments)) for _ in range(3)]
        for upstream, server in ((first, middle), (middle, last)):
            server.call("REPLICAOF", "127.0.0.1", upstream.port)
            server.wait_for_info(master_link_status="up")
        first.call("SET", "before", "the shutdown")
        wait_until(lambda: middle.value("GET", "before"))
        last.suspend()
        first.call("SET", "before", "the shutdown, too")
        wait_until(lambda: middle.value("GET", "before") == b"the shutdown, too")
        stack.enter_context(ask(middle))
        last.resume()
        with first.client() as writer:
            deadline_s = time.monotonic() + 60
            while not has_ended(middle):
                writer.pipeline([("INCR", "count")] * 10)
                assert time.monotonic() < deadline_s
        assert last.value("GET", "before") == b"the shutdown, too"
