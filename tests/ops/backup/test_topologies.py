"""Failovers, rolling restarts and resharding neither hide a loss from the backup guards nor look like one."""

import random
import shutil
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from gossamer.base.copies import Copy
from gossamer.ops.backup.archive import Window
from gossamer.ops.backup.pins import census_at
from gossamer.ops.backup.states import State, snapshot_state
from gossamer.ops.common import runtime
from gossamer.ops.stores.backup_records import read_catalog
from gossamer.ops.stores.stores import open_location
from support.cases import Size
from support.servers import ServerProcess
from support.systems.topologies import TOPOLOGIES, Grouped, Replicated, Sharded, strings_of
from support.tools.data_path import do, succeeds, tool
from support.variables import SEED

pytestmark = pytest.mark.peers
STORES = Path(__file__).resolve().parents[2] / "data" / "released" / "stores"
NAMES = [name for name in TOPOLOGIES if Size.is_full or not name.startswith("gossamer")]  # those take longest


class Operator:
    def __init__(self, stack, store):
        self.stack, self.store, self.day = stack, store, 0
        self.target = stack.enter_context(ServerProcess("redis-server"))

    def back_up(self, system, status=0, through=0):
        """Returns the new backup's path."""
        self.day += 1
        system.settle()
        entrances = system.entrances()
        found, self.output = tool(
            "backup", entrances[through % len(entrances)], self.store, "--keep", "last=1"
        )
        assert found == status, f"day {self.day}: {self.output}"
        return self.backups()[-1]

    def backups(self):
        return sorted(self.store.iterdir())

    def restored(self, source):
        """None if it is refused."""
        do(self.target, "FLUSHALL")
        return None if tool("restore", source, self.target)[0] else strings_of(self.target)

    def check_healthy(self, system):
        succeeds("backup", "list", self.store)
        assert self.restored(self.store) == system.content(), f"day {self.day}"


@pytest.fixture
def operator(tmp_path, monkeypatch):
    first_day = datetime(2024, 1, 1, 3, tzinfo=UTC)
    monkeypatch.setattr("os.fsync", lambda descriptor: None)
    monkeypatch.setattr(runtime, "utc_now", lambda: first_day + timedelta(days=operator.day))
    with ExitStack() as stack:
        operator = Operator(stack, tmp_path)
        yield operator


def maintain(system, rng, shard):
    for _ in range(rng.randrange(3)):
        system.fail_over(shard)
    system.reshard(rng)


def survive_disaster(operator, system, rng, disaster):
    shard, wanted, full = rng.randrange(len(system.shards)), system.content(), operator.backups()[-1]
    system.reshard(rng)
    disaster(shard)
    system.fail_over(shard)
    operator.back_up(system, 3, rng.randrange(6))
    assert str(full) in operator.output and operator.restored(operator.store) is None
    maintain(system, rng, shard)
    operator.day += rng.randrange(7, 14)  # nobody has noticed
    operator.back_up(system, 0, rng.randrange(6))
    assert operator.restored(full) == wanted
    for prefix in ("user", "job", "session"):
        system.hold(prefix, sum(key.startswith(prefix) for key in wanted))
    operator.back_up(system)
    operator.check_healthy(system)
    assert not full.exists()


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", NAMES)
def test_a_year_with_maintenance_and_disasters_on_random_days(operator, name):
    system, rng = TOPOLOGIES[name](operator.stack), random.Random(f"{SEED} {name}")
    disasters = dict(zip(rng.sample(range(30, 330), 2), (system.flush, system.lose_data), strict=True))
    while operator.day < 365:
        system.hold("user", 60, operator.day)
        system.hold("session", rng.randrange(20), 1, "EX", 9000)
        system.hold("job", rng.choice([0, 0, 900]))
        if rng.random() < 0.2:
            maintain(system, rng, rng.randrange(len(system.shards)))
        operator.back_up(system, 0, rng.randrange(6))
        operator.check_healthy(system)
        assert len(operator.backups()) <= 8
        if disasters and operator.day >= min(disasters):
            survive_disaster(operator, system, rng, disasters.pop(min(disasters)))
        # A real server takes a second for each backup, so most of the year has one a fortnight.
        operator.day += 0 if Size.is_full and operator.day < 56 else 13
    assert not disasters


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", [name for name in NAMES if name != "single"])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_queue_that_drains_around_failovers_or_an_upgrade_only_pins(operator, name):
    system = TOPOLOGIES[name](operator.stack)
    system.flush()  # long ago, but every process still counts it
    system.hold("user", 5)
    for steps in ([system.fail_over], [system.fail_over] * 2, [system.upgrade]):
        system.hold("job", 500)
        wanted, full = system.content(), operator.back_up(system)
        for step in steps:
            step()
        system.hold("job", 0)
        operator.back_up(system, through=len(steps) - 3)
        assert "is pinned: the key count of the source fell from 505 to 5;" in operator.output
        operator.check_healthy(system)
        assert operator.restored(full) == wanted


def test_a_group_that_has_lost_its_disks_counts_as_emptied_after_a_failover(operator):
    system = Grouped(operator.stack)
    system.hold("user", 60)
    full = operator.back_up(system)
    system.lose_data()
    system.fail_over()
    operator.back_up(system, 3)
    assert str(full) in operator.output and operator.restored(operator.store) is None


