"""The tools warn of a real primary and replica that encode some values differently."""

import pytest

from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE
from support.tools.manager import run_tool

pytestmark = pytest.mark.peers


@pytest.mark.parametrize(("kind", "warns"), [("redis-server-8.8", True), ("redis-server-7.4", False)])
def test_add_node_and_doctor_warn_of_different_back_lengths(kind, warns):
    with (
        ClusterOfProcesses(["redis-server-7.2"], 1, 0, AT_ONCE) as cluster,
        ClusterOfProcesses([kind], 1, 0, AT_ONCE, join=False) as spare,
    ):
        old, new = (f"127.0.0.1:{each.nodes[0].port}" for each in (cluster, spare))
        status, _, errors = run_tool(["cluster", "add-node", new, old, "--replica"])
        assert (status, "16378" in errors) == (0, warns)
        wait_until(lambda: b"slave" in cluster.call(0, "CLUSTER", "NODES"), what="gossip")
        assert ("[encodings]" in run_tool(["doctor", old])[1]) == warns
