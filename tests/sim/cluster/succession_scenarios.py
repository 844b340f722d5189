"""Scenarios in which a primary raises its config epoch while it is cut off, and returns after a failover."""

from __future__ import annotations

from gossamer.cluster import epochs
from sim.cluster.moves import Moves
from sim.cluster.scenarios import FAILOVER_MS, TIMEOUT_MS, ScenarioRun, scenario
from sim.cluster.simulator import Process


def replace_partitioned(run: ScenarioRun, *with_it: Process) -> Process:
    """Cut off n0, which then claims a slot; return its successor.

    Depending on the seed, n0's epoch ties with the failover's or exceeds it.
    """
    nodes = run.simulator.processes
    run.rules.by_hand = True
    run.write(10)
    run.wait(300)
    minority = [nodes[0], *with_it]
    for process in minority:
        run.cut(process, *[other for other in nodes if other not in minority])
    moves, slot = Moves(run.simulator), 16383
    assert moves.order(nodes[0], slot, b"importing", nodes[2])
    assert moves.order(nodes[0], slot, b"node", nodes[0])
    for _ in range(run.seed % 2 * 5):
        epochs.bump_without_consensus(nodes[0].machine.core)  # as when it trades slots within its minority
    run.wait(2 * FAILOVER_MS)
    (successor,) = run.serving_nodes()
    run.write(10)
    run.wait(500)
    return successor


def expect_failover_kept(run: ScenarioRun, successor: Process) -> None:
    run.expect_agreement()
    run.expect_served_by(successor, "failover")
    run.expect_all_writes(successor)


@scenario
def the_successor_restarts(run: ScenarioRun) -> None:
    """All nodes restart before the partition heals, so only nodes.conf knows of the failover."""
    nodes = run.begin()
    successor = replace_partitioned(run)
    for process in nodes:
        process.crash()
        process.start()
    run.heal()
    expect_failover_kept(run, successor)


@scenario
def the_successor_is_down(run: ScenarioRun) -> None:
    """The old primary returns first. It must take no writes."""
    run.begin()
    successor = replace_partitioned(run)
    successor.crash()
    run.heal()
    run.write(FAILOVER_MS)
    successor.start()
    expect_failover_kept(run, successor)


@scenario
def the_successor_is_replaced(run: ScenarioRun) -> None:
    """The slots have passed through two failovers when the old primary returns."""
    run.begin(replicas=2)
    first = replace_partitioned(run)
    first.crash()
    run.wait(FAILOVER_MS)
    (second,) = run.serving_nodes()
    run.heal()
    run.wait(TIMEOUT_MS)
    first.start()
    expect_failover_kept(run, second)


@scenario
def a_stale_replica_requests_votes(run: ScenarioRun) -> None:
    """A replica was cut off with the old primary, and asks for votes with that one's epoch."""
    nodes = run.begin(replicas=2)
    for process in nodes:
        process.state.settings.migration_barrier = 2  # the successor gets no replica that could replace it
    successor = replace_partitioned(run, nodes[6])
    nodes[0].crash()
    successor.paused = True
    run.heal()
    run.wait(TIMEOUT_MS)
    nodes[6].take_over(forced=True)
    run.wait(TIMEOUT_MS)
    successor.resume()
    nodes[0].start()
    expect_failover_kept(run, successor)


@scenario
def the_old_primary_is_elected_again(run: ScenarioRun) -> None:
    """A node that missed how n0 stepped down and was elected again must accept its new claim."""
    nodes = run.begin()
    nodes[0].crash()
    run.wait(FAILOVER_MS)
    nodes[4].crash()
    nodes[0].start()
    run.wait(FAILOVER_MS)
    nodes[3].crash()
    run.wait(FAILOVER_MS)
    epochs.bump_without_consensus(nodes[0].machine.core)
    nodes[4].start()
    run.expect_calm(nodes[0], FAILOVER_MS)
