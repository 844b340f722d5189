"""Crash states by the hundred; `make campaign NAME=crash` tries them by the hundred thousand."""

import pytest

from sim.disk.crash_histories import SCENARIOS, campaign
from sim.disk.crash_machine import MachineDisk
from sim.disk.mutants import MUTANTS, detect

STATES = 100


@pytest.mark.sample(3)
@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_every_crash_keeps_the_durability_guarantee(name: str) -> None:
    tally = campaign(STATES, 1, (name,), 6, 1)[name]
    assert not tally.violations, tally.violations[0]
    assert len(tally.states) >= STATES


@pytest.mark.sample(2)
@pytest.mark.slow
@pytest.mark.parametrize("name, scenario, disk_type", MUTANTS, ids=[mutant[0] for mutant in MUTANTS])
def test_a_broken_server_is_detected(name: str, scenario: str, disk_type: type[MachineDisk]) -> None:
    assert detect(name, scenario, disk_type, 1, 6).violations
