"""The two targets of a differential test, chosen by the environment."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from conformance.differential import ProcessTarget, Target
from conformance.releases import CHOSEN, RELEASES
from support.servers import ServerAbsent, ServerPool

Pair = Callable[[str], tuple[Target, Target]]


def subject_of(pool: ServerPool, compat: str) -> Target:
    """Gossamer that answers as `compat`, or a second real server for proving the harness itself."""
    chosen = os.environ.get("GOSSAMER_SUBJECT", "gossamer")
    if chosen == "in-process":
        from conformance.in_process import InProcessTarget

        return InProcessTarget(compat)
    if chosen == "gossamer":
        return ProcessTarget(pool.get("gossamer", compat), f"gossamer as {compat}")
    return ProcessTarget(pool.get("peer", chosen, 1), f"second {chosen}")


@pytest.fixture(scope="module")
def targets(request: pytest.FixtureRequest) -> Pair:
    """compat -> (the subject, the real server); a server that has ended is started again."""
    servers = ServerPool()  # not the shared one: other files change settings on one side only
    request.addfinalizer(servers.stop)
    known: dict[str, tuple[Target, Target]] = {}

    def pair(compat: str) -> tuple[Target, Target]:
        if compat not in known or not all(target.alive() for target in known[compat]):
            try:
                reference = ProcessTarget(servers.get("peer", compat), compat)
                known[compat] = (subject_of(servers, compat), reference)
            except ServerAbsent as absent:
                pytest.skip(f"{absent} is absent")
        return known[compat]

    return pair


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Apply the marker `rotating`: each case of such a test runs with two of the releases, in turn.

    Every release still meets a third of the cases. A campaign, or a choice of releases, runs them all.
    """
    if CHOSEN or "GOSSAMER_EXAMPLES" in os.environ:
        return
    turns: dict[str, int] = {}
    dropped = []
    for item in items:
        if item.get_closest_marker("rotating"):
            release = next(name for name in RELEASES if name in item.callspec.params.values())
            turn = turns.setdefault(item.nodeid.replace(release, ""), len(turns))
            if (turn + RELEASES.index(release)) % 3:
                dropped.append(item)
    config.hook.pytest_deselected(items=dropped)
    items[:] = [item for item in items if item not in dropped]


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "rotating: each case runs with two of the compared releases")
