"""After a flush, the archiver and `backup list` say when it was, and print a command that adds the keys again."""

import json
import shlex
import threading
import time
from datetime import datetime

import pytest

import gossamer
from gossamer.cli.values import moment_ms
from gossamer.ops.backup.archive import moment_text
from gossamer.ops.backup.archiver import Archiver
from gossamer.ops.backup.flush_watch import SIMULTANEOUS_MS
from ops.backup.released import STORES
from support.servers import wait_until
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import at, fails, succeeds, tool

KEYS = {f"k{number}".encode(): b"1" for number in range(20)}


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with gossamer.Server(repl_diskless_sync_delay=0) as started:
        started.client().mset(KEYS)
        yield started


@pytest.fixture
def store(tmp_path):
    return tmp_path / "Ada's $HOME backups"


def commands_in(output):
    return [line.partition(", run: ")[2] for line in output.splitlines() if ", run: " in line]


def run(command):
    program, *words = shlex.split(command)
    assert program == "gossamer"
    return succeeds(*words)


def keys_of(server, db=0):
    return set(server.client(db=db).keys())


def flush_while_archiving(server, store, *flush, db=0, **options):
    """The last write is in the same packet as the flush. Returns the log, and times before and after the flush."""
    with following(server.port, store, **options) as lines:
        archived_until(store, before_ms := now_ms(), options.get("key"))
        pipeline = server.client(db=db).pipeline(transaction=False)
        pipeline.set("last", 1).execute_command(*flush).set("new", 1).execute()
        wait_until(lambda: commands_in("\n".join(lines)), 60, "the flush")
    return "\n".join(lines), before_ms, now_ms()


def assert_recovers(server, store, command, keys):
    """On a busy machine, the last write may arrive too late to have a known time."""
    run(command)
    is_late = any(store.rglob("late-*"))
    assert keys_of(server) == keys | {b"last"} or (is_late and keys_of(server) == keys)


@pytest.mark.processes
def test_every_report_of_a_flush_has_its_time_and_a_command_that_undoes_it(server, store):
    log, before_ms, after_ms = flush_while_archiving(server, store, "flushall", "async")
    output = tool("backup", "list", store, "--json")[1]
    [listed] = json.loads(output[output.index("[\n") :])
    [flush], backup = listed["flushes"], store / listed["name"]
    assert before_ms <= flush["at_ms"] <= after_ms and flush["restorable_ms"] < flush["at_ms"]
    listing = tool("backup", "list", store)[1]
    assert commands_in(log) == commands_in(listing) == [flush["command"]]
    assert flush["at"] in log and flush["at"] in listing
    assert_recovers(server, store, flush["command"], {*KEYS, b"new"})

    output = fails("restore", backup, server, "--to", "latest", "--exact")
    assert not commands_in(output)
    server.execute("FLUSHALL")
    source = shlex.split(output.partition("the last full one is ")[2].partition(". Name that")[0])
    assert_recovers(
        server, store, shlex.join(["gossamer", "restore", *source, at(server), "--exact"]), set(KEYS)
    )

    for options in ((), ("--to", "latest")):
        server.execute("FLUSHALL")
        output = succeeds("restore", store, server, *options)
        assert (flush["at"] in output) == bool(options)
        assert "gossamer restore" not in output and "--replace" not in output
        assert keys_of(server) == ({b"new"} if options else set(KEYS))


@pytest.mark.processes
def test_the_command_names_the_flushed_database_and_the_key_file(server, store, tmp_path):
    (key_file := tmp_path / "a key").write_bytes(key := bytes(range(32)))
    server.client(db=3).set("three", 1)
    log, *_ = flush_while_archiving(server, store, "FLUSHDB", db=3, key=key, key_file=str(key_file))
    assert "database 3 of" in log
    assert commands_in(tool("backup", "list", store, "--key-file", key_file)[1]) == commands_in(log)
    server.execute("DEL", "k1")
    run(*commands_in(log))
    assert keys_of(server, 3) >= {b"three", b"new"} and b"k1" not in keys_of(server)


@pytest.mark.processes
def test_an_archived_flush_does_not_hide_a_later_flush_of_another_database(server, store):
    for db in (1, 2):
        server.client(db=db).mset(KEYS)
    flush_while_archiving(server, store, "FLUSHDB", db=3)
    server.client(db=1).flushdb()
    succeeds("backup", server, store)
    command = commands_in(tool("backup", "list", store)[1])[-1]
    run(command)
    assert command.endswith(" --dry-run") and keys_of(server, 1) == set()
    run(command.replace("--dry-run", "--db 1"))
    assert keys_of(server, 1) == set(KEYS)


