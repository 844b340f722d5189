"""Runs without the encryption key, or with another one."""

import json
from pathlib import Path

import pytest

import gossamer
from gossamer.ops.stores.backup_records import open_store, read_catalog
from support.tools.data_path import fails, succeeds

pytest.importorskip("cryptography", reason="cryptography is not installed")
pytest.importorskip("zstandard", reason="zstandard is not installed")
KEY = ("--key-file", "key")
OTHER = ("--key-file", "other")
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


def restored(*words):
    Path("out.rdb").unlink(missing_ok=True)
    succeeds("restore", words[0], "out.rdb", *words[1:])
    return Path("out.rdb").read_bytes()


def add_backup_with_other_key(server):
    """As releases up to 0.7.0 did without being asked."""
    server.execute("SET", "greeting", "later")
    for each in backups():
        Path("elsewhere", each.name).mkdir(parents=True)  # reserves the name
    succeeds("backup", server, "elsewhere", "--scan", *OTHER)
    folder = max(Path("elsewhere").iterdir())
    folder.rename(Path("store", folder.name))


def test_another_key_is_refused(server):
    before = sorted(Path("store").rglob("*"))
    for words in (["backup"], ["backup", "--dry-run"], ["backup", "follow"]):
        assert "--new-key" in fails(*words, server, "store", "--keep", "last=1", *OTHER)
    assert "--new-key" in fails("backup", "check", server, "store", *OTHER, status=3)
    fails("backup", "prune", "store", "--keep", "last=1", "--include-other-keys", *OTHER)
    fails("backup", "list", "store", *OTHER)
    fails("backup", server, "store", "--new-key", status=2)
    assert sorted(Path("store").rglob("*")) == before
    back_up(server)
    fails("backup", server, "store", *OTHER)


def test_each_system_may_have_its_own_key(server):
    assert "none with this key" in back_up(server, "--system", "second", *OTHER)
    assert "warning" not in back_up(server, "--system", "second", *OTHER) + back_up(server, *KEY)


def test_a_store_with_two_keys_is_read_with_either(server):
    old = f"store/{backups()[-1].name}"
    add_backup_with_other_key(server)
    assert b"later" in restored("store", *OTHER) and b"hello" in restored(old, *KEY)
    for words in (["restore", "store", "old.rdb"], ["backup", "verify", "store"]):
        assert f"the key fits {old}" in fails(*words, *KEY)
    listed = json.loads(succeeds("backup", "list", "store", "--json", "--max-age", "1h", *OTHER))
    assert [each["has_other_key"] for each in listed] == [True, True, False]
    assert "cannot restore" in succeeds("backup", "list", "store", *KEY)
    fails("backup", "prune", "store", "--keep", "last=1", *KEY)


def test_retention_removes_backups_with_another_key_only_on_request(server):
    old = f"store/{backups()[0].name}"
    add_backup_with_other_key(server)
    assert "--include-other-keys" in back_up(server, "--keep", "last=1", *OTHER)
    succeeds("backup", "prune", "store", "--keep", "last=1", *OTHER)
    assert len(backups()) == 3 and b"hello" in restored(old, *KEY)
    succeeds("backup", "prune", "store", "--keep", "last=1", "--include-other-keys", *OTHER)
    assert len(backups()) == 1 and b"later" in restored("store", *OTHER)


def test_after_a_rotation_only_the_new_key_makes_backups(server):
    back_up(server, "--new-key", "--keep", "last=1", *OTHER)
    assert "warning" not in back_up(server, *OTHER)
    fails("backup", server, "store", *KEY)
    assert len(backups()) == 4


def test_a_changed_manifest_is_not_taken_for_another_key(server):
    path = Path("store", backups()[-1].name, "manifest.json")
    body = json.loads(path.read_text())
    path.write_text(json.dumps(body | {"server": "changed"}))
    assert "manifest was changed" in fails("restore", "store", "out.rdb", *KEY)
    assert "manifest was changed" in fails("backup", "list", "store", *KEY, status=3)
    path.write_text(json.dumps(body | {"begun_ms": 1, "order_ms": 0}))
    assert "may be newer" in succeeds("restore", "store", "out.rdb", *KEY)
