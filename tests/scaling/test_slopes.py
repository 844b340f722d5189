"""What is made and dropped leaves no object behind: counted in a loop with sockets that runs in this process."""

from __future__ import annotations

import gc
import socket
import sys
from collections.abc import Iterator

import pytest

from gossamer.server.host import Host
from gossamer.server.loop import Loop, LoopHooks
from gossamer.server.network.connection import adopt
from scaling.rounds import ROUNDS, Round
from scaling.snapshot_rounds import resident_sizes
from support.in_process.engines import new_engine
from support.sanitizer import SANITIZED
from support.wire import WireClient

WARM, COUNTED = 60, 60


class InnerClient(WireClient):
    """A client of a loop that turns whenever the client waits."""

    def __init__(self, loop: Loop) -> None:
        ours, theirs = socket.socketpair()
        self.loop = loop
        adopt(loop, theirs, b"127.0.0.1:1", b"127.0.0.1:2")
        self.start(ours, 10.0)

    def send_raw(self, data: bytes) -> None:
        super().send_raw(data)
        self.loop.iterate()

    def _fill(self, timeout_s: float) -> bool:
        return super()._fill(0.0) or (self.turned() and super()._fill(0.0))

    def turned(self) -> bool:
        self.loop.iterate()
        return True

    def close(self) -> None:
        super().close()
        self.loop.iterate()


@pytest.fixture
def loop() -> Iterator[Loop]:
    gc.collect()
    gc.disable()  # as in the server
    loop = Loop(new_engine(), LoopHooks(), Host())
    loop.add_timer(0, lambda: 0)  # it never waits, since nothing else would wake it
    yield loop
    gc.enable()
    loop.poller.close()


@pytest.mark.slow
@pytest.mark.parametrize("one_round", ROUNDS, ids=lambda one: one.__name__)
def test_creating_and_deleting_leaks_nothing(loop: Loop, one_round: Round) -> None:
    first = InnerClient(loop)
    first.send("BLPOP", "never", 1000)  # an earlier deadline than all others
    steady = InnerClient(loop)
    for number in range(WARM):
        one_round(lambda: InnerClient(loop), steady, number)
    before = sys.getallocatedblocks()
    for number in range(WARM, WARM + COUNTED):
        one_round(lambda: InnerClient(loop), steady, number)
    left = sys.getallocatedblocks() - before
    # Lua's collector comes in its own time, and one object of ours is seldom less than three blocks.
    assert left < 2 * COUNTED, f"{left / COUNTED:.1f} blocks a round"


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="measures Linux and its allocator")
def test_saves_rewrites_full_syncs_and_slot_exports_leave_resident_memory_level() -> None:
    for name, sizes in resident_sizes(3, 32).items():
        assert min(sizes[1] - sizes[0], sizes[2] - sizes[1]) < 1 << 20, (name, sizes)
