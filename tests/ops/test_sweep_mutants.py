"""The tools' sweep detects each of its mutants that needs no real peer."""

import pytest

from sim.tools.histories import check
from sim.tools.mutants import mutants


@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(each, id=each.name, marks=[pytest.mark.interpreted] if each.is_in_server else [])
        for each in mutants()
        if not each.case.peer
    ],
)
def test_the_sweep_detects_a_removed_fix(mutant):
    check(mutant.case.scenario, *mutant.case.faults, seed=mutant.case.seed)
    assert mutant.is_detected()
