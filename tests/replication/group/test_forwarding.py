"""A client of any member gets the primary's behaviour."""

import socket
import threading

import pytest
import redis

from support.servers import wait_until
from support.systems.groups import GroupOfProcesses
from support.wire import encode

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shared():
    with GroupOfProcesses(arguments=["--group-election-timeout", "20000", "--quorum-timeout", "60"]) as group:
        yield group


@pytest.fixture
def group(shared):
    assert shared.value(shared.wait_until_whole(), "FLUSHALL") == b"OK"
    return shared


def role(client):
    return client.info("replication")["role"]


def plain(client, *commands):
    return [reply.raw if reply.is_error else reply.plain() for reply in client.pipeline(commands)]


def fail_over(group):
    old = group.primary()
    assert group.value(group.followers()[0], "FAILOVER") == b"OK"
    group.primary([each for each in group.members if each is not old])


def wait_for_blocked(group, count):
    wait_until(lambda: group.info(group.primary(), "clients")["blocked_clients"] == str(count))


def test_a_member_answers_for_itself_until_the_first_data_command(group):
    with group.followers()[0].client() as client:
        assert role(client) == "slave"
        replies = plain(client, ("PING",), ("SET", "k", 1), ("ECHO", "e"), ("GET", "k"))
        assert replies == [b"PONG", b"OK", b"e", b"1"]
        assert role(client) == "master"


def test_the_primary_sees_the_session(group):
    with group.followers()[0].client(protocol=3) as client:
        plain(client, ("SELECT", 3), ("CLIENT", "SETNAME", "me"), ("CLIENT", "SETINFO", "lib-name", "lib"))
        assert client.call("HGETALL", "missing").raw == b"%0\r\n"
        listed = group.value(group.primary(), "CLIENT", "LIST").decode().splitlines()
        fields = set(next(line for line in listed if "name=me " in line).split())
        address = "addr={}:{}".format(*client.socket.getsockname())
        assert {address, "db=3", "resp=3", "lib-name=lib", "user=default"} <= fields
        assert group.value(group.primary(), "CLIENT", "KILL", "ADDR", address[5:]) == 1
        assert client.read_to_end() == []


def test_readonly_asks_for_the_members_own_data(group):
    follower = group.followers()[0]
    with follower.client() as client:
        replies = plain(client, ("SELECT", 2), ("SET", "k", 1), ("READONLY",), ("ROLE",), ("SET", "k", 2))
        assert replies[3][0] == b"slave" and replies[4].startswith(b"-READONLY")
        wait_until(lambda: client.call("GET", "k").plain() == b"1")
        assert plain(client, ("READWRITE",), ("INCR", "k")) == [b"OK", 2]


def test_transactions_scripts_and_watch(group):
    first, second = group.followers()
    with first.client() as client:
        assert plain(client, ("MULTI",), ("INCR", "n"), ("INCR", "n"), ("EXEC",))[3] == [1, 2]
        client.call("WATCH", "n")
        sha = group.value(second, "SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")
        assert group.value(first, "EVALSHA", sha, 1, "n") == 3
        assert plain(client, ("MULTI",), ("INCR", "n"), ("EXEC",))[2] is None


def test_blocking_commands_messages_and_invalidations_cross_members(group):
    first, second = group.followers()
    with first.client() as blocked, first.client() as subscriber, first.client(protocol=3) as cache:
        blocked.send("BLPOP", "jobs", 0)
        subscriber.call("SUBSCRIBE", "news")
        plain(cache, ("CLIENT", "TRACKING", "ON"), ("GET", "k"))
        wait_for_blocked(group, 1)
        assert group.value(second, "RPUSH", "jobs", "j") == 1
        assert group.value(second, "PUBLISH", "news", "n") == 1
        assert group.value(second, "SET", "k", 1) == b"OK"
        assert blocked.read().plain() == [b"jobs", b"j"]
        assert subscriber.read().plain() == [b"message", b"news", b"n"]
        assert cache.read().plain() == [b"invalidate", [b"k"]]


