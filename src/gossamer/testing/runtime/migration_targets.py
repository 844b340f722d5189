"""MIGRATE between the in-process servers of one Runtime: the others run while the source waits for their reply.

Owns the connections to servers in this process. Any other target is reached through real sockets, but never by a
FakeServer (the fakeredis replacement) or while `mocked()` is active.
"""

from __future__ import annotations

from typing import Any

from gossamer.engine.interfaces import MigrationTarget, MigrationTargets
from gossamer.server.network.migration import SocketTarget
from gossamer.testing.runtime.runtime import LOCAL, Runtime
from gossamer.testing.transport.sockets import ClientSocket

MOCKS: list[Any] = []  # the active mocks of mocking.py, innermost last


class InProcessMigrationTargets(MigrationTargets):
    """The servers to which MIGRATE can send keys."""

    def __init__(self, runtime: Runtime, others: MigrationTargets) -> None:
        self.runtime = runtime
        self.others = others
        self.kept: dict[bytes, ClientSocket] = {}

    def connect(self, host: bytes, port: bytes, timeout_ms: int) -> MigrationTarget | None:
        instance = self.runtime.instance_at(int(port)) if port.isdigit() else None
        if instance is None:
            return None if MOCKS or self.runtime.is_isolated else self.others.connect(host, port, timeout_ms)
        self.forget(host, port)
        sock = ClientSocket(self.runtime, (LOCAL, self.runtime.network.new_port()), (LOCAL, int(port)))
        instance.connect(sock)
        self.kept[port] = sock
        return SocketTarget(sock)

    def forget(self, host: bytes, port: bytes) -> None:
        sock = self.kept.pop(port, None)
        if sock is None:
            self.others.forget(host, port)
        else:
            sock.close()
