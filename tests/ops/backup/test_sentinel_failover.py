"""After SENTINEL FAILOVER, the old primary goes on for a while. An archive must not offer that time from its stream."""

import itertools
import time
from contextlib import contextmanager

import pytest

from gossamer.ops.backup import primaries, sentinel_watch
from gossamer.ops.backup.archive import moment_text, window_of
from gossamer.ops.backup.create import BackupError
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.stores.backup_records import backups_in
from gossamer.ops.stores.stores import open_location
from support.servers import ServerProcess, wait_until
from support.systems.sentinels import NAME, SentinelGroup
from support.timeouts import PATIENT_MS
from support.tools.archiving import AT_ONCE, archived_until, following, now_ms, settle
from support.tools.data_path import at, do, succeeds, tool

pytestmark = [pytest.mark.peers, pytest.mark.slow]


@contextmanager
def sentinel_group(sentinels=1, servers=2, kind="redis-server"):
    kinds = [kind] * sentinels, ["redis-server"] * servers
    with SentinelGroup(*kinds, 1, PATIENT_MS, server_arguments=AT_ONCE) as group:
        group.wait_ready()
        group.tolerate_pauses()
        do(group.servers[0], "SET before 1")
        yield group


def url(sentinel):
    return f"sentinel://{at(sentinel)}/{NAME}"


def fail_over(group, sentinel):
    """Returns the new primary, and a time at which each of the two primaries has a key that the other lacks."""
    old = group.servers[0]
    wait_until(lambda: not sentinel.call("SENTINEL", "FAILOVER", NAME).is_error)
    new = group.server_at(group.wait_switch(old.port, [sentinel]))
    do(new, "SET after 1")
    do(old, "SET stale 1")
    return new, settle()


def restored(store, at_ms):
    """The keys of that time; None if it is not offered."""
    with ServerProcess("redis-server") as target:
        status, output = tool("restore", store, target, "--to", moment_text(at_ms, "milliseconds"))
        assert status == 0 or "no archive covers" in output, output
        return None if status else set(do(target, "KEYS *"))


def periods(place):
    store = open_location(str(place))
    return [each for backup in backups_in(store, None) for each in window_of(store, backup).periods()]


def lose_answers(monkeypatch, is_lost):
    """A request ends its connection if `is_lost(port)` is true."""
    call = Connection.call

    def lossy(self, *words):
        if is_lost(self.address.port):
            raise self.lost("the answer was lost")
        return call(self, *words)

    monkeypatch.setattr(Connection, "call", lossy)


