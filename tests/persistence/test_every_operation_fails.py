"""Each file operation of a scenario fails in turn; `make campaign NAME=crash` tries all of them in every way."""

import pytest

from sim.disk.fault_campaign import SCENARIOS, try_all

EVERY = 7  # of the operations; a full campaign takes each


@pytest.mark.sample(5)
@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_no_fault_causes_a_false_ok(name: str) -> None:
    outcome = try_all(SCENARIOS[name](), EVERY)
    assert not outcome.wrong, outcome.wrong[0]
    assert outcome.tried >= 5
