"""`gossamer.Group`: its clients, faults, clock and options."""

import asyncio
import re

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from gossamer.base.errors import CommandError

ONCE = {"retry": Retry(NoBackoff(), 0)}
LOGINS = [
    ({"requirepass": "two words"}, {"password": "two words"}),
    ({"users": {"default": "off", "ann": "on >pw ~* +@all"}}, {"username": "ann", "password": "pw"}),
]


@pytest.fixture
def group():
    with gossamer.Group(real_time=False, seed=1) as group:
        yield group


def copies(group, key):
    """Each member's own value of a key."""
    group.wait_until_ok()
    return [node.execute("GET", key) for node in group.nodes]


@pytest.mark.parametrize("members", [3, 5])
def test_every_member_serves_clients_after_the_start(members):
    with gossamer.Group(members, real_time=False) as group:
        assert group.clock.time() < 1_700_000_001
        assert len(group.replicas) == members - 1 and group.primary not in group.replicas
        assert [node.client(**ONCE).incr("n") for node in group.nodes] == list(range(1, members + 1))
        assert group.primary.client().info("replication")["quorum_members_online"] == members
        assert copies(group, "n") == [b"%d" % members] * members


@pytest.mark.parametrize("real_time", [True, False])
def test_every_fault_of_the_primary_keeps_the_acknowledged_writes(real_time):
    with gossamer.Group(real_time=real_time) as group:
        faults = [
            (gossamer.Server.kill, gossamer.Server.restart),
            (gossamer.Server.kill, gossamer.Server.reset),
            (gossamer.Server.pause, gossamer.Server.resume),
            (group.partition, lambda _: group.heal()),
            (lambda node: group.partition(node, one_way=True), lambda _: group.heal()),
        ]
        for count, (fault, repair) in enumerate(faults, 1):
            old = group.primary
            assert old.client(**ONCE).incr("before") == count
            fault(old)
            assert group.primary is old
            group.wait_for_failover()
            assert group.primary is not old and group.primary.is_primary
            assert group.client(**ONCE).incr("after") == count
            repair(old)
            assert copies(group, "before") == copies(group, "after") == [b"%d" % count] * 3


def test_a_second_partition_loses_no_bytes_between_the_nodes_that_it_joins(group):
    primary, follower = group.primary, group.replicas[0]
    group.partition(follower)
    primary.client().incr("n")
    group.partition(primary)
    assert primary.client(**ONCE).incr("n") == 2
    assert follower.execute("GET", "n") == b"2"


def test_a_client_outlives_each_member(group):
    client = group.client()
    for count, node in enumerate(group.nodes, 1):
        node.kill()
        group.wait_for_failover()
        assert client.incr("n") == count
        node.restart()
        group.wait_until_ok()
    assert copies(group, "n") == [b"3"] * 3


def test_a_lost_disk_is_refilled(group):
    group.client().set("a", 1)
    node = group.replicas[0]
    node.reset()
    assert b"db0" not in node.execute("INFO", "keyspace")
    node.reset()
    with pytest.raises(ConnectionError, match="has not run"):
        node.execute("GET", "a")
    assert copies(group, "a") == [b"1"] * 3


def test_the_whole_group_restarts_with_its_data(group):
    group.client().set("a", 1)
    for node in group.nodes:
        node.kill()
    with pytest.raises(redis.ConnectionError):
        group.client(**ONCE).ping()
    for node in group.nodes:
        node.restart()
    with pytest.raises(RuntimeError, match="no primary"):
        group.primary.kill()
    assert copies(group, "a") == [b"1"] * 3


def test_waiting_without_a_majority_times_out(group, monkeypatch):
    monkeypatch.setattr("gossamer.testing.topology.LIMIT_S", 5)
    for node in group.replicas:
        node.kill()
    for wait in (group.wait_for_failover, group.wait_until_ok):
        with pytest.raises(TimeoutError):
            wait()


@pytest.mark.parametrize("real_time", [True, False])
def test_async_clients_wait_through_an_election(real_time):
    async def scenario():
        async with gossamer.Group(real_time=real_time, group_election_timeout=500) as group:
            assert [await node.async_client().incr("n") for node in group.nodes] == [1, 2, 3]
            group.primary.kill()
            clients = [node.async_client(retry=None, socket_timeout=None) for node in group.replicas]
            assert sorted(await asyncio.gather(*(client.incr("n") for client in clients))) == [4, 5]
            assert await group.async_client().get("n") == b"5"

    asyncio.run(scenario())


