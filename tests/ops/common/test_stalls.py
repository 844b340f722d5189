"""A long-running tool continues, exits with 1, or repeats why it waits. It never stays idle in silence."""

import errno
import shutil
import signal

import pytest

from gossamer.cli.signals import event_on
from gossamer.ops.backup.archive import frames_of, window_of
from gossamer.ops.backup.archiver import Timeline
from gossamer.ops.screens.key_samples import KeySampler
from gossamer.ops.stores.backup_records import backups_in, open_store
from gossamer.ops.stores.stores import Folder
from sim.tools.kit import KitWorld
from sim.tools.scenarios.copies import shorten_waits
from sim.tools.systems import Cluster, Replicated

pytestmark = pytest.mark.slow
SETTINGS = {"hz": 1, "repl_diskless_sync_delay": 0, "appendonly": "yes"}
PUBLIC_PORT = 9000
PUBLIC = f"127.0.0.1:{PUBLIC_PORT}"
ARCHIVING = "every write is archived"
COPIES = ["standby run", "restore --follow"]
TOOLS = ["backup follow", *COPIES]


@pytest.fixture
def world():
    with KitWorld() as world:
        yield world


def lone(world, name, keys=1):
    server = Replicated(world, 0, name, **SETTINGS).servers[0]
    server.call_each([["SET", f"{name}:{number}", 1] for number in range(keys)])
    return server


def forward_to(server):
    world = server.world
    world.server_at = lambda port: server if port == PUBLIC_PORT else KitWorld.server_at(world, port)


def start(world, tool, source, options=""):
    """The running tool, and its target."""
    target = "store" if tool == "backup follow" else lone(world, "target", 0)
    run = world.start(f"{tool} {source} {target} {options}")
    assert run.wait_for_text(ARCHIVING if target == "store" else " follows ")
    return run, target


def data(server):
    return {key: server.value("GET", key) for key in server.value("KEYS", "*") if b"gossamer" not in key}


def archived():
    """The restorable stream of the last backup."""
    store = open_store("store")
    backup = backups_in(store)[-1]
    window = window_of(store, backup)
    frames = frames_of(store, window.segments[0], backup.shards[0].offset, window.periods()[-1][1], None)
    return b"".join(piece for _, piece in frames)


def stopped(run, name="SIGTERM"):
    assert not run.has_ended
    run.signal(name)
    return run.wait(120).status


def repeats(run, text):
    """Whether it is printed again long after the first time."""
    assert run.wait_for_text(text)
    run.world.sleep(10)
    return run.wait_for_text(text, 35, len(run.text))


def raising(error):
    def fail(*_):
        raise error

    return fail


@pytest.mark.parametrize("tool", TOOLS)
def test_a_tool_continues_after_a_restart_from_another_directory(world, tool):
    run, target = start(world, tool, old := lone(world, "old"))
    old.call("SHUTDOWN", timeout_s=30)
    old.kill()
    new = world.add("new", old.port)
    shutil.copytree(old.directory, new.directory, dirs_exist_ok=True)
    new.configure(**SETTINGS).start()
    world.sleep(5)
    new.value("SET", "later", 1)
    world.sleep(2)
    if target == "store":
        assert b"later" in archived() and backups_in(open_store("store"))[-1].key_count() == 1
    else:
        assert data(target) == {b"old:0": b"1", b"later": b"1"}
    assert stopped(run) == 0


@pytest.mark.parametrize("replicas", [0, 1])
def test_an_archiver_exits_at_another_site_and_its_restart_keeps_the_archive(world, replicas):
    old, new = Replicated(world, replicas, "old", **SETTINGS), lone(world, "new")
    world.sleep(5)
    forward_to(old.primary())
    run, _ = start(world, "backup follow", PUBLIC, "--keep last=1 --every 1h")
    old.call("SET", "precious", 1)
    forward_to(new)
    world.sleep(12)
    for server in old.servers:
        server.kill()
    assert run.wait(40).status == 1 and b"precious" in archived()
    again = world.start(run.words)
    assert again.wait_for_text(ARCHIVING)
    new.value("SET", "later", 1)
    assert stopped(again) == 0 and b"later" in archived()
    assert len(backups_in(open_store("store"))) == 2


