"""The wait for a target's replicas ends at once on ordinary days."""

import pytest

from sim.tools import histories
from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, Replicated, keys_in

pytestmark = pytest.mark.slow


def test_a_restore_needs_one_replica_to_confirm_unless_none_is_connected():
    with KitWorld() as world:
        source, target = Replicated(world, 0, hz=1), Replicated(world, 2, "t", hz=1)
        primary, first, second = target.servers
        source.call("SET", "key", 1)
        line = f"restore {source} {primary} --scan --replace"

        def duration_s():
            started_s = world.now()
            world.succeed(line)
            return world.now() - started_s

        assert duration_s() < 0.05
        primary.value("ACL", "SETUSER", "default", "-wait")
        first.isolate()
        assert duration_s() < 3
        second.isolate()
        run = world.run(line)
        assert run.status == 1 and f"no replica of {primary} confirms its writes" in run.text
        primary.value("CLIENT", "KILL", "TYPE", "replica")
        assert duration_s() < 0.5


@pytest.mark.parametrize("closes_link", [False, True])
def test_deleting_keys_fails_on_a_primary_that_is_cut_off_and_warns_if_its_replica_is_down(closes_link):
    with KitWorld() as world:
        cluster = Cluster(world)
        (primary, replica), line = cluster.shards[0], f"keys delete {cluster} * --yes"
        primary.call_each([["SET", *keys_in([0]), 1], ["WAIT", 1, 1000]])
        primary.isolate()
        if closes_link:
            primary.value("CLIENT", "KILL", "TYPE", "replica")
            replica.value("CLIENT", "KILL", "TYPE", "master")
        for _ in range(2):  # the second run finds no key
            run = world.run(f"{line} --wait 0.3")
            assert run.status == 1 and "confirms its writes" in run.text
        primary.isolate(False)
        replica.kill()
        assert f"no replica of {primary} is online" in world.succeed(line).text


@pytest.mark.parametrize(
    ("faults", "seed"),
    [
        (("failover:a0@a0 DEL marker#1", "isolate:a1@request#3"), 30014),
        (("crash:a0@a0 after SET#1", "isolate:a1@iteration#2"), 30049),
    ],
    ids=["failover", "restart"],
)
def test_a_restore_waits_for_a_replica_that_is_cut_off_from_a_new_primary(faults, seed):
    histories.check("restore-backup", *faults, seed=seed)
