"""Request these fixtures with `usefixtures`, so that they come before those that start servers."""

from contextlib import nullcontext

import pytest

from sim.tools.as_processes import simulated_processes


@pytest.fixture
def simulated():
    """The test's servers are the kit's, on simulated time."""
    with simulated_processes() as world:
        yield world


@pytest.fixture
def mainly_simulated(all_cases):
    """The same with `--cases main`. All cases run on processes and real peers, so the timeouts are long."""
    with nullcontext() if all_cases else simulated_processes(has_short_timeouts=False):
        yield