def test_a_blocked_client_that_leaves_pops_nothing(group):
    with group.followers()[0].client() as blocked:
        blocked.send("BLPOP", "jobs", 0)
        wait_for_blocked(group, 1)
    wait_for_blocked(group, 0)
    assert group.value(group.primary(), "RPUSH", "jobs", "job") == 1
    assert group.value(group.primary(), "LRANGE", "jobs", 0, -1) == [b"job"]


def test_a_client_that_has_closed_its_sending_side_gets_its_replies(group):
    with group.followers()[0].client() as client:
        client.send_raw(b"PING\r\nSET k 1\r\nINCR k\r\n")
        client.socket.shutdown(socket.SHUT_WR)
        assert [each.plain() for each in client.read_to_end()] == [b"PONG", b"OK", 2]


def test_a_write_that_a_snapshot_holds_runs_although_its_client_has_ended_its_input(group):
    primary = group.primary()
    primary.value("SETRANGE", "large", 9_999_999, "x")
    primary.value("MSET", *range(20_000))
    primary.wait_for_info(aof_rewrite_in_progress=0, rdb_bgsave_in_progress=0)
    primary.value("CONFIG", "SET", "bgsave-default-method", "forkless", "rdb-key-save-delay", 1_000_000)
    try:
        assert primary.value("BGSAVE") == b"Background saving started"
        with group.followers()[0].client(timeout_s=120) as client:
            client.send_raw(b"APPEND large y\r\nINCR n\r\n")
            client.socket.shutdown(socket.SHUT_WR)
            assert [each.plain() for each in client.read_to_end()] == [10_000_001, 1]
    finally:
        primary.value("CONFIG", "SET", "bgsave-default-method", "auto", "rdb-key-save-delay", 0)
        primary.wait_for_info(rdb_bgsave_in_progress=0)


def test_a_client_that_does_not_read_delays_nobody_and_gets_everything(group):
    follower = group.followers()[0]
    value = bytes(range(256)) * 12_000
    with follower.client() as slow:
        slow.send_raw((encode(("SET", "big", value)) + encode(("GET", "big"))) * 8)
        assert group.value(follower, "INCR", "n") == 1
        assert [slow.read().plain() for _ in range(16)] == [b"OK", value] * 8


def test_a_slow_subscriber_meets_the_primarys_output_limit(group):
    primary, follower = group.primary(), group.followers()[0]
    with follower.client() as subscriber, primary.client() as publisher:
        subscriber.call("SUBSCRIBE", "news")
        wait_until(lambda: publisher.call("PUBLISH", "news", bytes(4 << 20)).plain() == 0)
    assert group.info(primary, "stats")["client_output_buffer_limit_disconnections"] == "1"
    assert group.value(follower, "INCR", "n") == 1


def test_a_script_is_killed_through_the_link_that_started_it(group):
    primary, follower = group.primary(), group.followers()[0]
    assert group.value(primary, "CONFIG", "SET", "busy-reply-threshold", 50) == b"OK"
    with follower.client() as client:
        client.send("EVAL", "while true do end", 0)
        primary.wait_for_log("Slow script detected")
        assert group.value(follower, "SCRIPT", "KILL") == b"OK"
        assert b"killed" in client.read().raw
    assert group.primary() is primary


