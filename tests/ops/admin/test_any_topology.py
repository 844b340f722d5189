"""`gossamer failover`, `config`, `keys` and `doctor` on a primary with replicas, with Sentinels, and on a cluster."""

from __future__ import annotations

import getpass
import json
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from gossamer.ops.common.client import Connection
from gossamer.ops.common.session import Session
from gossamer.ops.common.targets import Access, Address
from support.servers import ServerProcess, free_port, program_of, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run_tool
from support.tools.ssh import ssh_server

pytestmark = pytest.mark.peers
QUICK = ["--repl-diskless-sync-delay", "0"]


class ServerWithFile(ServerProcess):
    """A server with a configuration file, so that CONFIG REWRITE works."""

    def __init__(self, kind: str, lines: Sequence[str] = ()) -> None:
        super().__init__(kind, start=False)
        self.file = self.directory / "server.conf"
        self.file.write_text("\n".join([f"port {self.port}", f"dir {self.directory}", 'save ""', *lines, ""]))
        self.start()

    def command_line(self) -> list[str]:
        return [*program_of(self.kind), str(self.file)]

    def __str__(self) -> str:
        return f"127.0.0.1:{self.port}"

    def ask(self, *words: str) -> str:
        return self.call(*words).raw.decode()

    def role(self) -> str:
        return "master" if "role:master" in self.ask("INFO", "replication") else "slave"


@pytest.fixture
def group() -> Iterator[list[ServerWithFile]]:
    """A primary and two replicas that have its data."""
    servers: list[ServerWithFile] = []
    try:
        for index in range(3):
            lines = [f"replicaof 127.0.0.1 {servers[0].port}"] if index else ["repl-diskless-sync-delay 0"]
            servers.append(ServerWithFile("redis-server", lines))
        wait_until(
            lambda: servers[0].ask("INFO", "replication").count("state=online") == 2, 60, "two replicas"
        )
        yield servers
    finally:
        for server in servers:
            server.stop()


def test_a_failover_reconfigures_the_other_replicas_and_survives_restarts(
    group: list[ServerWithFile],
) -> None:
    first, second, third = group
    first.ask("SET", "kept", "yes")
    status, output, _ = run_tool(["failover", str(third), "--to", str(second), "--dry-run"])
    assert (status, first.role()) == (0, "master")
    assert f"{second} takes over from {first}" in output
    assert run_tool(["failover", str(third), "--to", str(second)])[0] == 1, "nobody said yes"
    for _ in range(2):  # the second time it has come true already
        status, output, errors = run_tool(["failover", str(third), "--to", str(second), "--yes"])
        assert (status, errors) == (0, ""), output
        assert [server.role() for server in group] == ["slave", "master", "slave"]
    assert "kept" in second.ask("KEYS", "*")
    for server in (first, third):
        assert f"replicaof 127.0.0.1 {second.port}" in server.file.read_text()
    assert "replicaof" not in second.file.read_text()

    status, output, _ = run_tool(["failover", str(first), "--step-down", "--yes"])
    assert status == 0 and "is a replica" in output and second.role() == "master"
    assert run_tool(["failover", str(second), "--step-down", "--yes"])[0] == 0
    assert second.role() == "slave"