@pytest.mark.parametrize("is_lost", [True, False])
@pytest.mark.parametrize("kind", ["gossamer", "redis-server-8.8", "valkey-server-9"])
def test_a_former_primary_shows_whether_it_started_without_its_aof(operator, kind, is_lost):
    """If not, clients had deleted the keys."""
    system = Replicated(operator.stack, kind, size=2)
    for server in system.shards[0]:
        server.arguments += ["--appendonly", "yes"]
    system.restart(system.shards[0])
    system.hold("job", 500)
    full, wanted = operator.back_up(system), system.content()
    primary = system.shards[0][0]
    if not is_lost:
        system.hold("job", 0)
    primary.terminate()
    if is_lost:
        shutil.rmtree(primary.directory / "appendonlydir")
    primary.start()
    system.fail_over()
    operator.back_up(system, 3 if is_lost else 0)
    assert operator.restored(operator.store) == (None if is_lost else {})
    assert operator.restored(full) == wanted


@pytest.mark.usefixtures("mainly_simulated")
def test_a_group_that_restarts_from_its_logs_shows_no_flush_and_no_restart(operator):
    system = Grouped(operator.stack)
    system.flush()
    system.hold("job", 500)
    operator.back_up(system)
    system.restart(system.shards[0])
    system.hold("job", 5)
    operator.back_up(system, through=1)
    operator.check_healthy(system)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_flush_that_left_no_trace_keeps_its_pin_without_a_lasting_warning(operator):
    system = Replicated(operator.stack, size=1)
    system.hold("user", 200)
    wanted, full = system.content(), operator.back_up(system)
    do(system.shards[0][0], "FLUSHALL", "CONFIG RESETSTAT", "SET heartbeat 1")
    for _ in range(3):
        operator.back_up(system)
        operator.day += 30
    assert operator.restored(full) == wanted and len(operator.backups()) == 2
    assert "pinned" not in succeeds("backup", "list", operator.store)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_queue_that_drains_before_the_primary_crashes_only_pins(operator):
    system = Replicated(operator.stack, size=2)
    system.hold("job", 500)
    operator.back_up(system)
    system.hold("job", 5)
    system.settle()
    system.shards[0].pop(0).crash()
    operator.back_up(system, status=3)  # stale, but not emptied
    operator.check_healthy(system)


@pytest.mark.parametrize("failovers", [0, 1])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_detached_replica_is_another_system(operator, failovers):
    system = Replicated(operator.stack)
    system.hold("user", 50)
    full, clone = operator.back_up(system), system.shards[0].pop()
    do(clone, "REPLICAOF NO ONE")
    for _ in range(failovers):
        system.fail_over()
    operator.day += 1
    succeeds("backup", clone, operator.store, "--keep", "last=1")
    assert full.exists() and len(read_catalog(open_location(str(operator.store))).systems()) == 2


@pytest.fixture
def cluster(operator):
    system = Sharded(operator.stack, replicas=0)
    system.hold("user", 900)
    return system


def test_a_flushed_shard_is_noticed_and_then_released_however_slots_move(operator, cluster):
    wanted = cluster.content()
    for before, after in (((range(1), 1), None), (None, (range(1, 3000), 1)), ((range(900), 0), None)):
        full = operator.back_up(cluster)
        operator.check_healthy(cluster)
        if before:
            cluster.move(*before)
        cluster.flush(1)
        if after:
            cluster.move(*after)
        operator.back_up(cluster, 3)
        assert operator.restored(operator.store) is None and operator.restored(full) == wanted
        cluster.hold("user", 900)
        cluster.move([cluster.owners.index(2)], 1)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_new_shard_is_no_restart_and_an_evacuated_one_no_loss(operator, cluster):
    cluster.hold("user", 60)
    cluster.hold("job", 2000)
    operator.back_up(cluster)
    cluster.hold("job", 0)
    cluster.add_shard()
    operator.back_up(cluster)
    cluster.move(range(cluster.owners.index(1)), 3)
    cluster.flush(0)
    operator.back_up(cluster)
    assert "pinned" not in operator.output
    operator.check_healthy(cluster)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_clusters_queue_that_drains_every_other_hour_pins_little(operator, cluster):
    cluster.hold("user", 30)
    for hour in range(10):
        operator.day = hour / 24
        cluster.hold("job", 0 if hour % 2 else 300 * (hour + 1))
        operator.back_up(cluster)
    assert len(operator.backups()) == 3


@pytest.mark.parametrize(("counts", "is_pinned"), [((0, 600, 300), False), ((0, 100, 300), True)])
def test_keys_that_move_to_another_shard_during_an_archive_pin_nothing(tmp_path, counts, is_pinned):
    store = open_location(str(tmp_path))
    backup = read_catalog(open_location(str(STORES / "resharded"))).backups[0]
    for shard in backup.shards:
        shard.keys = {"0": 300}
    end = State(backup, backup.ended_ms, [Copy(count) for count in counts], Window(0, 0, [], []))
    assert bool(census_at(store, [snapshot_state(backup), end], end).pins) == is_pinned


@pytest.mark.usefixtures("mainly_simulated")
def test_the_loss_of_a_shard_that_no_backup_has_seen_is_pinned(operator, cluster):
    wanted, full = cluster.content(), operator.back_up(cluster)
    cluster.add_shard()
    cluster.move(range(1500), 3)
    cluster.flush(3)
    cluster.move(range(1500), 0)
    operator.back_up(cluster)
    assert "is pinned: a loss of slots" in operator.output and operator.restored(full) == wanted


@pytest.mark.usefixtures("mainly_simulated")
def test_a_store_that_0_4_0_blocked_after_a_refill_and_a_moved_slot_works_again(operator):
    shutil.copytree(STORES / "resharded", operator.store, dirs_exist_ok=True)
    succeeds("backup", "list", operator.store)
    assert len(operator.restored(operator.store)) == 90
    full, _, refilled = operator.backups()
    shutil.rmtree(refilled)
    assert operator.restored(operator.store) is None and len(operator.restored(full)) == 90
