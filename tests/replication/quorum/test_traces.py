"""The golden traces. After an intended change: PYTHONPATH=src:tests python -m sim.quorum.traces"""

import pytest

from sim.quorum.traces import DIRECTORY, TRACES, record


@pytest.mark.parametrize("name", TRACES)
def test_the_group_behaves_as_in_its_golden_trace(name):
    assert record(name) == (DIRECTORY / f"{name}.txt").read_text()
