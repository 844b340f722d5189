"""The stream of effects that AOF and replicas depend on is the one that a real server writes into its AOF."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from conformance.arguments import Group, Snippet, Step
from conformance.catalog import load
from conformance.propagation import Effect, Listening
from conformance.propagation_groups import DATA_GROUPS, FORMS_GROUP, SERVED_GROUP
from conformance.releases import RELEASES
from support.servers import ServerAbsent, wait_until

EXAMPLES = int(os.environ.get("GOSSAMER_EXAMPLES", "12"))

pytestmark = pytest.mark.peers


@pytest.fixture(scope="module", params=RELEASES)
def listening(request: pytest.FixtureRequest) -> Iterator[Listening]:
    try:
        both = Listening(request.param)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    yield both
    both.close()


def check(listening: Listening, group: Group) -> None:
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
        listening.assert_same_streams(group, snippets)

    run()


@pytest.mark.sample(10)
@pytest.mark.parametrize("name", DATA_GROUPS)
@pytest.mark.rotating
def test_random_sequences_propagate_like_the_real_server(listening: Listening, name: str) -> None:
    check(listening, load(name))


@pytest.mark.parametrize("group", [FORMS_GROUP, SERVED_GROUP], ids=lambda group: str(group.name))
def test_server_initiated_changes_propagate_like_the_real_server(listening: Listening, group: Group) -> None:
    check(listening, group)


@pytest.mark.parametrize("options", ["", "COUNT 1", "NOACK"])
def test_the_read_of_a_consumer_group_gives_a_real_replica_the_same_group(
    listening: Listening, options: str
) -> None:
    """Short random sequences seldom get as far as a successful read."""
    read = f"XREADGROUP GROUP g c {options} STREAMS a >"
    lines = ["XADD a 1-1 f v", "XADD a 2-1 f v", "XGROUP CREATE a g 0", read, "XADD a 3-1 f v", read]
    steps = [Step(tuple(line.encode().split())) for line in lines]
    listening.assert_same_streams(FORMS_GROUP, [Snippet(tuple(steps))])

    effects, _ = listening.streams(FORMS_GROUP, steps)
    real = listening.theirs.control()
    queries = [("XINFO", "GROUPS", "a"), ("XPENDING", "a", "g")]
    expected = real.pipeline(queries)
    real.pipeline([("FLUSHALL",), *(effect.argv for effect in effects)])
    # In the mode of Redis 7.0, as in that release, a replica does not learn how many entries were read.
    first = 1 if listening.compat == "redis:7.0" else 0
    assert real.pipeline(queries)[first:] == expected[first:]


KEYS = [b"key:%d" % number for number in range(5)]


def removals(
    listening: Listening, commands: Sequence[Sequence[str | bytes]]
) -> tuple[list[Effect], list[Effect]]:
    """What both propagate once these commands made them remove KEYS from databases 0 and 1, sorted by name."""
    told: tuple[list[Effect], list[Effect]] = ([], [])
    for target in (listening.ours, listening.theirs):
        target.control().pipeline([("FLUSHALL",), ("SELECT", "0")])
    listening.our_feed.pop_effects()
    listening.their_aof.pop_effects()
    for target in (listening.ours, listening.theirs):
        target.control().pipeline(commands)

    def complete() -> bool:
        listening.ours.server.cron.expire()  # no timers run in process
        listening.ours.settle()
        told[0].extend(listening.our_feed.pop_effects())
        told[1].extend(listening.their_aof.pop_effects())
        return all(sum(is_removal(effect) for effect in stream) >= 2 * len(KEYS) for stream in told)

    wait_until(complete, what="every key to be removed")
    ours, theirs = (
        sorted((effect for effect in stream if is_removal(effect)), key=lambda e: (e.database, e.argv))
        for stream in told
    )
    assert all(len(effect.argv) > 1 for stream in told for effect in stream), (
        "each stands alone, without MULTI"
    )
    return ours, theirs


def is_removal(effect: Effect) -> bool:
    return effect.argv[0] in (b"DEL", b"UNLINK")


@pytest.mark.parametrize("lazily", ["yes", "no"])
def test_actively_expired_keys_are_propagated_on_their_own(listening: Listening, lazily: str) -> None:
    commands: list[Sequence[str | bytes]] = [("CONFIG", "SET", "lazyfree-lazy-expire", lazily)]
    for database in ("1", "0"):
        commands += [("SELECT", database), *(("SET", key, b"value", "PX", "1") for key in KEYS)]
    commands.append(("DEBUG", "SET-ACTIVE-EXPIRE", "1"))
    try:
        ours, theirs = removals(listening, commands)
    finally:
        for target in (listening.ours, listening.theirs):
            target.control().call("DEBUG", "SET-ACTIVE-EXPIRE", "0")
    assert ours == theirs


@pytest.mark.parametrize("lazily", ["yes", "no"])
def test_evicted_keys_are_propagated_on_their_own(listening: Listening, lazily: str) -> None:
    commands: list[Sequence[str | bytes]] = [("CONFIG", "SET", "lazyfree-lazy-eviction", lazily)]
    for database in ("1", "0"):
        commands += [("SELECT", database), *(("SET", key, b"value") for key in KEYS)]
    commands += [("CONFIG", "SET", "maxmemory-policy", "allkeys-random"), ("CONFIG", "SET", "maxmemory", "1")]
    commands += [("SET", "refused", "value")] * 3
    try:
        ours, theirs = removals(listening, commands)
    finally:
        for target in (listening.ours, listening.theirs):
            target.control().call("CONFIG", "SET", "maxmemory", "0")
    assert ours == theirs
