"""The wait for a target's replicas ends at once on ordinary days."""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated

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
