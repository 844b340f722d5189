"""Every command group: random sequences answer as the real server does, in both protocols."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from conformance.arguments import Snippet
from conformance.catalog import CAMPAIGN, EXAMPLES, GROUPS, load
from conformance.conftest import Pair
from conformance.differential import ProcessTarget, assert_same
from conformance.releases import BY_NAME, RELEASES
from support.servers import COMPRESSED_AT_ONCE, NO_MODULES, ServerAbsent, start_gossamer, start_peer

pytestmark = pytest.mark.peers


# The protocol alternates between releases and between groups; a campaign takes both.
CASES = [
    (name, protocol, compat)
    for row, name in enumerate(GROUPS)
    for column, compat in enumerate(RELEASES)
    for protocol in ((2, 3) if CAMPAIGN else (2 + (row + column) % 2,))
    if BY_NAME[compat].has(load(name).only)
]


@pytest.mark.sample(50)
@pytest.mark.parametrize(("name", "protocol", "compat"), CASES)
def test_random_sequences_answer_as_the_real_server_does(
    name: str, protocol: int, compat: str, targets: Pair
) -> None:
    compare(name, protocol, compat, targets)


@pytest.fixture(scope="module")
def compressing():
    """A pair of its own, because the groups change the settings of both servers."""
    with ExitStack() as stack:
        try:
            theirs = stack.enter_context(start_peer("redis:8.8"))
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")
        ours = stack.enter_context(start_gossamer("redis:8.8", *NO_MODULES, *COMPRESSED_AT_ONCE))
        yield ProcessTarget(ours, "gossamer with compression"), ProcessTarget(theirs, "redis:8.8")


@pytest.mark.sample(6)
@pytest.mark.parametrize("name", [name for name in GROUPS if BY_NAME["redis:8.8"].has(load(name).only)])
def test_they_also_do_with_every_value_compressed(name: str, compressing) -> None:
    compare(name, 2, "redis:8.8", lambda compat: compressing)


def compare(name: str, protocol: int, compat: str, targets: Pair) -> None:
    group = load(name)
    targets(compat)

    @settings(
        max_examples=EXAMPLES,
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.explicit, Phase.generate, Phase.shrink],
        print_blob=True,
    )
    @given(group.sequences())
    def run(snippets: list[Snippet]) -> None:
        ours, theirs = targets(compat)
        assert_same(ours, theirs, group, snippets, protocol, with_digest=True)

    run()
