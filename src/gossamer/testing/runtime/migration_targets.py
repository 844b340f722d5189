"""MIGRATE between servers of one World: the other servers run while the source waits for their reply.

Owns the connections to servers in this process. Any other target is reached through real sockets, but never by a
fake server or while a mock is active.
"""

from __future__ import annotations

from typing import Any

from gossamer.engine.interfaces import MigrationTarget, MigrationTargets
from gossamer.server.network.migration import SocketTarget
from gossamer.testing.runtime.world import LOCAL, World
from gossamer.testing.transport.sockets import ClientSocket

MOCKS: list[Any] = []  # the active mocks of mocking.py, innermost last


class InProcessMigrationTargets(MigrationTargets):
    """The servers to which MIGRATE can send keys."""

    def __init__(self, world: World, others: MigrationTargets) -> None:
        self.world = world
        self.others = others
        self.kept: dict[bytes, ClientSocket] = {}

    def connect(self, host: bytes, port: bytes, timeout_ms: int) -> MigrationTarget | None:
        member = self.world.member_at(int(port)) if port.isdigit() else None
        if member is None:
            return None if MOCKS or self.world.is_sealed else self.others.connect(host, port, timeout_ms)
        self.forget(host, port)
        sock = ClientSocket(self.world, (LOCAL, self.world.network.new_port()), (LOCAL, int(port)))
        member.connect(sock)
        self.kept[port] = sock
        return SocketTarget(sock)

    def forget(self, host: bytes, port: bytes) -> None:
        sock = self.kept.pop(port, None)
        if sock is None:
            self.others.forget(host, port)
        else:
            sock.close()
