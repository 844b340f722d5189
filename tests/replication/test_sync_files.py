"""A replica whose disk fails during a full sync keeps its data, leaves no files behind, and syncs when it can."""

import errno
import os
from pathlib import Path

import pytest

import gossamer


@pytest.fixture
def pair():
    with gossamer.Server(replicas=1) as primary:
        (replica,) = primary.replicas
        replica.execute("REPLICAOF", "NO", "ONE")
        primary.execute("SET", "k", "new")
        replica.execute("CONFIG", "SET", "repl-diskless-load", "disabled", "safe-start-guard", "no")
        replica.execute("SET", "k", "old")
        yield primary, replica


def fails_twice(primary, replica, text):
    replica.execute("REPLICAOF", "127.0.0.1", primary.port)
    primary.clock.shift(3)
    assert sum(text in line for line in replica.log) >= 2, replica.log
    assert replica.execute("GET", "k") == b"old"


def syncs(replica):
    replica.clock.shift(3)
    assert replica.execute("GET", "k") == b"new", replica.log


def files_of(replica):
    return [path.name for path in Path(replica.directory).glob("*.rdb")]


def break_call(monkeypatch, name, server):
    """Fail a system call on the snapshots in the server's directory."""
    real, directory = getattr(os, name), server.directory

    def is_snapshot(file):
        if isinstance(file, int):
            return any(
                os.path.samestat(os.fstat(file), each.stat()) for each in Path(directory).glob("*.rdb")
            )
        return str(file).startswith(directory) and str(file).endswith(".rdb")

    def call(file, *arguments, **options):
        if is_snapshot(file):
            raise OSError(errno.EROFS, "Read-only file system")
        return real(file, *arguments, **options)

    monkeypatch.setattr(os, name, call)


def test_a_snapshot_that_cannot_be_renamed_is_removed(pair):
    """As when dump.rdb is a mount point. The replica tries again each second, with a new file name."""
    primary, replica = pair
    obstacle = Path(replica.directory, "dump.rdb")
    obstacle.unlink()
    obstacle.mkdir()
    fails_twice(primary, replica, "the old data set is kept")
    obstacle.rmdir()
    syncs(replica)
    assert files_of(replica) == ["dump.rdb"]


@pytest.mark.parametrize(
    ("calls", "text"),
    [
        (["open"], "Opening the temp file"),
        (["write"], "Write error"),
        (["write", "unlink"], "Write error"),
        (["replace", "unlink"], "the old data set is kept"),
    ],
)
def test_a_replica_syncs_when_its_disk_is_writable_again(pair, monkeypatch, calls, text):
    primary, replica = pair
    with monkeypatch.context() as patch:
        for name in calls:
            break_call(patch, name, replica)
        fails_twice(primary, replica, text)
    syncs(replica)


@pytest.mark.parametrize(("save", "left"), [("", []), ("3600 1", ["dump.rdb"])])
def test_rdb_del_sync_files_spares_the_snapshot_of_a_replica_that_saves(pair, save, left):
    primary, replica = pair
    replica.execute("CONFIG", "SET", "rdb-del-sync-files", "yes", "save", save)
    replica.execute("REPLICAOF", "127.0.0.1", primary.port)
    syncs(replica)
    assert files_of(replica) == left


def test_a_primary_that_cannot_remove_its_snapshot_still_sends_it(pair, monkeypatch):
    primary, replica = pair
    primary.execute("CONFIG", "SET", "repl-diskless-sync", "no")
    with monkeypatch.context() as patch:
        break_call(patch, "unlink", primary)
        replica.execute("REPLICAOF", "127.0.0.1", primary.port)
        syncs(replica)
    assert any("Cannot remove temp-replication" in line for line in primary.log), primary.log
