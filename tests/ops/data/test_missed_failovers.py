"""A tool that reads a system gets the current keys, even through a node or a Sentinel that has missed a failover."""

import pytest

from gossamer.base.crc16 import SLOT_COUNT
from sim.tools.kit import KitWorld
from sim.tools.systems import SERVICE, Cluster, Replicated, Sentinels, keys_in, own_row
from sim.tools.world import HOST

pytestmark = pytest.mark.slow
EARLIER, LATER = keys_in([0], 2), keys_in([1], 3)
READERS = {
    "backup": ["backup {source} STORE", "restore STORE {target}"],
    "copy": ["restore {source} {target}"],
}


@pytest.fixture
def world():
    with KitWorld() as world:
        yield world
        print("\n".join(world.transcript))  # a fixture does not see its test fail


def write(primary, keys):
    for key in keys:
        assert primary.world.until(lambda key=key: primary.call("SET", key, key) == b"OK")
    primary.world.sleep(0.5)


def keys_read(world, source, reader="backup"):
    (target,) = Replicated(world, 0, "target").servers
    for command in READERS[reader]:
        world.succeed(command.format(source=source, target=target))
    return sorted(key.decode() for key in target.value("KEYS", "*"))


def sentinel_url(sentinel):
    return f"sentinel://{sentinel}/{SERVICE}"


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("seed", ["a0", "a2", "b0"])
def test_a_cluster_is_read_from_the_successor_of_a_primary_that_is_cut_off(world, seed, reader):
    primary, successor, replica = Cluster(world, replicas=2).shards[0]
    write(primary, EARLIER)
    primary.isolate()
    replica.isolate()
    write(successor, LATER)
    assert own_row(primary).slot_count
    assert keys_read(world, world.servers[seed], reader) == sorted(EARLIER + LATER)


def test_a_comparison_does_not_confirm_the_keys_of_a_replaced_primary(world):
    primary, successor = Cluster(world).shards[0]
    write(primary, EARLIER)
    assert keys_read(world, primary, "copy") == sorted(EARLIER)
    primary.isolate()
    write(successor, LATER)
    run = world.run(f"compare {primary} {world.servers['target0']}")
    assert run.status == 1 and "CLUSTERDOWN" in str(run)


def test_a_replaced_primary_that_has_just_restarted_is_not_read(world):
    primary, successor = Cluster(world).shards[0]
    write(primary, EARLIER)
    primary.kill()
    write(successor, LATER)
    primary.start().isolate()
    assert own_row(primary).slot_count
    assert keys_read(world, primary) == sorted(EARLIER + LATER)


def test_a_primary_that_is_cut_off_but_not_replaced_is_read(world):
    primary, replica = Cluster(world, cluster_replica_no_failover="yes").shards[0]
    write(primary, EARLIER)
    primary.isolate()
    write(primary, LATER[:1])
    world.sleep(4 * world.failure_s)
    assert replica.value("DBSIZE") == len(EARLIER)
    assert keys_read(world, primary) == sorted(EARLIER + LATER[:1])


def test_the_promotion_of_a_former_member_in_another_cluster_is_no_failover(world):
    cluster = Cluster(world)
    seed, (primary, replica) = cluster.shards[0][0], cluster.shards[1]
    write(seed, EARLIER)
    for server in (primary, replica):
        server.isolate()
        server.value("CLUSTER", "RESET", "SOFT")
    replica.value("CLUSTER", "ADDSLOTSRANGE", 0, SLOT_COUNT - 1)
    replica.value("CLUSTER", "BUMPEPOCH")
    replica.value("CLUSTER", "MEET", HOST, primary.port)
    write(replica, LATER)
    world.sleep(4 * world.failure_s)
    run = world.run(f"backup {seed} STORE")
    assert run.status == 1 and "is complete" not in run.text


@pytest.mark.parametrize("reader", READERS)
def test_a_sentinel_that_is_cut_off_with_the_old_primary_leads_to_the_new_one(world, reader):
    system = Sentinels(world)
    (primary, successor), seed = system.servers, system.sentinels[0]
    write(primary, EARLIER)
    primary.isolate()
    seed.isolate()
    write(successor, LATER)
    world.sleep(4 * world.failure_s)
    assert int(seed.value("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE)[1]) == primary.port
    assert keys_read(world, sentinel_url(seed), reader) == sorted(EARLIER + LATER)


def test_a_dead_sentinel_and_a_detached_replica_are_no_failover(world):
    system = Sentinels(world)
    (primary, replica), (seed, _, dead) = system.servers, system.sentinels
    write(primary, EARLIER)
    dead.kill()
    replica.isolate()
    replica.value("REPLICAOF", "NO", "ONE")
    write(replica, LATER)
    world.sleep(4 * world.failure_s)
    assert keys_read(world, sentinel_url(seed)) == sorted(EARLIER)
