"""A primary whose disk is gone, and the only copy of its data: real servers."""

from __future__ import annotations

import pytest

from support.servers import free_port, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes

KEY = "{06S}a"  # in slot 0
NO_FAILOVER = ("--cluster-replica-no-failover", "yes")


def test_a_replica_that_restarted_keeps_the_data_that_its_primary_lost() -> None:
    with ClusterOfProcesses(["gossamer"], shards=3, replicas=1) as cluster:
        primary, replica = cluster.nodes[0], cluster.nodes[3]
        with primary.client() as client:
            assert client.call("SET", KEY, "1").raw == b"+OK\r\n"
            assert client.call("WAIT", 1, 50_000).raw == b":1\r\n"
        assert cluster.call(3, "SAVE") == b"+OK\r\n"
        primary.crash()
        replica.crash()
        for file in primary.directory.glob("*.rdb"):
            file.unlink()
        replica.start()
        primary.start()
        wait_until(lambda: cluster.call(3, "GET", KEY) == b"$1\r\n1\r\n", 60, "the data at its new primary")


def test_a_primary_that_is_reset_no_longer_waits_for_its_former_replica() -> None:
    with ClusterOfProcesses(["gossamer"], shards=1, replicas=1, arguments=NO_FAILOVER) as cluster:
        with cluster.nodes[0].client() as client:
            assert client.call("SET", KEY, "1").raw == b"+OK\r\n"
            assert client.call("WAIT", 1, 50_000).raw == b":1\r\n"
        cluster.nodes[0].crash()
        cluster.nodes[0].start()
        wait_until(
            lambda: b"safe_start_state:outdated" in cluster.call(0, "INFO"), 60, "a primary that waits"
        )
        assert cluster.call(0, "CLUSTER", "RESET", "HARD") == b"+OK\r\n"
        assert b"safe_start_state" not in cluster.call(0, "INFO")
        assert cluster.call(0, "FLUSHALL") == b"+OK\r\n"


def test_a_replica_does_not_copy_another_node_that_has_its_primarys_address() -> None:
    arguments = [*NO_FAILOVER, "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["gossamer"], shards=1, replicas=1, arguments=arguments) as cluster:
        primary = cluster.nodes[0]
        with primary.client() as client:
            assert client.call("SET", KEY, "1").raw == b"+OK\r\n"
            assert client.call("WAIT", 1, 30000).raw == b":1\r\n"
        primary.crash()
        for file in [*primary.directory.glob("*.rdb"), primary.directory / "nodes.conf"]:
            file.unlink()
        primary.start()
        wait_until(lambda: b"master_port:0\r" in cluster.call(1, "INFO"), 60, "the end of the link")
        assert cluster.call(1, "DBSIZE") == b":1\r\n"


@pytest.mark.parametrize(
    ("options", "refusal"),
    [
        ([], "is not the cluster node"),
        (["--cluster-enabled", "no"], "is not the cluster node"),
        (["--rename-command", "CLUSTER", "OTHER"], "node ID cannot be checked"),
    ],
)
def test_a_replica_refuses_another_server_at_that_address_without_the_cluster_bus(options, refusal) -> None:
    arguments = [*NO_FAILOVER, "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["gossamer"], shards=1, replicas=1, arguments=arguments) as cluster:
        primary, replica = cluster.nodes
        with primary.client() as client:
            assert client.call("SET", KEY, "1").raw == b"+OK\r\n"
            assert client.call("WAIT", 1, 30000).raw == b":1\r\n"
        primary.crash()
        for file in [*primary.directory.glob("*.rdb"), primary.directory / "nodes.conf"]:
            file.unlink()
        primary.arguments += [*options, "--cluster-port", str(free_port())]
        primary.start()
        wait_until(
            lambda: refusal in replica.log_tail() or cluster.call(1, "DBSIZE") == b":0\r\n",
            60,
            "the refusal",
        )
        assert cluster.call(1, "DBSIZE") == b":1\r\n"
        assert primary.info()["sync_full"] == "0"
