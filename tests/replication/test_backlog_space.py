"""The disk space and memory of the backlog, in the simulator with its small limits."""

import pytest

from sim.replication.backlog_disk import HARD_BYTES, SOFT_BYTES, SOFT_S
from sim.replication.lagging import LaggingNode
from sim.replication.simulator import Simulator

pytestmark = pytest.mark.slow

DATA_BYTES = 20 * HARD_BYTES
SPARE_BYTES = 2 * HARD_BYTES


class Pair:
    """A primary with save points, whose replica has stopped reading."""

    def __init__(self):
        self.simulator = Simulator(0)
        self.primary, self.replica = self.simulator.nodes = [
            LaggingNode(self.simulator, n, 600) for n in (0, 1)
        ]
        self.primary.settings = {
            "repl-timeout": 600,
            "client-output-buffer-limit": (0, 0, 0, HARD_BYTES, SOFT_BYTES, SOFT_S, 0, 0, 0),
        }
        self.replica.settings = {"repl-timeout": 600}
        self.replica.configured = self.primary
        self.primary.start()
        self.primary.call("CONFIG", "SET", "save", "3600 1")
        self.primary.call("SET", "data", bytes(DATA_BYTES))
        self.replica.start()
        self.wait(10_000)
        self.disk, self.wire = self.primary.backlog_disk, self.replica.life.wire
        self.wire.window_bytes = 500
        self.wire.to_replica.hold(True)

    def wait(self, delay_ms):
        self.simulator.run_until(self.simulator.now + delay_ms)

    def write(self, size_bytes):
        """Returns the most disk space that was in use."""
        most = 0
        for _ in range(size_bytes // 1000):
            assert self.primary.call("SET", "key", bytes(970)) == b"+OK\r\n"
            self.wait(20)
            most = max(most, self.disk.used_bytes())
        return most


@pytest.fixture
def pair():
    return Pair()


def test_the_default_limit_is_the_size_of_the_data(pair):
    assert 0.95 * DATA_BYTES < pair.write(DATA_BYTES + 4 * HARD_BYTES) < 1.1 * DATA_BYTES
    assert not pair.wire.alive


def test_the_file_leaves_the_space_for_a_snapshot(pair):
    pair.disk.capacity_bytes = DATA_BYTES + SPARE_BYTES + 4 * HARD_BYTES
    assert 2 * HARD_BYTES < pair.write(5 * HARD_BYTES) <= 4 * HARD_BYTES
    assert b"reserved for snapshots" in pair.primary.call("INFO", "replication")


@pytest.mark.parametrize("is_saving", [False, True])
def test_only_a_snapshot_may_use_the_reserved_space(pair, is_saving):
    pair.disk.capacity_bytes = DATA_BYTES + SPARE_BYTES + 4 * HARD_BYTES
    pair.write(2 * HARD_BYTES)
    if is_saving:
        pair.primary.call("BGSAVE")
    for _ in range(4):
        pair.disk.capacity_bytes -= DATA_BYTES // 4
        pair.wait(300)
    while pair.primary.persistence.snapshots.in_background():
        pair.wait(100)
    for _ in range(4):  # the previous snapshot is freed
        pair.wait(1000)
        pair.disk.capacity_bytes += DATA_BYTES // 4
    pair.wait(3000)
    assert (pair.wire.alive, bool(pair.disk.files)) == (is_saving, is_saving)


def test_one_write_may_exceed_every_buffer(pair):
    pair.write(HARD_BYTES)
    pair.primary.call("SET", "large", bytes(3 * HARD_BYTES))
    pair.wait(1000)
    pair.wire.to_replica.hold(False)
    pair.wait(10_500)
    assert pair.wire.alive
    assert pair.replica.digest() == pair.primary.digest()


@pytest.mark.parametrize("returns", [False, True])
def test_a_replica_that_loses_its_link_while_it_catches_up_may_resume(pair, returns):
    pair.write(6 * HARD_BYTES)
    pair.wire.to_replica.hold(False)
    pair.wait(100)
    pair.wire.to_replica.hold(True)
    pair.wait(1500)
    assert pair.disk.files
    pair.wire.cut("cut") if returns else pair.replica.crash()
    pair.wait(30_000)
    assert not pair.disk.files
    assert pair.primary.engine.statistics.sync_full == 1
    assert not returns or pair.replica.position() == pair.primary.position()
