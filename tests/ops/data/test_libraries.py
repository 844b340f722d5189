"""Function libraries reach every primary of the target."""

from contextlib import ExitStack

import pytest

from campaigns.toolbox.data import LIBRARY
from campaigns.toolbox.systems import System, call
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.destination import load_libraries
from gossamer.ops.data.router import SystemRouter
from gossamer.rdb.transfer.conversion import Losses


@pytest.mark.peers
def test_a_shard_that_joins_during_a_job_gets_the_libraries():
    with ExitStack() as stack:
        system = System(stack, "redis-server", "cluster", 2, None)
        router = stack.enter_context(SystemRouter(parse_target(system.address())))
        system.add_shard()
        load_libraries(router, {b"shop": LIBRARY.encode()}, False, Losses())
        assert [len(call(node, "FUNCTION", "LIST")) for node in system.nodes] == [1, 1, 1]
