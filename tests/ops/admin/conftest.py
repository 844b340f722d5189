import pytest

from sim.tools.as_processes import simulated_processes


@pytest.fixture
def simulated():
    """The test's servers are the kit's, on simulated time. Request it with `usefixtures`, so that it comes first."""
    with simulated_processes() as world:
        yield world