@pytest.mark.parametrize(("options", "login"), LOGINS)
def test_plain_and_sentinel_clients_log_in_and_follow_a_failover(options, login):
    with gossamer.Group(real_time=False, group_name="shop", **options) as group:
        assert [node.client(**login).incr("n") for node in group.nodes] == [1, 2, 3]
        with pytest.raises(redis.AuthenticationError):
            group.replicas[0].client(**ONCE).get("n")
        login = {**login, "sentinel_kwargs": {**login, "retry": None}}
        manager = group.manager(**login)
        client = manager.master_for("shop")
        assert client.incr("n") == 4
        group.primary.kill()
        group.wait_for_failover()
        assert manager.discover_master("shop") == ("127.0.0.1", group.primary.port)
        assert manager.discover_slaves("shop") == [("127.0.0.1", group.replicas[0].port)]
        assert client.incr("n") == 5 and manager.slave_for("shop").get("n") == b"5"
        assert asyncio.run(group.async_manager(**login).master_for("shop").incr("n")) == 6


def test_tcp_clients_reach_the_primary_through_any_member():
    with gossamer.Group() as group:
        group.nodes[0].kill()
        group.wait_for_failover()
        for count, url in enumerate([group.url, *(node.url for node in group.nodes[1:])], 1):
            with redis.Redis.from_url(url) as client:
                assert client.incr("n") == count
        group.nodes[0].restart()
        with redis.Redis.from_url(group.nodes[0].url) as client:
            assert client.incr("n") == 4


@pytest.mark.parametrize("real_time", [True, False])
def test_a_large_shift_expires_keys_without_an_election(real_time):
    with gossamer.Group(real_time=real_time) as group:
        group.clock.stop()
        primary, client = group.primary, group.replicas[0].client(**ONCE)
        client.pipeline().set("due", 1, ex=86400).set("later", 1, ex=86401).execute()
        began_us = group.clock.now_us()
        group.clock.shift(86400)
        assert group.clock.now_us() - began_us <= 5_000_000  # only this much is simulated
        assert (client.ttl("due"), client.ttl("later")) == (-2, 1)
        assert group.primary is primary and client.info("replication")["quorum_term"] == 1
        assert [node.execute("DBSIZE") for node in group.nodes] == [1] * 3


def test_a_large_shift_runs_elections_and_the_timeouts_of_forwarded_clients(group):
    old = group.primary
    old.kill()
    group.clock.shift(86400)
    assert group.primary is not old
    waiting = group.replicas[0].connect()
    waiting.sendall(b"BLPOP jobs 8\r\n")
    group.clock.shift(86400)
    assert waiting.has_arrivals() and waiting.recv(100) == b"*-1\r\n"


def test_a_shift_is_simulated_for_as_long_as_the_group_has_no_primary():
    with gossamer.Group(real_time=False, group_election_timeout=8000) as group:
        old = group.primary
        old.kill()
        group.clock.shift(12)
        assert group.primary is not old


def test_a_shift_runs_the_timeouts_of_the_last_member(group):
    for node in group.replicas:
        node.kill()
    group.clock.shift(5)
    with pytest.raises(redis.ResponseError, match="No quorum"):
        group.client(**ONCE).ping()


def test_a_fault_on_the_primary_reaches_forwarded_clients(group):
    client = group.replicas[0].client(**ONCE)
    with group.primary.fail("SET", "OOM") as fault, pytest.raises(redis.OutOfMemoryError):
        client.set("a", 1)
    assert fault.fail_count == 1 and client.get("a") is None


def test_execute_is_not_forwarded(group):
    assert group.primary.execute("INCR", "n") == 1
    with pytest.raises(CommandError, match="READONLY"):
        group.replicas[0].execute("INCR", "n")
    assert copies(group, "n") == [b"1"] * 3


def test_a_rollback_of_the_primary_reaches_every_member(group):
    group.client().set("a", 1)
    snapshot = group.primary.snapshot()
    group.client().set("a", 2)
    group.primary.rollback(snapshot)
    assert copies(group, "a") == [b"1"] * 3 and group.client().incr("a") == 2


@pytest.mark.parametrize("kind", [gossamer.Server, gossamer.Group])
def test_a_group_starts_from_a_snapshot(kind):
    with kind() as source:
        server = getattr(source, "primary", source)
        server.execute("SET", "a", 1)
        server.execute("SAVE")
        with gossamer.Group(real_time=False, data=f"{server.directory}/dump.rdb") as group:
            assert group.client().incr("a") == 2
            group.nodes[0].reset()
            assert copies(group, "a") == [b"2"] * 3


def test_the_same_seed_gives_the_same_run():
    def run():
        with gossamer.Group(5, real_time=False, seed=7) as group:
            for _ in range(2):
                group.primary.kill()
                group.wait_for_failover()
            text = "\n".join(line for node in group.nodes for line in node.log)
            return group.clock.now_us(), re.sub(r"127\.0\.0\.1:\d+", "address", text)

    assert run() == run()


@pytest.mark.parametrize(
    "options",
    [
        {"members": 2},
        {"members": 10},
        {"replicas": 2},
        {"group_sentinel_port": 26379},
        {"group_members": "a:1,b:1,c:1"},
        {"tls": ("certificate", "key")},
        {"process": True},
    ],
)
def test_what_cannot_work_is_refused(options):
    with pytest.raises(ValueError, match=f"{next(iter(options))}="):
        gossamer.Group(**options)
