"""A small campaign: the state machine in simulations with faults, and a few mutants that must be detected.

The full size is `make campaign NAME=sentinels`.
"""

from __future__ import annotations

import pytest

from sim.sentinel.campaign import REPLAY
from sim.sentinel.mutants import MUTANTS, detect
from sim.sentinel.run import Run

SEEDS = 50
QUICKLY_DETECTED = (
    "votes twice per epoch",
    "forgets votes on restart",
    "tells of a vote before it is saved",
    "sends its replies before the iteration's save",
    "leads with quorum votes (ignores the majority)",
    "alone decides that the primary is down",
    "publishes the old address with the new epoch",
    "takes an order for done",
)


@pytest.mark.slow
def test_no_simulator_breaks_a_rule(all_cases: bool) -> None:
    seeds = SEEDS if all_cases else 12
    elections = 0
    for seed in range(seeds):
        run = Run(seed)
        elections += run.rules.elections
        assert run.violations == [], f"{REPLAY} {seed}"
    assert elections > seeds  # simulations in which nothing is decided would prove nothing


def test_a_seed_is_deterministic() -> None:
    assert Run(7).story() == Run(7).story()


@pytest.mark.parametrize("name", QUICKLY_DETECTED)
def test_a_broken_sentinel_is_detected(name: str) -> None:
    assert detect(name, range(60)).seed >= 0


def test_there_are_enough_mutants() -> None:
    assert len(MUTANTS) >= 15