@pytest.mark.usefixtures("mainly_simulated")
def test_a_primary_that_is_gone_is_replaced_on_demand_only(
    group: list[ServerWithFile], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, third = group
    names = tmp_path / "targets.toml"
    names.write_text(f'[group]\nseeds = ["{first}", "{second}", "{third}"]\n')
    monkeypatch.setenv("GOSSAMER_TARGETS", str(names))
    first.crash()
    status, _, errors = run_tool(["failover", "@group", "--yes"])
    assert status == 1 and "does not answer" in errors and second.role() == "slave"
    assert run_tool(["failover", "@group", "--yes", "--force", "--to", str(third)])[0] == 0
    assert (second.role(), third.role()) == ("slave", "master")
    assert f"master_port:{third.port}" in second.ask("INFO", "replication")


def test_a_setting_is_changed_everywhere_or_nowhere(group: list[ServerWithFile]) -> None:
    at = str(group[1])
    status, output, errors = run_tool(
        ["config", "set", at, "maxmemory", "64mb", "appendonly", "yes", "--yes"]
    )
    assert (status, errors) == (0, ""), output
    for server in group:
        text = server.file.read_text()
        assert "appendonly yes" in text and ("maxmemory 64mb" in text or "maxmemory 67108864" in text)
    assert run_tool(["config", "set", at, "maxmemory", "64mb", "--dry-run"])[1] == "", "it has come true"
    status, output, _ = run_tool(["config", "get", at, "maxmemory", "appendonly"])
    assert (status, output) == (0, "appendonly yes\nmaxmemory 67108864\n")

    group[2].ask("CONFIG", "SET", "maxmemory", "1gb")
    status, output, _ = run_tool(["config", "diff", at])
    assert status == 3 and f"  1073741824  {group[2]}\n" in output
    status, _, errors = run_tool(["config", "set", at, "hz", "50", "maxmemory-policy", "nosuch", "--yes"])
    assert status == 1 and "nothing was changed" in errors
    assert "\n10\r\n" in group[0].ask("CONFIG", "GET", "hz")
    assert run_tool(["config", "set", at, "nosuch", "1", "--yes"])[0] == 1
    secret = run_tool(["config", "set", at, "masterauth", "hidden", "--yes"])[1]
    assert "hidden" not in secret + run_tool(["config", "get", at, "masterauth"])[1]


@pytest.mark.usefixtures("mainly_simulated")
def test_a_stalled_server_is_not_promoted_and_blocks_changes(
    group: list[ServerWithFile], monkeypatch: pytest.MonkeyPatch
) -> None:
    def impatient(address: Address, access: Access) -> Connection:
        return Connection(address, access, 1.0)

    monkeypatch.setattr(Session.__init__, "__defaults__", (impatient, None))
    first, second, third = group
    second.suspend()
    try:
        status, _, errors = run_tool(["config", "set", str(first), "hz", "20", "--yes"])
        assert status == 1 and f"{second} does not answer" in errors
        assert "\n10\r\n" in first.ask("CONFIG", "GET", "hz")
        assert run_tool(["failover", str(first), "--yes", "--wait", "60"])[0] == 0
        assert third.role() == "master"
    finally:
        second.resume()


def test_appendonly_is_saved_to_the_config_after_the_aof_has_all_keys(group: list[ServerWithFile]) -> None:
    server = group[0]
    for number in range(100):
        server.ask("SET", f"k{number}", "x")
    assert run_tool(["config", "set", str(server), "appendonly", "yes", "--yes"])[0] == 0
    server.crash()
    server.start()
    assert server.ask("DBSIZE") == ":100\r\n"


@pytest.mark.usefixtures("mainly_simulated")
def test_keys_of_a_cluster_are_counted_deleted_and_expire() -> None:
    with ClusterOfProcesses(["redis-server"]) as cluster:
        at = f"127.0.0.1:{cluster.nodes[0].port}"
        for number in range(60):
            for index in range(3):  # the slot's owner accepts it
                cluster.call(index, "SET", f"user:{number}", number)
                cluster.call(index, "SET", f"other:{number}", number)
        assert '[OK] 60 keys match "user:*".' in run_tool(["keys", "count", at, "user:*"])[1]
        assert run_tool(["keys", "delete", at, "user:*"])[0] == 1, "nobody said yes"
        status, output, _ = run_tool(["keys", "expire", at, "user:*", "--in", "1h", "--yes"])
        assert status == 0 and "[OK] 60 keys will expire." in output
        status, output, _ = run_tool(["keys", "delete", at, "user:*", "--yes", "--json"])
        assert (status, json.loads(output)["done"]) == (0, 60)
        assert '[OK] 60 keys match "*".' in run_tool(["keys", "count", at, "*"])[1]


@pytest.mark.usefixtures("mainly_simulated")
def test_a_shard_of_a_cluster_changes_its_primary() -> None:
    with ClusterOfProcesses(["redis-server"], replicas=1, arguments=QUICK) as cluster:
        at = [f"127.0.0.1:{node.port}" for node in cluster.nodes]
        assert run_tool(["failover", at[0], "--yes"])[0] == 1, "which of the three?"
        assert run_tool(["failover", at[0], "--to", at[4], "--yes"])[0] == 0
        assert b"myself,master" in cluster.call(4, "CLUSTER", "NODES")
        assert run_tool(["failover", at[4], "--step-down", "--yes"])[0] == 0
        assert b"myself,slave" in cluster.call(4, "CLUSTER", "NODES")


def test_a_tool_that_reaches_no_server_reports_it() -> None:
    port = free_port()
    status, output, errors = run_tool(["config", "get", f"127.0.0.1:{port}", "*"])
    assert (status, output) == (1, "") and f"127.0.0.1:{port}: Connection refused" in errors


def test_all_nodes_are_reached_through_another_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as sockets,  # their paths have to be short
        ssh_server(tmp_path) as (port, program),
        ClusterOfProcesses(["redis-server"]) as cluster,
    ):
        monkeypatch.setenv("XDG_RUNTIME_DIR", sockets)
        monkeypatch.setenv("GOSSAMER_SSH", program)
        at, way = f"127.0.0.1:{cluster.nodes[0].port}", f"ssh://{getpass.getuser()}@127.0.0.1:{port}"
        status, output, errors = run_tool(["config", "get", at, "hz", "--via", way])
        assert (status, output, errors) == (0, "hz 10\n", "")
        names = tmp_path / "targets.toml"
        names.write_text(
            f'[orders]\nseeds = ["{at}"]\nvia = "{way}"\n[nobody]\nseeds = [":1"]\nvia = "{way}"\n'
        )
        monkeypatch.setenv("GOSSAMER_TARGETS", str(names))
        assert run_tool(["cluster", "check", "@orders"])[0] == 0
        assert run_tool(["stat", "--lines", at, "2", "1", "--via", way])[0] == 0
        status, _, errors = run_tool(["config", "get", "@nobody", "hz"])
        assert status == 1 and "ssh tunnel: " in errors
