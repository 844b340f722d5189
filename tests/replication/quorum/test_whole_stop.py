"""A quorum whose members all stop under writes resumes without a full sync, in the simulator of whole servers."""

import itertools
import re

import pytest

from sim.quorum.network import between
from sim.quorum.stack_run import Shard
from sim.quorum.stack_simulator import Session, command

ORDERS = list(itertools.permutations(range(3)))


def formed(seed=0, **settings):
    shard = Shard(seed)
    settings["enable_debug_command"] = 1  # "yes"; the directive cannot be set by its word after the start
    for node in shard.members:
        node.settings.update({name.replace("_", "-"): value for name, value in settings.items()})
    shard.form()
    shard.wait(1000)
    shard.other.stop()
    shard.counts["full syncs"] = 0
    return shard


def write_variously(shard, primary, size=10):
    """What the stream and the AOF record differently: databases, messages, transactions and requests for ACKs."""
    shard.write(primary)
    value = shard.random.randbytes(size)
    for requests in (
        [("SELECT", 3), ("APPEND", "text", value), ("PUBLISH", "news", value)],
        [("MULTI",), ("INCR", "count"), ("PUBLISH", "news", "x"), ("EXEC",), ("WAIT", 1, 1)],
        [("SADD", "set", value), ("EXPIRE", "set", 100_000), ("INCRBYFLOAT", "float", 0.1)],
    ):
        if primary.server is not None:
            Session(primary.server).send(b"".join(command(*words) for words in requests))
    shard.wait(60)


def assert_equal_data(shard, primary):
    shard.await_whole(primary, shard.members)
    shard.write(primary)
    shard.wait(300)
    digests = [node.call("DEBUG", "DIGEST") for node in shard.members]
    shard.wait(200)
    assert shard.history.violations == []
    assert shard.data_of(primary)[-1] == shard.values
    assert digests[0] and digests == [digests[0]] * 3
    assert re.fullmatch("[0-9a-f]{40}", bytes(digests[0][0]).decode())


@pytest.mark.sample(4)
@pytest.mark.parametrize("is_power_failure", [False, True])
@pytest.mark.parametrize("stops", ORDERS)
def test_members_that_stop_one_after_another_need_no_full_sync(stops, is_power_failure):
    shard = formed(ORDERS.index(stops), repl_backlog_size=1, aof_timestamp_enabled=is_power_failure)
    a = shard.members[0]
    for number in stops:
        write_variously(shard, a)
        shard.members[number].stop(is_power_failure)
    for node in shard.members:
        node.start()
    assert_equal_data(shard, a)
    assert shard.counts["full syncs"] == 0


@pytest.mark.parametrize(("is_power_failure", "is_rewrite_due"), [(False, False), (True, True)])
def test_a_member_with_uncommitted_writes_that_starts_last_drops_them(is_power_failure, is_rewrite_due):
    shard = formed()
    a, b, c = shard.members
    for node in (c, b, a):
        write_variously(shard, a)
        node.stop(is_power_failure)
    uncommitted = shard.values
    for node in (b, c):
        node.primary = None if node is c else c  # the candidate has the shortest log, and fetches
        node.start()
    shard.wait(3000)
    assert c.server.machine.is_serving
    write_variously(shard, c)
    a.primary = c
    a.settings["auto-aof-rewrite-min-size"] = 1 if is_rewrite_due else 1 << 26
    shard.latency_ms = 60  # so that the rewrite would begin before the reply to PSYNC
    a.start()
    shard.wait(3000)
    shard.latency_ms = 2
    assert_equal_data(shard, c)
    assert (shard.counts["full syncs"], shard.counts["logs cut"]) == (0, 1)
    assert uncommitted not in shard.data_of(a)
    a.stop()
    a.start()
    assert_equal_data(shard, c)
    assert shard.counts["full syncs"] == 0


def test_a_member_that_missed_a_failover_and_megabytes_of_writes_resumes():
    shard = formed(repl_backlog_size=1, loading_process_events_interval_bytes=1 << 20)
    a, b, c = shard.members
    for _ in range(2):
        write_variously(shard, a, 300_000)
        shard.wait(4000)
    a.stop()
    shard.promote(b, [c])
    shard.wait(2000)
    for _ in range(2):
        write_variously(shard, b, 300_000)
        shard.wait(4000)
    a.primary = b
    for node in (c, b):
        node.stop()
    for node in shard.members:
        node.start()
    assert_equal_data(shard, b)
    assert shard.counts["full syncs"] == 0


