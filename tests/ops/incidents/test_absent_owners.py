"""The doctor's plans for slots whose owners are absent and have no replica."""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.scenarios.members import cluster_of

pytestmark = pytest.mark.slow


def test_a_step_that_gives_up_all_absent_primaries_says_that_it_loses_the_keys_of_all():
    with KitWorld() as world:
        cluster = cluster_of(world, "a0, b0, c0, d0, e0", (16376, 2, 2, 2, 2))
        for owner in cluster.servers[3:]:
            owner.kill()
        world.sleep(2 * world.failure_s)
        (plan,) = world.run(f"doctor {cluster.servers[0]} --json").json()["plans"]
        losses = [step["loses"] for step in plan["steps"] if "cluster fix" in step["command"]]
        assert losses and all("any other absent primary" in each for each in losses)


def test_the_doctor_first_starts_an_absent_owner_whose_slots_only_some_nodes_have_given_up():
    with KitWorld() as world:
        cluster = cluster_of(world, "a0 a1, b0", (16382, 2))
        primary, _, owner = cluster.servers
        owner.kill()
        world.sleep(2 * world.failure_s)
        assert primary.value("CLUSTER", "DELSLOTS", 16382, 16383) == b"OK"  # the first step of `cluster fix`
        (plan,) = world.run(f"doctor {primary} --json").json()["plans"]
        start = next(step for step in plan["steps"] if step["text"] == f"Start {owner}")
        (giving_up,) = [step for step in plan["steps"] if "cluster fix" in step["command"]]
        assert not start["is_alternative"] and giving_up["is_alternative"]
        assert "any other absent primary" in giving_up["loses"]
        owner.start()
        cluster.wait_until_ok()
