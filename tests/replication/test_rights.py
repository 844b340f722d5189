"""Only members announce addresses, take part in a quorum, promote a replica and publish hello messages."""

import pytest

from gossamer.replication.quorum.messages import LogPosition, Member, Report
from support.network.password_trap import (
    APPLICATION,
    RELEASED_BACKUP,
    RELEASED_DOWNLOAD,
    REPLICATION,
    SENTINEL,
    client_as,
    password_trap,
)
from support.servers import wait_until
from support.systems.quorum import QUORUM, Servers

pytestmark = pytest.mark.processes

TOOL_USERS = [RELEASED_BACKUP, RELEASED_DOWNLOAD, "+psync +replconf|ack +replconf|capa +ping"]
HELLO = "__sentinel__:hello"


@pytest.fixture(scope="module")
def group():
    login = [
        "--user",
        "link",
        "on",
        ">secret",
        *REPLICATION.split(),
        "--masteruser",
        "link",
        "--masterauth",
        "secret",
    ]
    with Servers() as servers:
        yield servers.group([*QUORUM, *login])


@pytest.fixture(scope="module")
def server():
    with Servers() as servers:
        yield servers.start([])


@pytest.mark.parametrize("rules", TOOL_USERS)
def test_a_backup_user_sets_transfer_options_but_announces_no_address(server, rules):
    with client_as(server, rules) as client:
        for option in ("listening-port 7", "capa eof LISTENING-PORT 7", "ip-address 127.0.0.1", "key-count 9",
                       "quorum-log x", "capa stops-at-errors"):  # fmt: skip
            assert client.call("REPLCONF", *option.split()).raw.startswith(b"-NOPERM"), option
        assert client.call("REPLCONF", "rdb-only", "0").raw == b"+OK\r\n"


@pytest.mark.parametrize(
    "rules",
    [
        REPLICATION,
        "+psync +replconf",
        f"~* {REPLICATION} +info +cluster|myid",
        "~* +@all",
        f"~* +@all -@admin {REPLICATION}",
        f"~* +@read +@connection +info {REPLICATION}",
    ],
)
def test_a_replication_user_announces_its_address(server, rules):
    with client_as(server, rules) as client:
        for host in ("db_1.example.com", "fe80::1%eth0", "127.0.0.1"):
            assert client.call("REPLCONF", "listening-port", 7, "ip-address", host).raw == b"+OK\r\n"


@pytest.mark.parametrize(
    "option",
    [
        ("ip-address", "a\r\nrole:slave"),
        ("ip-address", "a,port=1"),
        ("ip-address", "a\x0bb"),
        ("listening-port", -1),
        ("listening-port", 65536),
    ],
)
def test_an_announced_address_must_be_one(server, option):
    assert server.call("REPLCONF", *option).is_error


@pytest.mark.parametrize("rules", TOOL_USERS[:2])
def test_a_backup_user_is_no_quorum_member(group, rules):
    primary = group[0]
    with password_trap() as trap, client_as(primary, rules) as client:
        report = Report(
            Member(b"f" * 40, b"127.0.0.1:%d" % trap.port, b""),
            LogPosition(primary.info()["quorum_group"].encode(), 99, 1),
        )
        report.term = 99
        assert client.call("REPLCONF", "QUORUM", "REPORT", report.encode()).raw.startswith(b"-NOPERM")
        assert client.call("REPLCONF", "QUORUM", "ACK", "1 999999").raw.startswith(b"-NOPERM")
        wait_until(lambda: primary.value("SET", "k", 1) == b"OK", 60, "a write")
        assert int(primary.info()["quorum_term"]) < 99 and not trap.received


@pytest.mark.parametrize("rules", TOOL_USERS)
def test_a_backup_user_cannot_promote_a_replica(group, rules):
    replica = group[1]
    with client_as(replica, rules) as client:
        reply = client.call("PSYNC", replica.info()["master_replid"], 1, "FAILOVER")
    assert replica.info()["role"] == "slave" and reply.raw.startswith(b"-NOPERM")


@pytest.mark.parametrize("rules", [APPLICATION, f"+multi +exec +eval (+publish &{HELLO} &news)"])
def test_only_a_user_who_may_move_the_primary_publishes_hello_messages(server, rules):
    with server.client() as listener, client_as(server, rules) as client:
        listener.call("SUBSCRIBE", HELLO)
        assert client.call("PUBLISH", HELLO, "forged").raw.startswith(b"-NOPERM")
        assert client.call("EVAL", "return redis.call('publish', ARGV[1], 'forged')", 0, HELLO).is_error
        assert client.pipeline([["MULTI"], ["PUBLISH", HELLO, "forged"], ["EXEC"]])[-1].is_error
        assert not client.call("PUBLISH", "news", "text").is_error
        with client_as(server, SENTINEL, "sentinel") as sentinel:
            sentinel.call("PUBLISH", HELLO, "real")
        assert listener.call("PING").plain() == [b"message", HELLO.encode(), b"real"]


def test_allowed_peers_limits_what_is_announced_and_where_the_server_logs_in():
    with Servers() as servers, password_trap() as trap:
        server = servers.start(["--allowed-peers", "127.0.0.1:1,*.example.com", "--masterauth", "secret"])
        report = Report(Member(b"f" * 40, b":%d" % trap.port, b""), LogPosition(b"", 0, 0)).encode()
        with client_as(server, f"{REPLICATION} +sync") as client:
            client.call("REPLCONF", "listening-port", trap.port)
            for request in (["PSYNC", "?", -1], ["SYNC"], ["REPLCONF", "QUORUM", "REPORT", report]):
                assert b"not in allowed-peers" in client.call(*request).raw
        assert server.call("CONFIG", "SET", "allowed-peers", "127.0.0.*").is_error
        server.call("REPLICAOF", "127.0.0.1", trap.port)
        server.wait_for_log("not in allowed-peers")
        assert not trap.received
        server.call("CONFIG", "SET", "allowed-peers", "127.0.0.0/8")
        wait_until(lambda: b"secret" in trap.received, 60, "a login")


@pytest.mark.parametrize("rules", ["+replconf +ping", "+replconf +psync"])
def test_a_user_that_cannot_follow_a_primary_is_no_quorum_member(server, rules):
    with client_as(server, rules) as client:
        assert client.call("REPLCONF", "listening-port", 7).raw == b"+OK\r\n"
        assert client.call("REPLCONF", "quorum-log", "x").raw.startswith(b"-NOPERM Only a replication user")
