"""`gossamer config set`: settings that are actions, and settings that drop data."""

import json
import shutil
import socket
import ssl
from contextlib import ExitStack

import pytest

from gossamer.ops.common.reports import Info
from gossamer.ops.common.system_nodes import InspectedServer
from support.network.certificates import make_certificates, openssl
from support.servers import free_port, wait_until
from support.tools.data_path import AT_ONCE, do, fails, succeeds
from support.tools.manager import run_tool
from support.tools.tool_runs import Server

pytestmark = pytest.mark.processes

KINDS = ["gossamer", pytest.param("redis-server-8.8", marks=pytest.mark.peers)]
KEYS = 1000
FILES = ["tls-cert-file", "tls.crt", "tls-key-file", "tls.key"]


@pytest.fixture
def stack():
    with ExitStack() as entered:
        yield entered


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def install(server, certificates, name, as_name="tls"):
    for suffix in ("crt", "key"):
        shutil.copy(certificates / f"{name}.{suffix}", server.directory / f"{as_name}.{suffix}")


def start_with_tls(stack, certificates, kind="gossamer", *arguments):
    port = free_port()
    options = ["--tls-port", str(port), "--tls-cert-file", "tls.crt", "--tls-key-file", "tls.key"]
    options += ["--tls-auth-clients", "no", "--tls-ca-cert-file", str(certificates / "ca.crt"), *AT_ONCE]
    server = stack.enter_context(Server(kind, [*options, *arguments], start=False))
    install(server, certificates, "server")
    server.start()
    server.tls_port = port
    return server


def serves(server, certificates, name):
    served = ssl.get_server_certificate(("127.0.0.1", server.tls_port))
    return served.split() == (certificates / f"{name}.crt").read_text().split()


def with_replica(stack, primary, start):
    replica = start("--replicaof", "127.0.0.1", str(primary.port))
    wait_until(lambda: "state=online" in primary.info().get("slave0", ""))
    replica.wait_for_info(master_link_status="up")
    return replica


def document(*words):
    status, output, _ = run_tool(["config", "set", *map(str, words), "--json"])
    return status, json.loads(output)


@pytest.mark.parametrize("kind", KINDS)
def test_unchanged_paths_reload_the_certificate_of_every_server(stack, certificates, kind):
    primary = start_with_tls(stack, certificates, kind)
    replica = with_replica(stack, primary, lambda *words: start_with_tls(stack, certificates, kind, *words))
    install(primary, certificates, "client")
    assert "reload tls-cert-file tls.crt" in succeeds("config", "set", primary, *FILES, "--dry-run")
    assert serves(primary, certificates, "server")
    output = succeeds("config", "set", primary, *FILES, "--yes")
    assert f"{primary} serves a new certificate" in output and serves(primary, certificates, "client")
    assert f"[WARNING] {replica} still serves its former certificate" in output

    install(primary, certificates, "server")
    (replica.directory / "tls.key").write_text("half a key")
    output = fails("config", "set", primary, *FILES, "--yes")
    assert f"{primary} reloaded the files" in output and "nothing was changed" not in output
    assert serves(primary, certificates, "server") and serves(replica, certificates, "server")


def test_a_certificate_that_has_expired_or_is_not_trusted_is_reported(stack, certificates):
    server = start_with_tls(stack, certificates)
    words = [f"127.0.0.1:{server.tls_port}", "--cacert", certificates / "ca.crt", *FILES, "--yes"]
    install(server, certificates, "other")
    status, result = document(*words)
    assert status == 0 and "New connections with this command's TLS options fail" in result["warnings"][0]
    assert [each["is_new"] for each in result["certificates"].values()] == [True]

    install(server, certificates, "server")
    signing = ["-CA", "ca.crt", "-CAkey", "ca.key", "-days", "0", "-out", str(server.directory / "tls.crt")]
    openssl(certificates, "x509", "-req", "-in", "server.csr", *signing)
    assert "serves an expired certificate" in fails("config", "set", server, *FILES, "--yes")


