"""Fixtures for every test that talks to server processes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext

import pytest

from support.cases import releases_in
from support.servers import ServerPool, server_pool
from support.variables import REALISTIC


@pytest.fixture(scope="session")
def servers() -> Iterator[ServerPool]:
    """Real servers and Gossamer as processes, started on first use, stopped at the end of the session."""
    with server_pool() as pool:
        yield pool


def simulation(has_short_timeouts: bool):
    from sim.tools.as_processes import simulated_processes  # some platforms' tests run without greenlet

    return simulated_processes(has_short_timeouts)


@pytest.fixture
def simulated():
    """The test's servers are the kit's, on simulated time. Request it with `usefixtures`, so that it comes first."""
    with simulation(has_short_timeouts=True) as world:
        yield world


@pytest.fixture
def mainly_simulated(request):
    """The same, but not in a realistic run, nor for a case whose name has a real peer."""
    is_real = REALISTIC or any("-server" in release for release in releases_in(request.node.name))
    with nullcontext() if is_real else simulation(has_short_timeouts=False):
        yield
