"""Children that save or rewrite, and the notifications of DEBUG RELOAD: as in the real server."""

from __future__ import annotations

import os
import re
import signal

import pytest

from support.servers import ServerAbsent, ServerProcess, wait_until
from support.wire import WireClient

pytestmark = pytest.mark.processes

KINDS = ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)]


def start(kind: str, *options: str) -> ServerProcess:
    try:
        return ServerProcess(kind, ["--enable-debug-command", "yes", *options])
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is not installed")


def savers(server: ServerProcess) -> list[str]:
    return re.findall(r"saving started by pid (\d+)", server.log.read_text())


@pytest.mark.parametrize("kind", KINDS)
def test_a_snapshot_that_is_cancelled_is_no_failure_and_begun_again(kind: str) -> None:
    """SIGUSR1 to the child cancels it; any other signal is an error, and writes are refused."""
    with start(kind, "--save", "1 1", "--rdb-key-save-delay", "1000000") as server, server.client() as client:
        client.call("DEBUG", "POPULATE", "100")
        client.call("SET", "k", "v")
        wait_until(lambda: len(savers(server)) == 1, 60, "the first snapshot")
        wait_until(lambda: bool(list(server.directory.glob("temp-*.rdb"))), 60, "the child to be at work")
        os.kill(int(savers(server)[0]), signal.SIGUSR1)
        wait_until(lambda: len(savers(server)) == 2, 60, "the second")
        assert "terminated by signal 10" in server.log.read_text()
        assert b"rdb_last_bgsave_status:ok" in client.call("INFO", "persistence").raw
        assert client.call("SET", "k", "w").plain() == b"OK"


@pytest.mark.parametrize("kind", KINDS)
def test_a_rewrite_does_not_wait_for_the_cron(kind: str) -> None:
    with start(kind, "--appendonly", "yes") as server, server.client() as client:
        client.call("SET", "k", "v")
        client.call("DEBUG", "PAUSE-CRON", "1")
        assert b"started" in client.call("BGREWRITEAOF").raw
        wait_until(lambda: "rewriting started by pid" in server.log.read_text(), 60, "the child")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("how", ["RELOAD", "LOADAOF"])
def test_tracking_clients_are_invalidated_on_a_reload(kind: str, how: str) -> None:
    with (
        start(kind, "--appendonly", "yes" if how == "LOADAOF" else "no") as server,
        server.client(protocol=3) as tracking,
        server.client() as client,
    ):
        client.call("SET", "k", "v")
        tracking.call("CLIENT", "TRACKING", "ON")
        tracking.call("GET", "k")
        assert client.call("DEBUG", how).plain() == b"OK"
        assert tracking.read().raw == b">2\r\n$10\r\ninvalidate\r\n_\r\n"
        assert tracking.call("GET", "k").plain() == b"v"


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("directive", ["tls-replication", "tls-cluster"])
def test_tls_without_certificates_is_refused_at_once(kind: str, directive: str) -> None:
    """And not when the first connection is to be made."""
    with start(kind) as server, WireClient(server.port) as client:
        refusal = client.call("CONFIG", "SET", directive, "yes").raw
        assert refusal == (
            b"-ERR CONFIG SET failed (possibly related to argument '%b') - "
            b"Unable to update TLS configuration. Check server logs.\r\n" % directive.encode()
        )
        assert client.call("CONFIG", "GET", directive).plain() == [directive.encode(), b"no"]
    with pytest.raises(RuntimeError, match="No tls-cert-file configured!"):
        start(kind, f"--{directive}", "yes").stop()
