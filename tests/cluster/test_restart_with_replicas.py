"""A primary that restarts from an old snapshot yields to its best replica, whichever reconnects first."""

import pytest

from sim.tools import histories
from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, keys_in

pytestmark = pytest.mark.slow
(KEY,) = keys_in([0])


@pytest.mark.parametrize("late", ["a1", "a2"])
def test_a_replica_with_the_same_old_snapshot_does_not_confirm_the_data(late):
    with KitWorld() as world:
        cluster = Cluster(world, replicas=2)
        primary, outdated, _ = cluster.shards[0]
        assert primary.call_each([["SET", KEY, "old"], ["WAIT", 2, 1500]])[1] == 2
        outdated.value("SAVE")
        primary.value("SAVE")
        assert primary.call_each([["SET", KEY, "new"], ["WAIT", 2, 1500]])[1] == 2
        for server in (primary, outdated):
            server.kill()
            server.start()
        world.servers[late].freeze()
        world.sleep(1.1)
        world.servers[late].freeze(False)
        world.sleep(3)
        assert cluster.wait_until_ok().call("GET", KEY) == b"new"


def test_a_restart_with_all_data_does_not_wait_for_a_second_replica():
    with KitWorld() as world:
        cluster = Cluster(world, replicas=2)
        primary, _, absent = cluster.shards[0]
        assert primary.call_each([["SET", KEY, "old"], ["WAIT", 2, 1500]])[1] == 2
        absent.kill()
        primary.value("SAVE")
        primary.kill()
        primary.start()
        world.sleep(4)
        primary.value("CLUSTER", "SETSLOT", 0, "MIGRATING", world.servers["b0"].id)


def test_a_restarted_primary_does_not_yield_to_a_replica_from_before_its_promotion():
    with KitWorld() as world:
        cluster = Cluster(world, replicas=2)
        first, second, absent = cluster.shards[0]
        assert first.call_each([["SET", KEY, "old"], ["WAIT", 2, 1500]])[1] == 2
        absent.freeze()
        second.value("CLUSTER", "FAILOVER")
        assert world.until(lambda: second.call("SET", KEY, "new") == b"OK")
        second.value("SAVE")
        first.kill()
        second.value("ACL", "SETUSER", "default", "-psync", "-sync")  # until its restart
        absent.freeze(False)
        world.sleep(1.5)
        second.kill()
        second.start()
        world.sleep(4)
        assert cluster.wait_until_ok().call("GET", KEY) == b"new"


def test_a_source_that_has_released_its_last_slots_yields_to_no_replica():
    histories.check("join-in", "crash:a0@a0 logs Slot handover fenced released#1")
