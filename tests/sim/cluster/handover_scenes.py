"""Scenes in which n0 hands `SLOT` over to n1. With three shards their replicas are n3 and n4."""

from __future__ import annotations

from collections.abc import Callable

from gossamer.cluster import epochs, gossip, ownership
from gossamer.cluster.migration.record import CLAIMED, Handover
from gossamer.cluster.wire import PONG, PUBLISH
from sim.cluster.handovers import hand_over
from sim.cluster.scenes import FAILOVER_MS, SLOT, TIMEOUT_MS, Stage, scene
from sim.cluster.world import Process


def start_handover(stage: Stage) -> Handover:
    """The target's record."""
    stage.write(10)
    stage.wait(300)
    return hand_over(stage.world, stage.world.processes[0], stage.world.processes[1], [SLOT])[1]


def wait_for(stage: Stage, condition: Callable[[], bool]) -> None:
    for _ in range(2 * FAILOVER_MS):
        if condition():
            return
        stage.wait(1)
    stage.rules.broken("progress", "the handover does not advance")


def run_to_claim(stage: Stage) -> list[Process]:
    """The target has just sent its claim."""
    nodes = stage.begin()
    record = start_handover(stage)
    wait_for(stage, lambda: record.stage == CLAIMED)
    return nodes


def drop_packets(stage: Stage, length_ms: int, *processes: Process) -> None:
    for process in processes:
        process.filters_until_ms = stage.world.now + length_ms


def restart(*processes: Process, empty: bool = False) -> None:
    for process in processes:
        process.crash()
        process.loses_data = empty
        process.start()


def expect_no_loss(stage: Stage) -> None:
    stage.expect_agreement()
    if not stage.violations:
        (owner,) = stage.takers()
        stage.expect_all_writes(owner)


@scene
def the_source_gets_the_claim_late(stage: Stage) -> None:
    """Clients keep writing while the source misses the claim."""
    nodes = run_to_claim(stage)
    drop_packets(stage, 1500, nodes[0])
    stage.write(1600)
    expect_no_loss(stage)
    stage.expect_served_by(nodes[1], "progress")


@scene
def the_target_loses_its_data(stage: Stage) -> None:
    """The source has accepted the claim. Then it restarts, and the target's whole shard restarts empty."""
    nodes = run_to_claim(stage)
    stage.cut(nodes[1], nodes[4])
    stage.wait(400)
    stage.heal()
    restart(nodes[0])
    restart(nodes[1], nodes[4], empty=True)
    expect_no_loss(stage)


@scene
def the_source_loses_its_data(stage: Stage) -> None:
    """The target restarts and aborts, but has the last copy."""
    nodes = run_to_claim(stage)
    restart(nodes[1])
    restart(nodes[0], nodes[3], empty=True)
    expect_no_loss(stage)


@scene
def the_targets_replica_lags(stage: Stage) -> None:
    """The target crashes before the keys have reached its replica."""
    nodes = stage.begin()
    nodes[4].first_sync_ms = stage.world.now + TIMEOUT_MS
    start_handover(stage)
    stage.wait(1000)
    nodes[1].crash()
    stage.wait(FAILOVER_MS)
    nodes[1].start()
    expect_no_loss(stage)


def write_unknown_to_source(stage: Stage, target: Process) -> None:
    """The target finishes and takes writes, but crashes before the source's shard learns of that."""
    wait_for(stage, lambda: target.serves(SLOT))
    drop_packets(stage, 500, *stage.world.processes[::3])
    stage.write(10)
    stage.wait(200)
    target.crash()


@scene
def a_replica_misses_the_end(stage: Stage) -> None:
    """It gets the target's later writes by replication, and is elected with a stale record."""
    nodes = run_to_claim(stage)
    drop_packets(stage, 2 * FAILOVER_MS, nodes[4])
    nodes[4].bus_stalled_until_ms = stage.world.now + FAILOVER_MS
    write_unknown_to_source(stage, nodes[1])
    drop_packets(stage, 0, nodes[4])
    stage.wait(2 * FAILOVER_MS)
    nodes[1].start()
    expect_no_loss(stage)


