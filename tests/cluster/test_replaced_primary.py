"""A restarted successor keeps its saved writes, although the primary that it has replaced returns with others."""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, keys_in

pytestmark = pytest.mark.slow
UNREPLICATED, SAVED = keys_in([0], 2)


@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_larger_offset_of_the_replaced_primary_does_not_win(has_crashed):
    with KitWorld() as world:
        cluster = Cluster(world)
        primary, successor = cluster.shards[0]
        primary.isolate()
        assert primary.value("SET", UNREPLICATED, "x" * 10_000) == b"OK"
        assert world.until(lambda: successor.call("SET", SAVED, "kept") == b"OK")
        assert int(primary.info()["master_repl_offset"]) > int(successor.info()["master_repl_offset"])
        successor.value("SAVE")
        if has_crashed:
            successor.kill()
            successor.start()
        else:
            successor.restart()
        primary.isolate(False)
        world.sleep(10 * world.failure_s)
        assert not cluster.settle()
        assert [cluster.call("GET", key) for key in (UNREPLICATED, SAVED)] == [None, b"kept"]