@pytest.mark.parametrize("is_on_primary", [True, False])
def test_connections_outlast_a_failover_in_any_state(group, is_on_primary):
    member = group.primary() if is_on_primary else group.followers()[0]
    clients = [member.client() for _ in range(7)]
    idle, queued, watching, blocked, partial, subscriber, cache = clients
    plain(idle, ("SELECT", 1), ("INCR", "n"))
    plain(queued, ("MULTI",), ("INCR", "q"), ("SELECT", 1), ("INCR", "q"))
    watching.call("WATCH", "w")
    blocked.send_raw(encode(("BLPOP", "jobs", 0)) + encode(("INCR", "after")))
    request = encode(("SET", "big", b"x" * 100_000))
    partial.send_raw(encode(("DEL", "big")) + request[:50_000])
    assert partial.read().plain() == 0
    subscriber.call("SUBSCRIBE", "news")
    plain(cache, ("CLIENT", "TRACKING", "ON"), ("GET", "k"))
    wait_for_blocked(group, 1)
    fail_over(group)
    assert idle.call("INCR", "n").plain() == 2
    assert queued.call("EXEC").plain() == [1, b"OK", 1]
    assert plain(watching, ("MULTI",), ("SET", "w", 1), ("EXEC",))[2] is None
    assert group.value(member, "RPUSH", "jobs", "j") == 1
    assert [blocked.read().plain(), blocked.read().plain()] == [[b"jobs", b"j"], 1]
    partial.send_raw(request[50_000:])
    assert partial.read().plain() == b"OK" and partial.call("STRLEN", "big").plain() == 100_000
    group.value(member, "PUBLISH", "news", "n")
    assert subscriber.read().plain() == [b"message", b"news", b"n"]
    assert cache.call("CLIENT", "GETREDIR").plain() == 0
    for client in clients:
        client.close()


def test_failovers_under_load_run_each_command_once(group):
    stop = threading.Event()
    replies = {member.port: [] for member in group.members}

    def count(member):
        with member.client() as client:
            while not stop.is_set():
                replies[member.port] += plain(client, *[("INCR", member.port)] * 5)

    writers = [threading.Thread(target=count, args=(member,)) for member in group.members]
    for writer in writers:
        writer.start()
    try:
        for _ in range(4):
            fail_over(group)
            seen = {port: len(each) for port, each in replies.items()}
            wait_until(lambda: all(len(replies[port]) > seen[port] for port in seen))  # noqa: B023
    finally:
        stop.set()
        for writer in writers:
            writer.join()
    for port, numbers in replies.items():
        assert numbers == list(range(1, int(group.value(group.primary(), "GET", port)) + 1))


def test_sentinel_clients_find_the_primary_and_the_replicas(group):
    sentinel = redis.Sentinel([("127.0.0.1", each.port) for each in group.followers()], min_other_sentinels=2)
    assert sentinel.discover_master("mymaster") == ("127.0.0.1", group.primary().port)
    assert {port for _, port in sentinel.discover_slaves("mymaster")} == {
        each.port for each in group.followers()
    }
    with sentinel.master_for("mymaster") as client:
        assert client.incr("n") == 1
    for each in sentinel.sentinels:
        each.close()
    member = group.members[0]
    assert group.value(member, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other") is None
    assert len(group.value(member, "SENTINEL", "SENTINELS", "mymaster")) == 2
    assert group.value(member, "SENTINEL", "CKQUORUM", "mymaster").startswith(b"OK 3")
    assert b"sentinel" in group.value(member, "COMMAND", "DOCS", "sentinel")


def test_a_real_sentinel_cannot_change_roles(group):
    follower = group.followers()[0]
    assert group.value(follower, "REPLICAOF", "NO", "ONE").startswith(b"-ERR The members of this group elect")
    with follower.client() as client:
        plain(client, ("CLIENT", "SETNAME", "sentinel-0123abcd-cmd"), ("PUBLISH", "__sentinel__:hello", "x"))
        replies = plain(
            client, ("MULTI",), ("SLAVEOF", "NO", "ONE"), ("CLIENT", "KILL", "TYPE", "normal"), ("EXEC",)
        )
        assert replies[3].startswith(b"-EXECABORT") and role(client) == "slave"


def test_what_the_directive_implies_cannot_be_switched_off(group):
    for name, value in (("appendonly", "no"), ("durability", "async")):
        assert b"group-members needs" in group.value(group.primary(), "CONFIG", "SET", name, value)
    assert group.info(group.primary(), "persistence")["aof_enabled"] == "1"
    assert group.value(group.followers()[0], "INCR", "n") == 1
