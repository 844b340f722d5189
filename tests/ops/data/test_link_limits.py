"""A tool names the setting for which its source has closed a replication link, and the value that it names suffices."""

import re

import pytest

from gossamer.ops.backup.archiver import Receiver
from gossamer.ops.data.replica_feed import ReplicaFeed
from sim.tools.kit import KitWorld
from sim.tools.peers import PeerWorld
from sim.tools.systems import Cluster, Replicated, keys_in

pytestmark = pytest.mark.slow
SETTINGS = {"hz": 10, "repl_diskless_sync_delay": 0, "save": '""'}
SMALL = {"client_output_buffer_limit": "replica 256kb 0 0", "repl_backlog_size": "16kb"}
KEYS = keys_in(range(300))
TOOLS = {  # each with the text that it prints once it works
    "copy": ("restore {source} {target} --follow --replace --yes", " follows "),
    "archive": ("backup follow {source} store", "is complete"),
    "standby": ("standby run {source} {target}", " follows "),
}


@pytest.fixture
def world():
    with KitWorld() as world:
        world.settings["bgsave_default_method"] = "forkless"  # so that a snapshot takes simulated time
        yield world
        print("\n".join(world.transcript))  # a fixture does not see its test fail


def single(world, name, **settings):
    return Replicated(world, 0, name, **SETTINGS | settings).servers[0]


def overload(world, source, snapshot_s=4):
    """Snapshots take longer than the buffer lasts. Returns a function that ends the writes."""
    source.call_each([["SET", key, world.random.randbytes(2000)] for key in KEYS], 30)
    source.value("CONFIG", "SET", "rdb-key-save-delay", snapshot_s * 1_000_000 // len(KEYS))
    ended = []

    def write():
        while not ended:
            source.call("SET", KEYS[0], world.random.randbytes(20_000))
            world.sleep(0.1)

    writer = world.spawn(write)
    return lambda: (ended.append(True), writer.join())


def follow_advice(world, run, setting):
    assert run.wait_for_text("`gossamer config set"), run
    (advice,) = set(re.findall(r"`gossamer (config set [^`]*)`", run.text))
    assert setting in advice
    world.succeed(f"{advice} --yes")


def full_syncs(server):
    return int(server.info("stats")["sync_full"])


def values(server):
    return server.call_each([["GET", key] for key in KEYS], 30)


def stop(run):
    run.signal("SIGTERM")
    assert run.wait().status == 0, run


def check_buffer_advice(world, tool, **settings):
    source, target = single(world, "s", **SMALL, **settings), single(world, "t")
    end_writes = overload(world, source)
    line, success = TOOLS[tool]
    run = world.start(line := line.format(source=source, target=target))
    assert run.wait_for_text("client-output-buffer-limit", 30)
    world.until(lambda: run.has_ended, 5)
    assert full_syncs(source) == 1 and run.status == (None if tool == "standby" else 1)
    follow_advice(world, run, "client-output-buffer-limit")
    run = world.start(line) if run.has_ended else run
    assert run.wait_for_text(success) and full_syncs(source) == 2
    end_writes()
    stop(run)
    assert tool == "archive" or values(target) == values(source)


@pytest.mark.sample(1)
@pytest.mark.parametrize("tool", TOOLS)
def test_a_full_buffer_is_named_after_one_sync(world, tool):
    check_buffer_advice(world, tool)


@pytest.mark.peers
@pytest.mark.sample(1)
@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.parametrize("diskless", ["yes", "no"])
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9"])
def test_the_advice_works_on_a_real_server(kind, tool, diskless):
    with PeerWorld(kind) as world:
        check_buffer_advice(world, tool, repl_diskless_sync=diskless)


def test_a_killed_link_is_not_blamed_on_a_limit(world):
    source, target = single(world, "s"), single(world, "t")
    end_writes = overload(world, source)
    run = world.start(f"restore {source} {target} --follow")
    world.sleep(2)
    source.value("CONFIG", "SET", "client-output-buffer-limit", "normal 1kb 0 0")
    source.call("MGET", *KEYS)
    source.value("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0")
    assert source.info("stats")["client_output_buffer_limit_disconnections"] == "1"
    assert source.value("CLIENT", "KILL", "TYPE", "replica") == 1
    assert run.wait_for_text(" follows ") and "config set" not in run.text
    end_writes()
    stop(run)
    assert values(target) == values(source)


def test_a_tool_that_waits_for_a_replica_names_the_limit(world):
    cluster = Cluster(world, [16384], **SETTINGS, **SMALL)
    primary, replica = cluster.servers
    primary.value("CONFIG", "SET", "client-output-buffer-limit", "replica 700kb 0 0")
    end_writes = overload(world, primary, 8)
    world.sleep(1)
    before = full_syncs(primary)
    run = world.start(f"cluster rolling {cluster} --restart-command 'restart {{port}}' --yes")
    follow_advice(world, run, "client-output-buffer-limit")
    assert world.until(
        lambda: replica.info()["role"] == "master" or replica.info()["master_link_status"] == "up", 30, 0.01
    )
    assert full_syncs(primary) == before + 2
    end_writes()
    assert run.wait().status == 0 and None not in values(replica)


def test_a_slow_load_of_the_snapshot_does_not_time_out(world):
    source, target = single(world, "s", repl_timeout=3, repl_backlog_size="16kb"), single(world, "t")
    end_writes = overload(world, source, 0)
    world.before_request.append(
        lambda sock, data: sock.server is target and KEYS[1].encode() in data and world.sleep(7)
    )
    run = world.start(f"restore {source} {target} --follow")
    assert run.wait_for_text(" follows ", 30) and full_syncs(source) == 1
    assert source.info("stats")["sync_partial_ok"] == "0"
    end_writes()
    stop(run)
    assert values(target) == values(source)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("setting", "timeout_s"), [("repl-timeout", 2), ("repl-backlog-size", 60)])
