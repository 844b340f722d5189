"""`gossamer acl TOOL` makes users with which the tools work, and that can do nothing else."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from gossamer.ops.admin.acl import TOOLS
from gossamer.ops.common import client
from support.clusters import ClusterOfProcesses
from support.manager import run_tool
from support.servers import ServerProcess

pytestmark = pytest.mark.peers
CONTAINERS = ("client", "cluster", "config", "memory", "object")
FOR_SENTINELS = {"subscribe", "client|pause", "client|unpause"}  # there are none here
QUICK = ["--repl-diskless-sync-delay", "0"]


@pytest.fixture(scope="module")
def systems() -> Iterator[tuple[ClusterOfProcesses, ServerProcess, ServerProcess]]:
    """A cluster with replicas, and a primary with one."""
    with ServerProcess("redis-server", [*QUICK, "--maxmemory-policy", "allkeys-lfu"]) as primary:
        following = [*QUICK, "--replicaof", f"127.0.0.1 {primary.port}"]
        with (
            ServerProcess("redis-server", following) as replica,
            ClusterOfProcesses(["redis-server"], replicas=1, arguments=QUICK) as cluster,
        ):
            for number in range(20):
                with primary.client() as connection:
                    connection.call("SET", f"k{number}", number)
            yield cluster, primary, replica


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The commands that tools send, as rules write them."""
    commands: set[str] = set()
    encode = client.encode

    def noting(words: Sequence[client.Word]) -> bytes:
        given = [word.decode() if isinstance(word, bytes) else str(word) for word in words]
        name = given[0].lower()
        commands.add(f"{name}|{given[1].lower()}" if name in CONTAINERS else name)
        return encode(words)

    monkeypatch.setattr(client, "encode", noting)
    return commands


def runs_of(tool: str, at: str, is_cluster: bool, tmp_path: Path) -> list[list[str]]:
    """Runs of a tool in which it shows all that it does."""
    words = tool.split()
    if tool == "cluster":
        return [
            ["cluster", "rebalance", at, "--weight", f"{at}=0.999", "--threshold", "0.01", "--pipeline", "5"]
        ]
    if tool == "cluster join":
        return [["cluster", "join", "--dns", at, "--once", "--shards", "3", "--replicas", "1"]]
    if tool == "stat keys":
        return [["stat", "--lines", "--keys", at, "0.5", "3"]]
    if words[0] == "stat":
        return [["stat", "--lines", at, "1", "1"]]
    if words[0] == "keys":
        place = at if is_cluster else f"redis://{at}/1"
        more = {"count": [], "delete": ["--yes"], "expire": ["--yes", "--in", "1h"]}[words[1]]
        return [[*words, place, "k*", *more], [*words, at, "k1", *more]]
    more = {
        "config get": ["hz"],
        "config set": ["hz", "11", "--yes"],
        "failover": ["--step-down", "--yes"],
        "backup": [str(tmp_path / "backup")],
        "cluster where": ["k1"],
    }.get(tool, [])
    return [[*words, at, *more]]


@pytest.mark.parametrize("tool", TOOLS)
def test_a_tool_works_as_the_user_that_is_made_for_it(
    tool: str,
    systems: tuple[ClusterOfProcesses, ServerProcess, ServerProcess],
    sent: set[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster, primary, replica = systems
    line = run_tool(["acl", *tool.split()])[1].split()
    for node in (*cluster.nodes, primary, replica):
        with node.client() as connection:
            assert connection.call(*line).raw == b"+OK\r\n"
            connection.call("ACL", "LOG", "RESET")
            connection.call("SET", "k1", "1")  # a replica refuses
    name, password = line[2], line[4].removeprefix(">")
    monkeypatch.setenv("REDISCLI_AUTH", password)
    ports = [cluster.nodes[0].port] if tool.startswith("cluster") else [primary.port, cluster.nodes[0].port]
    for port in ports:
        at = f"redis://{name}:{password}@127.0.0.1:{port}" if tool == "rdb" else f"127.0.0.1:{port}"
        for words in runs_of(tool, at, port != primary.port, tmp_path):
            status, output, errors = run_tool([*words, "--user", name] if tool != "rdb" else words)
            assert "NOPERM" not in output + errors and status in (0, 1, 3), output + errors
    denied = []
    for node in (*cluster.nodes, primary, replica):
        with node.client() as connection:
            denied += connection.call("ACL", "LOG").plain()
    assert denied == []
    if tool not in ("cluster", "cluster join"):  # which may have to do anything
        assert set(TOOLS[tool].split()) - sent <= FOR_SENTINELS