REQUESTS = itertools.count()
FAULTS = {
    "none": lambda port, old, new: False,
    "the new primary is silent": lambda port, old, new: port == new,
    "the old primary is silent": lambda port, old, new: port == old,
    "some answers are lost": lambda port, old, new: next(REQUESTS) % 7 < 2,
    "both are silent": lambda port, old, new: port in (old, new),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_time_after_the_failover_has_the_new_primarys_writes_or_is_not_offered(
    tmp_path, monkeypatch, fault
):
    with sentinel_group() as group, following(url(group.sentinels[0]), tmp_path):
        old, replica = group.servers
        before_ms = archived_until(tmp_path, now_ms())
        with monkeypatch.context() as faulty:
            lose_answers(faulty, lambda port: FAULTS[fault](port, old.port, replica.port))
            _, at_ms = fail_over(group, group.sentinels[0])
            time.sleep(1.5)
            do(old, "SET later 1")
            time.sleep(1.5)
        assert restored(tmp_path, at_ms) in (None, {b"before", b"after"})
        assert restored(tmp_path, before_ms) == {b"before"}
        assert restored(tmp_path, archived_until(tmp_path, now_ms())) == {b"before", b"after"}


@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server-9"])
def test_one_sentinels_word_is_enough_and_outlasts_it(tmp_path, kind):
    """The target names another Sentinel, which has lost its rights on the servers and so hears of nothing."""
    with (
        sentinel_group(sentinels=2, kind=kind) as group,
        pytest.raises(BackupError, match="are not archived"),
        following(url(group.sentinels[0]), tmp_path),
    ):
        outdated, leader = group.sentinels
        archived_until(tmp_path, now_ms())
        for server in group.servers:
            do(server, "ACL SETUSER deaf on >secret +ping +info")
        do(outdated, f"SENTINEL SET {NAME} auth-user deaf auth-pass secret")
        do(outdated, "ACL SETUSER default -publish resetchannels")
        _, at_ms = fail_over(group, leader)
        time.sleep(0.5)
        leader.crash()
        time.sleep(2)
        is_outdated = outdated.primary_port() == group.servers[0].port
    assert is_outdated and restored(tmp_path, at_ms) is None


def test_a_failover_during_a_slow_request_is_not_confirmed_by_its_timeout(tmp_path, monkeypatch):
    with sentinel_group() as group, following(url(group.sentinels[0]), tmp_path):
        archived_until(tmp_path, now_ms())
        times, waiting = [], []

        def time_out(self, shard):
            waiting.append(True)
            wait_until(lambda: times)
            raise Unreachable(shard.primary.address, "no answer in time")

        with monkeypatch.context() as outage:
            outage.setattr(primaries.Primaries, "ask", time_out)
            wait_until(lambda: waiting)
            at_ms = fail_over(group, group.sentinels[0])[1]
            do(group.servers[0], "SET later 1")
            times.append(settle())
            time.sleep(1)
        assert restored(tmp_path, at_ms) is None
        archived_until(tmp_path, now_ms())


def test_no_archive_begins_on_a_primary_that_is_being_replaced(tmp_path):
    """A replica that refuses the Sentinel keeps the failover from ending: SENTINEL MASTERS has the old primary."""
    with sentinel_group(servers=3) as group:
        (sentinel,), stuck = group.sentinels, group.servers[2]
        do(sentinel, f"SENTINEL SET {NAME} failover-timeout 120000")
        do(stuck, "CONFIG SET replica-priority 0", "ACL SETUSER default -slaveof -replicaof")
        replicas = ("SENTINEL", "REPLICAS", NAME)
        wait_until(lambda: any(each["slave-priority"] == "0" for each in sentinel.states(*replicas)))
        fail_over(group, sentinel)
        with pytest.raises(BackupError, match="the Sentinels are replacing"):
            with following(url(sentinel), tmp_path):
                pass
        assert not periods(tmp_path)


@pytest.mark.timing
@pytest.mark.parametrize(
    "fault", ["stopped Sentinel", "dead Sentinel", "all Sentinels dead", "stopped replica", "dead replica"]
)
def test_an_absent_sentinel_or_replica_leaves_no_gap_in_the_archive(tmp_path, monkeypatch, fault):
    for module in (primaries, sentinel_watch):
        monkeypatch.setattr(module, "REDISCOVER_S", 1.0)
    with sentinel_group(sentinels=2, servers=3) as group:
        primary = group.servers[0]
        with following(url(group.sentinels[0]), tmp_path) as lines:
            begun_ms = archived_until(tmp_path, now_ms() + 1000)  # the stream's first writes may be late
            idle = next(each for each in group.servers[1:] if each.info()["connected_slaves"] == "0")
            absent = {"Sentinel": group.sentinels[:1], "replica": [idle], "dead": group.sentinels}
            for process in absent[fault.split()[-1]]:
                process.suspend() if "stopped" in fault else process.crash()
            for index in range(30):
                do(primary, f"SET key:{index} 1")
                time.sleep(0.1)
            ended_ms = archived_until(tmp_path, settle())
        assert any(first <= begun_ms and ended_ms <= last for first, last in periods(tmp_path))
        assert len(restored(tmp_path, ended_ms)) == 31
        warnings = [line for line in lines if "warning" in line or "new backup" in line]
        assert ["no Sentinel answers" in line for line in warnings] == [True] * fault.startswith("all")


def test_another_systems_sentinel_at_a_known_address_does_not_count(tmp_path):
    with sentinel_group(sentinels=2) as group, ServerProcess("redis-server") as other:
        with following(url(group.sentinels[0]), tmp_path):
            reused = group.sentinels[1]
            reused.crash()
            monitor = f"sentinel monitor {NAME} 127.0.0.1 {other.port} 1\nsentinel config-epoch {NAME} 9"
            reused.file.write_text(f"port {reused.port}\nbind 127.0.0.1\ndir {reused.directory}\n{monitor}\n")
            reused.start()
            settle()
            do(group.servers[0], "SET after 1")
            archived_until(tmp_path, settle())
        with ServerProcess("redis-server") as target:
            succeeds("restore", tmp_path, target, "--to", "latest")
            assert set(do(target, "KEYS *")) == {b"before", b"after"}
