"""Changes of `gossamer browse` while another client writes between their checks and their commands."""

from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from gossamer.ops.browse.editing import changes
from gossamer.ops.browse.editing.bulk import Deletion
from gossamer.ops.browse.editing.changes import Shown
from gossamer.ops.browse.editing.transactions import Transaction
from gossamer.ops.browse.editing.versions import element_version, key_version
from gossamer.ops.browse.scans.key_scan import KeyScan, ScanFilter
from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.text import BrowseError, NeedsConfirmation
from gossamer.ops.browse.transfer.recovery import CHANGED, TTL, Comparison, Restore
from gossamer.ops.common.targets import parse_target
from support.servers import ServerProcess

pytestmark = pytest.mark.peers


@pytest.fixture(scope="module")
def servers():
    with ServerProcess("redis-server-8.8") as live, ServerProcess("redis-server-8.8") as backup:
        yield live, backup


@pytest.fixture
def stage(servers, monkeypatch):
    def source_of(server, denied=""):
        server.value("ACL", "SETUSER", "ada", "reset", "on", ">secret", "~*", "+@all", *denied.split())
        source = stack.enter_context(closing(DataSource("test", "live", 10**9)))
        source.attach(parse_target(f"redis://ada:secret@127.0.0.1:{server.port}"))
        return source

    def after_checks(*words, times=1):
        """Send a command when a transaction has read its keys, but not yet written."""
        left = iter(range(times))

        def create(self, router, db_index, plan, insists):
            def plan_and_write(keys):
                planned = plan(keys)
                if next(left, None) is not None:
                    assert not live.call(*words).is_error
                return planned

            plain(self, router, db_index, plan_and_write, insists)

        monkeypatch.setattr(Transaction, "__init__", create)

    live, backup = servers
    plain = Transaction.__init__
    for server in servers:
        server.value("FLUSHALL")
    with ExitStack() as stack:
        yield SimpleNamespace(live=live, backup=backup, source_of=source_of, after_checks=after_checks)


def finished(job):
    job.pauses_unwatched = False
    job.run()
    assert job.state == "complete", job.error
    return job


@pytest.mark.parametrize(
    "change",
    [
        changes.delete,
        lambda key, shown: changes.rename(key, shown, b"new"),
        lambda key, shown: changes.set_ttl(key, shown, 600_000),
    ],
)
@pytest.mark.parametrize("loses_connection", [False, True])
def test_a_write_after_the_check_of_a_key_is_kept(stage, change, loses_connection, monkeypatch):
    def reconnect_and_check(key, shown):
        if not lost:
            lost.append(key.router.close())
        check_key(key, shown)

    check_key, lost = changes.check_key, [] if loses_connection else [None]
    monkeypatch.setattr(changes, "check_key", reconnect_and_check)
    stage.live.value("SET", "k", "mine")
    stage.after_checks("SET", "k", "your")
    with stage.source_of(stage.live).key(0, b"k") as key, pytest.raises(NeedsConfirmation):
        change(key, Shown("string", key_version(key)))
    assert (stage.live.value("GET", "k"), stage.live.value("TTL", "k")) == (b"your", -1)


def test_a_key_that_is_written_during_every_attempt_can_still_be_changed(stage):
    stage.live.value("HSET", "k", "a", "old", "b", "old")
    stage.live.value("RPUSH", "list", "old")
    stage.after_checks("HINCRBY", "k", "hits", 1, times=1000)
    source, old = stage.source_of(stage.live), element_version("hash", b"old")
    with source.key(0, b"k") as key:
        with pytest.raises(NeedsConfirmation, match="too often"):
            changes.edit(key, Shown("hash", old), b"a", b"new")
        changes.edit(key, Shown("hash", old, confirmed=True), b"a", b"new")
        changes.remove(key, Shown("hash", old), b"b")
        changes.add(key, "hash", b"c", b"added", False)
        assert stage.live.value("HMGET", "k", "a", "b", "c") == [b"new", None, b"added"]
        changes.delete(key, Shown("hash", key_version(key), confirmed=True))
    stage.after_checks("RPUSH", "list", "more", times=1000)
    with source.key(0, b"list") as key, pytest.raises(BrowseError, match="too often"):
        changes.remove(key, Shown("list", old, confirmed=True), b"0")  # an index is never used unwatched
    assert (stage.live.value("EXISTS", "k"), stage.live.value("LINDEX", "list", 0)) == (0, b"old")


def test_a_user_without_transactions_or_dump_can_delete(stage):
    stage.live.value("SET", "k", 1)
    with stage.source_of(stage.live, "-@transaction -dump").key(0, b"k") as key:
        changes.delete(key, Shown("string", key_version(key)))
    assert stage.live.value("EXISTS", "k") == 0


@pytest.mark.parametrize("write", [("PERSIST", "k3"), ("SUNIONSTORE", "k3", "set")])
def test_a_deletion_keeps_a_key_that_leaves_the_filter_after_its_check(stage, write):
    stage.live.value("SADD", "set", 1)
    for number in range(9):
        stage.live.value("SET", f"k{number}", 1, "EX", 5000)
    wanted = ScanFilter(b"k*", ttl="expiring" * (write[0] == "PERSIST"))
    preview = finished(KeyScan(stage.source_of(stage.live), wanted, b":"))
    stage.after_checks(*write)
    assert finished(Deletion(preview, 9, lambda: None)).deleted == 8
    assert stage.live.value("KEYS", "k*") == [b"k3"]


@pytest.mark.parametrize(
    ("verdict", "denied", "size"),
    [(CHANGED, "", 1), (CHANGED, "", 2_000_000), (CHANGED, "-restore", 1), (TTL, "", 1)],
)
def test_a_restore_keeps_a_write_after_its_check(stage, verdict, denied, size):
    saved = bytes(range(256)) * (size // 256) + b"saved"
    for key in "abc":
        stage.backup.value("SET", key, saved, "EX", 5000)
        stage.live.value("SET", key, saved if verdict == TTL else "wrong")
    backup, live = stage.source_of(stage.backup), stage.source_of(stage.live, denied)
    comparison = finished(Comparison(backup, live, NameSearch("*"), -1))
    stage.after_checks("SET", "a", "newer", times=2)
    job = finished(Restore(backup, live, comparison.batches([verdict]), 3, lambda: None)).status()
    assert job["restored"] == 2 and job["problems"][0].endswith("since the comparison: a")
    assert stage.live.value("MGET", "a", "b", "c") == [b"newer", saved, saved]
    assert [stage.live.value("TTL", key) > 0 for key in "abc"] == [False, True, True]
    assert stage.live.value("DBSIZE") == 3
