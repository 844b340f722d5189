"""`backup list` reports what was observed, its commands stay in that scope, and ordinary days raise no alarm."""

import json
import shlex
import shutil

import pytest

from gossamer.ops.common import runtime
from support.released_backups import SHARD_KEYS, fill, start_empty, strings
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, following, now_ms, settle
from support.tools.data_path import AT_ONCE, add_empty_primary, data, do, fails, succeeds, tool

KEEP = ["--keep", "last=1"]


def named(prefix, count):
    return [f"{prefix}:{number}" for number in range(count)]


def commands_in(output):
    return [
        shlex.split(line.partition(", run: ")[2])[1:] for line in output.splitlines() if ", run: " in line
    ]


def events_in(store):
    output = tool("backup", "list", store, "--json")[1]
    listed, _ = json.JSONDecoder().raw_decode(output[output.index("[\n") :])
    return [event for backup in listed for event in backup["flushes"]]


def pinned_count(store):
    return float(succeeds("backup", "list", store, "--metrics").split()[-1])


@pytest.fixture
def store(tmp_path):
    return tmp_path / "store"


@pytest.fixture
def server(simulated):
    return ServerProcess("gossamer", AT_ONCE)


def test_after_a_cache_was_flushed_no_printed_command_changes_the_other_databases(server, store):
    fill(server, named("order", 30))
    fill(server, named("page", 900), 1)  # nearly all keys
    fill(server, named("job", 200), 2)
    succeeds("backup", server, store)
    do(server, "SELECT 1", "FLUSHDB", "SELECT 2", ["DEL", *named("job", 200)])
    do(server, "DEL order:1", "SET order:2 new")
    wanted = data(server)
    succeeds("backup", server, store, *KEEP)
    (command,) = commands_in(succeeds("backup", "list", store))
    tool(*command)
    assert command[-1] == "--dry-run" and data(server) == wanted

    target = ServerProcess("gossamer")
    output = succeeds("restore", store, target)
    assert data(target) == wanted
    assert min(store.iterdir()).name not in output and "--replace" not in output


def test_a_flush_of_all_databases_is_told_from_the_flushes_of_a_cache(server, store):
    fill(server, named("order", 30))
    fill(server, named("page", 30), 1)
    do(server, "SELECT 2", "FLUSHDB")
    wanted = data(server)
    succeeds("backup", server, store)
    do(server, "FLUSHALL", "SELECT 2", "FLUSHDB")
    fill(server, named("new", 90))
    succeeds("backup", server, store, *KEEP)
    succeeds(*commands_in(succeeds("backup", "list", store))[0])
    assert data(server) == wanted | strings(named("new", 90))


@pytest.mark.peers
def test_an_archiver_that_reads_a_replica_knows_the_database_of_a_flush_before_any_select(store):
    with ServerProcess("redis-server", AT_ONCE) as primary:
        with ServerProcess(
            "redis-server", [*AT_ONCE, "--replicaof", "127.0.0.1", str(primary.port)]
        ) as replica:
            replica.wait_for_info(master_link_status="up")
            fill(primary, named("order", 20))
            do(primary, "SELECT 1", "SET page 1", "WAIT 1 0")
            with following(replica.port, store):
                do(primary, "SELECT 1", "FLUSHDB")
                archived_until(store, now_ms())
    assert [event["database"] for event in events_in(store)] == [1]


def test_the_flush_of_a_large_cache_in_an_archive_fails_no_job(server, store):
    fill(server, named("order", 20))
    fill(server, named("page", 900), 1)
    with following(server.port, store):
        do(server, "SELECT 1", "FLUSHDB")
        archived_until(store, now_ms() + 2000)
        (command,) = commands_in(succeeds("backup", "list", store))
        succeeds("backup", server, store, *KEEP)
        assert commands_in(succeeds("backup", "list", store)) == [command]
    assert command[-2:] == ["--db", "1"]


def test_a_flush_in_a_damaged_archive_is_undone_from_a_later_backup(server, store):
    with following(server.port, store):
        for prefix in ("first", "second", "third"):
            fill(server, named(prefix, 20))
            archived_until(store, settle())
        segment = max(store.glob("*/stream/0/0*"))
        succeeds("backup", server, store)
        wanted = data(server)
        fill(server, named("last", 20))
        archived_until(store, settle())
        do(server, "FLUSHDB")
        archived_until(store, settle())
    (command,) = commands_in(tool("backup", "list", store)[1])
    assert command[1] == str(segment.parents[2]) and "--to" in command  # while it is intact, it has more
    segment.unlink()
    (command,) = commands_in(tool("backup", "list", store)[1])
    succeeds(*command)
    assert data(server) == wanted