@pytest.mark.parametrize("is_restart", [True, False], ids=["a queue restarts", "a new server looks the same"])
def test_a_live_copy_saves_its_keys_and_continues_if_all_names_have_changed(world, is_restart):
    forward_to(source := lone(world, "job", 120))
    run, target = start(world, "restore --follow", PUBLIC)
    before = data(source)
    source.call("SHUTDOWN", timeout_s=30)
    source.kill()
    new = world.add("new")
    if is_restart:
        shutil.copytree(source.directory, new.directory, dirs_exist_ok=True)
    new.configure(**SETTINGS).start()
    new.call_each([["DEL", *before], *(["SET", f"next:{number}", 1] for number in range(120))])
    forward_to(new)
    world.sleep(5)
    assert data(target) == data(new) and stopped(run) == 0
    [saved], other = world.directory.rglob("replaced.rdb"), lone(world, "other", 0)
    assert world.run(f"restore {saved} {other}").status == 0 and data(other) == before


@pytest.mark.sample(1)
@pytest.mark.parametrize(("tool", "ran_beside"), [("standby run", False), *((each, True) for each in COPIES)])
def test_another_source_replaces_no_key_even_after_a_restart_of_the_tool(world, tool, ran_beside):
    shorten_waits(world)
    forward_to(ours := lone(world, "ours", 120))
    run, target = start(world, tool, PUBLIC)
    expected, theirs = data(ours), lone(world, "theirs", 121)
    theirs.value("DEL", "theirs:0")  # so its statistics prove no loss
    world.sleep(15 if ran_beside else 0)
    ours.kill()
    forward_to(theirs)
    if tool == "standby run" and not ran_beside:
        assert repeats(run, "keeps its keys") and stopped(run) == 1
    assert run.wait(60).status == 1
    again = world.start(run.words)
    world.sleep(5)
    if tool == "standby run":
        assert world.run(f"standby status {target}").status == 3
        assert target.call("SET", "key", 1) != b"OK" and stopped(again) == 1
    assert again.status == 1 and data(target) == expected and theirs.value("DBSIZE") == 120


@pytest.mark.sample(2)
@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.parametrize(("rule", "reason"), [("resetpass", "WRONGPASS"), ("-psync", "NOPERM")])
def test_a_lasting_refusal_ends_a_tool_but_a_short_one_does_not(world, tool, rule, reason):
    def set_user(*rules):
        source.value("ACL", "SETUSER", "tool", "on", ">secret", "~*", "&*", "+@all", *rules)
        source.value("CLIENT", "KILL", *(("TYPE", "replica") if tool in COPIES else ("USER", "tool")))

    source = lone(world, "source")
    set_user()
    options = "" if tool in COPIES else "--every 1h"
    run, target = start(world, tool, f"redis://tool:secret@{source}", options)
    set_user(rule)
    world.sleep(5)
    set_user()
    world.sleep(3)
    source.value("SET", "precious", 1)
    world.sleep(0.3)
    set_user(rule)
    world.sleep(15)
    assert not run.has_ended
    assert run.wait(30).status == 1 and reason in run.text.splitlines()[-1]
    assert b"precious" in (archived() if target == "store" else data(target))


@pytest.mark.sample(1)
@pytest.mark.parametrize("tool", ["backup follow", "standby run"])
def test_one_shard_that_refuses_its_stream_ends_a_tool(world, tool):
    cluster = Cluster(world, [8192, 8192], 0, **SETTINGS)
    run, _ = start(world, tool, cluster)
    cluster.servers[1].value("ACL", "SETUSER", "default", "-psync")
    cluster.servers[1].value("CLIENT", "KILL", "TYPE", "replica")
    cluster.route([["SET", key, 1] for key in "ab"])
    assert run.wait(45).status == 1 and "NOPERM" in run.text.splitlines()[-1]


