"""A replica that loaded its snapshot beside the old data set still finds keys by slot, as a reshard needs."""

import pytest

from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes


def test_keys_are_found_by_slot_after_a_swapdb_sync():
    arguments = ["--repl-diskless-load", "swapdb", "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["gossamer"], 1, 1, arguments) as cluster:
        wait_until(lambda: cluster.call(0, "SET", "b", 1) == b"+OK\r\n", 60)
        wait_until(lambda: cluster.call(1, "DBSIZE") == b":1\r\n", 60)
        assert cluster.call(1, "CLUSTER", "GETKEYSINSLOT", 3300, 9) == b"*1\r\n$1\r\nb\r\n"
