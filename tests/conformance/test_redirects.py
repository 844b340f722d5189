"""CLIENT CAPA redirect: a standalone replica of Valkey sends such clients to its primary."""

import pytest

from support.servers import start_gossamer, start_peer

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
