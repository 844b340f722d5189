"""Scenes in which a primary raises its config epoch while it is cut off, and returns after a failover."""

from __future__ import annotations

from gossamer.cluster import epochs
from sim.cluster.moves import Moves
from sim.cluster.scenes import FAILOVER_MS, TIMEOUT_MS, Stage, scene
from sim.cluster.world import Process


def replace_partitioned(stage: Stage, *with_it: Process) -> Process:
    """Cut off n0, which then claims a slot; return its successor.

    Depending on the seed, n0's epoch ties with the failover's or exceeds it.
    """
    nodes = stage.world.processes
    stage.rules.by_hand = True
    stage.write(10)
    stage.wait(300)
    minority = [nodes[0], *with_it]
    for process in minority:
        stage.cut(process, *[other for other in nodes if other not in minority])
    moves, slot = Moves(stage.world), 16383
    assert moves.order(nodes[0], slot, b"importing", nodes[2])
    assert moves.order(nodes[0], slot, b"node", nodes[0])
    for _ in range(stage.seed % 2 * 5):
        epochs.bump_without_consensus(nodes[0].machine.core)  # as when it trades slots within its minority
    stage.wait(2 * FAILOVER_MS)
    (successor,) = stage.takers()
    stage.write(10)
    stage.wait(500)
    return successor


def expect_failover_kept(stage: Stage, successor: Process) -> None:
    stage.expect_agreement()
    stage.expect_served_by(successor, "failover")
    stage.expect_all_writes(successor)


@scene
def the_successor_restarts(stage: Stage) -> None:
    """All nodes restart before the partition heals, so only nodes.conf knows of the failover."""
    nodes = stage.begin()
    successor = replace_partitioned(stage)
    for process in nodes:
        process.crash()
        process.start()
    stage.heal()
    expect_failover_kept(stage, successor)


@scene
def the_successor_is_down(stage: Stage) -> None:
    """The old primary returns first. It must take no writes."""
    stage.begin()
    successor = replace_partitioned(stage)
    successor.crash()
    stage.heal()
    stage.write(FAILOVER_MS)
    successor.start()
    expect_failover_kept(stage, successor)


@scene
def the_successor_is_replaced(stage: Stage) -> None:
    """The slots have passed through two failovers when the old primary returns."""
    stage.begin(replicas=2)
    first = replace_partitioned(stage)
    first.crash()
    stage.wait(FAILOVER_MS)
    (second,) = stage.takers()
    stage.heal()
    stage.wait(TIMEOUT_MS)
    first.start()
    expect_failover_kept(stage, second)


@scene
def a_stale_replica_requests_votes(stage: Stage) -> None:
    """A replica was cut off with the old primary, and asks for votes with that one's epoch."""
    nodes = stage.begin(replicas=2)
    for process in nodes:
        process.state.settings.migration_barrier = 2  # the successor gets no replica that could replace it
    successor = replace_partitioned(stage, nodes[6])
    nodes[0].crash()
    successor.paused = True
    stage.heal()
    stage.wait(TIMEOUT_MS)
    nodes[6].take_over(forced=True)
    stage.wait(TIMEOUT_MS)
    successor.resume()
    nodes[0].start()
    expect_failover_kept(stage, successor)


@scene
def the_old_primary_is_elected_again(stage: Stage) -> None:
    """A node that missed how n0 stepped down and was elected again must accept its new claim."""
    nodes = stage.begin()
    nodes[0].crash()
    stage.wait(FAILOVER_MS)
    nodes[4].crash()
    nodes[0].start()
    stage.wait(FAILOVER_MS)
    nodes[3].crash()
    stage.wait(FAILOVER_MS)
    epochs.bump_without_consensus(nodes[0].machine.core)
    nodes[4].start()
    stage.expect_calm(nodes[0], FAILOVER_MS)
