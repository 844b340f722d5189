"""Replays the packets that real nodes received when a primary failed: our state machine makes the same decisions.

`traces/` has three runs of six nodes, recorded by `support/systems/cluster_trace.py`: of Redis 7.0, of Valkey 8.0,
and of both with nodes of Gossamer among them.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from gossamer.cluster.nodes_file import read_file
from support.systems.cluster_trace import NODES, ReplayedNode, load, view

TRACES = Path(__file__).with_name("traces")


@pytest.mark.parametrize("name", ["redis", "valkey", "mixed"])
def test_the_machine_decides_as_the_real_nodes_did(name: str) -> None:
    trace = load(TRACES / f"{name}.xz")
    votes = 0
    candidates = 0
    for index in range(NODES):
        stand = ReplayedNode(trace, index)
        before = view(stand.state)
        stand.run()
        votes += len(stand.votes)
        candidates += len(stand.candidacies)
        assert stand.votes == stand.real_votes()
        assert stand.candidacies == stand.real_candidacies()
        real = read_file(trace.after[index].encode(), 0)
        assert real is not None
        assert view(stand.state) == view(real) != before
        assert stand.state.current_epoch == real.current_epoch
    assert (votes, candidates) == (2, 1)
