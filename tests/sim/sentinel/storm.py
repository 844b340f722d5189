"""A reconnect storm after a failover: a thousand TLS clients at the promoted replica and at every Sentinel.

The promotion closes the other Sentinels' connections, so their new handshakes compete with the clients'. The queues
of handshakes are the shipped ones. All connections come from one host, so only the priority of links favours them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from gossamer.server.network.handshakes import Handshakes, Step
from sim.quorum.storms import HANDSHAKE_STEP_MS
from sim.sentinel import costs
from sim.sentinel.burst import WARM_UP_MS, Fleet
from sim.sentinel.rules import Rules
from sim.sentinel.servers import Node, ServerNode, Wire
from sim.sentinel.simulator import START_MS, SentinelNode

CLIENTS: Final = 1000  # for each process
STEPS: Final = 2  # of a handshake
DOWN_AFTER_MS: Final = 1000
PATIENCE_MS: Final = 7000


class Greeter:
    """The handshakes of one process."""

    def __init__(self, node: Node, budget: int) -> None:
        self.node = node
        self.budget = budget
        self.queues = Handshakes()
        self.waiting_clients = 0

    def add(self, is_link: bool, done: Callable[[], None], steps: int = 0) -> None:
        def step() -> None:
            self.node.free_ms += HANDSHAKE_STEP_MS
            if steps + 1 < STEPS:
                self.add(is_link, done, steps + 1)
            else:
                done()

        queued, simulator = Step(step, bool), self.node.simulator
        # Without priority, a link does not go first as the newest connection either.
        queued.queued_us = int(simulator.now * 1000) if simulator.has_priority else 1 << 60
        self.queues.add(queued, b"host", is_link, steps > 0)

    def begin_storm(self) -> None:
        def served() -> None:
            self.waiting_clients -= 1

        self.waiting_clients += CLIENTS
        for _ in range(CLIENTS):
            self.add(False, served)

    def run_steps(self) -> None:
        for step in self.queues.next_steps(self.budget, int(self.node.simulator.now * 1000)):
            step.run()


class StormedServer(ServerNode):
    """It works in iterations, and reads a connection's requests only after its handshake."""

    def __init__(self, simulator: Storm, index: int, ip: bytes, name: bytes) -> None:
        super().__init__(simulator, index, ip, name)
        self.greeter = Greeter(self, simulator.budget)
        self.has_priority = simulator.has_priority
        self.held: dict[Wire, list[tuple[Callable[..., None], tuple[Any, ...]]]] = {}
        self.greeted: set[Wire] = set()
        self.is_scheduled = False

    def receive(self, function: Callable[..., None], *arguments: Any) -> None:
        wire = arguments[0]
        if wire in self.greeted:
            self.inbox.append((function, arguments))
        else:
            if wire not in self.held:
                self.greeter.add(self.has_priority, partial(self.release, wire))
            self.held.setdefault(wire, []).append((function, arguments))
        self.schedule()

    def release(self, wire: Wire) -> None:
        self.greeted.add(wire)
        self.inbox += self.held.pop(wire)

    def schedule(self) -> None:
        if not self.is_scheduled:
            self.is_scheduled = True
            self.simulator.at(self.simulator.departure_ms(self), self.iterate)

    def iterate(self) -> None:
        self.is_scheduled = False
        self.free_ms = max(self.free_ms, self.simulator.now)
        self.greeter.run_steps()
        arrived, self.inbox = self.inbox, []
        for function, arguments in arrived:
            function(*arguments)
        if self.greeter.queues.is_waiting:
            self.schedule()


class StormedSentinel(SentinelNode):
    def __init__(self, simulator: Storm, index: int, ip: bytes) -> None:
        super().__init__(simulator, index, ip)
        self.greeter = Greeter(self, simulator.budget)

    def end_iteration(self) -> None:
        self.greeter.run_steps()
        super().end_iteration()
        if self.greeter.queues.is_waiting:
            self.schedule()


class Storm(Fleet):
    """`budget` is `max-new-tls-connections-per-cycle`."""

    server_class = StormedServer
    sentinel_class = StormedSentinel

    def __init__(self, seed: int, budget: int = 1, has_priority: bool = True) -> None:
        self.budget, self.has_priority = budget, has_priority
        self.rules = Rules()
        self.rules.simulator = self
        super().__init__(seed, self.rules, 1, 3, costs.SYNC_MS)

    def choose_settings(self) -> tuple[int, list[int]]:
        shape = super().choose_settings()
        self.down_after_ms = DOWN_AFTER_MS
        return shape

    def violations(self) -> list[str]:
        self.run_until(START_MS + WARM_UP_MS)
        old, new = self.servers
        old.crash()
        deadline_ms = self.now + PATIENCE_MS
        while new.upstream is not None and self.now < deadline_ms:
            self.run_until(self.now + 1)
        stormed: list[Any] = [new, *self.sentinels]
        for node in stormed:
            node.greeter.begin_storm()
            node.schedule()
        self.run_until(deadline_ms)
        if any(node.greeter.waiting_clients for node in stormed):
            self.rules.violate("service", "clients still wait")
        if self.rules.elections != 1:
            self.rules.violate("leaders", f"{self.rules.elections} leaders")
        if any(node.primaries[new.name].address.ip != new.ip for node in self.sentinels):
            self.rules.violate("convergence", "a Sentinel does not name the promoted replica")
        self.check_calm(self.rules)
        return self.rules.violations