def test_the_ca_and_the_client_certificate_are_read_again_too(stack, certificates):
    server = start_with_tls(stack, certificates)
    authority = server.directory / "ca.crt"
    shutil.copy(certificates / "ca.crt", authority)
    install(server, certificates, "client", "outgoing")
    client_files = ["tls-client-cert-file", "outgoing.crt", "tls-client-key-file", "outgoing.key"]
    succeeds(
        "config",
        "set",
        server,
        "tls-ca-cert-file",
        "ca.crt",
        "tls-auth-clients",
        "yes",
        *client_files,
        "--yes",
    )
    shutil.copy(certificates / "otherca.crt", authority)
    assert "WARNING" not in succeeds("config", "set", server, "tls-ca-cert-file", "ca.crt", "--yes")
    context = ssl._create_unverified_context(
        certfile=certificates / "other.crt", keyfile=certificates / "other.key"
    )
    with context.wrap_socket(socket.create_connection(("127.0.0.1", server.tls_port), 60)) as connection:
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"

    (server.directory / "outgoing.key").write_text("half a key")
    assert "Unable to update TLS configuration" in fails("config", "set", server, *client_files, "--yes")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_an_unchanged_password_that_an_acl_rule_overrides_is_reported(stack, kind):
    server = stack.enter_context(
        Server(kind, ["--requirepass", "old", "--user", "admin", "on", ">secret", "+@all"])
    )
    words = ["config", "set", f"redis://admin:secret@{server}", "requirepass", "old", "--yes"]
    assert "WARNING" not in succeeds(*words)
    do(server, "AUTH admin secret", "ACL SETUSER default resetpass >new")
    assert "refuses this password" in succeeds(*words)
    do(server, "AUTH admin secret", "ACL SETUSER default nopass")
    assert "needs no password" in fails(*words)


def filled(stack, policy, kind="gossamer", expiring=0):
    server = stack.enter_context(
        Server(kind, ["--maxmemory-policy", policy, "--rdbcompression", "no", *AT_ONCE])
    )
    do(server, *(["SET", f"key:{n}", "x" * 4000, *["EX", 3600] * (n < expiring)] for n in range(KEYS)))
    return server


def used_bytes(server):
    return int(server.info("memory")["used_memory"])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_a_lower_limit_says_what_it_evicts_and_needs_consent_to_evict_everything(stack, kind):
    server = filled(stack, "allkeys-lru", kind)
    replica = with_replica(stack, server, lambda *words: stack.enter_context(Server(kind, words)))
    assert "WARNING" not in succeeds("config", "set", server, "maxmemory", "1gb", "--yes")
    assert "WARNING" not in succeeds("config", "set", server, "maxmemory", "500mb", "--yes")
    for option in ("--yes", "--dry-run"):
        output = fails("config", "set", server, "maxmemory", 2, option)
        assert f"about {KEYS} of {KEYS} keys" in output and "--allow-eviction" in output
    assert (
        do(server, "DBSIZE") == KEYS and "maxmemory 500mb" in (replica.directory / "server.conf").read_text()
    )

    status, result = document(server, "maxmemory", used_bytes(server) - KEYS * 2000, "--yes")
    [eviction] = result["evictions"]
    assert (status, eviction["server"], eviction["evictable_keys"]) == (0, str(server), KEYS)
    wait_until(lambda: KEYS - do(server, "DBSIZE") > eviction["evicted_keys"] * 0.7)
    assert KEYS - do(server, "DBSIZE") < eviction["evicted_keys"] * 1.5

    # A cache is always full: neither another policy for the same keys nor more memory is a new loss.
    succeeds("config", "set", server, "maxmemory-policy", "allkeys-random", "--yes")
    succeeds("config", "set", server, "maxmemory", eviction["maxmemory"] + 1, "--yes")


