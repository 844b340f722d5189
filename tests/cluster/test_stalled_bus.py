"""A default reshard between real processes loses no confirmed write while the target's bus traffic is delayed."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.network.bus_proxy import ProxiedCluster
from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.tools.manager import run

pytestmark = pytest.mark.timing

STALL_S = 13  # longer than the source's pause, shorter than the node timeout


@pytest.fixture(scope="module")
def cluster():
    with ProxiedCluster(["gossamer"], 3, 1, ["--repl-diskless-sync-delay", "0"]) as running:
        for index in running.indices():
            running.call(index, "CONFIG", "SET", "cluster-node-timeout", 15_000)
        yield running


@pytest.mark.parametrize("trigger", [None, b",target,claimed,"], ids=["before", "at-the-claim"])
def test_no_confirmed_write_is_lost(cluster, trigger):
    wait_until(cluster.agrees, 60, "a healthy cluster")
    ends = ["--from", cluster.node_id(0), "--to", cluster.node_id(1)]
    words = [
        "reshard",
        f"127.0.0.1:{cluster.nodes[0].port}",
        *ends,
        "--slots",
        "1",
        "--yes",
        "--journal",
        "none",
    ]
    confirmed = set()
    with cluster.nodes[0].client(timeout_s=60) as source, cluster.nodes[1].client(timeout_s=60) as target:
        key = tag_of(
            min(
                row[0]
                for row in source.call("CLUSTER", "SLOTS").plain()
                if row[2][1] == cluster.nodes[0].port
            )
        )

        def write():
            for client in (source, target):
                member = b"%d" % time.monotonic_ns()
                if not client.call("SADD", key, member).is_error and client.call("WAIT", 1, 5000).value:
                    confirmed.add(member)
            time.sleep(0.02)

        write()
        cluster.stall(1, STALL_S, trigger)
        with ThreadPoolExecutor(1) as pool:
            reshard = pool.submit(run, words)
            while not reshard.done() or time.monotonic() < cluster.until_s + 1:
                write()
        assert reshard.result()[0] == 0, reshard.result()
        assert cluster.until_s and b"success" in source.call("CLUSTER", "GETSLOTMIGRATIONS").raw
        lost = confirmed - set(target.call("SMEMBERS", key).plain())
        print(f"{len(lost)} of {len(confirmed)} confirmed writes lost")
        assert len(confirmed) > 1 and not lost


@pytest.mark.parametrize("stage", [b"electing", b"claimed"])
@pytest.mark.parametrize("victim", [0, 1], ids=["source", "target"])
def test_the_last_copy_survives_a_node_that_restarts_empty(victim, stage):
    with ProxiedCluster(["gossamer"], 2, 0, ["--save", ""]) as cluster:
        key = tag_of(0)
        cluster.call(0, "SET", key, "kept")
        cluster.stall(1, 2, b",target,%b," % stage)
        cluster.call(0, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", cluster.node_id(1))
        wait_until(lambda: cluster.until_s, 60, "the stage")
        cluster.nodes[victim].crash()
        cluster.nodes[victim].start()
        wait_until(
            lambda: all(b"fenced" not in cluster.call(i, "CLUSTER", "INFO") for i in (0, 1)), 60, "the end"
        )
        wait_until(cluster.agrees, 60, "a healthy cluster")
        assert cluster.call(1 - victim, "GET", key) == b"$4\r\nkept\r\n"