@pytest.mark.processes
def test_an_archiver_that_is_stopped_while_it_stores_a_flush_still_finds_its_slots(store, monkeypatch):
    def stopped_before_storing(archiver):
        if archiver.timeline.flushes.unmarked and not has_seen_flush.is_set():
            has_seen_flush.set()
            assert archiver.stopping.wait(60)
        store_stream(archiver)

    store_stream, has_seen_flush = Archiver.store, threading.Event()
    monkeypatch.setattr(Archiver, "store", stopped_before_storing)
    with gossamer.Cluster(2, 0, repl_diskless_sync_delay=0) as cluster:
        cluster.open_ports()
        client = cluster.client()
        for key in KEYS:
            client.set(key, 1)
        with following(cluster.nodes[0].port, store, every_s=0.01) as lines:
            archived_until(store, now_ms())
            client.flushall()
            assert has_seen_flush.wait(60)
        for command in commands_in("\n".join(lines)):
            run(command)
        assert all(map(client.get, KEYS))


@pytest.mark.processes
def test_a_flush_of_a_whole_cluster_is_one_event(store):
    with gossamer.Cluster(2, 0, repl_diskless_sync_delay=0) as cluster:
        cluster.open_ports()
        client = cluster.client()
        for key in KEYS:
            client.set(key, 1)
        with following(cluster.nodes[0].port, store) as lines:
            archived_until(store, now_ms())
            client.flushall()
        for command in commands_in("\n".join(lines)):
            run(command)
        assert all(map(client.get, KEYS)) and len(list(store.rglob("flush-*"))) == 1


@pytest.mark.processes
def test_a_flush_that_reaches_two_shards_in_turn_is_reported_once_for_each(store):
    """As after `cluster call FLUSHALL` with save points. The archiver is stopped before it has confirmed the slots."""
    with gossamer.Cluster(2, 0, repl_diskless_sync_delay=0) as cluster:
        cluster.open_ports()
        with following(cluster.nodes[0].port, store, every_s=1.0) as lines:
            archived_until(store, now_ms())
            cluster.nodes[0].execute("FLUSHALL")
            time.sleep(2 * SIMULTANEOUS_MS / 1000)
            cluster.nodes[1].execute("FLUSHALL")
    commands = commands_in("\n".join(lines))
    slots = [command.partition(" --slots ")[2] for command in commands]
    # On a busy machine, the archiver may receive both flushes at once.
    assert slots in (["0-8191", "8192-16383"], ["8192-16383", "0-8191"], [""]), commands


@pytest.mark.processes
def test_the_note_on_omitted_flushes_has_a_command_that_lists_them(server, store):
    with following(server.port, store):
        archived_until(store, now_ms())
        for db in (2, 1, 1, 1, 1):
            server.client(db=db).flushdb()
            archived_until(store, now_ms() + (1000 if db == 1 else 0))
    listing = tool("backup", "list", store)[1]
    assert [command[-6:] for command in commands_in(listing)] == ["--db 2", *["--db 1"] * 3]
    [note] = [line for line in listing.splitlines() if "1 earlier event" in line]
    output = tool(*shlex.split(note.split("`")[1])[1:])[1]
    [listed] = json.loads(output[output.index("[\n") :])
    assert [flush["database"] for flush in listed["flushes"]] == [2, 1, 1, 1, 1]


def test_without_an_archive_the_backups_around_the_flush_give_its_time(server, store):
    succeeds("backup", server, store)
    server.execute("FLUSHALL")
    succeeds("backup", server, store)
    output = fails("backup", "list", store, status=3)
    assert "was flushed between" in output
    run(*commands_in(output))
    assert keys_of(server) == set(KEYS)


@pytest.mark.processes
def test_the_time_of_a_flush_is_found_in_an_archive_of_release_0_5_0(server):
    server.execute("FLUSHALL")
    output = fails("backup", "list", STORES / "flushed-archive-0.5.0", status=3)
    words = shlex.split(*commands_in(output))
    succeeds("restore", words[2], server, *words[4:])
    assert keys_of(server) == {*KEYS, b"later"}


def test_frequent_flushes_leave_a_bounded_number_of_markers():
    from gossamer.ops.backup.archive import Flush
    from gossamer.ops.backup.flush_watch import KEPT, FlushWatch

    watch, stored = FlushWatch(), set()
    for at_ms in range(10**6, 10**6 + 100 * 5000, 100):
        if watch.record(flush := Flush(at_ms, 0, 0), 0):
            stored = (stored | {flush}) - set(watch.note_marked())
    assert len(stored) == 2 * KEPT and min(stored).at_ms == 10**6 and at_ms - max(stored).at_ms < 1000
    assert watch.record(Flush(at_ms, 0, 1), 0)


def test_a_printed_time_is_read_back_to_the_millisecond():
    for first_ms in (1_798_188_605_000, 2_198_188_605_000):
        for at_ms in range(first_ms, first_ms + 1000):
            assert moment_ms(moment_text(at_ms, "milliseconds")) == at_ms


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="the time zone cannot be changed")
def test_the_list_shows_the_local_time_of_each_backup(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CST-8")
        time.tzset()
        output = succeeds("backup", "list", STORES / "plain")
    time.tzset()
    for line in output.splitlines():
        taken = datetime.fromisoformat(line.partition("  taken ")[2][:25])
        named = datetime.strptime(line.split()[0] + "+0000", "%Y%m%d-%H%M%S%z")
        assert "+08:00" in line and abs((named - taken).total_seconds()) < 3
