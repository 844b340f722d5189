"""Clients in every state while something ends or changes it: none is left hanging, and the server keeps running."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from campaigns.states import CONDITIONS, EVENTS, STATES, Cast, Scenario, all_pairs
from conformance.in_process import InProcessClient, InProcessTarget

SEED = 7
SCENARIOS = 40  # of each condition, out of all; `make campaign NAME=states` plays them all
TURNS = 3


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessTarget]:
    target = InProcessTarget("redis:7.2")
    target.server.log.path = bytes(tmp_path_factory.mktemp("log") / "log")
    target.server.config.set([(b"hz", b"500")])
    target.server.cron.start(target.server.loop.add_timer)
    yield target
    target.server.close()


def settle(cast: Cast) -> None:
    """Turn until nothing more comes."""
    quiet = 0
    while quiet < TURNS:
        client = cast.subject
        assert isinstance(client, InProcessClient)
        client.server.loop.iterate()
        quiet = 0 if cast.listen() else quiet + 1


def look_for_leftovers(target: InProcessTarget) -> None:
    """With every client gone and all waits over, nothing may be left of them."""
    engine = target.server.engine
    assert not engine.blocking.blocked_keys.clients and not any(engine.blocking.blocked_keys.waiting)
    assert not engine.waits.queued and not engine.waits.woken
    assert (
        engine.pausing.holders == 0 and engine.loop_state.depth == 0 and not engine.loop_state.runs_command()
    )
    assert not engine.clients and not engine.calls.monitors.clients


@pytest.mark.slow
@pytest.mark.parametrize("condition", CONDITIONS)
def test_every_state_survives_every_event(target: InProcessTarget, condition: str, all_cases: bool) -> None:
    scenarios = list(all_pairs(random.Random(SEED), list(STATES), list(EVENTS), [condition]))
    for scenario in scenarios[:: len(scenarios) // (SCENARIOS if all_cases else SCENARIOS // 2)]:
        play(target, scenario)


def play(target: InProcessTarget, scenario: Scenario) -> None:
    cast = Cast(target.connect, settle)
    heard = cast.play(scenario)
    for client, replies in ((cast.beside, heard[1]), (cast.actor, heard[2])):
        assert client.closed_by_server or replies[-1:] == [b"+PONG\r\n"], (
            f"{scenario}: forgotten after {replies}"
        )
    cast.other.call("FLUSHALL")
    cast.close()
    for _ in range(TURNS):
        target.server.loop.iterate()
    look_for_leftovers(target)
    log = Path(target.server.log.path.decode())
    assert not log.exists() or "A bug" not in log.read_text(), f"{scenario}: {log.read_text()}"