def stop_with_a_member_behind(shard, meanwhile=lambda: None):
    a, b, c = shard.members
    c.stop()
    write_variously(shard, a)
    meanwhile()
    write_variously(shard, a)
    for node in (b, a):
        node.stop()


def test_writes_that_a_rewrite_has_dropped_take_one_full_sync():
    shard = formed()
    a = shard.members[0]
    stop_with_a_member_behind(shard, lambda: (a.call("BGREWRITEAOF"), shard.wait(1000)))
    for node in shard.members:
        node.start()
    assert_equal_data(shard, a)
    assert shard.counts["full syncs"] == 1


def test_a_due_rewrite_waits_for_the_members_that_start_later():
    shard = formed()
    a, b, c = shard.members
    a.call("SET", "padding", bytes(20_000))
    shard.wait(500)
    stop_with_a_member_behind(shard)
    a.settings["auto-aof-rewrite-min-size"] = 1
    for node in shard.members:
        node.start()
        shard.wait(7000)
    assert_equal_data(shard, a)
    assert shard.counts["full syncs"] == 0
    assert a.server.persistence.rewrites.rewrites > 0


def test_an_absent_member_does_not_let_the_log_grow_without_end():
    shard = formed(auto_aof_rewrite_min_size=20_000)
    a, _, c = shard.members
    c.stop()
    rewrites, largest = a.server.persistence.rewrites, 0
    for _ in range(100):
        a.call("SET", "key", bytes(500))
        shard.wait(200)
        largest = max(largest, rewrites.current_bytes())
    assert 25_000 <= largest < 30_000


def test_writes_are_read_across_the_files_of_an_interrupted_rewrite():
    shard = formed()
    a = shard.members[0]

    def begin_rewrite():
        a.call("BGREWRITEAOF")
        while a.server.persistence.rewrites.child_id == -1:
            shard.wait(1)
        a.server.persistence.processes.ends_at = shard.now + 3_600_000

    stop_with_a_member_behind(shard, begin_rewrite)
    for node in shard.members:
        node.start()
    assert_equal_data(shard, a)
    assert len(a.server.persistence.rewrites.manifest.increments) == 2
    assert shard.counts["full syncs"] == 0


def test_a_log_that_was_damaged_after_the_start_sends_no_wrong_byte():
    shard = formed()
    a, b, c = shard.members
    stop_with_a_member_behind(shard, lambda: a.call("SET", "key", "the right value"))
    a.start()
    b.start()
    shard.wait(3000)
    inode = a.disk.lookup(max(name for name in a.disk.names() if name.endswith("incr.aof")))
    a.disk.contents[inode] = a.disk.contents[inode].replace(b"right", b"wrong")
    c.start()
    assert_equal_data(shard, a)
    assert c.call("GET", "key") == [b"the right value"]
    assert shard.counts["full syncs"] == 1


def test_a_new_replication_id_within_a_term_forces_a_full_sync_and_no_cut():
    shard = formed()
    a, _, c = shard.members
    stop_with_a_member_behind(shard)
    for node in shard.members:
        node.start()
    assert_equal_data(shard, a)
    c.stop()
    a.server.replication.replicas.stream.change_id(b"f" * 40)
    c.start()
    shard.wait(3000)
    assert (shard.counts["full syncs"], shard.counts["logs cut"]) == (1, 0)


def test_a_member_that_the_leader_needs_for_its_majority_gets_a_full_sync_instead_of_a_cut():
    shard = formed()
    a, b, c = shard.members
    shard.cut(between([a], [b, c]))
    write_variously(shard, a)
    a.stop()
    shard.on_event = lambda kind, node: c.stop() if (kind, node) == ("elected", b) else None
    shard.promote(b, [c])
    shard.wait(2000)
    shard.heal()
    a.primary = b
    a.start()
    shard.wait(8000)
    assert b.server.machine.is_serving
    assert (shard.counts["full syncs"], shard.counts["logs cut"]) == (1, 0)
    c.start()
    assert_equal_data(shard, b)
