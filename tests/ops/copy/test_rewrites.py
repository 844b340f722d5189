"""A copy writes a key again only if it differs, and a switch says which keys it has written again."""

import random
import re
from pathlib import Path

import pytest

from gossamer.ops.copy import copy_job, copy_shards, mirror
from gossamer.ops.data import compare, key_sizes
from ops.copy.simulated import Node
from sim.tools.systems import Replicated
from support.servers import ServerProcess
from support.tools.data_path import do
from support.tools.live_copies import copying, eventually

pytestmark = pytest.mark.slow
ADMIT = "REPLCONF WRITE-PROTECTION ADMIT"


class BusyList:
    """A list that gets an element every 5 ms, until the source stops its writes."""

    def __init__(self, world, elements):
        self.world, self.requests, self.count = world, [], 0
        self.source, self.target = (
            Replicated(world, 0, name, hz=1, repl_diskless_sync_delay=0).servers[0] for name in "st"
        )
        self.source.value("RPUSH", "busy", *(random.Random(n).randbytes(200) for n in range(elements)))

    def follow(self, command):
        run = self.world.start(f"{command} {self.source} {self.target}")
        assert run.wait_for_text(" follows ")
        self.world.before_request.append(self.before_request)
        self.write()
        self.world.sleep(0.35)
        return run

    def before_request(self, sock, data):
        self.requests.append(data)
        if b"DUMP" in data or b"LRANGE" in data:  # so that no two reads see the same value
            self.world.sleep(0.012)

    def write(self):
        if not any(b"PAUSE" in data for data in self.requests[-50:]):
            self.count += 1
            self.source.call("RPUSH", "busy", self.count)
            self.world.later(0.005, self.write)

    def switch_over(self):
        return self.world.succeed(f"standby switchover {self.source} {self.target}").text

    def rewrites(self):
        return b"".join(self.requests).count(b"RESTORE\r\n$4\r\nbusy")

    def are_equal(self):
        return self.source.value("LRANGE", "busy", 0, -1) == self.target.value("LRANGE", "busy", 0, -1)


@pytest.fixture(params=[2, 50], ids=["small", "large"])
def busy(request, world, monkeypatch):
    for module in (key_sizes, copy_job, compare, mirror):
        monkeypatch.setattr(module, "LARGE_BYTES", 9000)
    return BusyList(world, request.param)


only_large = pytest.mark.parametrize("busy", [50], indirect=True)


def test_a_switchover_leaves_an_equal_busy_key_alone(busy):
    busy.follow("standby run")
    assert "1 key: equal" in busy.switch_over()
    assert busy.are_equal() and not busy.rewrites()


def test_a_switchover_saves_and_names_a_busy_key_that_differs(busy):
    busy.follow("standby run")
    do(Node(busy.target), ADMIT, "LSET busy 1 foreign")
    text = busy.switch_over()
    assert "repaired keys with a different value: busy" in text and busy.are_equal()
    assert b"foreign" in Path(re.search(r"saved in (\S+)", text)[1]).read_bytes()


def test_a_switchover_finds_the_writes_that_were_announced_but_never_arrived(world, busy):
    run = busy.follow("standby run")

    def interrupt(sock, data):
        if sock.server is busy.target and b"RPUSH" in data:
            world.before_request.remove(interrupt)
            world.sleep(60)

    world.before_request.append(interrupt)
    world.sleep(0.1)
    run.kill()
    assert "repaired keys with a different value: busy" in busy.switch_over() and busy.are_equal()


def test_a_switchover_does_not_call_a_key_equal_that_it_has_copied_unseen(world, busy):
    busy.follow("standby run")
    busy.source.value("SET", "original", 1)

    def write(sock, data):
        if b"SCAN" in data and not busy.source.value("EXISTS", "copy"):
            busy.source.call("COPY", "original", "copy")
            world.sleep(0.5)

    world.before_request.append(write)
    assert "2 keys were copied again without a comparison" in busy.switch_over()
    assert busy.target.value("GET", "copy") == b"1"


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_switch_copies_and_names_a_busy_key_only_if_it_differs(busy, is_damaged):
    run = busy.follow("restore --follow")
    if is_damaged:
        busy.target.value("LSET", "busy", 1, "foreign")
    run.signal("SIGUSR1")
    assert run.wait().status == 0 and busy.rewrites() == is_damaged
    assert ("repaired keys with a different value: busy" if is_damaged else "1 key: equal") in run.text
    assert busy.are_equal()


