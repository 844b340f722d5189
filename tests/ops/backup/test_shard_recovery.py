"""After some shards of a cluster have lost their keys, the printed commands restore those shards and no others."""

import re
from contextlib import contextmanager

import pytest

from gossamer.ops.stores.backup_records import mask_ranges, mask_text, slot_mask
from sim.backups.application import read_server
from sim.backups.world import BackupWorld
from sim.backups.year import Calendar

pytestmark = pytest.mark.slow


class Incident:
    def __init__(self, world, setup):
        self.world, self.calendar = world, Calendar(world, "cluster", setup)
        self.site = self.calendar.site
        self.site.application.is_paused = True
        self.primaries = [each for each in self.site.system.servers if each.info()["role"] == "master"]
        if setup == "nightly":
            self.back_up()
        world.sleep(2)

    def back_up(self):
        self.calendar.operator.back_up()

    def data(self):
        return [read_server(each, [0]) for each in self.primaries]

    def change(self, shard):
        """A client deletes one key, and overwrites another."""
        deleted, changed, *_ = self.primaries[shard].value("KEYS", "*")
        self.primaries[shard].value("DEL", deleted)
        self.primaries[shard].value("SET", changed, "new")

    def flush(self, *shards):
        for shard in shards:
            self.primaries[shard].value("FLUSHALL")
        self.world.sleep(3)

    def move_slots(self, source, target, count):
        ids = [self.primaries[shard].value("CLUSTER", "MYID").decode() for shard in (source, target)]
        with self.site.application.changed_by_others():
            self.calendar.events.move_slots(*ids, count)

    def refill(self, shard, old):
        for _, key in old:
            self.primaries[shard].value("SET", key + b":new", 1)
        return self.data()[shard]

    def listing(self):
        return self.site.run(self.site.list_job.command).text

    def follow_advice(self):
        commands = commands_in(self.listing())
        for command in commands:
            run = self.site.run(command)
            assert run.status == 0 and ", run:" not in run.text, run.text
        return commands

    def follow_advice_beyond_dry_runs(self):
        """A command that does not claim to know the slots is a dry run. The operator then runs it for real."""
        commands = self.follow_advice()
        for command in commands:
            if command.endswith(" --dry-run"):
                assert self.site.run(command.removesuffix(" --dry-run")).status == 0
        return commands


def commands_in(text):
    return re.findall(r"that, run: gossamer (.*)", text)


@contextmanager
def incident_of(setup):
    with BackupWorld() as world:
        yield Incident(world, setup)


@pytest.mark.parametrize("setup", ["nightly", "archiver"])
def test_the_intact_shard_keeps_what_clients_have_done_since(setup):
    with incident_of(setup) as incident:
        lost = incident.data()[1]
        incident.flush(1)
        incident.change(0)
        intact = incident.data()[0]
        incident.back_up()
        incident.follow_advice()
        assert incident.data() == [intact, lost]


def test_each_shard_returns_to_the_moment_before_its_own_flush():
    with incident_of("archiver") as incident:
        first = incident.data()[0]
        incident.flush(0)
        incident.change(1)
        second = incident.data()[1]
        incident.flush(1)
        logged = commands_in(incident.site.archiver.text)
        assert incident.follow_advice() == logged and incident.data() == [first, second]


@pytest.mark.parametrize("setup", ["nightly", "archiver"])
def test_a_flush_of_all_shards_takes_one_command_even_if_one_is_refilled(setup):
    with incident_of(setup) as incident:
        before = incident.data()
        incident.flush(0, 1)
        incident.refill(0, before[0])
        incident.back_up()
        assert len(incident.follow_advice()) == 1
        assert all(old.items() <= new.items() for old, new in zip(before, incident.data(), strict=True))


@pytest.mark.parametrize("setup", ["nightly", "archiver"])
def test_keys_that_were_moved_into_the_flushed_shard_return(setup):
    with incident_of(setup) as incident:
        count = len(incident.data()[0])
        incident.calendar.events.reshard()
        incident.world.sleep(2)
        before = incident.data()
        assert len(before[0]) != count
        incident.flush(0 if len(before[0]) > count else 1)
        if setup == "nightly":
            incident.back_up()
        (command,) = incident.follow_advice()
        if setup == "nightly":  # nothing shows whether the slots moved before the flush or after it
            assert command.endswith(" --dry-run")
            assert incident.site.run(command.removesuffix(" --dry-run")).status == 0
        assert incident.data() == before


