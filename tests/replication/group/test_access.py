"""Passwords, ACL users, TLS and connection limits for forwarded clients."""

import ssl

import pytest
import redis

from support.network.certificates import make_certificates
from support.servers import free_port, wait_until
from support.systems.groups import GroupOfProcesses

pytestmark = pytest.mark.processes

PATIENT = ["--quorum-timeout", "60"]


@pytest.fixture(scope="module")
def group():
    with GroupOfProcesses(
        arguments=[*PATIENT, "--group-election-timeout", "20000"], password="secret"
    ) as group:
        yield group


def set_user(group, members, name, *rules):
    for member in members:
        assert group.value(member, "ACL", "SETUSER", name, "reset", "on", ">pw", *rules) == b"OK"


def as_user(member, name, *argv):
    with member.client() as client:
        return client.pipeline([("AUTH", name, "pw"), argv])[1].raw


def test_requirepass_is_enough_and_a_client_without_it_is_not_forwarded(group):
    follower = group.followers()[0]
    assert follower.value("INCR", "n").startswith(b"-NOAUTH")
    assert follower.value("REPLCONF", "GROUP", "FORWARD").startswith(b"-NOAUTH")
    assert group.value(follower, "INCR", "n") == 1


def test_the_primary_judges_every_login_while_the_members_users_differ():
    with GroupOfProcesses(
        arguments=[*PATIENT, "--group-election-timeout", "20000"], password="secret", start=False
    ) as group:
        strict, lax, _ = group.members
        strict.arguments += [
            "--user",
            "app",
            "on",
            ">pw",
            "~app:*",
            "+set",
            "--user",
            "boss",
            "on",
            ">new",
            "~*",
            "+@all",
        ]
        lax.arguments += ["--user", "app", "on", ">pw", "~*", "+@all", "--user", "boss", "on", ">pw", "+ping"]
        lax.arguments += ["--user", "extra", "on", ">pw", "~*", "+@all", "--requirepass", ""]
        for member in group.members:
            member.arguments += ["--masteruser", "default", "--masterauth", "secret"]
        group.start()
        group.hand_over(strict)
        assert as_user(lax, "app", "SET", "app:1", 1) == b"+OK\r\n"
        assert as_user(lax, "app", "SET", "other", 1).startswith(b"-NOPERM")
        for name in ("extra", "boss", "default"):
            assert as_user(lax, name, "SET", "app:1", 2).startswith(b"-WRONGPASS")
        assert lax.value("SET", "app:1", 2).startswith(b"-NOAUTH")
        assert lax.value("ACL", "SETUSER", "boss", ">mine").startswith(b"-NOAUTH")
        assert group.value(strict, "MGET", "app:1", "other") == [b"1", None]

        differing = "requirepass user:app user:boss user:default user:extra"
        lax.wait_for_info(group_shared_differing=differing)
        assert f"The members differ in {differing}" in strict.log.read_text()
        assert group.value(lax, "ACL", "DELUSER", "extra", "boss") == 1
        assert group.value(lax, "ACL", "SETUSER", "app") == b"OK"
        assert group.value(lax, "CONFIG", "SET", "requirepass", "secret") == b"OK"
        wait_until(lambda: "group_shared_differing" not in group.info(lax))
        assert group.value(lax, "ACL", "LIST") == group.value(strict, "ACL", "LIST")


def test_only_the_members_own_user_may_speak_for_clients(group):
    primary = group.primary()
    set_user(group, [primary], "replica", "+psync", "+replconf", "+ping")
    for action in ("FORWARD", "STATE"):
        assert as_user(primary, "replica", "REPLCONF", "GROUP", action).startswith(
            b"-NOPERM Only this server's"
        )


def test_forwarded_clients_count_towards_the_primarys_maxclients(group):
    primary, follower = group.primary(), group.followers()[0]
    with group.client(primary) as admin:
        assert admin.call("CONFIG", "SET", "maxclients", 1).plain() == b"OK"
        try:
            assert group.value(follower, "SET", "k", 1) == b"-ERR max number of clients reached\r\n"
        finally:
            assert admin.call("CONFIG", "SET", "maxclients", 1000).plain() == b"OK"


@pytest.mark.timing
def test_members_log_in_as_a_replication_user():
    user = ["--user", "member", "on", ">pw", "+psync", "+replconf", "+ping"]
    login = ["--masteruser", "member", "--masterauth", "pw"]
    with GroupOfProcesses(arguments=[*PATIENT, *user, *login], password="secret") as group:
        assert group.value(group.followers()[0], "INCR", "n") == 1
        group.primary().crash()
        assert group.value(group.followers()[0], "INCR", "n") == 2


def test_a_wrong_password_is_named():
    with GroupOfProcesses(password="secret", start=False) as group:
        first, second, _ = group.members
        second.arguments[-1] = "other"
        first.start()
        second.start()
        group.wait(lambda: "WRONGPASS" in group.info(first).get("quorum_problem", ""), "the reason")


@pytest.mark.timing
def test_tls_with_client_certificates(tmp_path):
    certificates = make_certificates(tmp_path)
    ports = [free_port() for _ in range(3)]
    options = {
        "tls-cert-file": certificates / "server.crt",
        "tls-key-file": certificates / "server.key",
        "tls-ca-cert-file": certificates / "ca.crt",
        "tls-replication": "yes",
        "tls-auth-clients-user": "CN",
        "compat": "valkey:9.1",
        "enable-debug-command": "yes",
        "group-members": ",".join(f"127.0.0.1:{port}" for port in ports),
    }
    arguments = [str(word) for name, value in options.items() for word in (f"--{name}", value)]
    user = ["--user", "client", "on", "~*", "+@all"]
    with GroupOfProcesses(arguments=[*PATIENT, *arguments, *user], start=False) as group:
        for member, port in zip(group.members, ports, strict=True):
            member.arguments += ["--tls-port", str(port)]
        group.start()
        primary, follower = group.primary(), group.followers()[0]
        client = redis.Redis(
            port=ports[group.members.index(follower)],
            host="127.0.0.1",
            ssl=True,
            ssl_cert_reqs=ssl.CERT_NONE,
            ssl_check_hostname=False,
            ssl_certfile=str(certificates / "client.crt"),
            ssl_keyfile=str(certificates / "client.key"),
            socket_timeout=60,
        )
        with client:
            value = bytes(range(256)) * 12_000
            assert client.set("big", value) and client.get("big") == value
            assert client.acl_whoami() in ("client", b"client")
        sentinel_port = free_port()
        assert follower.value("CONFIG", "SET", "group-sentinel-port", sentinel_port) == b"OK"
        client.get_connection_kwargs()["port"] = sentinel_port
        client.connection_pool.reset()
        with client:
            assert client.info("server")["redis_mode"] == "sentinel"
        with primary.client() as busy:  # the echo works on these connections too
            busy.send("DEBUG", "SLEEP", 3)
            wait_until(lambda: "state=busy" in str(group.info(follower, "replication")))
        assert group.primary() is primary


def test_a_user_line_that_overrides_requirepass_is_named():
    user = ["--user", "default", "on", ">old", "~*", "+@all"]
    with GroupOfProcesses(arguments=user, password="new", start=False) as group:
        group.members[0].start()
        group.members[0].wait_for_log("a `user default` line")
