"""What a transaction may still do when `maxmemory` is reached, on Gossamer and on the real servers."""

from __future__ import annotations

import pytest

from conformance.releases import RELEASES
from support.servers import ServerAbsent, ServerProcess, start_gossamer, start_peer

pytestmark = pytest.mark.peers

ALONE = ("GET a", "SET a 1", "DEL b", "PING")
BEGUN_BEFORE = ("GET a", "PING", "EXEC")
AT_ONCE = ("EXEC",)
BEGUN_AFTER = (
    "MULTI",
    "GET a",
    "EXEC",
    "MULTI",
    "SET a 2",
    "PING",
    "EXEC",
    "MULTI",
    "DISCARD",
    "MULTI",
    "RESET",
)


def answers(server: ServerProcess) -> list[list[bytes]]:
    found = []
    with server, server.client() as control:
        control.call("SET", "a", "1")
        for before, queued, after in (
            ((), (), ALONE),
            ((), (), BEGUN_AFTER),
            (("MULTI",), ("SET a 3",), BEGUN_BEFORE),
            (("MULTI",), ("SET a 3",), AT_ONCE),
            (("MULTI",), ("GET a", "DEL b"), AT_ONCE),
        ):
            with server.client() as client:
                for line in (*before, *queued):
                    client.call(*line.split())
                control.call("CONFIG", "SET", "maxmemory", "1")
                found.append([client.call(*line.split()).raw for line in after])
                control.call("CONFIG", "SET", "maxmemory", "0")
    return found


@pytest.mark.parametrize("compat", RELEASES)
def test_a_transaction_at_the_limit_is_answered_as_by_the_real_server(compat: str) -> None:
    try:
        expected = answers(start_peer(compat))
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    assert answers(start_gossamer(compat)) == expected
