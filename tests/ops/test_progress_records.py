"""No marker, checkpoint or journal gets ahead of the data: a tool is killed before each of its changes in turn.

The change is held back first, for long enough that the tool's other threads store whatever progress they have.
"""

import errno
import itertools
from contextlib import contextmanager

import pytest

from gossamer.ops.backup import archive
from gossamer.ops.backup.archive import frames_of, window_of
from gossamer.ops.data import reader
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.restore import checkpoints
from gossamer.ops.stores.backup_records import backups_in
from gossamer.ops.stores.stores import Folder, open_location
from ops.copy.simulated import AT_ONCE, single
from sim.tools.faults import change_in
from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, keys_in
from support.tools.data_path import data, do

pytestmark = pytest.mark.slow

HELD_S = 1.2  # two heartbeats of a live copy


class Killer:
    """Kills the tool before its `number`th change to one of the servers."""

    def __init__(self, world, number):
        self.world, self.left, self.has_killed = world, number, False

    def write_until_the_kill(self, server, *commands):
        """A later write could make the next run copy or repair what this one has missed."""
        for command in commands:
            if self.left > 0:
                do(server, command)
                self.world.sleep(0.3)
        self.world.sleep(HELD_S if self.left <= 0 else 0.3)

    @contextmanager
    def watching(self, servers, is_change=change_in, held_s=HELD_S):
        def before_request(sock, request):
            if sock.server in servers and is_change(request):
                self.left -= 1
                if self.left == 0:
                    self.world.sleep(held_s)
                    self.has_killed = True
                    sock.process.kill()

        self.world.before_request.append(before_request)
        yield
        self.world.before_request.remove(before_request)


def kill_at_each_step(history, least):
    """Play `history(world, killer)` with a later kill each time, until the tool has no further step."""
    for number in itertools.count(1):
        with KitWorld() as world:
            history(world, killer := Killer(world, number))
        if not killer.has_killed:
            assert number > least, "the history has lost steps"
            return


def user_data(*servers):
    return {name: value for name, value in data(*servers).items() if not name[1].startswith(b"gossamer:")}


def test_a_resumed_restore_replaces_every_value(monkeypatch):
    monkeypatch.setattr(reader, "BATCH_BYTES", 400)
    for name in ("INTERVAL_MIN_S", "INTERVAL_MAX_S"):
        monkeypatch.setattr(checkpoints, name, 0)
    keys = keys_in([0], 70) + keys_in([9000], 3)  # the second shard ends first

    def history(world, killer):
        # Only a cluster is written from several shards at once.
        source, target = (Cluster(world, (8192, 8192), 0, name, **AT_ONCE) for name in "st")
        source.route([["SET", key, "backup"] for key in keys])
        world.succeed(f"backup {source} store")
        target.route([["SET", key, "damaged"] for key in keys])
        line = f"restore store {target} --replace"
        with killer.watching(target.servers, held_s=0):
            world.run(line)
        world.succeed(line)
        assert [target.call("GET", key) for key in keys] == [b"backup"] * len(keys)

    kill_at_each_step(history, least=4)


def test_a_resumed_live_copy_has_every_write_once():
    """Writes that read a key outside the filter cannot be forwarded, so their keys are copied later."""

    def history(world, killer):
        source, target = single(world), single(world)
        do(source, "MSET in:a 1 in:b 2 other 3", "SELECT 1", "MSET in:a 4 in:b 5")
        line = f"restore {source.server} {target.server} --follow --keys 'in:*'"
        late_writes = ["COPY other in:late"]

        def write_during_the_copy_of_a_key(sock, request):
            if sock.server is target.server and b"in:copy" in request and late_writes:
                do(source, late_writes.pop())

        world.before_request.append(write_during_the_copy_of_a_key)
        with killer.watching([target.server], lambda request: change_in(request) and MARKER not in request):
            run = world.start(line)
            run.wait_for_text("follows")
            killer.write_until_the_kill(source, "INCR in:a", "COPY other in:copy", "SWAPDB 0 1")
        run.kill()
        late_writes.clear()
        if not (run := world.start(line)).wait_for_text("follows"):
            assert "does not cover every key" in run.text or "has run SWAPDB" in run.text
            assert world.start(f"{line} --replace").wait_for_text("follows")
        world.sleep(1)
        assert user_data(target) == {
            name: value for name, value in data(source).items() if name[1] != b"other"
        }

    kill_at_each_step(history, least=5)


