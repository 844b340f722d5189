"""A large key that changes all the time is compared without being copied again, and not while writes are paused."""

import random

import pytest

from gossamer.ops.data import compare
from sim.tools.systems import Replicated

pytestmark = pytest.mark.slow
DUMP, RESTORE = b"DUMP\r\n$5\r\nlarge", b"RESTORE\r\n$5\r\nlarge"


class Sides:
    """The source changes its large key just before and just after each read of it."""

    def __init__(self, world):
        self.world, self.requests = world, []
        (self.source,), (self.target,) = (
            Replicated(world, 0, name, hz=1, repl_diskless_sync_delay=0).servers for name in "st"
        )
        self.source.value("RPUSH", "large", random.Random(0).randbytes(6000))

    def follow(self, command):
        run = self.world.start(f"{command} {self.source} {self.target}")
        assert run.wait_for_text(" follows ")
        self.world.before_request += [self.change, lambda sock, data: self.requests.append(data)]
        return run

    def change(self, sock, data):
        if DUMP in data and b"PAUSE" not in self.sent():
            self.world.sleep(0.05 if sock.server is self.target else 0)
            self.source.call("RPUSH", "large", "x")
            self.world.sleep(0.02)

    def sent(self):
        return b"".join(self.requests)

    def are_equal(self):
        return self.source.value("LRANGE", "large", 0, -1) == self.target.value("LRANGE", "large", 0, -1)


@pytest.fixture
def sides(world, monkeypatch):
    monkeypatch.setattr(compare, "LARGE_BYTES", 5000, raising=False)
    return Sides(world)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_switch_reads_it_before_the_pause_and_copies_it_only_if_it_differs(sides, is_damaged):
    run = sides.follow("restore --follow")
    if is_damaged:
        sides.target.value("LPUSH", "large", "foreign")
    run.signal("SIGUSR1")
    assert run.wait().status == 0 and sides.are_equal()
    before, _, paused = sides.sent().partition(b"PAUSE")
    assert DUMP not in paused
    assert (before.count(DUMP), before.count(RESTORE)) == ((7, 1) if is_damaged else (4, 0))


@pytest.mark.parametrize("blocked_s", [0, 20])
def test_a_switchover_reads_it_twice_and_outlasts_a_blocked_server(world, sides, blocked_s):
    def block(sock, data):
        if b"heartbeat" in data and DUMP in sides.sent():
            world.sleep(0.3)  # so that `run` sees the old one first
        if DUMP in data and blocked_s and (sock.server is sides.target or b"ROLE" in data):
            sock.server.freeze()
            world.later(blocked_s, lambda: sock.server.freeze(False))

    sides.follow("standby run")
    world.before_request.append(block)
    world.succeed(f"standby switchover {sides.source} {sides.target}")
    assert sides.are_equal() and (sides.sent().count(DUMP), sides.sent().count(RESTORE)) == (4, 0)
