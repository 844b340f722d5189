"""A restore removes nothing that it can neither replace nor save, and says what a saved file may lack."""

import pytest

import gossamer
from gossamer.ops.data import removed_keys
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.data.snapshot_file import SnapshotFile
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN
from support.tools.data_path import at, fails, library, succeeds

EXPIRING_FIELD = ("HSETEX", "h", "EX", 9000, "FIELDS", 1, "f", "v")


@pytest.fixture(autouse=True)
def saved(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return lambda: list(tmp_path.glob("state/gossamer/removed/*"))


@pytest.fixture
def source(kit_pair):
    kit_pair[0].execute("SET", "new", 1)
    return kit_pair[0]


@pytest.fixture
def target(kit_pair):
    kit_pair[1].execute("SET", "mine", 1)
    return kit_pair[1]


@pytest.fixture
def old_server():
    """Its RDB version has no expiry times for fields."""
    with gossamer.Server(compat="redis:7.0", repl_diskless_sync_delay=0) as server:
        server.execute("SET", "old", 1)
        yield server


def keys_of(server):
    return sorted(key.decode() for key in server.execute("KEYS", "*") if key != MARKER)


def test_saved_keys_keep_their_compaction_rules_and_field_expiry(source, target, saved):
    for command in (
        "TS.CREATE raw",
        "TS.CREATE sums",
        "TS.CREATERULE raw sums AGGREGATION sum 10",
        "TS.ADD raw 1 5",
    ):
        target.execute(*command.split())
    target.execute(*EXPIRING_FIELD)
    assert "may lack" not in succeeds("restore", source, target, "--exact") and keys_of(target) == ["new"]
    succeeds("restore", *saved(), target, "--replace")
    target.execute("TS.ADD", "raw", 11, 1)
    assert target.execute("TS.RANGE", "sums", "-", "+") == [[0, b"5"]]
    assert target.execute("HTTL", "h", "FIELDS", 1, "f")[0] > 0


def test_a_series_whose_rules_cannot_be_read_is_saved_with_a_warning(source, target, saved, monkeypatch):
    """As on Redis, for a user who may not run TS.INFO."""
    monkeypatch.setattr(removed_keys, "recover_rules", lambda _, entry: entry.key != b"raw")
    target.execute("TS.ADD", "raw", 1, 5)
    output = succeeds("restore", source, target, "--exact")
    assert any("may lack" in line and "raw" in line for line in output.splitlines()), output
    succeeds("restore", *saved(), target, "--replace")
    assert target.execute("TS.RANGE", "raw", "-", "+") == [[1, b"5"]]


def test_keys_that_the_saved_file_cannot_hold_are_kept(source, target, saved, monkeypatch):
    """As in a cluster of several releases, whose first key comes from an old node."""
    monkeypatch.setattr(
        removed_keys,
        "SnapshotFile",
        lambda path, _, mode: SnapshotFile(path, VERSION_OLDEST_WRITTEN, mode=mode),
    )
    target.execute(*EXPIRING_FIELD)
    assert "cannot be saved" in fails("restore", source, target, "--exact")
    assert keys_of(target) == ["h", "mine", "new"] and not saved()


def test_an_incomplete_restore_deletes_nothing_unless_the_loss_is_allowed(source, target):
    source.execute("TS.ADD", "series", 1, 5)  # only RESTORE can write it
    target.execute("ACL", "SETUSER", "job", "on", ">pw", "~*", "+@all", "-restore")
    words = "restore", source, f"job:pw@{at(target)}", "--exact"
    assert "--exact deletes nothing" in fails(*words) and keys_of(target) == ["mine", "new"]
    succeeds(*words, "--allow-loss")
    assert keys_of(target) == ["new"]


def test_a_file_is_unchanged_if_the_new_version_cannot_hold_the_keys_that_stay(old_server, target, tmp_path):
    target.execute(*EXPIRING_FIELD)
    succeeds("restore", target, path := tmp_path / "a.rdb")
    before = path.read_bytes()
    assert "is unchanged" in fails("restore", old_server, path, "--exact", "--keys", "old")
    assert path.read_bytes() == before


def test_a_file_is_unchanged_by_a_half_restored_source(source, target, tmp_path):
    succeeds("restore", target, path := tmp_path / "a.rdb")
    before = path.read_bytes()
    source.execute("SET", MARKER, '{"done": 0, "was_empty": true}')
    assert "had not finished" in fails("restore", source, path, "--exact") and path.read_bytes() == before


def test_if_empty_leaves_an_existing_file_unchanged(source, target, tmp_path):
    succeeds("restore", target, path := tmp_path / "a.rdb")
    before = path.read_bytes()
    assert "nothing to do" in succeeds("restore", source, path, "--if-empty") and path.read_bytes() == before


def test_another_restores_marker_stops_a_whole_restore_and_outlasts_a_selective_one(source, target):
    marker = b'{"done": 0, "parts": ["other"]}'
    target.execute("SET", MARKER, marker)
    assert "another restore" in fails("restore", source, target) and keys_of(target) == ["mine"]
    succeeds("restore", source, target, "--keys", "new")
    assert keys_of(target) == ["mine", "new"] and target.execute("GET", MARKER) == marker


def test_libraries_are_kept_if_those_of_the_source_cannot_be_read(source, target):
    source.execute("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@all", "-function")
    source.execute(*library("other"))
    target.execute(*library())
    words = "restore", f"reader:pw@{at(source)}", target, "--exact", "--scan", "--allow-loss"
    assert "keeps the libraries" in succeeds(*words)
    assert keys_of(target) == ["new"] and target.execute("FCALL", "lib", 0) == 1