@pytest.mark.parametrize("tool", ["backup follow", "standby run"])
def test_an_outage_is_retried_and_reported_again_and_a_stop_during_one_fails(world, tool):
    run, target = start(world, tool, source := lone(world, "source"))
    source.kill()
    assert repeats(run, "refused")
    source.start()
    world.sleep(5)
    source.value("SET", "later", 1)
    world.sleep(2)
    source.kill()
    world.sleep(12)
    assert stopped(run) == 1
    assert b"later" in (archived() if target == "store" else data(target))


def test_an_archiver_waits_for_a_full_store_but_not_for_one_that_refuses(world, monkeypatch):
    run, _ = start(world, "backup follow", source := lone(world, "source"))
    with monkeypatch.context() as patch:
        patch.setattr(Folder, "begin", raising(OSError(errno.ENOSPC, "No space")))
        source.value("SET", "precious", 1)
        assert repeats(run, "No space")
    world.sleep(2)
    monkeypatch.setattr(Folder, "begin", raising(OSError(errno.EACCES, "Permission denied")))
    assert run.wait(30).status == 1 and b"precious" in archived()


def test_an_archive_advances_in_a_store_that_forbids_deletion(world, monkeypatch):
    run, _ = start(world, "backup follow", source := lone(world, "source"), "--every 5")
    monkeypatch.setattr(Folder, "delete", raising(OSError(errno.EACCES, "Permission denied")))
    for _ in range(14):
        source.value("INCR", "counter")
        world.sleep(5)
    assert stopped(run) == 0 and archived().count(b"counter") == 14
    assert run.text.count("cannot be deleted") > 1


def test_sighup_stores_the_buffered_writes(world):
    run, _ = start(world, "backup follow", source := lone(world, "source"), "--every 1h")
    source.value("SET", "precious", 1)
    assert stopped(run, "SIGHUP") == 0 and b"precious" in archived()


@pytest.mark.skipif(not hasattr(signal, "SIGHUP"), reason="this system has no SIGHUP")
def test_nohup_keeps_its_effect():
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with event_on("SIGHUP") as stop:
            signal.raise_signal(signal.SIGHUP)
            assert not stop.is_set()
    finally:
        signal.signal(signal.SIGHUP, previous)


def test_a_failed_thread_ends_the_archiver(world, monkeypatch):
    run, _ = start(world, "backup follow", source := lone(world, "source"))
    monkeypatch.setattr(Timeline, "receive", raising(MemoryError()))
    source.value("SET", "key", 1)
    assert run.wait(30).status == 1 and len(backups_in(open_store("store"))) == 1


def test_a_failed_thread_ends_the_monitor(world, monkeypatch):
    monkeypatch.setattr(KeySampler, "run", lambda *_: None)
    run = world.start(f"stat {lone(world, 'source')} --json --keys 10")
    assert run.wait(30).status == 1 and "thread" in run.text


@pytest.mark.parametrize("event", ["nothing", "outage", "password", "permission"])
def test_the_agent_succeeds_only_while_it_can_work(world, event):
    (node,) = Cluster(world, [16384], 0, **SETTINGS).servers
    run = world.start(f"cluster join --dns {node} --shards 1 --replicas 0")
    assert run.wait_for_text("[OK]")
    if event == "nothing":
        assert not repeats(run, "[OK]") and not stopped(run)
    elif event == "outage":
        node.kill()
        assert repeats(run, "refused") and stopped(run) == 1
    else:
        rule = ">secret" if event == "password" else "-cluster"
        node.call_each([["ACL", "SETUSER", "default", rule], ["CLIENT", "KILL", "TYPE", "normal"]])
        assert run.wait(30).status == 1
