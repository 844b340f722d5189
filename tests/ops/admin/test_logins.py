"""All tools log in by one rule, and name the login that stands in their way."""

import re
from contextlib import ExitStack, contextmanager

import pytest

from gossamer.ops.common.client import Connection, LoginRefused
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.targets import Access, Address, parse_target
from gossamer.ops.topology.tracking import OtherSystem, tracked
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.data_path import AT_ONCE, at, do, fails, succeeds, tool
from support.tools.operator import shell_words

pytestmark = [pytest.mark.peers, pytest.mark.slow]
every_make = pytest.mark.parametrize(
    "kind", ["gossamer", "redis-server", "redis-server-8.8", "valkey-server-9"]
)

WORD = "secret-word"
PASSWORD, MASTERAUTH = ["--requirepass", WORD], ["--masterauth", WORD]
VARIABLES = {"PRIMARY_PASSWORD": WORD, "NEW_PASSWORD": WORD, "MASTERUSER_PASSWORD": "link"}


@pytest.fixture(autouse=True)
def exported_password(monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", WORD)


def ask(server, *words):
    with server.client() as client:
        client.call("AUTH", WORD)
        return client.call(*words).plain()


@contextmanager
def replicated(kind, primary_options, *replica_options):
    with ExitStack() as stack:
        servers = [stack.enter_context(ServerProcess(kind, [*AT_ONCE, *primary_options]))]
        for options in replica_options:
            follow = ["--replicaof", "127.0.0.1", str(servers[0].port)]
            servers.append(stack.enter_context(ServerProcess(kind, [*AT_ONCE, *options, *follow])))
        ask(servers[0], "SET", "key", 1)
        wait_until(lambda: ask(servers[0], "INFO", "replication").count(b"state=online") == len(servers) - 1)
        wait_until(lambda: all(ask(each, "ROLE")[3] == b"connected" for each in servers[1:]))
        yield servers


def follow_advice(output):
    """The servers have no files to save it in."""
    command = re.search(r"`(gossamer config set \S+ (requirepass|master).*?)`", output)[1]
    tool(*shell_words(command, VARIABLES), "--yes")


def assert_fails_over(primary, replica):
    output = succeeds("failover", primary, "--yes")
    assert "interrupted" not in output and "warning" not in output, output
    assert ask(replica, "ROLE")[0] == b"master" and ask(primary, "ROLE")[3] == b"connected"
    assert ask(replica, "GET", "key") == b"1"


@every_make
@pytest.mark.parametrize("masterauth", [[], ["--masterauth", "outdated"]], ids=["missing", "outdated"])
def test_failover_names_the_primarys_masterauth_beforehand(kind, masterauth):
    with replicated(kind, PASSWORD + masterauth, PASSWORD + MASTERAUTH) as (primary, replica):
        output = fails("failover", primary, "--dry-run")
        assert "masterauth" in output and "would be aborted" in output
        assert fails("failover", primary, "--yes") == output
        follow_advice(output)
        assert_fails_over(primary, replica)


@every_make
def test_the_advice_keeps_a_replication_user(kind):
    user = ["--user", "link", "on", ">link", "+psync", "+replconf", "+ping"]
    login = ["--masteruser", "link", "--masterauth", "link"]
    with replicated(kind, PASSWORD + user, PASSWORD + user + login) as (primary, replica):
        follow_advice(fails("failover", primary, "--dry-run"))
        assert ask(replica, "CONFIG", "GET", "masterauth")[1] == b"link"
        assert_fails_over(primary, replica)


@every_make
def test_failover_names_a_replication_user_without_psync_beforehand(kind):
    login = [*PASSWORD, "--masteruser", "link", "--masterauth", "link", "--user", "link", "on", ">link"]
    with replicated(kind, [*login, "+psync", "+replconf", "+ping"], login) as (primary, replica):
        output = fails("failover", primary, "--dry-run")
        assert "denies PSYNC to the user link" in output
        succeeds(*shell_words(re.search(r"`(gossamer cli .*?)`", output)[1], VARIABLES))
        assert_fails_over(primary, replica)


@every_make
def test_doctor_reports_a_primary_without_masterauth(kind):
    with replicated(kind, PASSWORD, PASSWORD + MASTERAUTH) as (primary, replica):
        output = tool("doctor", primary)[1]
        assert "[masterauth]" in output
        follow_advice(output)
        assert_fails_over(primary, replica)


@every_make
def test_an_abort_is_not_called_a_timeout(kind):
    with replicated(kind, PASSWORD, PASSWORD + MASTERAUTH) as (primary, _):
        ask(primary, "ACL", "SETUSER", "default", "-config")
        output = fails("failover", primary, "--yes", "--wait", "600")
        assert "has aborted the failover" in output and not re.search(r"\b600\b", output)


@every_make
@pytest.mark.parametrize("adviser", ["failover --dry-run", "doctor"])
def test_a_replica_without_a_password_is_named_and_repaired(kind, adviser):
    with replicated(kind, PASSWORD, MASTERAUTH) as (primary, replica):
        status, output = tool(*adviser.split(), primary)
        assert adviser == "doctor" or (
            status == 1 and f"{at(replica)} has no password, so it would" in output
        )
        follow_advice(output)
        assert replica.call("PING").is_error
        assert_fails_over(primary, replica)


def test_failover_prefers_a_replica_with_the_password_and_warns_of_one_that_could_not_follow():
    both = PASSWORD + MASTERAUTH
    with replicated("gossamer", both, MASTERAUTH, both) as (primary, unprotected, protected):
        do(unprotected, "CONFIG SET masterauth outdated")
        output = succeeds("failover", primary, "--dry-run")
        assert f"{at(protected)} takes over" in output
        assert f"{at(protected)} does not accept the masterauth of {at(unprotected)}" in output


def test_a_replica_that_refuses_the_login_is_not_called_silent():
    with replicated("gossamer", PASSWORD, PASSWORD + MASTERAUTH) as (primary, replica):
        ask(replica, "CONFIG", "SET", "requirepass", "other")
        for words in (
            ["failover", primary],
            ["config", "set", primary, "hz", 11],
            ["config", "diff", primary],
        ):
            assert f"{at(replica)} cannot be used: login refused" in fails(*words)


@every_make
def test_every_tool_continues_at_a_server_without_a_password_and_warns_once(kind, tmp_path):
    with ServerProcess(kind, AT_ONCE) as server:
        do(server, "SET key 1")
        for words in (
            ["backup", server, tmp_path],
            ["keys", "delete", server, "key", "--yes"],
            ["restore", tmp_path, server],
            ["compare", tmp_path, server],
            ["config", "get", server, "hz"],
        ):
            assert succeeds(*words).count(f"{at(server)} has no password") == 1
        assert "is not used" not in tool("doctor", server)[1]
        assert do(server, "GET key") == b"1"


def test_a_named_user_is_not_replaced_by_the_default_one():
    with ServerProcess("gossamer") as server:
        address = Address("127.0.0.1", server.port)
        with pytest.raises(LoginRefused):
            Connection(address, Access("operator", WORD))
        do(server, "ACL SETUSER watcher on >other +info")
        with Connection(
            address, Access("", WORD, sentinel_user="watcher", sentinel_password="other")
        ) as link:
            assert link.call("ACL", "WHOAMI") == b"default"


@every_make
def test_keys_move_to_a_node_without_a_password(kind):
    with ClusterOfProcesses([kind], 2) as cluster:
        source, target = cluster.nodes
        ids = [do(node, "CLUSTER MYID").decode() for node in cluster.nodes]
        do(source, "SET {06S}key 1", f"CONFIG SET requirepass {WORD}")  # in slot 0
        succeeds(
            "cluster",
            "reshard",
            source,
            "--from",
            ids[0],
            "--to",
            ids[1],
            "--slots",
            1,
            "--no-atomic",
            "--yes",
        )
        assert do(target, "GET {06S}key") == b"1"


def test_a_cluster_failover_warns_that_the_old_primary_could_not_follow():
    with ClusterOfProcesses(["gossamer"], 1, 1) as cluster:
        primary, replica = cluster.nodes
        do(replica, f"CONFIG SET masterauth {WORD}")
        for node in cluster.nodes:
            do(node, f"CONFIG SET requirepass {WORD}")
        output = succeeds("failover", primary, "--to", replica, "--dry-run")
        assert f"{at(primary)} has no masterauth" in output
        follow_advice(output)
        assert "masterauth" not in succeeds("failover", primary, "--to", replica, "--yes")
        wait_until(lambda: ask(primary, "ROLE")[3:4] == [b"connected"])


@every_make
def test_a_cluster_failover_names_the_masterauth_of_a_replica_without_a_link(kind):
    with ClusterOfProcesses([kind], 1, 1) as cluster:
        primary, replica = cluster.nodes
        for node in cluster.nodes:
            do(node, f"CONFIG SET requirepass {WORD}")
        ask(primary, "CLIENT", "KILL", "TYPE", "replica")
        wait_until(lambda: ask(replica, "ROLE")[3] != b"connected")
        output = fails("failover", primary, "--to", replica, "--dry-run")
        assert f"{at(primary)}, which does not accept its masterauth" in output
        follow_advice(output)
        wait_until(lambda: ask(replica, "ROLE")[3] == b"connected")
        succeeds("failover", primary, "--to", replica, "--yes")
        assert ask(replica, "ROLE")[0] == b"master"


def test_another_server_without_a_password_at_the_sentinels_address_is_not_changed(monkeypatch):
    """As behind a port forward, the primary's address leads to a local server."""
    with (
        SentinelGroup(["redis-server"], ["redis-server"] * 2, 1) as group,
        ServerProcess("gossamer") as local,
    ):
        group.wait_ready()
        do(local, "SET key 1")
        open_socket, reported = Connection.open_socket, Address("127.0.0.1", group.servers[0].port)

        def forwarded(self, timeout_s):
            with monkeypatch.context() as patch:
                if self.address == reported:
                    patch.setattr(self, "address", Address("127.0.0.1", local.port))
                return open_socket(self, timeout_s)

        monkeypatch.setattr(Connection, "open_socket", forwarded)
        url = f"sentinel://{at(group.sentinels[0])}/{NAME}"
        assert "unrelated server" in fails("config", "set", url, "hz", 11, "--yes")
        assert "unrelated server" in fails("failover", url, "--yes")
        fails("keys", "delete", url, "key", "--yes")
        target = parse_target(url, Access(password=WORD))
        with pytest.raises(OtherSystem):  # `restore` relies on this alone, and retries for 45 s
            Connection(reported, tracked(target, system=discover(target)).access)
        assert do(local, "GET key") == b"1" and do(local, "CONFIG GET hz")[1] == b"10"


@every_make
def test_failover_names_the_users_that_the_successor_lacks(kind):
    with replicated(kind, PASSWORD + MASTERAUTH, PASSWORD + MASTERAUTH) as (primary, replica):
        ask(primary, "ACL", "SETUSER", "app", "on", ">own", "+get")
        assert "could not log in: app." in succeeds("failover", primary, "--dry-run")
        ask(replica, "ACL", "SETUSER", *ask(primary, "ACL", "LIST")[0].split()[1:])
        assert_fails_over(primary, replica)