@pytest.mark.parametrize("setup", ["nightly", "archiver"])
@pytest.mark.parametrize(
    ("moved_before", "moved_after"),
    [(0, 1), (0, -1), (2, -1), (-1, 1), (2, -2)],
)
def test_every_flushed_key_returns_wherever_its_slot_has_moved(setup, moved_before, moved_after):
    """That many slots move into the shard before and after its flush; a negative number of them moves out."""
    with incident_of(setup) as incident:

        def move(count):
            if count:
                incident.move_slots(*((0, 1) if count > 0 else (1, 0)), abs(count))

        wanted = incident.site.application.read()
        move(moved_before)
        incident.flush(1)
        move(moved_after)
        assert incident.site.application.read() != wanted
        incident.back_up()
        incident.follow_advice_beyond_dry_runs()
        assert incident.site.application.read() == wanted


def test_the_keys_of_a_slot_that_leaves_quickly_after_an_archived_flush_return():
    with incident_of("archiver") as incident:
        wanted = incident.site.application.read()
        incident.move_slots(0, 1, 2)
        incident.world.sleep(3)
        incident.primaries[1].value("FLUSHALL")
        incident.move_slots(1, 0, 1)
        incident.world.sleep(3)
        incident.follow_advice()
        assert incident.site.application.read() == wanted


@pytest.mark.parametrize("moved", [0, 2])
def test_every_key_of_a_lost_shard_returns_also_from_slots_that_it_has_received(moved):
    with incident_of("nightly") as incident:
        wanted, cluster = incident.site.application.read(), incident.site.system
        if moved:
            incident.move_slots(0, 1, moved)
        with incident.site.application.changed_by_others():
            for server in cluster.shards[1]:
                server.kill()
                cluster.servers.remove(server)
            incident.world.sleep(3 * incident.world.failure_s)
            incident.world.succeed(f"cluster fix {cluster} --fix-with-unreachable-primaries --yes")
            incident.world.succeed(f"cluster forget {cluster} --dead --yes")
        incident.back_up()
        (command,) = incident.follow_advice_beyond_dry_runs()
        assert incident.site.application.read() == wanted
        assert ("--slots" in command) == (not moved)


def test_an_archive_knows_the_slots_that_a_shard_had_at_its_flush():
    with incident_of("archiver") as incident:
        incident.calendar.events.reshard()
        incident.world.sleep(3)
        lost = incident.data()[1]
        incident.flush(1)
        incident.change(0)
        intact = incident.data()[0]
        with incident.site.application.changed_by_others():
            incident.calendar.events.reshard()
        incident.back_up()
        incident.follow_advice()
        assert incident.site.application.read() == intact | lost


@pytest.mark.parametrize("refills", [False, True])
@pytest.mark.parametrize("archived_shards", [(), (0,)])
def test_a_shard_that_is_flushed_after_the_archive_has_ended_returns_to_that_end(archived_shards, refills):
    with incident_of("archiver") as incident:
        first = incident.data()[0]
        incident.flush(*archived_shards)
        incident.change(1)
        second = incident.data()[1]
        incident.site.stop_service()
        incident.flush(1)
        new = incident.refill(1, second if refills else {})
        incident.back_up()
        incident.follow_advice()
        assert incident.data() == [first, second | new]


def test_a_flush_that_an_archive_has_recorded_gets_no_second_note_from_a_nightly_backup():
    with incident_of("archiver") as incident:
        incident.flush(0)
        incident.back_up()
        incident.flush(1)
        incident.back_up()
        assert commands_in(incident.listing()) == commands_in(incident.site.archiver.text)


def test_the_command_names_the_address_of_the_newest_backup():
    with incident_of("nightly") as incident:
        before = incident.data()
        incident.flush(1)
        incident.calendar.events.rename_host()
        incident.site.repair("address")
        incident.back_up()
        incident.follow_advice()
        assert incident.data() == before


def test_slots_limit_what_an_exact_restore_deletes_and_what_compare_reports():
    with incident_of("nightly") as incident:
        site, before = incident.site, incident.data()
        for shard, primary in enumerate(incident.primaries):
            incident.change(shard)
            primary.value("SET", primary.value("RANDOMKEY") + b":new", 1)
        changed = incident.data()
        sides = f"{site.store} {site.address} --key-file ~/backup.key"
        assert site.run(f"restore {sides} --exact --slots 8192-9000 --slots 9001-16383").status == 0
        assert incident.data() == [changed[0], before[1]]
        assert site.run(f"compare {sides} --slots 8192-16383").status == 0
        assert site.run(f"compare {sides} --slots 0-8191 --rechecks 0").status == 3


def test_a_mask_of_slots_is_printed_as_ranges():
    ranges = [[0, 0], [2, 70], [16383, 16383]]
    assert mask_ranges(slot_mask(ranges)) == ranges and mask_ranges(0) == []
    assert mask_text(slot_mask(ranges)) == "0,2-70,16383"
