"""A short run of `make campaign NAME=kill ARGS=embedded`."""

import pytest

from campaigns.embedded_kills import run

pytestmark = pytest.mark.processes


def test_no_acknowledged_write_is_lost(tmp_path):
    outcome = run(tmp_path, rounds=6, writers=4, seed=1)
    assert outcome["acknowledged"] > 0 and outcome["servers killed"] > 0
    assert (outcome["lost"], outcome["duplicated"]) == (0, 0)