def test_keys_with_a_ttl_are_no_fall_when_the_archiver_begins_a_new_backup(server, store):
    fill(server, named("user", 100))
    do(server, *[["SET", key, 1, "EX", 90000] for key in named("session", 300)])
    with following(server.port, store, base_s=3) as lines:
        wait_until(lambda: sum("is complete" in line for line in lines) == 3, 60)
    assert "pinned" not in "\n".join(lines) + succeeds("backup", "list", store)
    assert pinned_count(store) == 0


def test_a_falling_count_pins_and_shows_but_gives_no_command(server, store):
    fill(server, named("job", 800))
    succeeds("backup", server, store)
    do(server, ["DEL", *named("job", 800)])
    succeeds("backup", server, store, *KEEP)
    output = succeeds("backup", "list", store)
    assert f"{min(store.iterdir())} is pinned: the key count of the source fell from 800 to 0" in output
    assert not commands_in(output) and pinned_count(store) == 1


@pytest.mark.peers
@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("kind", "preamble"),
    [
        ("gossamer", "yes"),
        ("redis-server-8.8", "yes"),
        ("redis-server-8.8", "no"),
        ("valkey-server-9", "yes"),
        ("redis-server-6.2", "yes"),
        ("gossamer", "no"),
    ],
)
def test_a_restart_from_an_aof_is_no_event_and_the_loss_of_that_file_is(store, kind, preamble):
    with ServerProcess(kind, [*AT_ONCE, "--appendonly", "yes", "--aof-use-rdb-preamble", preamble]) as server:
        fill(server, named("job", 800))
        succeeds("backup", server, store)
        do(server, ["DEL", *named("job", 800)])
        server.terminate()
        server.start()
        server.wait_for_info(loading=0)
        succeeds("backup", server, store, *KEEP)
        assert not commands_in(succeeds("backup", "list", store))
        succeeds("restore", store, server)

        fill(server, named("order", 50))
        succeeds("backup", server, store)
        server.crash()
        for path in server.directory.glob("appendonly*"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        server.start()
        fails("backup", server, store, *KEEP, status=3)
        succeeds(*commands_in(fails("backup", "list", store, status=3))[0])
        assert data(server) == strings(named("order", 50))


@pytest.fixture
def cluster(simulated):
    with ClusterOfProcesses(["gossamer"], 2, 0, AT_ONCE) as started:
        for node, keys in zip(started.nodes, SHARD_KEYS, strict=True):
            fill(node, keys)
        yield started


def lose_second_shard(cluster):
    cluster.nodes[1].crash()
    runtime.sleep(30)
    succeeds("cluster", "fix", cluster.nodes[0], "--fix-with-unreachable-primaries", "--yes")
    wait_until(lambda: cluster.cluster_info(0)["cluster_state"] == "ok")


@pytest.mark.parametrize("has_archive", [False, True])
def test_the_slots_of_a_lost_shard_are_reported_with_a_command_for_them_alone(cluster, store, has_archive):
    survivor, finished = cluster.nodes[0], SHARD_KEYS[0][:20]
    if has_archive:
        with following(survivor.port, store) as lines:
            archived_until(store, now_ms() + 2000)
            lose_second_shard(cluster)
            wait_until(lambda: sum("is complete" in line for line in lines) == 2, 120)
    else:
        succeeds("backup", survivor, store)
        lose_second_shard(cluster)
        succeeds("backup", survivor, store, *KEEP)
    do(survivor, *[["DEL", key] for key in finished])
    assert [(each["event"], each["slots"]) for each in events_in(store)] == [("lost-slots", [[8192, 16383]])]
    (command,) = commands_in(succeeds("backup", "list", store))
    if has_archive:  # a replay needs a process of its own, which the simulator lacks
        assert command[-4] == "--to" and command[-2:] == ["--slots", "8192-16383"]
    else:
        succeeds(*command)
        assert data(survivor) == strings([*SHARD_KEYS[0][20:], *SHARD_KEYS[1]])


def test_a_shard_that_is_removed_on_the_day_that_its_queue_drains_has_lost_nothing(cluster, store):
    first, second = cluster.nodes
    fill(second, jobs := named("{a}job", 2000))
    succeeds("backup", first, store)
    do(second, ["DEL", *jobs])
    moves = ["--from", cluster.node_id(1), "--to", cluster.node_id(0), "--slots", 8192]
    succeeds("cluster", "reshard", first, *moves, "--yes")
    succeeds("cluster", "del-node", first, cluster.node_id(1))
    succeeds("backup", first, store, *KEEP)
    assert events_in(store) == []


def test_a_shard_that_started_empty_is_reported_although_clients_have_refilled_it(cluster, store):
    first, second = cluster.nodes
    succeeds("backup", first, store)
    start_empty(second)
    wait_until(cluster.agrees)
    runtime.sleep(5)
    fill(second, new := named("{a}new", 200))
    do(first, ["DEL", SHARD_KEYS[0][0]])
    succeeds("backup", first, store, *KEEP)
    (command,) = commands_in(succeeds("backup", "list", store))
    succeeds(*command)
    assert data(first, second) == strings([*SHARD_KEYS[0][1:], *SHARD_KEYS[1], *new])


def test_the_flushes_of_a_cache_do_not_displace_the_pin_of_a_flushed_and_refilled_database(server, store):
    fill(server, named("page", 30), 1)
    for flushed in (None, 1, 0, 1, 1):
        if flushed == 0:
            full, wanted = max(store.iterdir()), data(server)
        if flushed is not None:
            do(server, f"SELECT {flushed}", "FLUSHDB")
        fill(server, named("page", 30), 1)
        fill(server, named(f"order:{now_ms()}", 30))
        runtime.sleep(5)
        succeeds("backup", server, store, *KEEP)
    succeeds("restore", full, target := ServerProcess("gossamer"))
    assert data(target) == wanted


def test_a_drained_queue_is_not_said_to_have_been_flushed(server, store):
    fill(server, named("order", 30))
    fill(server, named("job", 30), 1)
    succeeds("backup", server, store)
    do(server, "SELECT 1", ["DEL", *named("job", 30)], "SELECT 2", "FLUSHDB")
    assert "database 1 fell from 30 to 0, and some database was flushed" in succeeds("backup", server, store)


def move_slots(cluster, source, target, count):
    moves = ["--from", cluster.node_id(source), "--to", cluster.node_id(target), "--slots", count]
    succeeds("cluster", "reshard", cluster.nodes[0], *moves, "--yes")


def test_a_new_shard_is_no_restart_and_its_start_without_data_fails_the_jobs(cluster, store):
    first = cluster.nodes[0]
    with following(first.port, store) as lines:
        added = add_empty_primary(cluster)
        move_slots(cluster, 0, 2, 3000)
        runtime.sleep(15)
        assert "restart" not in "\n".join(lines)
        succeeds("backup", first, store)
        move_slots(cluster, 0, 2, 500)
        runtime.sleep(5)
        count = sum("is complete" in line for line in lines)
        start_empty(added)
        wait_until(lambda: sum("is complete" in line for line in lines) > count, 120)
    output = fails("backup", "list", store, status=3)
    assert "FAILED: the key count of slots 0-3499 fell" in output
    assert [command[-2:] for command in commands_in(output)] == [["--slots", "0-3499"]]


def test_the_slots_of_a_lost_shard_are_unknown_if_it_had_given_some_away(cluster, store):
    succeeds("backup", cluster.nodes[0], store)
    move_slots(cluster, 1, 0, 2500)
    lose_second_shard(cluster)
    succeeds("backup", cluster.nodes[0], store)
    assert [(each["event"], each["is_scope_known"]) for each in events_in(store)] == [("lost-slots", False)]


def test_a_planned_failover_during_an_archive_pins_nothing(server, store):
    replica = ServerProcess("gossamer", [*AT_ONCE, "--replicaof", "127.0.0.1", str(server.port)])
    replica.wait_for_info(master_link_status="up")
    fill(server, named("order", 30))
    with following(server.port, store):
        succeeds("failover", server, "--yes")
        fill(replica, named("later", 30))
        archived_until(store, now_ms() + 3000)
        assert "pinned" not in succeeds("backup", replica, store)
