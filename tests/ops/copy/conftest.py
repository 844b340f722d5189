"""A simulated source and target."""

import pytest

from ops.copy.simulated import single
from sim.tools.kit import KitWorld


@pytest.fixture
def world():
    with KitWorld() as world:
        yield world


@pytest.fixture
def source(world):
    return single(world)


@pytest.fixture
def target(world):
    return single(world)
