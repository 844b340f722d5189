"""Single steps of `gossamer failover`; test_any_topology.py has whole ones."""

from types import SimpleNamespace
from typing import Any

from gossamer.ops.admin.failover import send_with_retry
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address
from support.servers import start_gossamer


def test_the_old_primary_is_told_although_a_sentinel_closes_the_connection() -> None:
    with start_gossamer() as server, server.client() as sentinel:
        made: list[Connection] = []

        def connect(address: Address, access: Access) -> Connection:
            made.append(Connection(address, access, 10.0))
            if len(made) == 1:
                made[0].call("PING")
                sentinel.call("CLIENT", "KILL", "TYPE", "normal")
            return made[-1]

        session: Any = SimpleNamespace(connect=connect)
        target: Any = SimpleNamespace(access=Access())
        send_with_retry(session, target, Address("127.0.0.1", server.port), "SET", "told", 1)
        assert sentinel.call("GET", "told").plain() == b"1"
