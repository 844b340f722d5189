"""How connections are accepted."""

from __future__ import annotations

import pytest

from support.servers import ServerProcess

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("keepalive_s", [1, 32768, 86400, 2147483647])
def test_a_keepalive_that_the_system_rejects_does_not_refuse_clients(keepalive_s: int) -> None:
    with ServerProcess("gossamer") as server, server.client() as client:
        assert client.call("CONFIG", "SET", "tcp-keepalive", keepalive_s).raw == b"+OK\r\n"
        with server.client() as other:
            assert other.call("PING").raw == b"+PONG\r\n"
