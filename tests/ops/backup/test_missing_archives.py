"""`list`, `verify` and `restore --to` report an archive that is missing, and none that never existed."""

import shutil
from datetime import UTC, datetime, timedelta

import pytest

from gossamer.ops.backup.archive import KeyCount, SegmentWriter, stream_folder, stream_marker
from gossamer.ops.stores.backup_records import backups_in, write_manifest
from gossamer.ops.stores.stores import open_location
from gossamer.resp.requests import request_bytes
from ops.backup.released import STORES
from support.servers import ServerProcess
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, data, do, succeeds, tool

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def server():
    with ServerProcess("gossamer", AT_ONCE) as server:
        yield server


def begun_archive(server, path):
    """A backup of `backup follow`, as it is before its first checkpoint. It was made an hour ago."""
    do(server, "FLUSHALL", "SET old 1")
    succeeds("backup", server, path)
    store = open_location(str(path))
    backup = backups_in(store)[-1]
    backup.follows = backup.has_checkpoints = True
    backup.ended_ms -= 3_600_000
    write_manifest(store, backup, None)
    return store, backup


def archive(server, path):
    """A backup with three segments, which end before any later backup. Returns its folder and its last moment."""
    store, backup = begun_archive(server, path)
    writer = SegmentWriter(store, stream_folder(backup.name, 0), backup.shards[0].offset, None)
    for number in range(3):
        writer.add(request_bytes([b"SET", b"%d" % number, b"1"]), backup.shards[0].taken_ms + number)
        writer.flush()
        writer.record_count(KeyCount(writer.offset, number + 2))
        writer.checkpoint(writer.now_ms, writer.offset)
    return path / backup.name, datetime.fromtimestamp(writer.now_ms / 1000, UTC).isoformat()


def outputs(path, server):
    commands = ["backup", "list", path], ["backup", "verify", path]
    return [tool(*words) for words in (*commands, ["restore", path, server, "--to", "latest", "--exact"])]


@pytest.fixture(autouse=True)
def state(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    "lost",
    [
        {"*": slice(None)},
        {"*.zst": slice(0, 1)},
        {"*.zst": slice(1, 2)},
        {"*.zst": slice(2, 3)},
        {"*.zst": slice(2, 3), "checkpoint-*": slice(1, 2)},
        {"*.zst": slice(1, 3), "checkpoint-*": slice(None), "keys-*": slice(None)},
    ],
)
def test_any_missing_part_of_an_archive_is_damage(server, tmp_path, lost):
    folder, end = archive(server, tmp_path)
    for pattern, files in lost.items():
        for file in sorted(folder.glob(f"stream/0/{pattern}"))[files]:
            file.unlink()
    found = [*outputs(tmp_path, server), tool("restore", tmp_path, server, "--to", end, "--exact")]
    assert [status for status, _ in found] == [3, 3, 1, 1]
    assert all("the archive of shard 1 " in output for _, output in found)
    assert list(data(server)) == [(0, b"old")]


def test_the_deleted_archive_of_an_archiver_is_damage_and_its_snapshot_is_restored(server, tmp_path):
    do(server, "FLUSHALL", "SET old 1")
    with following(server.port, tmp_path):
        do(server, "SET new 1")
        archived_until(tmp_path, now_ms())
    shutil.rmtree(next(tmp_path.glob("*/stream")))
    found = outputs(tmp_path, server)
    assert [status for status, _ in found] == [3, 3, 1] and "without --to" in found[2][1]
    assert "--to latest" not in succeeds("restore", tmp_path, server, "--exact")
    assert list(data(server)) == [(0, b"old")]


def test_a_lost_archive_is_reported_despite_a_later_backup_until_retention_removes_it(server, tmp_path):
    with following(server.port, tmp_path):
        archived_until(tmp_path, now_ms())
    shutil.rmtree(stream := next(tmp_path.glob("*/stream")))
    succeeds("backup", server, tmp_path)
    found = outputs(tmp_path, server)
    assert [status for status, _ in found] == [3, 3, 0] and "may have had later writes" in found[2][1]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gossamer.ops.backup.retention.ABANDONED_AFTER", timedelta(0))
        succeeds("backup", "prune", tmp_path, "--keep", "last=1")
    assert not stream.parent.exists()
    assert all(
        status == 0 and "warning: the archive" not in output for status, output in outputs(tmp_path, server)
    )


@pytest.mark.parametrize("lost", ["stream", "stream/1"])
def test_a_missing_archive_of_an_earlier_release_is_a_warning(server, tmp_path, lost):
    store = shutil.copytree(STORES / "cluster-archive", tmp_path / "store")
    shutil.rmtree(next(store.glob(f"*/{lost}")))
    assert all(status == 0 and "only the snapshot" in output for status, output in outputs(store, server))


def test_a_newer_archive_without_its_manifest_is_a_warning(server, tmp_path):
    succeeds("backup", server, tmp_path)
    folder, _ = archive(server, tmp_path)
    (folder / "manifest.json").unlink()
    assert all(f"{folder.name} holds an archive" in output for _, output in outputs(tmp_path, server))


@pytest.mark.parametrize("archiver", ["starting", "stopped", "replaced"])
def test_an_archive_that_never_began_is_no_alarm(server, tmp_path, archiver):
    store, backup = begun_archive(server, tmp_path)
    if archiver == "starting":
        backup.ended_ms = now_ms()
        write_manifest(store, backup, None)
    elif archiver == "stopped":
        store.put(stream_marker(backup.name, "closed"), b"")
    else:
        with following(server.port, tmp_path):
            archived_until(tmp_path, now_ms())
    for status, output in outputs(tmp_path, server):
        assert status == 0 and "warning" not in output, output


def test_a_deleted_last_checkpoint_is_a_warning(server, tmp_path):
    folder, _ = archive(server, tmp_path)
    max(folder.glob("stream/0/checkpoint-*")).unlink()
    assert "warning" not in succeeds("backup", "list", tmp_path)  # the archiver may be about to store it
    (folder / "stream/closed").touch()
    assert all("checkpoint was deleted" in output for _, output in outputs(tmp_path, server))
    assert sorted(data(server)) == [(0, b"0"), (0, b"1"), (0, b"old")]
    succeeds("backup", server, tmp_path)
    assert "checkpoint" not in succeeds("backup", "list", tmp_path)