def test_a_resumed_standby_has_every_write_once():
    def is_data_or_progress(request):
        return change_in(request) in ("SET", "RESTORE", "INCR", "RPUSH", "DEL") or b"\nsent\r" in request

    def history(world, killer):
        active, standby = single(world), single(world)
        do(active, "MSET a 1 b 2", "SELECT 1", "MSET a 3 b 4")
        line = f"standby run {active.server} {standby.server}"
        with killer.watching([standby.server], is_data_or_progress):
            run = world.start(line)
            run.wait_for_text("follows")
            killer.write_until_the_kill(active, "INCR a", "SWAPDB 1 2")
        run.kill()
        assert world.start(line).wait_for_text("follows")
        world.sleep(1)
        assert user_data(standby) == user_data(active)

    kill_at_each_step(history, least=5)


@pytest.mark.parametrize("method", ["--no-atomic", ""])
def test_a_repeated_reshard_moves_and_saves_exactly_its_slots(method):
    keys = keys_in([0, 1, 2], 2)

    def history(world, killer):
        cluster = Cluster(world, (8192, 8192), 0)
        source, target = cluster.servers
        cluster.route([["SET", key, key] for key in keys])
        source.value("SAVE")
        line = f"cluster reshard {target} --from {source.id} --to {target.id} --slots 2 --yes {method}"
        with killer.watching(cluster.servers, held_s=0):
            world.run(line)
        if killer.has_killed:
            world.succeed(line)
        for server in cluster.servers:
            server.kill()
            server.start()
        assert not cluster.settle()
        assert [cluster.call("GET", key) for key in keys] == [key.encode() for key in keys]
        assert [server.value("DBSIZE") for server in cluster.servers] == [2, 4]

    kill_at_each_step(history, least=2)


@pytest.mark.parametrize("fails_once", [False, True])
def test_an_archive_offers_and_acknowledges_only_what_it_has_stored(fails_once, monkeypatch):
    """That must hold before each file that it writes, since it may be killed there."""
    written, files, begin = {}, [], Folder.begin

    def stored_writes(until_ms):
        (backup,) = backups_in(store)
        window = window_of(store, backup)
        frames = frames_of(store, window.segments[0], backup.shards[0].offset, until_ms, None)
        return b"".join(frame for _, frame in frames), window

    def check():
        stream, window = stored_writes(1 << 60)
        if window.damage:
            world.violate("archive", f"damaged before {files[-1]}: {window.damage}")
        offered_ms, acknowledged = window.periods()[-1][1], acknowledged_offset()
        for key, (at_ms, offset) in written.items():
            if (at_ms < offered_ms or offset <= acknowledged) and key not in stream:
                world.violate("archive", f"{key} is not stored before {files[-1]}")

    def acknowledged_offset():
        replica = server.info().get("slave0", "offset=0")
        return int(dict(each.split("=") for each in replica.split(","))["offset"])

    def check_and_begin(folder, name):
        if written:
            files.append(name)
            world.sleep(HELD_S)
            check()
            if fails_once and files.count(name) == 1 and len(files) % 3 == 1:
                raise OSError(errno.EIO, "Input/output error")
        return begin(folder, name)

    monkeypatch.setattr(archive, "JOINED_S", 5)
    monkeypatch.setattr(Folder, "begin", check_and_begin)
    with KitWorld() as world:
        server, store = single(world).server, open_location(str(world.directory / "store"))
        run = world.start(f"backup follow {server} store --every 1s")
        assert run.wait_for_text("archived"), run
        for number in range(12):
            server.value("SET", key := b"key:%d." % number, 1)
            written[key] = int(world.unix_time() * 1000) + 1, int(server.info()["master_repl_offset"])
            world.sleep(1)
        assert world.until(lambda: acknowledged_offset() >= written[key][1])
        check()
        assert len(files) > 6
