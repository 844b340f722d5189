"""Scenarios in which n0 hands `SLOT` over to n1. With three shards their replicas are n3 and n4."""

from __future__ import annotations

from collections.abc import Callable

from gossamer.cluster import epochs, gossip, ownership, roles
from gossamer.cluster.migration.record import CLAIMED, Handover
from gossamer.cluster.wire import PONG, PUBLISH
from sim.cluster.handovers import hand_over
from sim.cluster.scenarios import FAILOVER_MS, SLOT, TIMEOUT_MS, ScenarioRun, scenario
from sim.cluster.simulator import Process


def start_handover(run: ScenarioRun) -> Handover:
    """The target's record."""
    run.write(10)
    run.wait(300)
    return hand_over(run.simulator, run.simulator.processes[0], run.simulator.processes[1], [SLOT])[1]


def wait_for(run: ScenarioRun, condition: Callable[[], bool]) -> None:
    for _ in range(2 * FAILOVER_MS):
        if condition():
            return
        run.wait(1)
    run.rules.violate("progress", "the handover does not advance")


def run_to_claim(run: ScenarioRun) -> list[Process]:
    """The target has just sent its claim."""
    nodes = run.begin()
    record = start_handover(run)
    wait_for(run, lambda: record.stage == CLAIMED)
    return nodes


def drop_packets(run: ScenarioRun, length_ms: int, *processes: Process) -> None:
    for process in processes:
        process.filters_until_ms = run.simulator.now + length_ms


def restart(*processes: Process, empty: bool = False) -> None:
    for process in processes:
        process.crash()
        process.loses_data = empty
        process.start()


def expect_no_loss(run: ScenarioRun) -> None:
    run.expect_agreement()
    if not run.violations:
        (owner,) = run.serving_nodes()
        run.expect_all_writes(owner)


@scenario
def the_source_gets_the_claim_late(run: ScenarioRun) -> None:
    """Clients keep writing while the source misses the claim."""
    nodes = run_to_claim(run)
    drop_packets(run, 1500, nodes[0])
    run.write(1600)
    expect_no_loss(run)
    run.expect_served_by(nodes[1], "progress")


@scenario
def the_target_loses_its_data(run: ScenarioRun) -> None:
    """The source has accepted the claim. Then it restarts, and the target's whole shard restarts empty."""
    nodes = run_to_claim(run)
    run.cut(nodes[1], nodes[4])
    run.wait(400)
    run.heal()
    restart(nodes[0])
    restart(nodes[1], nodes[4], empty=True)
    expect_no_loss(run)


@scenario
def the_source_loses_its_data(run: ScenarioRun) -> None:
    """The target restarts and aborts, but has the last copy."""
    nodes = run_to_claim(run)
    restart(nodes[1])
    restart(nodes[0], nodes[3], empty=True)
    expect_no_loss(run)


@scenario
def the_targets_replica_lags(run: ScenarioRun) -> None:
    """The target crashes before the keys have reached its replica."""
    nodes = run.begin()
    nodes[4].first_sync_ms = run.simulator.now + TIMEOUT_MS
    start_handover(run)
    run.wait(1000)
    nodes[1].crash()
    run.wait(FAILOVER_MS)
    nodes[1].start()
    expect_no_loss(run)


def write_unknown_to_source(run: ScenarioRun, target: Process) -> None:
    """The target finishes and takes writes, but crashes before the source's shard learns of that."""
    wait_for(run, lambda: target.serves(SLOT))
    drop_packets(run, 500, *run.simulator.processes[::3])
    run.write(10)
    run.wait(200)
    target.crash()


@scenario
def a_replica_misses_the_end(run: ScenarioRun) -> None:
    """It gets the target's later writes by replication, and is elected with a stale record."""
    nodes = run_to_claim(run)
    drop_packets(run, 2 * FAILOVER_MS, nodes[4])
    nodes[4].bus_stalled_until_ms = run.simulator.now + FAILOVER_MS
    write_unknown_to_source(run, nodes[1])
    drop_packets(run, 0, nodes[4])
    run.wait(2 * FAILOVER_MS)
    nodes[1].start()
    expect_no_loss(run)


