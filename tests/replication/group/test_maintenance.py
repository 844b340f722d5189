"""Restarts, replacements, handovers and disk errors on real processes."""

import resource
import shutil
import sys

import pytest

from support.servers import ServerProcess, wait_until
from support.systems.groups import GroupOfProcesses

pytestmark = pytest.mark.processes

PATIENT = ["--quorum-timeout", "60", "--group-busy-timeout", "600000", "--rdbcompression", "no"]
SLOW_LOADING = ["--key-load-delay", "1000", "--loading-process-events-interval-bytes", "1024"]


@pytest.fixture
def group():
    with GroupOfProcesses(arguments=PATIENT) as group:
        yield group


@pytest.fixture
def stable_group():
    with GroupOfProcesses(arguments=[*PATIENT, "--group-election-timeout", "20000"]) as group:
        yield group


def fill(member):
    assert member.value("MSET", *[each for n in range(2000) for each in (n, bytes(256))]) == b"OK"


def test_a_member_that_loads_under_writes_needs_no_full_sync(stable_group):
    group = stable_group
    primary, member = group.primary(), group.followers()[0]
    fill(primary)
    wait_until(lambda: group.own_value(member, "DBSIZE") == 2000)
    assert not member.call("BGREWRITEAOF").is_error
    member.wait_for_info(aof_rewrite_in_progress=0, aof_rewrite_scheduled=0)
    before = primary.info()["sync_full"]
    assert member.terminate() == 0
    assert primary.value("SET", "missed", bytes(5 << 20)) == b"OK"
    member.arguments += SLOW_LOADING
    member.start()
    wait_until(lambda: member.value("PING") == b"PONG")
    assert group.own_value(member, "STRLEN", "missed") == 5 << 20
    assert primary.info()["sync_full"] == before


def test_every_member_can_be_replaced_as_soon_as_the_last_one_answers_ping(stable_group):
    group = stable_group
    fill(group.primary())
    for member in group.members:
        assert member.terminate() == 0
        shutil.rmtree(member.directory)
        member.directory.mkdir()
        member.start()
        group.wait(lambda member=member: member.value("PING") == b"PONG", "readiness")
        assert member.info()["quorum_is_member"] == "1" and group.own_value(member, "DBSIZE") == 2000
    assert group.members[0].value("INCR", "n") == 1


def test_the_first_member_answers_ping_before_the_others_are_started():
    with GroupOfProcesses(arguments=PATIENT, start=False) as group:
        group.members[0].start()
        wait_until(lambda: group.members[0].value("PING") == b"PONG")


def test_scans_miss_nothing_across_a_handover(monkeypatch):
    monkeypatch.setattr(ServerProcess, "fork_server", None)  # forked servers would have one hash function
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    names = [b"e%d" % number for number in range(2000)]
    with GroupOfProcesses(arguments=[*PATIENT, "--group-election-timeout", "20000"]) as group:
        entry, successor = group.followers()
        with entry.client() as client:
            pairs = [each for name in names for each in (name, 1)]
            client.pipeline(
                [("MSET", *pairs), ("HSET", "h", *pairs), ("SADD", "s", *names), ("ZADD", "z", *pairs[::-1])]
            )
            scans = [("SCAN",), ("HSCAN", "h"), ("SSCAN", "s"), ("ZSCAN", "z")]
            pages = [client.call(*scan, 0, "COUNT", 1000).plain() for scan in scans]
            group.hand_over(successor)
            for scan, (cursor, found) in zip(scans, pages, strict=True):
                assert b"from another member" in group.own_value(entry, *scan, cursor)
                while cursor != b"0":
                    cursor, more = client.call(*scan, cursor, "COUNT", 300).plain()
                    found += more
                assert set(names) <= set(found)


@pytest.mark.timing
@pytest.mark.skipif(sys.platform != "linux", reason="prlimit")
def test_a_primary_with_a_full_disk_resigns_and_returns_when_there_is_space(group):
    primary, followers = group.primary(), group.followers()
    resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, (500_000, resource.RLIM_INFINITY))
    with primary.client() as client:
        client.send("SET", "large", bytes(600_000))
        assert client.read_to_end() == []
    assert group.primary(followers).value("INCR", "n") == 1
    resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    wait_until(primary.answers)
    group.wait_until_whole()
    assert primary.value("INCR", "n") == 2


def test_a_primary_that_cannot_save_hands_over(stable_group):
    primary, followers = stable_group.primary(), stable_group.followers()
    (primary.directory / "dump.rdb").mkdir()
    assert primary.value("CONFIG", "SET", "save", "3600 1") == b"OK"
    assert not primary.call("BGSAVE", "SCHEDULE").is_error
    assert stable_group.primary(followers).value("INCR", "n") == 1


@pytest.mark.timing
def test_the_others_do_not_wait_for_the_last_save_of_a_primary(group):
    primary, followers = group.primary(), group.followers()
    fill(primary)
    assert primary.value("CONFIG", "SET", "rdb-key-save-delay", 500_000) == b"OK"
    with primary.client() as client:
        client.send("SHUTDOWN", "SAVE", "NOW")
        assert group.primary(followers).value("DBSIZE") == 2000


@pytest.mark.parametrize("is_crash", [False, True])
def test_a_group_that_stops_as_a_whole_under_writes_needs_no_full_sync(is_crash):
    """The last member takes writes that nobody confirms, and is also the last to start."""
    with GroupOfProcesses(arguments=[*PATIENT, "--shutdown-timeout", "0"]) as group:
        primary = group.primary()
        members = [*group.followers(), primary]
        with primary.client() as unconfirmed:
            for number, member in enumerate(members):
                if member is primary:
                    unconfirmed.send("RPUSH", "list", "unconfirmed")
                    wait_until(lambda: primary.info()["quorum_commit_lag_bytes"] != "0")
                    wait_until(lambda: b"unconfirmed" in log_of(primary))
                else:
                    assert primary.value("RPUSH", "list", number) == number + 1
                    assert primary.value("PUBLISH", "news", "a message") == 0
                member.crash() if is_crash else member.terminate()
        for member in members[:2]:
            member.start()
        assert group.primary().value("RPUSH", "list", "later") == 3
        primary.start()
        group.wait_until_whole()
        assert [each.info()["sync_full"] for each in members] == ["0"] * 3
        for member in members:
            wait_until(
                lambda each=member: group.own_value(each, "LRANGE", "list", 0, -1) == [b"0", b"1", b"later"]
            )
        assert b"a message" not in log_of(primary)


def log_of(member):
    return b"".join(each.read_bytes() for each in member.directory.glob("appendonlydir/*.incr.aof"))
