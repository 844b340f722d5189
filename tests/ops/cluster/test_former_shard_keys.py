"""A replica has changed its shard, and the new primary fails before the first sync.

It still has the keys of its former shard. No tool may take them for a copy of the new shard's data.
"""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.scenarios.members import list_in_dns
from sim.tools.systems import Cluster, keys_in, own_row

pytestmark = pytest.mark.slow

KEYS = keys_in([9000], 20)


class FailedShard(Cluster):
    """With two shards, there is no automatic failover."""

    def __init__(self, world, former_keys):
        super().__init__(world, (8192, 8192), 1)
        (self.other, self.moved), (self.failed, self.holder) = self.shards
        for number, server in enumerate(self.servers):
            server.value("CONFIG", "SET", "cluster-announce-hostname", f"pod-{number}")
        for key in keys_in([0], former_keys):
            self.other.value("SET", key, "former")
        for key in KEYS:
            self.failed.value("SET", key, "kept")
        world.sleep(2 * world.failure_s)
        self.failed.kill()
        self.moved.value("CLUSTER", "REPLICATE", self.failed.id)
        world.sleep(3 * world.failure_s)

    def assert_recovered(self):
        assert own_row(self.holder).slot_count == 8192
        assert self.world.until(lambda: [self.call("GET", key) for key in KEYS] == [b"kept"] * len(KEYS))


@pytest.fixture(params=[15, 100], ids=["fewer keys", "more keys"])
def cluster(request):
    with KitWorld() as world:
        yield FailedShard(world, request.param)


def test_a_forced_failover_refuses_it_and_accepts_the_replica_that_it_names(cluster):
    command = f"failover {cluster.other} --force --yes --to"
    run = cluster.world.run(f"{command} {cluster.moved}")
    assert run.status == 1 and f"would replace the data of {cluster.holder}" in run.text
    cluster.world.succeed(f"{command} {cluster.holder}")
    cluster.assert_recovered()


def test_fix_promotes_the_other_replica(cluster):
    cluster.world.succeed(f"cluster fix {cluster.other} --yes")
    cluster.assert_recovered()


def test_the_agent_promotes_the_other_replica(cluster):
    for name in ("nodes.conf", "dump.rdb"):  # its pod starts with a new volume
        (cluster.failed.directory / name).unlink(missing_ok=True)
    cluster.failed.start()
    cluster.failed.value(
        "CONFIG", "SET", "cluster-announce-hostname", f"pod-{cluster.servers.index(cluster.failed)}"
    )
    list_in_dns(cluster.world, cluster.servers)
    cluster.world.succeed("cluster join --dns nodes --shards 2 --replicas 1 --once --journal none")
    cluster.assert_recovered()