@scene
def a_replaced_target_aborts(stage: Stage) -> None:
    """Its successor has finished the handover, and is down when it returns."""
    nodes = run_to_claim(stage)
    nodes[1].paused = True
    write_unknown_to_source(stage, nodes[4])
    stage.wait(FAILOVER_MS)
    drop_packets(stage, 1000, nodes[3])  # keeps the source's round open
    stage.wait(200)
    nodes[1].bus_stalled_until_ms = stage.world.now + 300  # so it answers before it learns of the failover
    restart(nodes[1])
    stage.wait(TIMEOUT_MS)
    nodes[4].start()
    expect_no_loss(stage)


@scene
def the_slot_moves_on(stage: Stage) -> None:
    """The source is down with its fence. When it returns, the slot belongs to a third node, which is down."""
    nodes = stage.begin(shards=5)
    record = start_handover(stage)
    wait_for(stage, lambda: record.stage == CLAIMED)
    nodes[6].paused = True  # delays the end until the source has saved the claim and crashed
    stage.wait(200)
    nodes[0].crash()
    nodes[6].resume()
    wait_for(stage, lambda: nodes[1].serves(SLOT))
    assert hand_over(stage.world, nodes[1], nodes[2], [SLOT])
    wait_for(stage, lambda: nodes[2].serves(SLOT))
    stage.write(10)
    stage.wait(500)
    for process in nodes[2::5]:
        process.crash()
    nodes[0].start()
    stage.wait(FAILOVER_MS)
    for process in nodes[2::5]:
        process.start()
    expect_no_loss(stage)


@scene
def an_old_packet_follows_the_claim(stage: Stage) -> None:
    """It lacks the slot, but the target has not given that up. Then the target's whole shard is down."""
    nodes = stage.begin()
    old = nodes[1].machine.core.new_message(PONG)
    start_handover(stage)
    write_unknown_to_source(stage, nodes[1])
    nodes[4].crash()
    ownership.read_claim(nodes[0].machine.core, old, nodes[0].state.nodes[old.sender])
    stage.wait(FAILOVER_MS)
    nodes[1].start()
    nodes[4].start()
    expect_no_loss(stage)


@scene
def a_handover_in_a_minority(stage: Stage) -> None:
    """Two shards of five are cut off, so the target must get no new epoch."""
    nodes = stage.begin(shards=5)
    minority = nodes[0:2] + nodes[5:7]
    for process in minority:
        stage.cut(process, *[other for other in nodes if other not in minority])
    start_handover(stage)
    stage.wait(TIMEOUT_MS)
    stage.expect(not nodes[1].state.myself.owns(SLOT), "majority", "n1 claims the slot without a majority")
    stage.heal()
    expect_no_loss(stage)


def outrank_target_unseen(stage: Stage, *unseen: int) -> list[Process]:
    """The slot moves while n5 is cut off from these nodes.

    Then the source outranks the target, which does not notice.
    """
    nodes = stage.begin()
    stage.cut(nodes[5], *[nodes[index] for index in unseen])
    start_handover(stage)
    wait_for(stage, lambda: not nodes[0].state.handovers and not nodes[1].state.handovers)
    stage.cut(nodes[1], nodes[0], nodes[3])
    epochs.bump_without_consensus(nodes[0].machine.core)
    gossip.announce(nodes[0].machine.core)
    stage.wait(TIMEOUT_MS)
    return nodes


def reconnect_the_target_first(stage: Stage, nodes: list[Process]) -> None:
    stage.heal()
    for process in (nodes[1], nodes[5]):
        stage.cut(process, nodes[0], nodes[3])
    stage.wait(2 * TIMEOUT_MS)
    stage.heal()
    expect_no_loss(stage)


@scene
def a_bystander_restarts(stage: Stage) -> None:
    """It knows only that the source has given the slot up. It must not send the target a contrary UPDATE."""
    nodes = outrank_target_unseen(stage, 1, 4)
    restart(nodes[5])
    reconnect_the_target_first(stage, nodes)


@scene
def a_bystander_receives_only_the_epoch(stage: Stage) -> None:
    """The source's new epoch reaches it in a packet that is no heartbeat."""
    nodes = outrank_target_unseen(stage, 0, 1, 3, 4)
    source = stage.world.node_of(nodes[0], nodes[5])
    assert source is not None
    nodes[5].machine.read_head(nodes[0].machine.core.new_message(PUBLISH), source)
    reconnect_the_target_first(stage, nodes)
