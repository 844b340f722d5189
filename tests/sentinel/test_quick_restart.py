"""A server that was away for less than `down-after-milliseconds` is never considered down."""

from __future__ import annotations

import time

import pytest

from gossamer.sentinel.instances import Instance
from support.systems.sentinel_bench import Bench
from support.systems.sentinels import SentinelGroup


def lose_link(bench: Bench, instance: Instance) -> None:
    for connection in (instance.link.commands, instance.link.messages):
        if connection is not None:
            bench.machine.on_lost(connection, "reset", bench.now)


def refuse(bench: Bench, instance: Instance, length_ms: int) -> None:
    """Nothing listens: every attempt to connect fails at once."""
    bench.absent.add(instance)
    end = bench.now + length_ms
    while bench.now < end:
        bench.pass_ms(min(50, end - bench.now))
        lose_link(bench, instance)
    bench.absent.remove(instance)


@pytest.mark.parametrize("down_after_ms", [500, 1000, 3000])
@pytest.mark.parametrize("phase_ms", [0, 400, 900])
def test_a_primary_that_is_back_in_time_is_never_down(down_after_ms: int, phase_ms: int) -> None:
    bench = Bench(quorum=1)
    bench.primary.down_after_ms = down_after_ms
    bench.pass_ms(2000 + phase_ms)
    refuse(bench, bench.primary, down_after_ms * 7 // 10)
    bench.pass_ms(5000)
    assert bench.events(b"+sdown", b"+odown") == []


def test_a_primary_that_stays_away_is_down_in_time() -> None:
    bench = Bench(quorum=1)
    bench.primary.down_after_ms = 1000
    bench.pass_ms(2000)
    refuse(bench, bench.primary, 1000)
    assert bench.events(b"+sdown") == []
    refuse(bench, bench.primary, 200)
    assert len(bench.events(b"+sdown")) == 1


def test_a_network_that_swallows_connections_is_tried_again_soon_after_it_heals() -> None:
    bench = Bench()
    bench.pass_ms(2000)
    bench.absent.add(bench.primary)
    lose_link(bench, bench.primary)
    bench.pass_ms(20_000, answers=False)
    assert bench.events(b"+sdown")
    healed = bench.now
    known = len(bench.backend.opened)
    while not any(each.instance is bench.primary for each in bench.backend.opened[known:]):
        bench.pass_ms(50, answers=False)
    assert bench.now - healed <= 2100


@pytest.mark.timing
def test_a_killed_primary_that_is_back_at_once_is_not_failed_over() -> None:
    with SentinelGroup(
        ["gossamer"] * 3, ["redis-server"] * 2, 2, 1000, quick=False, server_arguments=["--appendonly", "yes"]
    ) as group:
        group.wait_ready()
        primary = group.servers[0]
        primary.crash()
        time.sleep(0.1)  # the fault itself: away for so long
        primary.start()
        group.wait_ready()  # every Sentinel sees it again
        assert {sentinel.primary_port() for sentinel in group.sentinels} == {primary.port}
        assert not any(sentinel.has_logged("+sdown master") for sentinel in group.sentinels)