def test_the_advice_after_a_gap_prevents_the_next(world, setting, timeout_s):
    def interrupt():
        run.is_frozen = True
        if setting == "repl-backlog-size":
            source.value("CLIENT", "KILL", "TYPE", "replica")
        world.sleep(4)
        run.is_frozen = False
        world.sleep(4)

    source, target = single(world, "s", repl_timeout=timeout_s, repl_backlog_size="16kb"), single(world, "t")
    end_writes = overload(world, source, 0)
    run = world.start(f"restore {source} {target} --follow")
    assert run.wait_for_text(" follows ")
    interrupt()
    follow_advice(world, run, setting)
    before = full_syncs(source)
    interrupt()
    end_writes()
    stop(run)
    assert full_syncs(source) == before and values(target) == values(source)


def test_a_switchover_under_heavy_writes_needs_no_new_copy(world):
    def write():
        while not run.has_ended:
            for site in sites:
                site.call("SET", KEYS[0], world.random.randbytes(40_000))
            world.sleep(0.05)

    old, new = sites = [single(world, name, repl_backlog_size=16384) for name in "ab"]
    run = world.start(f"standby run {old} {new}")
    assert run.wait_for_text(" follows ")
    world.spawn(write)
    world.sleep(1)
    switchover = world.succeed(f"standby switchover {old} {new} --yes")
    new.value("SET", "after", 1)
    assert world.until(lambda: old.call("GET", "after") == b"1")
    assert "gap" not in run.text + switchover.text
    assert [site.info()["repl_backlog_size"] for site in sites] == ["16384"] * 2
    stop(run)


def test_a_switchover_lets_a_standby_that_is_far_behind_catch_up_first(world, monkeypatch):
    def read_slowly(feed, *arguments):
        world.sleep(0.2)
        return read(feed, *arguments)

    monkeypatch.setattr("gossamer.ops.standby.backlogs.NEAR_BYTES", 100_000)
    old, new = (single(world, name, repl_backlog_size=16384) for name in "ab")
    run, read = world.start(f"standby run {old} {new}"), ReplicaFeed.read
    assert run.wait_for_text(" follows ")
    world.sleep(2)
    monkeypatch.setattr(ReplicaFeed, "read", read_slowly)
    for key in KEYS[:20]:
        old.value("SET", key, bytes(300_000))
    world.sleep(2)
    switchover = world.succeed(f"standby switchover {old} {new} --yes")
    assert full_syncs(old) == 1, switchover
    assert new.value("EXISTS", *KEYS) == 20
    stop(run)


def test_a_backup_whose_stream_is_lost_does_not_end_the_previous_archive(world, monkeypatch):
    def lose_link(receiver, *arguments):
        store_snapshot(receiver, *arguments)
        receiver.feed.connection.close()
        source.value("SET", "missed", bytes(200_000))
        world.sleep(0.5)

    source, store_snapshot = single(world, "s", repl_backlog_size="16kb"), Receiver.store_first_snapshot
    source.value("SET", "first", 1)
    run = world.start(f"backup follow {source} store --backup-every 3s")
    assert run.wait_for_text("is complete")
    monkeypatch.setattr(Receiver, "store_first_snapshot", lose_link)
    assert run.wait_for_text("is delayed", 15)
    before = full_syncs(source)
    world.sleep(5)
    assert full_syncs(source) == before and source.info()["connected_slaves"] == "1"
    stop(run)  # which fails unless every write is archived
