"""`group-sentinel-port` and `group-sentinel-login`."""

import hashlib
import socket

import pytest
import redis

import gossamer
from gossamer.base.errors import CommandError
from support.servers import free_port, wait_until
from support.systems.groups import GroupOfProcesses
from support.tools.data_path import succeeds
from support.wire import WireClient


@pytest.fixture
def group():
    with GroupOfProcesses(password="data", start=False) as group:
        for member in group.members:
            member.sentinel_port = free_port()
            member.arguments += ["--group-sentinel-port", str(member.sentinel_port)]
        group.start()
        yield group


def sentinel_of(member, protocol=2):
    client = WireClient(member.sentinel_port)
    assert b"sentinel" in client.call("HELLO", protocol, "AUTH", "default", "data").raw
    return client


def error_of(reply):
    return reply.raw.split()[0][1:] if reply.is_error else None


@pytest.mark.processes
def test_the_port_is_a_sentinel_that_names_the_other_members_sentinel_ports(group):
    primary = group.primary()
    for member in group.members:
        with sentinel_of(member) as client:
            info = client.info()
            assert (info["redis_mode"], info["tcp_port"]) == ("sentinel", str(member.sentinel_port))
            assert (
                info["master0"]
                == f"name=mymaster,status=ok,address=127.0.0.1:{primary.port},slaves=2,sentinels=3"
            )
            assert client.call("ROLE").plain() == [b"sentinel", [b"mymaster"]]
            others = {int(each[5]) for each in client.call("SENTINEL", "SENTINELS", "mymaster").plain()}
            assert others == {each.sentinel_port for each in group.members if each is not member}
        assert group.info(member, "server")["redis_mode"] == "standalone"
    addresses = [("127.0.0.1", each.sentinel_port) for each in group.members]
    manager = redis.Sentinel(addresses, min_other_sentinels=2, sentinel_kwargs={"password": "data"})
    with manager.master_for("mymaster", password="data") as client:
        assert client.incr("n") == 1


@pytest.mark.processes
def test_the_port_carries_events_but_no_data_and_outlasts_a_handover(group):
    former, successor = group.primary(), group.followers()[0]
    clients = [sentinel_of(member, 3) for member in group.members]
    for client in clients:
        client.send("PSUBSCRIBE", "*")
        client.read()
        assert client.call("CLIENT", "TRACKING", "ON", "BCAST").plain() == b"OK"
        for request in (
            "GET k",
            "PUBLISH c m",
            "CONFIG GET *",
            "CLIENT LIST",
            "MONITOR",
            "SYNC",
            "RESET",
            "SHUTDOWN",
        ):
            assert client.call(*request.split()).raw.startswith(b"-ERR unknown ")
    group.value(former, "CONFIG", "SET", "notify-keyspace-events", "KEA")
    group.value(former, "SET", "k", 1)
    assert group.value(former, "PUBLISH", "+switch-master", "forged") == 0
    group.hand_over(successor)
    group.value(successor, "CLIENT", "PAUSE", 600_000)
    switch = b"mymaster 127.0.0.1 %d 127.0.0.1 %d" % (former.port, successor.port)
    for client in clients:
        assert client.read().plain() == [b"pmessage", b"*", b"+switch-master", switch]
        assert [client.read().plain()[2] for _ in range(2)] == [b"+slave"] * 2
        assert client.call("PING").plain() == b"PONG"
        client.close()


