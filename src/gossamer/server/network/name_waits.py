"""Requests that name a host wait for its address like paused ones, while the server serves other clients."""

from collections.abc import Callable
from typing import final

from mypy_extensions import i64

from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.server.network.resolver import POLL_MS, Resolver


@final
class NameWaits:
    """Implements `Backends.waits_for_names`."""

    def __init__(
        self, engine: Engine, resolver: Resolver, add_timer: Callable[[i64, Callable[[], int]], None]
    ) -> None:
        self.engine: Engine = engine
        self.resolver: Resolver = resolver
        self.add_timer: Callable[[i64, Callable[[], int]], None] = add_timer
        self.waiting: dict[Client, tuple[list[bytes], float]] = {}  # the pending names, and the time limit

    def hold(self, client: Client, argv: list[bytes], hosts: list[bytes], limit_s: float) -> bool:
        pending = [host for host in hosts if self.resolver.is_pending(host, limit_s)]
        if not pending:
            return False
        command = client.last_command
        if command is None or client.deny_blocking or self.engine.loop_state.depth > 0:
            for host in pending:  # a transaction or script cannot be suspended
                self.resolver.wait(host, limit_s)
            return False
        if not self.waiting:
            self.add_timer(POLL_MS, self.poll)
        self.waiting[client] = (pending, limit_s)
        self.engine.pausing.hold(client, command, argv)
        return True

    def poll(self) -> int:
        for client, (hosts, limit_s) in list(self.waiting.items()):
            pending = [host for host in hosts if self.resolver.is_pending(host, limit_s)]
            self.waiting[client] = (pending, limit_s)
            if not pending:
                del self.waiting[client]
                self.engine.pausing.retry_requests()
        return POLL_MS if self.waiting else -1
