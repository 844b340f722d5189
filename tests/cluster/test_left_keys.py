"""A promoted replica deletes the keys that its primary gave away, and never those that came back."""

from __future__ import annotations

import pytest

from gossamer.cluster import epochs, gossip, left_keys, manual_failover
from gossamer.cluster.nodes import bitmap_of
from gossamer.cluster.wire import FAILED
from sim.cluster.moves import Moves, holds
from sim.cluster.simulator import Observer, Simulator
from support.in_process.engines import new_engine

pytestmark = pytest.mark.interpreted
SLOT = 7


@pytest.mark.parametrize("comes_back", [False, True])
def test_keys_of_a_lost_slot_are_deleted_unless_they_were_imported_again(comes_back: bool) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.start_converged()
    source, target, _, replica = simulator.processes[:4]
    source.write(SLOT, 1)
    simulator.run_until(simulator.now + 5000)
    assert holds(replica, SLOT)
    moves = Moves(simulator)
    assert moves.order(target, SLOT, b"importing", source) and moves.order(target, SLOT, b"node", target)
    if comes_back:
        simulator.run_until(simulator.now + simulator.node_timeout_ms)
        assert moves.order(source, SLOT, b"importing", target)  # not replicated
        source.write(SLOT, 2)
        simulator.run_until(simulator.now + 200)
    source.crash()
    simulator.run_until(simulator.now + 200)
    manual_failover.take_over(replica.machine.core)
    assert holds(replica, SLOT) == comes_back


def test_a_failover_does_not_search_each_slot_for_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.start_converged()
    primary, replica = (simulator.processes[number].machine.core for number in (0, 3))
    searched: list[int] = []
    monkeypatch.setattr(primary.backend, "holds_keys", searched.append)
    manual_failover.take_over(replica)
    simulator.run_until(simulator.now + 2000)
    assert primary.state.myself.is_replica() and not searched


def test_a_tick_checks_few_slots_and_eventually_all(monkeypatch: pytest.MonkeyPatch) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.start_converged()
    core = simulator.processes[3].machine.core
    monkeypatch.setattr(core.backend, "holds_keys", lambda slot: slot % 2 == 0)
    core.left_slots = set(range(200))
    left_keys.forget_emptied(core, 0)
    assert len(core.left_slots) >= 200 - left_keys.SLOTS_A_TICK
    for ticks in range(100):
        left_keys.forget_emptied(core, ticks)
    assert core.left_slots == set(range(0, 200, 2))


@pytest.mark.parametrize("source_knew", [False, True])
def test_keys_are_kept_if_their_source_wins_the_slot_back_without_knowing_of_the_move(
    source_knew: bool,
) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.start_converged()
    source, target = simulator.processes[:2]
    simulator.run_until(simulator.now + 5000)
    moves = Moves(simulator)
    assert moves.order(target, SLOT, b"importing", source)
    target.write(SLOT, 1)
    assert moves.order(target, SLOT, b"node", target)
    if source_knew:
        simulator.run_until(simulator.now + 2 * simulator.node_timeout_ms)
        assert moves.order(source, SLOT, b"importing", target) and moves.order(source, SLOT, b"node", source)
    else:
        source.state.current_epoch = target.state.current_epoch
        epochs.bump_without_consensus(source.machine.core)  # as for a slot that it imports itself
        gossip.announce(source.machine.core)
    simulator.run_until(simulator.now + 2 * simulator.node_timeout_ms)
    assert source.serves(SLOT)
    assert holds(target, SLOT) == (SLOT in target.state.importing) == (not source_knew)


@pytest.mark.parametrize("fails_over", [False, True])
def test_the_only_copy_stays_after_a_restart_or_a_failover(fails_over: bool) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=1)
    simulator.node_timeout_ms = 5000
    simulator.start_converged()
    source, target, _, _, replica = simulator.processes[:5]
    simulator.run_until(simulator.now + 5000)
    source.filters_until_ms = simulator.now + 3000
    moves = Moves(simulator)
    target.write(SLOT, 1)
    assert moves.order(target, SLOT, b"importing", source) and moves.order(target, SLOT, b"node", target)
    simulator.run_until(simulator.now + 300)
    target.crash()
    keeper = replica if fails_over else target
    if fails_over:
        manual_failover.take_over(replica.machine.core)
    else:
        target.start()
    source.state.current_epoch = keeper.state.current_epoch
    epochs.bump_without_consensus(source.machine.core)
    simulator.run_until(simulator.now + 8000)
    assert source.state.myself.owns(SLOT) and holds(keeper, SLOT) and SLOT in keeper.state.importing


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(6))
def test_a_setslot_in_a_partition_does_not_undo_a_failover(seed: int) -> None:
    simulator = Simulator(seed, Observer(), shards=3, replicas=1)
    simulator.start_converged()
    source, target, _, _, replica = simulator.processes[:5]
    simulator.run_until(simulator.now + 4000)
    target.bus_stalled_until_ms = simulator.now + 4 * simulator.node_timeout_ms
    moves = Moves(simulator)
    assert moves.order(target, SLOT, b"importing", source) and moves.order(target, SLOT, b"node", target)
    simulator.run_until(target.bus_stalled_until_ms)
    assert replica.serves(8000)
    replica.write(8000, 1)
    simulator.run_until(simulator.now + 4 * simulator.node_timeout_ms)
    assert replica.serves(8000) and holds(replica, 8000)


@pytest.mark.parametrize("doubt", ["", "no owner", "failed owner", "not claimed", "importing", "own slot"])
def test_leftover_keys_are_deleted_only_if_another_node_serves_their_slot(doubt: str) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=0)
    simulator.start_converged()
    process = simulator.processes[0 if doubt == "own slot" else 1]
    core, state = process.machine.core, process.state
    process.write(SLOT, 1)
    owner = state.owners[SLOT]
    if doubt == "no owner":
        state.owners[SLOT] = None
    elif doubt == "failed owner":
        owner.flags |= FAILED
    elif doubt == "not claimed":
        state.not_claimed.add(SLOT)
    elif doubt == "importing":
        state.importing[SLOT] = owner
    core.left_slots = {SLOT}
    left_keys.delete(core)
    assert holds(process, SLOT) == bool(doubt) and not core.left_slots


@pytest.mark.parametrize(
    ("write", "left"),
    [
        ("DEL {06S}a", {SLOT}),
        ("unlink {06S}a", {SLOT}),
        ("RESTORE {06S}a 0 payload", {SLOT}),
        ("RESTORE-ASKING {06S}a 0 payload", {SLOT}),
        ("FLUSHALL", set()),
        ("FLUSHDB", set()),
        ("SET {06S}a 1", {0, SLOT}),
    ],
)
def test_a_slot_has_no_leftovers_once_the_primary_deletes_or_imports_in_it(
    write: str, left: set[int]
) -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=0)
    simulator.start_converged()
    core = simulator.processes[0].machine.core
    core.left_slots = {0, SLOT}  # the tag 06S is in slot 0
    left_keys.StreamWatch(core, new_engine().effects).feed(0, write.encode().split())
    assert core.left_slots == left


def test_a_slot_has_no_leftovers_once_the_primary_stops_claiming_it() -> None:
    simulator = Simulator(1, Observer(), shards=3, replicas=0)
    simulator.start_converged()
    core = simulator.processes[0].machine.core
    core.left_slots = {0, 7, 8, 16383}
    left_keys.keep_claimed(core, bitmap_of([1, 7, 16383]))
    assert core.left_slots == {7, 16383}
