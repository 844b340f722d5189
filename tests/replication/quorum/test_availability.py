"""A healthy majority serves, and stock clients outlast a short loss of quorum."""

import re
import resource
from contextlib import closing, suppress

import pytest
import redis

import gossamer
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data import router
from support.servers import wait_until
from support.systems.quorum import AOF, Servers, await_group, promote, restart
from support.wire import encode


@pytest.fixture
def servers():
    with Servers() as servers:
        yield servers


@pytest.fixture
def group():
    with gossamer.SentinelGroup(replicas=2, durability="quorum", real_time=False, seed=1) as group:
        for server in group.servers:
            if server.execute("CONFIG", "GET", "quorum-timeout"):
                server.execute("CONFIG", "SET", "quorum-timeout", 10)  # a real server's default
        assert group.client().incr("n") == 1
        yield group


@pytest.fixture
def shard(group):
    """A group that nothing fails over."""
    for sentinel in group.sentinels:
        sentinel.kill()
    return group


def cut_from_members(group, node):
    """Separate a member from the other members, also across restarts. The Sentinels reach all of them."""

    def is_cut(*ends):
        servers = [each for each in group.servers if each.is_running and each.running().poller in ends]
        return len(servers) == 2 and node in servers

    group.runtime.network.is_cut = is_cut


def state(node):
    return node.client().info("replication")["quorum_state"]


def send(node, *request):
    connection = node.connect()
    connection.settimeout(60)
    connection.sendall(encode(request))
    return connection


def await_successor(group, *former):
    group.wait_for(lambda: group.primary not in former and group.primary.is_in_quorum(), "a successor")
    assert group.client().incr("n") == 2


def test_sentinels_replace_a_primary_that_restarts_without_its_majority(group):
    a = group.primary
    a.kill()
    cut_from_members(group, a)
    a.restart()
    await_successor(group, a)


def test_sentinels_replace_a_promoted_member_that_cannot_be_elected(group):
    a, b, _ = group.servers
    b.execute("CONFIG", "SET", "replica-priority", 1)
    cut_from_members(group, b)
    a.kill()
    group.wait_for(lambda: group.primary is b)
    a.restart()
    await_successor(group, b)


def test_sentinels_replace_a_primary_that_keeps_crashing_before_it_serves(group):
    a = group.primary
    cut_from_members(group, a)
    for _ in range(20):
        a.kill()
        a.restart()
        group.clock.shift(0.9)
    assert group.primary is not a
    await_successor(group, a)


def test_clients_notice_only_a_delay_when_the_quorum_is_lost_for_seconds(shard):
    a = shard.servers[0]
    blocked = send(a, "BLPOP", "queue", 0)
    shard.partition(a)
    early = send(a, "INCR", "n")
    shard.clock.shift(4.5)
    late = send(a, "RPUSH", "queue", "job")
    send(a, "INCR", "n").close()  # a client that gives up
    assert state(a) == "stalled" and a.client().ping()
    shard.heal()
    assert [each.recv(100) for each in (early, late, blocked)] == [
        b":2\r\n",
        b":1\r\n",
        encode(["queue", "job"]),
    ]
    assert a.client().get("n") == b"2" and state(a) == "serving"


@pytest.mark.slow
def test_a_longer_loss_closes_connections_and_sends_no_error(shard):
    a = shard.servers[0]
    blocked, idle = send(a, "BLPOP", "queue", 0), send(a, "EXISTS", "n")
    assert idle.recv(100) == b":1\r\n"
    shard.partition(a)
    shard.clock.shift(4)
    assert send(a, "INCR", "n").recv(100) == blocked.recv(100) == b""
    idle.sendall(encode(["PING"]))
    assert idle.recv(100) == b""
    with pytest.raises(redis.ConnectionError):
        a.client().incr("n")
    with pytest.raises(redis.ResponseError, match="No quorum: 1 of 3"):
        a.client().ping()
    shard.heal()
    shard.wait_for(a.is_in_quorum)
    assert a.client().get("n") == b"1"


def test_a_sentinel_client_leaves_a_primary_that_only_it_can_reach(group):
    client, a = group.client(), group.primary
    assert client.get("n") == b"1"
    group.partition(a)
    group.clock.shift(15)
    with pytest.raises(redis.ConnectionError):
        client.incr("n")
    assert client.incr("n") == 2


def test_replicas_get_as_much_time_for_a_write_as_the_primary_took(shard):
    a, *replicas = shard.servers
    for replica in replicas:
        replica.pause()
    writer = send(a, "INCR", "n")
    a.pause()  # like a slow command: the log has grown, and no timer runs
    shard.clock.shift(12)
    a.resume()
    shard.clock.shift(15)
    assert state(a) == "serving"
    for replica in replicas:
        replica.resume()
    assert writer.recv(100) == b":2\r\n"
    shard.partition(a)
    shard.clock.shift(4)
    assert state(a) == "stalled"