@scenario
def a_replaced_target_aborts(run: ScenarioRun) -> None:
    """Its successor has finished the handover, and is down when it returns."""
    nodes = run_to_claim(run)
    nodes[1].paused = True
    write_unknown_to_source(run, nodes[4])
    run.wait(FAILOVER_MS)
    drop_packets(run, 1000, nodes[3])  # keeps the source's round open
    run.wait(200)
    nodes[1].bus_stalled_until_ms = run.simulator.now + 300  # so it answers before it learns of the failover
    restart(nodes[1])
    run.wait(TIMEOUT_MS)
    nodes[4].start()
    expect_no_loss(run)


@scenario
def the_slot_moves_on(run: ScenarioRun) -> None:
    """The source is down with its fence. When it returns, the slot belongs to a third node, which is down."""
    nodes = run.begin(shards=5)
    record = start_handover(run)
    wait_for(run, lambda: record.stage == CLAIMED)
    nodes[6].paused = True  # delays the end until the source has saved the claim and crashed
    run.wait(200)
    nodes[0].crash()
    nodes[6].resume()
    wait_for(run, lambda: nodes[1].serves(SLOT))
    assert hand_over(run.simulator, nodes[1], nodes[2], [SLOT])
    wait_for(run, lambda: nodes[2].serves(SLOT))
    run.write(10)
    run.wait(500)
    for process in nodes[2::5]:
        process.crash()
    nodes[0].start()
    run.wait(FAILOVER_MS)
    for process in nodes[2::5]:
        process.start()
    expect_no_loss(run)


@scenario
def an_old_packet_follows_the_claim(run: ScenarioRun) -> None:
    """It lacks the slot, but the target has not given that up. Then the target's whole shard is down."""
    nodes = run.begin()
    old = nodes[1].machine.core.new_message(PONG)
    start_handover(run)
    write_unknown_to_source(run, nodes[1])
    nodes[4].crash()
    ownership.read_claim(nodes[0].machine.core, old, nodes[0].state.nodes[old.sender])
    run.wait(FAILOVER_MS)
    nodes[1].start()
    nodes[4].start()
    expect_no_loss(run)


@scenario
def a_handover_in_a_minority(run: ScenarioRun) -> None:
    """Two shards of five are cut off, so the target must get no new epoch."""
    nodes = run.begin(shards=5)
    minority = nodes[0:2] + nodes[5:7]
    for process in minority:
        run.cut(process, *[other for other in nodes if other not in minority])
    start_handover(run)
    run.wait(TIMEOUT_MS)
    run.expect(not nodes[1].state.myself.owns(SLOT), "majority", "n1 claims the slot without a majority")
    run.heal()
    expect_no_loss(run)


def hand_over_unseen(run: ScenarioRun, *unseen: int) -> None:
    """The slot moves while n5 is cut off from these nodes."""
    nodes = run.simulator.processes
    run.cut(nodes[5], *[nodes[index] for index in unseen])
    start_handover(run)
    wait_for(run, lambda: not nodes[0].state.handovers and not nodes[1].state.handovers)


def outrank_target_unseen(run: ScenarioRun, *unseen: int) -> list[Process]:
    """After `hand_over_unseen`, the source outranks the target, which does not notice."""
    nodes = run.begin()
    hand_over_unseen(run, *unseen)
    run.cut(nodes[1], nodes[0], nodes[3])
    epochs.bump_without_consensus(nodes[0].machine.core)
    gossip.announce(nodes[0].machine.core)
    run.wait(TIMEOUT_MS)
    return nodes