@pytest.mark.processes
def test_the_port_takes_the_groups_users_or_only_its_own(group):
    member = group.followers()[0]

    def errors(*requests, port=member.sentinel_port):
        with WireClient(port) as client:
            return [error_of(client.call(*each.split())) for each in requests]

    group.value(member, "ACL", "SETUSER", "app", "on", ">pw", "-@all")
    assert errors("PING", "AUTH app pw", "SENTINEL MASTERS", "INFO") == [b"NOAUTH", None, None, None]
    login = f"default >old >new watcher #{hashlib.sha256(b'hashed').hexdigest()}"
    with sentinel_of(member) as earlier:
        assert group.value(member, "CONFIG", "SET", "group-sentinel-login", login) == b"OK"
        assert earlier.read_to_end() == []
    assert errors("AUTH data", "AUTH app pw", "ROLE") == [b"WRONGPASS", b"WRONGPASS", b"NOAUTH"]
    for request in ("AUTH old", "HELLO 2 AUTH default new", "AUTH watcher hashed"):
        assert errors(request, "ROLE", "SUBSCRIBE +sdown") == [None] * 3
        assert errors(request, port=member.port) == [b"WRONGPASS"]
    group.value(member, "CONFIG", "SET", "group-sentinel-login", "default nopass")
    assert errors("ROLE") == [None] and errors("ROLE", port=member.port) == [b"NOAUTH"]
    group.value(member, "CONFIG", "SET", "group-sentinel-login", "watcher >pw")
    assert errors("ROLE", "AUTH pw") == [b"NOAUTH", b"WRONGPASS"]
    assert ">old" not in member.log.read_text()


@pytest.mark.processes
def test_the_port_follows_its_directive_bind_and_the_membership(group):
    member, other = group.followers()

    def listens(host="127.0.0.1"):
        with socket.socket() as probe:
            return probe.connect_ex((host, member.sentinel_port)) == 0

    def configure(*words):
        return group.value(member, "CONFIG", "SET", *words)

    assert b"Unable to listen" in configure("group-sentinel-port", other.sentinel_port) and listens()
    assert configure("bind", "127.0.0.1") == b"OK" and not listens("127.0.0.2")
    assert configure("bind", "127.0.0.1 127.0.0.2") == b"OK" and listens("127.0.0.2")
    assert configure("group-sentinel-port", 0) == b"OK" and not listens()
    with sentinel_of(other) as client:
        wait_until(lambda: len(client.call("SENTINEL", "SENTINELS", "mymaster").plain()) == 1)
    assert configure("group-sentinel-port", member.sentinel_port) == b"OK"
    with sentinel_of(member) as client:
        assert configure("group-members", "") == b"OK"
        assert client.read_to_end() == [] and not listens()
    assert configure("group-members", group.listed) == b"OK"
    sentinel_of(member).close()


@pytest.mark.processes
def test_the_tools_find_the_group_behind_the_port(group, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "data")
    former = group.primary()
    target = f"sentinel://127.0.0.1:{former.sentinel_port}/mymaster"
    succeeds("failover", target, "--yes")
    assert group.wait_until_whole() is not former
    succeeds("config", "diff", target)


@pytest.mark.parametrize(
    ("options", "is_denied"),
    [
        ({}, True),
        ({"requirepass": "data"}, False),
        ({"group_sentinel_login": "default >pw"}, False),
        ({"requirepass": "data", "group_sentinel_login": "default nopass"}, True),
        ({"group_sentinel_login": "default nopass", "protected_mode": "no"}, False),
    ],
)
def test_protected_mode_goes_by_the_ports_own_login(options, is_denied):
    ours, theirs = socket.socketpair()
    with gossamer.Group(real_time=False, **{"protected_mode": "yes", **options}) as group, ours:
        server = group.primary.running().server
        server.acceptor.accept_as_sentinel(theirs, b"192.0.2.1:5000", b"", False)
        assert all(each.address != b"192.0.2.1:5000" for each in server.engine.clients.values()) == is_denied
        assert not is_denied or ours.recv(7) == b"-DENIED"


@pytest.mark.parametrize(
    "login", ["secret", ">secret", "default secret", "default #secret", "default >", "nopass"]
)
def test_a_malformed_login_is_refused_without_showing_it(login):
    with gossamer.Server() as server, pytest.raises(CommandError, match="must be followed by") as refusal:
        server.execute("CONFIG", "SET", "group-sentinel-login", login)
    assert "secret" not in str(refusal.value)
