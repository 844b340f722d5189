"""The cluster simulator's rules allow a few documented states, and report what lies just outside them."""

import pytest

from gossamer.cluster import roles
from gossamer.cluster.migration import handover
from sim.cluster.handovers import hand_over
from sim.cluster.moves import Moves
from sim.cluster.rules import Rules
from sim.cluster.scenarios import FAILOVER_MS, SLOT, TIMEOUT_MS, ScenarioRun

MOVED, NOT_MOVED = (16383, 16382), 16381  # slots of the last shard


def violations(scenario):
    return set(ScenarioRun(scenario, 1).violations)


def take_slots(run, target, source):
    moves = Moves(run.simulator)
    for slot in MOVED:
        assert moves.order(target, slot, b"importing", source) and moves.order(target, slot, b"node", target)


def tie_with_the_sources_successor(run, also_claimed=()):
    """n0 is cut off and takes slots of n4. Then n9 replaces n4 in the same epoch, and n0 returns."""
    nodes = run.begin(shards=5)
    target, source, successor = nodes[0], nodes[4], nodes[9]
    nodes[5].crash()  # it would replace n0
    run.cut(target, *nodes[1:])
    take_slots(run, target, source)
    for slot in also_claimed:
        target.state.set_owner(slot, target.state.myself)
    source.crash()
    heal_after_a_tie(run, target, successor)


def tie_with_its_own_successor(run):
    """n0 takes slots while it reaches only n5. Its replica replaces it in the same epoch, and n0 returns."""
    nodes = run.begin()
    for process in (nodes[0], nodes[5]):
        run.cut(process, *nodes[1:5])
    take_slots(run, nodes[0], nodes[2])
    heal_after_a_tie(run, nodes[0], nodes[3])


def heal_after_a_tie(run, one, other):
    run.wait(2 * FAILOVER_MS)
    epoch, claims = one.state.myself.config_epoch, run.rules.claims
    run.heal()
    run.wait(TIMEOUT_MS)
    assert all((epoch, each.state.myself.node_id) in claims for each in (one, other)), "there was no tie"


@pytest.mark.parametrize("scenario", [tie_with_the_sources_successor, tie_with_its_own_successor])
def test_setslot_node_may_take_the_epoch_of_an_election(scenario, monkeypatch):
    assert violations(scenario) == set()
    monkeypatch.setattr(Rules, "on_setslot", lambda *arguments: None)
    assert {text.partition(":")[0] for text in violations(scenario)} == {"owners"}


def test_a_second_claim_to_a_slot_that_has_not_moved_is_reported_in_that_epoch():
    found = violations(lambda run: tie_with_the_sources_successor(run, also_claimed=[NOT_MOVED]))
    assert found == {"owners: two nodes claim a slot with config epoch 11"}


def test_two_other_nodes_that_claim_the_moved_slot_in_that_epoch_are_reported():
    def scenario(run):
        nodes = run.begin()
        run.cut(nodes[0], *nodes[1:])
        take_slots(run, nodes[0], nodes[2])
        nodes[1].state.set_owner(MOVED[0], nodes[1].state.myself)
        for process in nodes[1:3]:
            process.state.current_epoch = process.state.myself.config_epoch = 7
        assert nodes[0].state.myself.config_epoch == 7
        run.cut(nodes[1], nodes[2])  # or they would resolve the collision
        run.wait(TIMEOUT_MS)

    assert violations(scenario) == {"owners: two nodes claim a slot with config epoch 7"}


def import_into_an_empty_shard(run, is_aborted):
    """n6 has no slots, and n7 is its replica. Returns n6."""
    nodes = run.begin(empty=2)
    source, target, replica = nodes[0], nodes[6], nodes[7]
    for process in nodes:
        process.state.settings.allow_replica_migration = False
    roles.follow(replica.machine.core, run.simulator.node_of(target, replica))
    run.wait(TIMEOUT_MS)
    _, record = hand_over(run.simulator, source, target, [SLOT])
    if is_aborted:
        handover.cancel(target.machine.core, record)
    run.wait(TIMEOUT_MS)
    assert target.serves(SLOT) != is_aborted
    return target


def test_a_shard_may_stay_empty_after_its_first_import_is_aborted():
    def scenario(run):
        target = import_into_an_empty_shard(run, is_aborted=True)
        run.expect_agreement()
        assert target.state.myself.replicas and not target.state.myself.slot_count

    assert violations(scenario) == set()


def test_a_shard_that_is_empty_after_a_successful_import_is_reported():
    def scenario(run):
        target = import_into_an_empty_shard(run, is_aborted=False)
        assert hand_over(run.simulator, target, run.simulator.processes[0], [SLOT])
        run.wait(TIMEOUT_MS)
        run.expect_agreement()

    assert violations(scenario) == {"agreement: n0 sees a replica without a primary that serves"}
