"""A small run of the campaign `ordinary-days`."""

import pytest

from campaigns.ordinary_days.run import play
from campaigns.ordinary_days.systems import Size


@pytest.mark.peers
@pytest.mark.slow
def test_the_removal_of_a_replica_raises_no_false_warning(tmp_path):
    outcome = play("remove-replica/plain", "redis", tmp_path, Size(keys=100, log_bytes=50_000, phase_s=0.5))
    assert not outcome.error and not outcome.false_alarms, outcome.report
    assert all(outcome.looks.values()), outcome.report
