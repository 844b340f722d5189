"""Runs without the encryption key, or with another one."""

import pytest

import gossamer
from gossamer.ops.backup.records import open_store, read_catalog
from support.tools.data_path import fails, succeeds

pytest.importorskip("cryptography", reason="cryptography is not installed")
pytest.importorskip("zstandard", reason="zstandard is not installed")
KEY = ("--key-file", "key")
WARNING = "without --key-file the new one is not encrypted"


@pytest.fixture
def server(tmp_path, monkeypatch):
    """It has two encrypted backups."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "key").write_text("ab" * 32)
    (tmp_path / "other").write_text("cd" * 32)
    with gossamer.Server() as running:
        running.listen()
        running.execute("SET", "greeting", "hello")
        for _ in range(2):
            assert WARNING not in back_up(running, *KEY)
        yield running


def back_up(server, *options):
    return succeeds("backup", server, "store", "--scan", *options)


def backups():
    return read_catalog(open_store("store")).backups


def test_an_unencrypted_backup_replaces_no_encrypted_one(server):
    plan = back_up(server, "--keep", "last=1", "--dry-run")
    assert WARNING in plan and "would remove" not in plan
    assert "would remove" in back_up(server, "--keep", "last=1", "--dry-run", *KEY)
    for _ in range(2):
        output = back_up(server, "--keep", "last=1")
        assert output.index(WARNING) < output.index("shard 1") and "2 encrypted backups are kept" in output
    succeeds("backup", "prune", "store", "--keep", "last=1")
    assert [each.encrypted for each in backups()] == [True, True, False]
    assert succeeds("backup", "list", "store", *KEY).count("NOT ENCRYPTED") == 1
    back_up(server, "--keep", "last=2", *KEY)
    assert [each.encrypted for each in backups()] == [True, False, True]


def test_a_system_that_was_never_encrypted_is_warned_only_once(server):
    assert WARNING in back_up(server, "--system", "public")
    assert WARNING not in back_up(server, "--system", "public")


def test_a_wrong_key_is_reported_for_the_newest_backup(server):
    words = ("out.rdb", "--dry-run", "--key-file", "other")
    assert backups()[-1].name in fails("restore", "store", *words)
    back_up(server, "--key-file", "other")
    newest = f"store/{backups()[-1].name}"
    assert f"the key fits {newest}" in fails("restore", "store", *words)
    assert "1 key read: 1 would be written" in succeeds("restore", newest, *words)
