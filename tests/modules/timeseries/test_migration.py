"""Compaction rules while their slot moves key by key."""

import pytest

from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import SLOT, do, open_slot

pytestmark = pytest.mark.processes


def test_writes_are_retried_while_the_keys_of_a_rule_are_apart():
    with ClusterOfProcesses(["gossamer"], 2) as cluster:
        first, last = cluster.nodes
        for key in ("{b}stays", "{b}leaves"):
            do(first, f"TS.CREATE {key}", f"TS.CREATE {key}:sums", f"TS.CREATE {key}:free")
            do(first, f"TS.CREATERULE {key} {key}:sums AGGREGATION sum 10", f"TS.ADD {key} 1 5")
        open_slot(cluster, ["{b}stays:sums", "{b}leaves", "{b}leaves:free"])
        for node, key in ((first, "{b}stays"), (last, "{b}leaves")):
            with node.client() as client:
                for write in (
                    f"TS.ADD {key} 11 1",
                    f"TS.INCRBY {key} 1",
                    f"TS.MADD {key}:free 1 1 {key} 11 1",
                    f"TS.DEL {key} 0 5",
                    f"TS.CREATERULE {key} {key}:free AGGREGATION max 10",
                ):
                    assert client.pipeline([["ASKING"], write.split()])[1].raw.startswith(b"-TRYAGAIN TSDB")
            assert do(node, "ASKING", f"TS.ADD {key}:free 1 1") == 1
        open_slot(cluster, do(first, f"CLUSTER GETKEYSINSLOT {SLOT} 10"))
        for key in ("{b}stays", "{b}leaves"):
            assert do(last, "ASKING", f"TS.ADD {key} 11 1", "ASKING", f"TS.GET {key}:sums") == [0, b"5"]
