"""What grows with the size of a cluster, counted in packets and in virtual time."""

from __future__ import annotations

from sim.cluster.scale import ScaleSimulator
from sim.cluster.scale_runs import Recovery


def test_gossip_reduces_pings() -> None:
    """Without it each of 60 nodes would PING the 59 others every half node timeout: eight a second."""
    simulator = ScaleSimulator(60, 0, 15_000)
    simulator.connect_all()
    simulator.start()
    simulator.run_until(simulator.now + 4000)
    before = simulator.sent
    simulator.run_until(simulator.now + 4000)
    assert (simulator.sent - before) / 2 / 4 / 60 < 6


def test_every_shard_recovers_quickly_when_a_quarter_of_the_primaries_dies() -> None:
    """Within one node timeout: no node waits for an attempt to expire, or for gossip to spread."""
    recovery = Recovery(24, 25, "ours", node_timeout_ms=3000)
    assert recovery.killed == 6
    assert recovery.left_behind() == 0
    assert 0 <= recovery.recovered_s <= 3


def test_a_chain_of_meets_makes_one_cluster() -> None:
    simulator = ScaleSimulator(30, 0, 3000)
    simulator.start()
    simulator.meet_in_a_chain()
    simulator.run_until(simulator.now + 15_000)
    assert simulator.is_joined()
