"""How the client sends a request."""

import pytest

from gossamer.ops.common.client import Connection, LargeArgument, Unreachable
from gossamer.ops.common.targets import Address
from support.servers import ServerProcess

pytestmark = pytest.mark.processes


def test_the_length_of_a_large_argument_is_sent_with_the_start_of_its_request(monkeypatch):
    """Redis 8.8 falls silent if it reads them apart and the length exceeds proto-max-bulk-len."""
    with ServerProcess("gossamer") as server, Connection(Address("127.0.0.1", server.port)) as connection:
        writes, send = [], connection.send_bytes
        monkeypatch.setattr(connection, "send_bytes", lambda data: (writes.append(data), send(data)))
        assert connection.call_each([["SET", "key", LargeArgument((b"ab", b"c")), "EX", 900]]) == [b"OK"]
        assert next(filter(None, writes)).startswith(b"*5\r\n$3\r\nSET\r\n$3\r\nkey\r\n$3\r\n")
        assert connection.call("GET", "key") == b"abc" and connection.call_integer("TTL", "key") > 0


def test_a_request_on_a_closed_connection_says_so():
    with ServerProcess("gossamer") as server, Connection(Address("127.0.0.1", server.port)) as connection:
        connection.close()
        connection.set_timeout(1)
        with pytest.raises(Unreachable, match=f"{server.port}: the connection is closed"):
            connection.call("PING")
