"""A member's return when saving, loading and catching up take long, in the simulator of whole servers."""

import pytest

from gossamer.engine.observation.info_values import INFO_MEMORY, INFO_PERSISTENCE
from gossamer.persistence.info import PersistenceInfo
from sim.quorum.stack_run import FLUSH_BEFORE_LOAD, Shard

HOUR_MS = 3_600_000


@pytest.fixture
def shard():
    shard = Shard(0)
    for node in shard.nodes:
        node.settings["repl-ping-replica-period"] = 1
    shard.form()
    shard.wait(1000)
    yield shard
    assert shard.history.violations == []


def info(node):
    lines = bytes(node.call("INFO", "replication", "persistence", "stats")[0]).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def wait_for(shard, condition, step_ms=20):
    deadline = shard.now + 20_000
    while not condition():
        assert shard.now < deadline
        shard.wait(step_ms)


def prolong_child(shard, node, duration_ms=HOUR_MS):
    node.server.persistence.processes.ends_at = shard.now + duration_ms


def replace(node):
    node.lose_disk()
    node.start()


def assert_whole(shard, primary):
    shard.await_whole(primary, shard.members)
    lists = [node.call("LRANGE", "list", 0, -1) for node in shard.members]
    shard.wait(200)
    assert lists[0][0] and lists == [lists[0]] * 3


def throttle(shard, node):
    """Lets the node apply 500 bytes of its present link a second. Returns the function that ends this."""
    handler, unread = node.server.link.handler, bytearray()
    wire = node.server.link

    class Slow:
        on_connected, on_lost, on_data = handler.on_connected, handler.on_lost, unread.extend

    def drip(size=50):
        if isinstance(wire.handler, Slow):
            data = bytes(unread[:size])
            del unread[:size]
            if data:
                node.server.run(handler.on_data, data)
            shard.after(100, drip)

    def release():
        drip(len(unread))
        wire.handler = handler

    wire.handler = Slow()
    drip()
    return release


def fill(primary):
    for number in range(60):
        primary.call("RPUSH", "padding", f"{number:300}")


@pytest.mark.parametrize("request_words", [("CONFIG", "SET", "save", "1 1"), ("BGSAVE",), ("BGREWRITEAOF",)])
def test_a_members_sync_goes_before_a_save_or_rewrite_which_is_then_repeated(shard, request_words):
    a, b, _ = shard.members
    persistence = a.server.persistence
    a.server.engine.backends.add_info_source(
        INFO_MEMORY | INFO_PERSISTENCE, PersistenceInfo(persistence).add_info_fields
    )
    is_rewrite = request_words == ("BGREWRITEAOF",)
    job = persistence.rewrites if is_rewrite else persistence.snapshots
    a.call(*request_words)
    wait_for(shard, lambda: job.child_id != -1, 1)
    prolong_child(shard, a)
    a.call("SET", "later", "a later write")
    replace(b)
    field = "aof_rewrite_in_progress" if is_rewrite else "rdb_bgsave_in_progress"
    wait_for(shard, lambda: info(a)[field] == "0")
    name = persistence.rewrites.path(persistence.rewrites.manifest.base.name) if is_rewrite else "dump.rdb"
    assert b"a later write" in a.disk.volatile().files[name]
    assert_whole(shard, a)


def test_repeated_syncs_do_not_starve_a_save(shard):
    a, b, _ = shard.members
    snapshots = a.server.persistence.snapshots
    a.call("BGSAVE")
    for _ in range(3):
        child_id = snapshots.child_id
        prolong_child(shard, a)
        replace(b)
        wait_for(shard, lambda: snapshots.child_id not in (-1, child_id), 1)  # noqa: B023
    prolong_child(shard, a, 2000)
    replace(b)
    wait_for(shard, lambda: not snapshots.in_background())
    assert snapshots.last_bgsave_duration_s >= 2
    assert_whole(shard, a)


def test_another_replicas_snapshot_gives_way_only_when_writes_need_the_member(shard):
    a, b, c = shard.members
    transfers = a.server.replication.transfers
    a.call("CONFIG", "SET", "repl-diskless-sync", "no", "quorum-timeout", 1)
    replace(shard.other)
    wait_for(shard, lambda: transfers.child_id != -1, 1)
    prolong_child(shard, a)
    child_id = transfers.child_id
    replace(b)
    shard.wait(2000)
    assert transfers.child_id == child_id
    c.stop()
    wait_for(shard, lambda: b.server.engine.keyspace.size() == a.server.engine.keyspace.size())