@pytest.mark.usefixtures("mainly_simulated")
def test_a_rollback_of_the_limit_does_not_claim_that_nothing_was_changed(stack):
    server = filled(stack, "allkeys-lru")
    replica = with_replica(stack, server, lambda *words: stack.enter_context(Server("gossamer", words)))
    do(replica, ["ACL", "SETUSER", "default", "-config|set"])
    output = fails("config", "set", server, "maxmemory", used_bytes(server) - KEYS * 2000, "--yes")
    assert int(server.info("memory")["maxmemory"]) == 0 and do(server, "DBSIZE") < KEYS
    assert "evicted meanwhile are gone" in output and "nothing was changed" not in output


@pytest.mark.usefixtures("mainly_simulated")
def test_a_policy_that_reaches_more_keys_of_a_full_server_is_announced(stack):
    server = filled(stack, "noeviction", expiring=10)
    assert "it will refuse writes" in succeeds(
        "config", "set", server, "maxmemory", used_bytes(server) // 2, "--yes"
    )
    assert "about 10 of 10 keys with a TTL" in fails(
        "config", "set", server, "maxmemory-policy", "volatile-ttl", "--yes"
    )
    assert f"of {KEYS} keys" in succeeds(
        "config", "set", server, "maxmemory-policy", "ALLKEYS-LFU", "--dry-run"
    )
    assert "larger backlog" in succeeds("config", "set", server, "repl-backlog-size", "100mb", "--dry-run")
    succeeds("config", "set", server, "maxmemory", 0, "maxmemory-policy", "allkeys-lfu", "--yes")
    assert do(server, "DBSIZE") == KEYS


@pytest.mark.usefixtures("mainly_simulated")
def test_a_replica_that_begins_to_obey_its_limit_is_announced(stack):
    server = filled(stack, "allkeys-lru")
    limit = ["--maxmemory", "1mb", "--maxmemory-policy", "allkeys-lru"]
    replica = with_replica(
        stack, server, lambda *words: stack.enter_context(Server("gossamer", [*words, *limit]))
    )
    status, result = document(server, "replica-ignore-maxmemory", "no", "--dry-run", "--allow-eviction")
    assert (status, [each["server"] for each in result["evictions"]]) == (0, [str(replica)])


@pytest.mark.parametrize(
    ("omitted", "text"), [("memory", "It is unknown how much"), ("keyspace", "an unknown number of keys")]
)
@pytest.mark.usefixtures("mainly_simulated")
def test_a_figure_that_the_server_omits_is_unknown(stack, monkeypatch, omitted, text):
    server, info = filled(stack, "allkeys-lru"), InspectedServer.info
    monkeypatch.setattr(
        InspectedServer, "info", lambda self, name: Info({}) if name == omitted else info(self, name)
    )
    assert text in succeeds("config", "set", server, "maxmemory", "1mb", "--dry-run")
    assert do(server, "DBSIZE") == KEYS


@pytest.mark.usefixtures("mainly_simulated")
def test_turning_persistence_off_is_announced(stack):
    server = stack.enter_context(Server("gossamer", ["--appendonly", "yes", "--save", "3600 1"]))
    assert "WARNING" not in succeeds("config", "set", server, "save", "", "--dry-run")
    assert "only snapshots" in succeeds("config", "set", server, "appendonly", "no", "--dry-run")
    assert "will save nothing" in succeeds(
        "config", "set", server, "appendonly", "no", "save", "", "--dry-run"
    )


@pytest.mark.parametrize("kind", KINDS)
def test_a_directive_without_effect_gets_a_warning_unless_it_has_its_default(stack, kind):
    server = filled(stack, "noeviction", kind)
    name = "active-defrag-threshold-lower"
    for percent in (20, 10):
        status, result = document(server, name, percent, "hz", 20, "--yes")
        assert status == 0 and do(server, f"CONFIG GET {name}")[1] == b"%d" % percent
        expected = [True] if percent != 10 and kind == "gossamer" else []
        assert [name in each for each in result["warnings"]] == expected
