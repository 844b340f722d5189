"""CLIENT CAPA redirect: a standalone replica of Valkey sends such clients to its primary."""

import pytest

from support.servers import start_gossamer, start_peer, wait_until
from support.systems.replicas import attach

pytestmark = pytest.mark.peers

LINES = """SET k 1 | CLIENT CAPA redirect | SET k 1 | GET k | PING | MULTI | GET k | EXEC | READONLY | GET k | SET k 1
    | READWRITE | GET k | REPLICAOF NO ONE | SET k 1"""


@pytest.mark.parametrize("compat", ["valkey:8.0", "valkey:9.1"])
def test_a_replica_redirects_the_same_requests(compat):
    found = []
    with start_peer(compat, "--requirepass", "never-synchronized") as primary:
        for start in (start_gossamer, start_peer):
            with (
                start(compat, "--replicaof", "127.0.0.1", str(primary.port)) as server,
                server.client() as client,
            ):
                found.append(client.pipeline(line.split() for line in LINES.split("|")))
    assert found[0] == found[1]
    assert found[0][2].value == b"REDIRECT 127.0.0.1:%d" % primary.port


@pytest.mark.parametrize("start", [start_gossamer, start_peer])
def test_a_failover_redirects_blocked_clients_and_ends_a_running_wait(start):
    with (
        start("valkey:9.1") as primary,
        start_peer("valkey:9.1") as replica,
        primary.client() as admin,
        primary.client() as popper,
        primary.client() as reader,
        primary.client() as writer,
        replica.client() as successor,
    ):
        attach(replica, primary)
        popper.call("CLIENT", "CAPA", "redirect")
        reader.call("READONLY")
        replica.suspend()
        writer.call("SET", "k", 1)
        writer.send("WAIT", 1, 0)
        popper.send("BLPOP", "list", 0)
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", 0)
        wait_until(lambda: b"blocked_clients:3" in admin.call("INFO", "clients").raw, 60)
        assert admin.call("FAILOVER").value == b"OK"
        replica.resume()
        assert writer.read().value == 1
        assert popper.read().value == b"REDIRECT 127.0.0.1:%d" % replica.port
        assert successor.call("XADD", "s", "1-1", "f", "v").value == b"1-1"
        assert reader.read().plain() == [[b"s", [[b"1-1", [b"f", b"v"]]]]]
