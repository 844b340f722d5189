"""A large key that changes all the time is compared without being copied again, and not while writes are paused."""

import random

import pytest

from gossamer.ops.copy import copy_job
from gossamer.ops.data import compare, key_sizes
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


@pytest.fixture
def undumpable(world, sides, monkeypatch):
    """The key is too large for DUMP. Returns a function that makes it change with every request for a piece."""
    for module in (key_sizes, copy_job):
        monkeypatch.setattr(module, "LARGE_BYTES", 5000)
    sides.source.value("DEL", "large")
    sides.source.value("RPUSH", "large", *(random.Random(index).randbytes(200) for index in range(50)))

    def change(sock, data):
        if b"LRANGE" in data and sock.server is sides.source and b"PAUSE" not in sides.sent():
            sides.source.call("RPOPLPUSH", "large", "large")

    return lambda: world.before_request.append(change)


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_switch_never_dumps_it_and_still_repairs_it(sides, undumpable, is_busy, is_damaged):
    run = sides.follow("restore --follow")
    if is_busy:
        undumpable()
    if is_damaged:
        sides.target.value("LSET", "large", 20, "foreign")
    run.signal("SIGUSR1")
    assert run.wait().status == 0 and sides.are_equal()
    before, _, paused = sides.sent().partition(b"PAUSE")
    assert DUMP not in before + paused and b"LRANGE" not in paused
    assert before.count(RESTORE) == is_damaged
    assert is_damaged or before.count(b"PSYNC") == is_busy


def test_a_switchover_never_dumps_it(world, sides, undumpable):
    sides.follow("standby run")
    undumpable()
    world.succeed(f"standby switchover {sides.source} {sides.target}")
    assert sides.are_equal() and DUMP not in sides.sent()
    assert RESTORE not in sides.sent()
