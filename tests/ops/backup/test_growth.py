"""The work of a backup command grows with the number of backups, not with its square; a replay does not sit idle."""

import cProfile
import random
from datetime import UTC, datetime, timedelta

import pytest

from gossamer.base.copies import Copy
from gossamer.ops.backup.archive import KeyCount, SegmentWriter, stream_folder
from gossamer.ops.backup.replay import Replay
from gossamer.ops.backup.states import State, in_order
from gossamer.ops.stores.backup_records import NAME_FORM, Manifest, backups_in, write_manifest
from gossamer.ops.stores.stores import open_location
from gossamer.resp.requests import request_bytes
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do, succeeds


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr("os.fsync", lambda descriptor: None)
    with ServerProcess("gossamer", AT_ONCE) as server:
        do(server, "SET key 1")
        yield server


def first_backup(server, path):
    succeeds("backup", server, path)
    store = open_location(str(path))
    return store, backups_in(store)[0]


def hourly_backups(server, path, count):
    store, backup = first_backup(server, path)
    (shard,) = backup.shards
    snapshot = store.get(f"{backup.name}/{shard.file}")
    for hour in range(count):
        at = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(hours=hour)
        backup.name, backup.begun_ms = at.strftime(NAME_FORM), int(at.timestamp() * 1000)
        shard.replication_id, shard.offset = "a" * 40, hour
        store.put(f"{backup.name}/{shard.file}", snapshot)
        write_manifest(store, backup, None)


def calls_of(*words):
    with cProfile.Profile() as profile:
        succeeds(*words)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.processes
def test_ten_times_the_backups_cost_about_ten_times_the_calls(server, tmp_path):
    calls = {}
    for count in (1, 40, 400):  # the first round imports the modules
        hourly_backups(server, path := tmp_path / str(count), count)
        calls[count] = [
            calls_of("backup", "list", path),
            calls_of("restore", path, server, "--replace"),
            calls_of("backup", server, path),
            calls_of("backup", "prune", path, "--keep", "last=1"),
        ]
    assert all(many < 11 * few for few, many in zip(calls[40], calls[400], strict=True)), calls


def test_states_are_ordered_as_by_comparing_all_pairs():
    rng, backup = random.Random(1), Manifest("", "", "cluster", "", 0)
    for _ in range(200):
        states = [
            State(backup, at_ms, [Copy(0, rng.choice(["", *ids]), rng.randrange(5)) for ids in ("ab", "cd")])
            for at_ms in range(12)
        ]
        wanted = []
        for state in states:
            wanted.insert(next((i for i, s in enumerate(wanted) if state.is_behind(s)), len(wanted)), state)
        assert in_order(states[::-1]) == wanted


def archived_minutes(server, path, count):
    store, backup = first_backup(server, path)
    backup.follows = backup.has_checkpoints = True
    write_manifest(store, backup, None)
    writer = SegmentWriter(store, stream_folder(backup.name, 0), backup.shards[0].offset, None)
    for minute in range(count):
        writer.add(request_bytes([b"SET", b"%d" % minute, b"1"]), backup.ended_ms + minute * 60_000)
        writer.flush()
        writer.lasting_count_s = 0
        writer.record_count(KeyCount(writer.offset, minute + 2))
    writer.checkpoint(writer.now_ms, writer.offset)


@pytest.mark.processes
def test_a_replay_checks_each_minutes_key_count_without_waiting(server, tmp_path, monkeypatch):
    archived_minutes(server, tmp_path, 200)
    receive, timeouts = Replay.receive, []

    def recording(replay):
        if replay.offset:  # the snapshot is loaded
            timeouts.append(replay.peer.gettimeout())
        return receive(replay)

    monkeypatch.setattr(Replay, "receive", recording)
    succeeds("restore", tmp_path, server, "--to", "latest", "--replace")
    assert do(server, "DBSIZE") == 201
    assert len(timeouts) >= 200 and sum(map(bool, timeouts)) < 50
