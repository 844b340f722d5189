"""What ends the source's pause after `safe to switch`, and what `--hold` does about it."""

import pytest

from sim.tools.scenarios.copies import SAFE
from sim.tools.systems import QUORUM, Cluster, Group, Replicated, Sentinels, keys_in
from sim.tools.world import NO_REPLY

pytestmark = pytest.mark.slow
AT_ONCE = {"repl_diskless_sync_delay": 0}
SOURCES = {
    "pair": lambda world: Replicated(world, hz=1, **AT_ONCE),
    "sentinel": lambda world: Sentinels(world, **AT_ONCE),
    "group": lambda world: Group(world, **AT_ONCE),
    "cluster": lambda world: Cluster(world, [16384], **AT_ONCE),
    "quorum-cluster": lambda world: Cluster(world, [16384], 2, **QUORUM, **AT_ONCE),
}


def switched(world, source, options=""):
    target = Replicated(world, 0, "t", hz=1)
    run = world.start(f"restore {source} {target} --follow {options}")
    assert run.wait_for_text(" follows ")
    run.signal("SIGUSR1")
    assert run.wait_for_text(SAFE)
    return run


def is_paused(server):
    return server.call("SET", *keys_in([0]), 1, timeout_s=0.3) == NO_REPLY


def status_after_stop(run):
    assert not run.has_ended
    run.signal("SIGTERM")
    return run.wait().status


@pytest.mark.parametrize("kind", SOURCES)
def test_a_failover_does_not_end_the_pause(world, kind):
    def primaries():
        return {each for each in source.servers if each.info().get("role") == "master"}

    source = SOURCES[kind](world)
    (old,) = primaries()
    run = switched(world, source, "--hold")
    source.fail_over(old)
    (new,) = world.until(lambda: primaries() - {old}, 20)
    world.sleep(1.5)
    assert is_paused(new) and new.call("GET", *keys_in([0])) is None
    assert status_after_stop(run) == 0


def test_a_held_pause_outlasts_a_minute_and_the_restart_of_a_replica(world):
    source = SOURCES["pair"](world)
    run = switched(world, source, "--hold")
    source.servers[1].restart()
    world.sleep(65)
    assert is_paused(source.servers[0]) and status_after_stop(run) == 0


@pytest.mark.parametrize("event", ["restart", "cut", "frozen tool"])
def test_a_gap_in_a_held_pause_fails_the_copy(world, event):
    (server,) = Replicated(world, 0, hz=1, **AT_ONCE).servers
    run = switched(world, server, "--hold")
    if event == "frozen tool":
        run.is_frozen = True
        world.sleep(62)
    else:
        server.cut_from_tools(event == "cut")
        server.restart()
    assert not is_paused(server)
    run.is_frozen = False
    world.sleep(1.5)
    assert is_paused(server) == (event != "cut")
    assert status_after_stop(run) == 1 and f"{server} may have accepted writes" in run.errors


def test_the_target_is_not_paused_when_it_gets_the_address_of_the_source(world):
    (server,) = Replicated(world, 0, hz=1, **AT_ONCE).servers
    run = switched(world, server, "--hold")
    world.server_at = lambda port: world.servers["t0"]
    world.sleep(2)
    assert "warning" not in run.text
    server.kill()
    world.sleep(2)
    assert not is_paused(world.servers["t0"])


def test_the_keys_that_change_during_the_comparison_are_read_before_the_pause(world):
    def on_request(sock, data):
        if sock.server is target and b"SCAN" in data and not keys:
            keys.extend(keys_in(range(300)))
            source.call_each([["APPEND", key, key] for key in keys])
        requests.append(data)

    (source,), (target,) = (Replicated(world, 0, name, hz=1, **AT_ONCE).servers for name in "st")
    source.value("SET", "first", 1)
    keys, requests = [], []
    run = world.start(f"restore {source} {target} --follow")
    assert run.wait_for_text(" follows ")
    world.before_request.append(on_request)
    run.signal("SIGUSR1")
    assert run.wait().status == 0 and target.value("MGET", *keys) == [key.encode() for key in keys]
    before, _, paused = b"".join(requests).partition(b"PAUSE")
    assert before.count(b"DUMP") >= 600 and b"DUMP" not in paused
