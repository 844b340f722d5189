"""Request these fixtures with `usefixtures`, so that they come before those that start servers."""

from contextlib import nullcontext

import pytest

from sim.tools.as_processes import simulated_processes
from support.cases import releases_in


@pytest.fixture
def simulated():
    """The test's servers are the kit's, on simulated time."""
    with simulated_processes() as world:
        yield world


@pytest.fixture
def mainly_simulated(request, all_cases):
    """The same with `--cases main`, unless a parameter names a real peer. The failure timeouts stay long."""
    is_real = all_cases or any("-server" in release for release in releases_in(request.node.name))
    with nullcontext() if is_real else simulated_processes(has_short_timeouts=False):
        yield
