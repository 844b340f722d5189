"""A node that runs a long script stays a full member of its cluster: real servers."""

from __future__ import annotations

import pytest

from support.systems.clusters import NODE_TIMEOUT_MS, ClusterOfProcesses

pytestmark = pytest.mark.timing


def test_a_slow_script_does_not_count_as_a_stall() -> None:
    options = ["--busy-reply-threshold", "10"]
    with ClusterOfProcesses(["gossamer"], arguments=options) as cluster, cluster.nodes[0].client() as client:
        client.send("EVAL", "while true do end", 0)
        with pytest.raises(TimeoutError):
            client.read(1.5 * NODE_TIMEOUT_MS / 1000)
        assert cluster.call(0, "SCRIPT", "KILL") == b"+OK\r\n"
        assert client.read().is_error
        assert b"cluster_state:ok" in cluster.call(0, "CLUSTER", "INFO")
        assert "stood still" not in cluster.nodes[0].log_tail()