@pytest.mark.parametrize("compat", ["redis:7.0", "redis:7.2"])
def test_delivery_counts_and_idle_consumers_survive_a_failover(compat):
    def consumers(client):
        counts = [each["times_delivered"] for each in client.xpending_range("s", "g", "-", "+", 10)]
        return counts, [each["name"] for each in client.xinfo_consumers("s", "g")]

    with gossamer.SentinelGroup(replicas=2, durability="quorum", real_time=False, compat=compat) as group:
        client = group.client()
        entry = client.xadd("s", {"a": 1})
        client.xgroup_create("s", "g", 0)
        for name, start in [("busy", ">"), *[("busy", 0)] * 4, ("reads", ">"), ("rereads", 0)]:
            client.xreadgroup("g", name, {"s": start})
        client.xclaim("s", "g", "claims", 10**9, [entry])
        client.xautoclaim("s", "g", "scans", 10**9)
        before = consumers(client)
        assert before[0] == [5] and b"rereads" in before[1]
        group.primary.kill()
        group.wait_for_failover()
        assert consumers(group.client()) == before


@pytest.mark.processes
@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_a_primary_with_a_full_disk_is_silent_until_there_is_space(servers):
    def limit_files(server, size):
        resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    def write_to_full_disk(value):
        errors = a.log.read_text().count("Error writing to the AOF")
        limit_files(a, 500_000)
        client.send("SET", "large", value * 600_000)
        wait_until(lambda: a.log.read_text().count("Error writing to the AOF") > errors)

    a, b, c = servers.group()
    client = servers.enter_context(a.client())
    write_to_full_disk(b"x")
    assert "Exiting" not in a.log_tail()
    limit_files(a, resource.RLIM_INFINITY)
    assert client.read().value == client.call("RENAME", "large", "kept").value == b"OK"
    member_id = a.info()["quorum_id"]
    write_to_full_disk(b"y")
    promote(b, c)
    a.process.terminate()
    assert a.process.wait(60) == 1
    restart(a, b)
    await_group(b)
    assert a.value("GET", "kept") == b.value("GET", "kept") == b"x" * 600_000
    assert a.info()["quorum_id"] == member_id


@pytest.mark.processes
def test_a_value_above_the_replica_buffer_limit_needs_no_full_sync(servers):
    a, _, c = servers.group()
    c.crash()
    a.value("CONFIG", "SET", "client-output-buffer-limit", "replica 2mb 0 0", "repl-backlog-size", "1mb")
    assert a.value("SET", "large", b"x" * (24 << 20)) == b"OK"
    assert a.value("STRLEN", "large") == 24 << 20
    assert a.info()["sync_full"] == "2"


@pytest.mark.processes
def test_members_reconnect_to_a_primary_that_is_at_maxclients(servers):
    a, b, c = servers.group()
    client = servers.enter_context(a.client())
    b.suspend()
    c.suspend()
    client.call("CLIENT", "KILL", "SKIPME", "yes")
    client.call("CONFIG", "SET", "maxclients", 1)
    wait_until(lambda: b"quorum_members_online:1" in client.call("INFO", "replication").value)
    silent = [servers.enter_context(a.client()) for _ in range(300)]
    with a.client() as stranger, suppress(ConnectionError):
        assert stranger.call("INCR", "n").raw == b"-ERR max number of clients reached\r\n"
    b.resume()
    c.resume()
    assert client.call("INCR", "n").value == 1
    wait_until(lambda: b"quorum_members_online:3" in client.call("INFO", "replication").value)
    for each in (silent[0], silent[-1], servers.enter_context(a.client())):
        assert [reply.value for reply in each.read_to_end(60)] == [b"ERR max number of clients reached"]
    wait_until(
        lambda: re.search(rb" age=([5-9]|\d\d) ", client.call("CLIENT", "LIST", "TYPE", "replica").value)
    )
    assert client.call("INCR", "n").value == 2


@pytest.mark.processes
def test_the_tools_wait_out_a_loss_of_quorum_and_name_it(servers, monkeypatch):
    monkeypatch.setattr(router, "DROPS_MAX", 2)
    a, b, c = servers.group()
    a.value("CONFIG", "SET", "quorum-timeout", 1)
    b.suspend()
    c.suspend()
    a.wait_for_info(quorum_state="stalled")
    with closing(router.Router(Address("127.0.0.1", a.port), Access(), Connection)) as tool:
        tool.wait_limit_s = 0
        with pytest.raises(router.DataError, match="No quorum") as failure:
            tool.call(0, b"k", "SET", "k", 1)
    assert not isinstance(failure.value, router.Interrupted)


@pytest.mark.processes
@pytest.mark.parametrize("keys", [[b"new"], []])
def test_a_member_of_an_earlier_group_does_not_stop_a_primary_that_is_switched_on(servers, keys):
    a, b, c = servers.group()
    a.value("SET", "old", 1)
    c.crash()
    a.value("CONFIG", "SET", "durability", "async")
    a.value("RENAME", "old", *keys) if keys else a.value("DEL", "old")
    restart(c, a)
    c.wait_for_info(quorum_problem="the replica belongs to a quorum group; and this server does not")
    d = servers.start(AOF, a)
    for replica in (b, d):
        replica.wait_for_info(master_link_status="up")
    for server in (a, d):
        assert server.value("CONFIG", "SET", "durability", "quorum") == b"OK"
        assert a.value("KEYS", "*") == keys
    await_group(a)
    c.wait_for_info(
        quorum_problem="the replica belongs to another quorum group", quorum_problem_code="primary-differs"
    )
    assert a.value("KEYS", "*") == keys
