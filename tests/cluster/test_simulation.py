"""A small campaign: the state machine in simulations with faults, and a few mutants that must be detected.

The full size is `make campaign NAME=clusters`.
"""

from __future__ import annotations

import pytest

from sim.cluster.campaign import REPLAY
from sim.cluster.exports import STATES
from sim.cluster.migrations import AtomicRun, MigrationRun
from sim.cluster.moves import Moves
from sim.cluster.mutants import MUTANTS, SCENARIO_OF, detect
from sim.cluster.rules import Rules
from sim.cluster.run import Run
from sim.cluster.scenarios import SCENARIOS, Scenario, ScenarioRun
from sim.cluster.simulator import Observer, SimulatedBackend, Simulator

SEEDS = 12
QUICKLY_DETECTED = ("needs one vote", "does not save", "does not learn addresses")


@pytest.mark.slow
def test_no_simulator_breaks_a_rule(all_cases: bool) -> None:
    seeds = SEEDS if all_cases else 4
    elections = 0
    for seed in range(seeds):
        run = Run(seed)
        elections += run.rules.elections
        assert run.violations == [], f"{REPLAY} {seed}"
    assert elections > seeds // 3  # simulations in which nothing is decided would prove nothing


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [213, 1238, 2897, 3158, 4572, 6083, 6907, 7080, 9387, 771801343, 771803344, 771807810, 739103369]
)
def test_a_simulator_that_once_broke_a_rule(seed: int) -> None:
    assert Run(seed).violations == []


@pytest.mark.slow
def test_a_seed_is_deterministic() -> None:
    once, again = Run(7), Run(7)
    assert (once.story(), once.rules.trace) == (again.story(), again.rules.trace)


@pytest.mark.slow
def test_interrupted_moves_end_with_each_key_at_one_primary() -> None:
    # Every step, on either side, with a failover and without. With the last seed, `fix` finds two owners.
    for seed in [*range(0, 40, 4), 772000681]:
        run = MigrationRun(seed)
        assert run.interrupted
        assert run.violations == [], seed


@pytest.mark.interpreted
def test_interrupted_atomic_migrations_need_no_repair() -> None:
    for seed in range(0, 8 * len(STATES), 5):  # every state, side and protocol, with a failover and without
        run = AtomicRun(seed)
        assert run.interrupted
        assert run.violations == [], seed


@pytest.mark.sample(4)
@pytest.mark.interpreted
@pytest.mark.parametrize("name", [*QUICKLY_DETECTED, *SCENARIO_OF])
def test_a_broken_node_is_detected(name: str) -> None:
    assert detect(name, range(40)).seed >= 0


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_correct_node_passes_a_scenario(scenario: Scenario) -> None:
    run = ScenarioRun(scenario, 0)
    assert run.violations == [], "\n".join(run.story())


def test_an_exception_does_not_count_as_a_detection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(MUTANTS, "falls over", [(SimulatedBackend, "connect", lambda original: None)])
    assert detect("falls over", range(1)).seed < 0


def test_there_are_enough_mutants() -> None:
    assert len(MUTANTS) >= 25


def test_others_know_the_epoch_that_a_crashed_importer_has_saved() -> None:
    for steps in range(1, 13):
        simulator = Simulator(1, Observer(), shards=3, replicas=1)
        simulator.start_converged()
        simulator.run_until(simulator.now + 1000)
        source, target = simulator.processes[:2]
        moves = Moves(simulator)
        assert moves.order(target, 7, b"importing", source)
        target.crash_after_steps = steps
        assert not moves.order(target, 7, b"node", target)
        simulator.run_until(simulator.now + 200)
        target.start()
        assert target.state.myself.config_epoch <= source.state.current_epoch, steps


@pytest.mark.parametrize("seed", range(3))
def test_nodes_recover_soon_after_a_packet_filter_is_lifted(seed: int) -> None:
    rules = Rules()
    simulator = Simulator(seed, rules, shards=3, replicas=1)
    simulator.start_converged()
    simulator.run_until(simulator.now + 4000)
    for process in simulator.processes:
        process.filters_until_ms = simulator.now + 6 * simulator.node_timeout_ms + 100 * process.index
    simulator.run_until(simulator.now + 6 * simulator.node_timeout_ms)
    assert not any(process.state.is_ok for process in simulator.processes)
    simulator.run_until(simulator.now + 5 * simulator.node_timeout_ms)
    assert rules.unsettled(simulator) == ""
