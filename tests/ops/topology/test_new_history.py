"""A primary's replication ID also changes without a restart, which must stop no tool."""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated


@pytest.mark.slow
def test_a_restore_continues_if_its_target_gets_a_first_replica_before_the_marker_is_set():
    with KitWorld() as world:
        source, target, spare = (Replicated(world, 0, name).servers[0] for name in "stu")
        source.value("SET", "new", 1)
        target.value("SET", "old", 1)
        history = target.info()["master_replid"]

        def attach_replica(_, data):
            if b"\r\nGET\r\n" in data and spare.info()["role"] == "master":
                spare.value("REPLICAOF", "127.0.0.1", target.port)
                world.sleep(4)

        world.before_request.append(attach_replica)
        world.succeed(f"restore {source} {target} --replace")
        assert target.info()["master_replid"] != history
        assert sorted(target.value("KEYS", "*")) == [b"new", b"old"]