@only_large
@pytest.mark.parametrize("is_damaged", [False, True])
@pytest.mark.parametrize("cause", ["PEXPIRE busy 9000000", "SWAPDB 1 2"], ids=["doubt", "repair"])
def test_a_large_key_in_doubt_is_copied_only_if_it_differs(world, busy, cause, is_damaged):
    busy.follow("restore --follow")
    if is_damaged:
        busy.target.value("LSET", "busy", 1, "foreign")
    busy.source.value(*cause.split())
    world.sleep(4)
    assert busy.rewrites() == is_damaged
    assert busy.source.value("LRANGE", "busy", 0, 99) == busy.target.value("LRANGE", "busy", 0, 99)


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_a_large_key_is_replaced_in_a_target_without_room_for_two_values(policy):
    options = ["--repl-diskless-sync-delay", "0"]
    with ServerProcess("redis-server", options) as source, ServerProcess("redis-server", options) as target:
        source.value("SET", "large", value := random.Random(0).randbytes(6 << 20))
        source.value("SET", "bystander", 1)
        # Room for one value and its request, of 7 MB each. Redis frees the request's buffer only when it is idle.
        limit = int(target.info("memory")["used_memory"]) + (17 << 20)
        with copying(source.port, target.port) as running:
            do(target, "SETRANGE large 0 foreign")
            target.value("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)
            running.copy.applier.mark_stale([(0, b"large")])
            eventually(lambda: do(target, "GETRANGE large 0 6") == value[:7])
        assert int(target.info("stats")["evicted_keys"]) == 0
        assert target.value("MGET", "large", "bystander") == [value, b"1"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_switchover_copies_a_list_that_a_busy_one_feeds_only_if_it_differs(world, busy, is_damaged):
    source, target = busy.source, busy.target
    source.value("RPUSH", "done", *source.value("LRANGE", "busy", 0, -1))
    busy.follow("standby run")

    def move():
        source.call("LMOVE", "busy", "done", "RIGHT", "RIGHT")
        world.later(0.02, move)

    move()
    world.sleep(0.35)
    if is_damaged:
        do(Node(target), ADMIT, "LSET done 1 foreign")
    text = busy.switch_over()
    assert ("repaired keys with a different value: done" if is_damaged else "2 keys: equal") in text
    assert busy.are_equal() and source.value("LRANGE", "done", 0, -1) == target.value("LRANGE", "done", 0, -1)
    assert is_damaged or b"RESTORE" not in b"".join(busy.requests)


@only_large
@pytest.mark.parametrize("held", [0, 1, 50], ids=["mostly absent", "small", "large"])
def test_a_large_queue_and_the_list_that_it_feeds_are_copied_at_one_offset(world, busy, held):
    """Otherwise a move between the two offsets makes both stale again, every time."""
    source, target = busy.source, busy.target
    for element in source.value("LRANGE", "busy", 0, -1)[:held]:
        source.value("RPUSH", "taken", element)
    busy.follow("standby run")

    def move():
        source.call_each([["LMOVE", "busy", "taken", "RIGHT", "RIGHT"], ["RPOP", "taken"]])
        world.later(0.01, move)

    move()
    source.call_each([["COPY", "busy", "other"], ["DEL", "other"]])  # the copy cannot replay that
    world.sleep(10)
    rewrites = busy.rewrites()
    world.sleep(5)
    assert 1 <= rewrites == busy.rewrites() <= 3
    assert "equal" in busy.switch_over() and busy.are_equal()
    assert source.value("LRANGE", "taken", 0, -1) == target.value("LRANGE", "taken", 0, -1)


@only_large
def test_a_standby_reads_its_large_key_in_doubt_in_pieces(world, busy):
    run, received = busy.follow("standby run"), []
    world.before_request.append(lambda sock, data: sock.server is busy.target and received.append(data))
    busy.source.value("PEXPIRE", "busy", 9000000)
    world.sleep(4)
    commands = set(re.findall(rb"LRANGE|KILL|PSYNC|RESTORE|DUMP\s+\$4\s+busy", b"".join(received)))
    assert commands == {b"LRANGE"} and "is large" not in run.text


@only_large
@pytest.mark.parametrize("is_diskless", ["yes", "no"])
def test_the_standby_keeps_up_while_a_comparison_waits_for_its_snapshot(world, busy, is_diskless):
    busy.follow("standby run")
    busy.source.value("CONFIG", "SET", "repl-diskless-sync-delay", 15, "repl-diskless-sync", is_diskless)
    switch, lags = world.start(f"standby switchover {busy.source} {busy.target}"), []
    while switch.status is None:
        lags.append(busy.source.value("LLEN", "busy") - busy.target.value("LLEN", "busy"))
        world.sleep(0.5)
    assert switch.status == 0 and "1 key: equal" in switch.text, switch.text
    assert max(lags) < 3 / 0.005 and (len(lags) > 25 or is_diskless == "no")
    assert busy.are_equal() and not busy.rewrites()


@only_large
def test_a_switchover_does_not_blame_the_source_for_a_stream_that_its_comparison_stops(
    world, busy, monkeypatch
):
    def delay(sock, data):
        if sock.server is busy.target and b"LRANGE" in data and b"PSYNC" in b"".join(busy.requests):
            world.sleep(0.4)

    monkeypatch.setattr(copy_shards, "WAIT_LIMIT_S", 2)
    busy.follow("standby run")
    world.before_request.append(delay)
    assert "1 key: equal" in busy.switch_over() and busy.are_equal()