def reconnect_the_target_first(run: ScenarioRun, nodes: list[Process]) -> None:
    run.heal()
    for process in (nodes[1], nodes[5]):
        run.cut(process, nodes[0], nodes[3])
    run.wait(2 * TIMEOUT_MS)
    run.heal()
    expect_no_loss(run)


@scenario
def a_bystander_restarts(run: ScenarioRun) -> None:
    """It knows only that the source has given the slot up. It must not send the target a contrary UPDATE."""
    nodes = outrank_target_unseen(run, 1, 4)
    restart(nodes[5])
    reconnect_the_target_first(run, nodes)


@scenario
def a_bystander_receives_only_the_epoch(run: ScenarioRun) -> None:
    """The source's new epoch reaches it in a packet that is no heartbeat."""
    nodes = outrank_target_unseen(run, 0, 1, 3, 4)
    source = run.simulator.node_of(nodes[0], nodes[5])
    assert source is not None
    nodes[5].machine.read_head(nodes[0].machine.core.new_message(PUBLISH), source)
    reconnect_the_target_first(run, nodes)


def send_view_of_the_source(run: ScenarioRun, bystander: Process) -> None:
    """The target gets the bystander's UPDATE about the source, and must keep its keys."""
    nodes = run.simulator.processes
    source = run.simulator.node_of(nodes[0], bystander)
    assert source is not None
    ownership.on_update(nodes[1].machine.core, ownership.update_about(bystander.machine.core, source))
    run.heal()
    expect_no_loss(run)


@scenario
def a_bystander_receives_the_epoch_from_the_demoted_source(run: ScenarioRun) -> None:
    """It misses the handover and a failover. Then a packet that is no heartbeat brings the successor's epoch."""
    nodes = run.begin()
    hand_over_unseen(run, 0, 1, 3, 4)
    run.wait(300)
    run.cut(nodes[5], nodes[2])
    nodes[3].take_over(False)
    wait_for(run, lambda: nodes[0].state.myself.primary is not None)
    source = run.simulator.node_of(nodes[0], nodes[5])
    assert source is not None
    nodes[5].machine.read_head(nodes[0].machine.core.new_message(PUBLISH), source)
    send_view_of_the_source(run, nodes[5])


@scenario
def a_bystander_receives_the_epoch_from_a_new_replica(run: ScenarioRun) -> None:
    """An empty primary becomes a replica of the source, whose epoch has grown since the handover."""
    nodes = run.begin(empty=1)
    bystander, newcomer = nodes[5], nodes[6]
    hand_over_unseen(run, 0, 1, 3, 4)
    run.cut(nodes[1], nodes[0], nodes[3], newcomer)
    epochs.bump_without_consensus(nodes[0].machine.core)
    gossip.announce(nodes[0].machine.core)
    run.wait(100)
    newcomer.machine.core.now_ms = run.simulator.now
    source = run.simulator.node_of(nodes[0], newcomer)
    assert source is not None
    roles.follow(newcomer.machine.core, source)
    gossip.announce(newcomer.machine.core)
    run.wait(100)
    send_view_of_the_source(run, bystander)


@scenario
def a_demoted_source_has_an_old_record(run: ScenarioRun) -> None:
    """It has its successor's data, but no PING has ended its record. Only FORCE makes it a candidate."""
    nodes = run_to_claim(run)
    nodes[0].crash()
    wait_for(run, lambda: nodes[3].state.myself.is_primary() and not nodes[3].state.handovers)
    nodes[3].bus_stalled_until_ms = run.simulator.now + 10 * FAILOVER_MS
    nodes[0].start()
    wait_for(run, lambda: nodes[0].has_data)
    nodes[3].crash()
    run.wait(FAILOVER_MS)
    run.expect(nodes[0].state.myself.is_replica(), "winners", "n0 was elected with an old record")
    nodes[0].take_over(True)
    wait_for(run, lambda: nodes[0].state.myself.is_primary())
    nodes[3].bus_stalled_until_ms = 0
    nodes[3].start()
    expect_no_loss(run)