@pytest.mark.parametrize("mode", [b"disabled", FLUSH_BEFORE_LOAD])
def test_a_load_may_take_longer_than_repl_timeout(shard, mode):
    a, b, _ = shard.members
    b.settings["repl-diskless-load"] = mode
    before = info(a)
    replace(b)
    add_timer, sync = b.server.add_timer, b.server.replication.sync
    delays_ms = [8000]
    b.server.add_timer = lambda ms, call: add_timer(
        delays_ms.pop() if sync.loading and ms == 0 and delays_ms else ms, call
    )
    shard.wait(9000)
    assert_whole(shard, a)
    assert not delays_ms
    assert int(info(a)["sync_full"]) == int(before["sync_full"]) + 1
    assert info(a)["sync_partial_ok"] == before["sync_partial_ok"]


def test_each_phase_of_a_full_sync_is_reported(shard):
    a, b, _ = shard.members
    a.call("CONFIG", "SET", "repl-diskless-sync", "no")
    replace(b)
    phases = {}

    def has_recovered():
        progress = info(b).get("recovery_progress")
        if progress:
            phases.setdefault(progress.split(",")[0].removeprefix("phase="), set()).add(progress)
        return phases and not progress

    wait_for(shard, has_recovered, 2)
    assert [each for each in phases if each != "receiving"] == ["waiting", "checking", "loading", "rewriting"]
    assert len(phases["checking"]) > 1 and len(phases["loading"]) > 1


def test_a_member_that_is_behind_neither_counts_nor_saves_until_it_has_caught_up(shard):
    a, b, _ = shard.members
    release = throttle(shard, b)
    fill(a)
    shard.wait(1000)
    assert info(a)["quorum_members_online"] == "3"
    shard.wait(3000)
    b.call("CONFIG", "SET", "save", "1 1")
    before = info(b)
    shard.wait(6000)
    assert (info(a)["quorum_members_online"], info(a)["quorum_failures_tolerated"]) == ("2", "0")
    assert info(b)["recovery_progress"].startswith("phase=catching-up")
    assert info(b)["recovery_progress"] != before["recovery_progress"]
    assert b.server.persistence.snapshots.saves == 0
    release()
    assert_whole(shard, a)
    assert info(a)["quorum_members_online"] == "3" and "recovery_progress" not in info(b)
    assert b.server.persistence.snapshots.saves == 1


def test_sentinels_do_not_replace_a_new_primary_whose_member_is_catching_up(shard):
    a, b, c = shard.members
    throttle(shard, c)
    fill(a)
    shard.wait(200)
    a.stop()
    shard.promote(b, [c])
    throttle(shard, c)
    first_link = c.server.link
    wait_for(shard, lambda: c.server.link is not first_link, 1)  # the election ends it
    release = throttle(shard, c)
    shard.wait(7000)
    assert info(b)["quorum_state"] == "electing"
    assert not b.server.replication.quorum.needs_successor()
    release()
    wait_for(shard, lambda: info(b)["quorum_state"] == "serving")


@pytest.mark.parametrize("has_diverged", [False, True])
def test_a_former_primary_resumes_from_a_member_that_lagged_at_the_failover(shard, has_diverged):
    a, b, c = shard.members
    throttle(shard, c)
    fill(a)
    shard.wait(200)
    if has_diverged:
        throttle(shard, b)
        a.call("RPUSH", "list", 0)
    a.stop(False)
    for primary, replica in ((b, c), (c, b)):
        shard.promote(primary, [replica])
        throttle(shard, replica)  # until the election ends this link
        wait_for(shard, lambda: info(primary)["quorum_state"] == "serving")  # noqa: B023
    a.start()
    shard.wait(500)
    a.follow(c)
    assert_whole(shard, c)
    assert info(c)["sync_full"] == "0"
    assert shard.counts["logs cut"] == has_diverged
    assert 0 not in shard.data_of(a)


@pytest.mark.parametrize("is_power_failure", [False, True])
def test_no_restart_needs_a_full_sync(shard, is_power_failure):
    a, b, c = shard.members
    before = shard.counts["full syncs"]
    shard.other.stop()
    for restarted, primary, third in ((b, a, c), (a, b, c), (b, c, a)):
        restarted.stop(is_power_failure)
        shard.promote(primary, [third])
        shard.wait(2000)
        shard.write(primary)
        restarted.start()
        shard.wait(200)
        restarted.follow(primary)
        assert_whole(shard, primary)
    assert shard.counts["full syncs"] == before
