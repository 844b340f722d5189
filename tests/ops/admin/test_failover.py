"""Single steps of `gossamer failover`; test_any_topology.py has whole ones."""

from types import SimpleNamespace
from typing import Any

import pytest

from gossamer.ops.admin.failover import send_with_retry
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address
from support.servers import start_gossamer, wait_until
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.data_path import succeeds

pytestmark = pytest.mark.processes


def test_the_old_primary_is_demoted_although_a_sentinel_closes_the_connection() -> None:
    with start_gossamer() as server, server.client() as sentinel:
        made: list[Connection] = []

        def connect(address: Address, access: Access) -> Connection:
            made.append(Connection(address, access, 10.0))
            if len(made) == 1:
                made[0].call("PING")
                sentinel.call("CLIENT", "KILL", "TYPE", "normal")
            return made[-1]

        session: Any = SimpleNamespace(connect=connect)
        target: Any = SimpleNamespace(access=Access())
        send_with_retry(session, target, Address("127.0.0.1", server.port), "SET", "told", 1)
        assert sentinel.call("GET", "told").plain() == b"1"


def test_it_waits_until_the_sentinel_has_found_a_new_replica() -> None:
    with SentinelGroup(["gossamer"], ["gossamer"], quorum=1, down_after_ms=30_000, quick=False) as made:
        sentinel = made.sentinels[0]
        wait_until(
            lambda: sentinel.state("SENTINEL", "MASTER", NAME)["runid"] != ""
        )  # its next INFO is in 10 s
        replica = made.add_server("gossamer")
        with made.servers[0].client() as client:
            wait_until(lambda: b"state=online" in client.call("INFO", "replication").raw)
        succeeds("failover", f"sentinel://127.0.0.1:{sentinel.port}/{NAME}", "--yes")
        assert sentinel.primary_port() == replica.port


def test_a_replica_without_a_link_neither_holds_up_a_failover_nor_is_promoted() -> None:
    with SentinelGroup(["gossamer"], ["gossamer"] * 3, quorum=1, down_after_ms=30_000) as made:
        made.wait_ready()
        made.tolerate_pauses()
        primary, linked, unlinked = made.servers
        with unlinked.client() as client, primary.client() as writer:
            client.call(
                "CONFIG", "SET", "masterauth", "wrong", "masteruser", "nobody", "replica-priority", 10
            )
            client.call("CLIENT", "KILL", "TYPE", "master")
            wait_until(lambda: b"master_link_status:down" in client.call("INFO", "replication").raw)
            writer.call("SET", "late", 1)
        succeeds("failover", f"sentinel://127.0.0.1:{made.sentinels[0].port}/{NAME}", "--yes")
        assert made.sentinels[0].primary_port() == linked.port
        with linked.client() as client:
            assert client.call("GET", "late").plain() == b"1"


@pytest.mark.timing
def test_a_sentinel_logs_in_again_after_its_login_was_refused() -> None:
    lines = [f"auth-user {NAME} watcher", f"auth-pass {NAME} secret"]
    arguments = ["--requirepass", "admin"]
    with SentinelGroup(["gossamer"], ["gossamer"], 1, lines=lines, server_arguments=arguments) as made:
        sentinel = made.sentinels[0]
        wait_until(lambda: "s_down" in sentinel.state("SENTINEL", "MASTER", NAME)["flags"])
        with made.servers[0].client() as client:
            client.call("AUTH", "admin")
            client.call("ACL", "SETUSER", "watcher", "on", ">secret", "+@all", "&*")
        wait_until(lambda: "s_down" not in sentinel.state("SENTINEL", "MASTER", NAME)["flags"])
