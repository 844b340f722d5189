"""The biggest keys are found on replicas, at the given pace, and their names cannot inject terminal escapes."""

import pytest

from gossamer.ops.common.targets import Address, Target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.key_samples import KeySampler
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes


def calls(server: ServerProcess, command: str) -> int:
    statistics = server.info("commandstats").get(f"cmdstat_{command}", "calls=0,")
    return int(statistics.partition("=")[2].partition(",")[0])


def test_sizes_are_sampled_on_the_replica_and_the_biggest_comes_first() -> None:
    with ServerProcess("gossamer") as primary, ServerProcess("gossamer") as replica:
        replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        client = primary.client()
        for size in range(100):
            client.call("SET", f"key{size}", "x" * size * 10)
        client.call("SELECT", 3)
        client.call("RPUSH", b"\x1b[2Jbig", *["y" * 1000] * 10)
        wait_until(lambda: b"db3:keys=1" in replica.client().call("INFO", "keyspace").raw, 60, "the replica")
        monitor = Monitor([Target((Address("127.0.0.1", primary.port),))], timeout_s=60)
        sampler = KeySampler(monitor, 50)
        for _ in range(12):
            sampler.step(monitor.poll().nodes)
        monitor.close()
        first, second = sampler.findings.biggest[:2]
        assert (first.name, first.kind, first.database) == (
            "\\x1b[2Jbig",
            "list",
            3,
        ) and first.number > 10_000
        assert (second.name, second.address) == ("key99", f"127.0.0.1:{replica.port}")
        assert calls(primary, "memory|usage") == calls(primary, "scan") == 0


def test_the_pace_is_kept_over_all_servers() -> None:
    with ServerProcess("gossamer") as server, server.client() as client:
        for i in range(1000):
            client.call("SET", f"key{i}", "x")
        monitor = Monitor([Target((Address("127.0.0.1", server.port),))], timeout_s=60)
        sampler = KeySampler(monitor, 20)
        for _ in range(5):
            sampler.step(monitor.poll().nodes)
        monitor.close()
        assert 50 <= sampler.findings.looked_at <= 200


@pytest.mark.parametrize("policy", ["allkeys-lfu", "allkeys-weighted"])
def test_a_primary_that_counts_uses_reports_its_hottest_keys(policy: str) -> None:
    with (
        ServerProcess("gossamer", ["--maxmemory-policy", policy, "--lfu-decay-time", "0"]) as server,
        server.client() as client,
    ):
        client.call("SET", "cold", "x" * 1000)
        cold = server.value("OBJECT", "FREQ", "cold")
        wait_until(lambda: server.value("INCR", "hot") and server.value("OBJECT", "FREQ", "hot") > cold)
        monitor = Monitor([Target((Address("127.0.0.1", server.port),))], timeout_s=60)
        sampler = KeySampler(monitor, 100)
        sampler.step(monitor.poll().nodes)
        monitor.close()
        assert [row.name for row in sampler.findings.hottest] == ["hot", "cold"]
        assert sampler.findings.heat_unit == "uses"
        assert ("may be hotter" in sampler.findings.heat_note) == (policy == "allkeys-weighted")


@pytest.mark.peers
def test_elsewhere_the_hottest_slots_are_reported_where_the_server_counts_them() -> None:
    options = ["--cluster-slot-stats-enabled", "yes"]
    with ClusterOfProcesses(["valkey-server"], shards=1, arguments=options) as cluster:
        for _ in range(50):
            cluster.nodes[0].client().call("SET", "b", "1")  # slot 3300
        monitor = Monitor([Target((Address("127.0.0.1", cluster.nodes[0].port),))], timeout_s=60)
        sampler = KeySampler(monitor, 100)
        sampler.step(monitor.poll().nodes)
        monitor.close()
        assert sampler.findings.hottest[0].name == "slot 3300"
        assert sampler.findings.heat_unit == "microseconds" and sampler.findings.hottest[0].number > 0
