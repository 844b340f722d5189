"""A reconnect storm after a failover, on servers whose work takes time, with the shipped queues of TLS handshakes.

A process handles what has arrived in iterations. It is deaf during one, and what it sends leaves at the end.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from gossamer.server.network.handshakes import Handshakes, Step
from sim.quorum.group_run import FAILOVER_MS, RESUMING_MS, Group
from sim.quorum.group_simulator import GroupNode, GroupProcess
from sim.quorum.run import form_group
from sim.quorum.scenarios import ELECTION_MS, Scenario
from sim.quorum.simulator import Connection, Node, Process, Simulator

# Measured on a compiled server, and rounded up.
SAVE_MS: Final = 5.0  # replacing the file with the vote, with both syncs
MESSAGE_MS: Final = 0.05
HANDSHAKE_STEP_MS: Final = 1.5  # each side takes two steps

CLIENTS: Final = 5000  # for each server, from the members' own host
STORM_MS: Final = int(CLIENTS * 2 * HANDSHAKE_STEP_MS * 1.5)


class Handshake:
    """That of a client, or of a member's connection, whose messages wait for it."""

    def __init__(self, server: Any, connection: Connection | None) -> None:
        self.server = server
        self.connection = connection
        self.steps = 0
        self.messages: list[tuple[Callable[..., None], tuple[Any, ...]]] = []

    def on_readable(self) -> None:
        step = Step(self.continue_handshake, bool)
        step.queued_us = self.server.simulator.now * 1000
        self.server.handshakes.add(step, b"host", self.connection is not None, self.steps > 0)

    def continue_handshake(self) -> None:
        server = self.server
        server.busy_ms += HANDSHAKE_STEP_MS
        self.steps += 1
        if self.steps == 1:
            server.later(math.ceil(server.busy_ms) + 2 * server.simulator.latency_ms, self.on_readable)
        elif self.connection is None:
            server.waiting_clients -= 1
        else:
            self.connection.client.owed_ms += 2 * HANDSHAKE_STEP_MS
            server.inbox += self.messages


class TakingTime:
    """What a Process needs besides, so that its work takes time."""

    def __init__(self: Any, node: Node) -> None:
        super().__init__(node)  # type: ignore[call-arg]
        self.handshakes = Handshakes()
        self.accepted: dict[Connection, Handshake] = {}
        self.inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self.is_scheduled = False
        self.owed_ms = 0.0  # work that the next iteration has to make up for
        self.waiting_clients = 0

    def run(self: Any, handler: Callable[..., None], *arguments: Any) -> None:
        connection = arguments[0] if arguments else None
        if isinstance(connection, Connection) and connection.server is self:
            if connection not in self.accepted:
                self.accepted[connection] = Handshake(self, connection)
                self.run(self.accepted[connection].on_readable)
            if self.accepted[connection].steps < 2:
                self.accepted[connection].messages.append((handler, arguments))
                return
        self.inbox.append((handler, arguments))
        if not self.is_scheduled:
            self.is_scheduled = True
            self.simulator.after(0, self.iterate)

    def iterate(self: Any) -> None:
        if self.node.process is not self:
            return
        inbox, self.inbox = self.inbox, []
        if not inbox and not self.handshakes.is_waiting:
            self.is_scheduled = False
            return
        self.busy_ms, self.owed_ms = self.owed_ms, 0.0
        for step in self.handshakes.next_steps(1, self.simulator.now * 1000):
            step.run()
        self.busy_ms += len(inbox) * MESSAGE_MS
        for handler, arguments in inbox:
            super().run(handler, *arguments)  # type: ignore[misc]
        whole_ms = int(self.busy_ms)
        self.owed_ms += self.busy_ms - whole_ms
        self.busy_ms = 0.0
        self.simulator.after(whole_ms, self.iterate)

    def save(self: Any, vote: Any) -> bool:
        self.busy_ms += SAVE_MS
        return super().save(vote)  # type: ignore[misc,no-any-return]

    def begin_storm(self: Any) -> None:
        self.waiting_clients += CLIENTS
        for _ in range(CLIENTS):
            self.run(Handshake(self, None).on_readable)


class SlowProcess(TakingTime, Process):
    pass


class SlowGroupProcess(TakingTime, GroupProcess):
    pass


class SlowNode(Node):
    def new_process(self) -> Process:
        return SlowProcess(self)


class SlowGroupNode(GroupNode):
    def new_process(self) -> GroupProcess:
        return SlowGroupProcess(self)


class SlowGroup(Group):
    node_class = SlowGroupNode


def break_connections(primary: Any) -> None:
    for connection, handshake in list(primary.accepted.items()):
        if handshake.steps == 2 and not connection.is_reset:
            connection.reset()


def expect_all_served(simulator: Simulator, began_ms: int) -> None:
    simulator.run_until(began_ms + STORM_MS)
    if any(node.process.waiting_clients for node in simulator.nodes):  # type: ignore[union-attr]
        simulator.history.violations.append(
            f"no service: clients still wait {STORM_MS} ms after the storm began"
        )


def clients_storm_a_group(group: Group) -> None:
    """They lose the primary, and try the others at once. The members' own connections break in the middle of it."""
    former, began_ms = group.primary().node, group.now
    former.stop(False)
    for process in group.processes():
        process.begin_storm()  # type: ignore[attr-defined]
    group.await_write("a kill of the primary, with a reconnect storm", FAILOVER_MS)
    group.wait(RESUMING_MS)

    def disturb() -> None:
        former.start()
        group.wait(2000)
        break_connections(group.primary())
        group.await_write("the members reconnect during a storm", RESUMING_MS)
        expect_all_served(group, began_ms)

    group.expect_no_election("a reconnect storm", disturb)


def clients_storm_a_quorum(scenario: Scenario) -> None:
    """A primary that stalls, or does not serve, makes Sentinels fail over again."""
    a, b, c = scenario.nodes = [SlowNode(scenario, number) for number in range(3)]
    form_group(scenario, scenario.nodes)
    scenario.write(a)
    a.stop(False)
    primary: Any = b.process
    began_ms = scenario.now
    primary.begin_storm()
    scenario.promote(b, a, c, wait_ms=ELECTION_MS)
    for turn in range(20):
        if turn == 5:
            break_connections(primary)
        newest = scenario.history.newest
        scenario.write(b)
        scenario.wait(350)
        if scenario.history.newest is newest or primary.machine.is_stalled:
            scenario.history.violations.append(
                "no service: the new primary confirms no write during the storm"
            )
            return
    expect_all_served(scenario, began_ms)
