"""The verbs of `gossamer cluster` that change a cluster, from nothing to a rolling restart."""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossamer.ops.common import runtime
from support.servers import ServerProcess, free_port, program_of, start_peer, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

pytestmark = pytest.mark.peers


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "gossamer"


@pytest.fixture
def nodes() -> Iterator[ClusterOfProcesses]:
    """Six nodes that do not know each other yet."""
    with ClusterOfProcesses(
        ["redis-server"], 3, 1, ["--repl-diskless-sync-delay", "0"], join=False
    ) as running:
        yield running


def places(cluster: ClusterOfProcesses) -> list[str]:
    return [f"127.0.0.1:{node.port}" for node in cluster.nodes]


@pytest.mark.usefixtures("mainly_simulated")
def test_create_names_the_nodes_that_cannot_reach_each_other(nodes: ClusterOfProcesses) -> None:
    hidden = nodes.nodes[1]
    hidden.stop()
    wrong_bus = ["--cluster-announce-bus-port", str(free_port())]
    with ServerProcess("redis-server", [*hidden.arguments, *wrong_bus]) as again:
        words = [places(nodes)[0], f"127.0.0.1:{again.port}", places(nodes)[2]]
        started_s = runtime.monotonic()
        status, output, _ = run(["create", *words, "--yes", "--wait", "4"])
        assert status == 1 and runtime.monotonic() - started_s < 60, "the default of --wait"
        assert f"cannot reach 127.0.0.1:{again.port} on its bus port {wrong_bus[1]}" in output
        lines = [line for line in output.splitlines() if "cannot reach" in line]
        assert len(lines) == len(set(lines)), "a node with two handshakes is named once"


@pytest.mark.timing
def test_a_cluster_grows_is_balanced_restarted_and_forgets_dead_nodes(
    nodes: ClusterOfProcesses, tmp_path: Path
) -> None:
    at = places(nodes)
    assert run(["create", *at[:3]], "yes\nyes\n")[0] == 0, "yes yes | gossamer cluster create"
    assert run(["add-node", at[3], at[0]])[0] == 0
    for index in range(4, 6):
        assert run(["add-node", at[index], at[0], "--slave"])[0] == 0
    status, output, errors = run(["rebalance", at[0], "--use-empty-masters"])
    assert status == 0, output + errors
    _, output, _ = run(["info", at[0], "--json"])
    assert sorted(node["slot_count"] for node in json.loads(output)["nodes"]) == [
        0,
        0,
        4096,
        4096,
        4096,
        4096,
    ]

    with start_peer("redis:7.0") as single, single.client() as client:
        for number in range(50):
            client.call("SET", f"k{number}", number)
        status, output, errors = run(["import", at[0], "--from", f"127.0.0.1:{single.port}"])
        assert (status, client.call("DBSIZE").raw) == (0, b":0\r\n"), output + errors
    assert "[OK] 50 keys in 4 masters." in run(["info", at[2]])[1]
    rebalanced = run(["rebalance", at[0], "--by", "keys", "--threshold", "5"])
    assert rebalanced[0] == 0, rebalanced
    assert run(["backup", at[0], str(tmp_path / "backup")])[0] == 0
    assert len(list((tmp_path / "backup").glob("redis-node-*.rdb"))) == 4

    dead = nodes.nodes[5]
    dead_id = nodes.node_id(5)
    dead.crash()
    with nodes.nodes[0].client() as client:
        wait_until(lambda: b"slave,fail " in client.call("CLUSTER", "NODES").raw, 60, "the replica's death")
    status, output, errors = run(["forget", "--dead", at[0], "--yes"])
    assert status == 0 and dead_id in output, output + errors
    assert all(dead_id.encode() not in nodes.call(index, "CLUSTER", "NODES") for index in range(5))


def test_a_rolling_restart_lets_replicas_take_over_first(nodes: ClusterOfProcesses, tmp_path: Path) -> None:
    at = places(nodes)
    assert run(["create", "--replicas", "1", *at, "--yes"])[0] == 0
    nodes.call(0, "SET", "{06S}", "kept")
    script = tmp_path / "restart.py"
    commands = {str(node.port): node.command_line() for node in nodes.nodes}
    script.write_text(
        "import json, subprocess, sys\n"
        f"words = json.loads({json.dumps(json.dumps(commands))})[sys.argv[1]]\n"
        "subprocess.run(['redis-cli', '-p', sys.argv[1], 'shutdown', 'save'])\n"
        "directory = words[words.index('--dir') + 1]\n"
        "subprocess.run([*words, '--daemonize', 'yes'], cwd=directory, stdout=subprocess.DEVNULL, check=True)\n"
    )
    try:
        command = f"{sys.executable} {script} {{port}}"
        status, output, errors = run(["rolling", at[0], "--yes", "--restart-command", command])
        assert status == 0, output + errors
        assert output.count("takes over from") == 3 and "[OK] 6 nodes restarted." in output
        assert run(["check", at[0]])[0] == 0
    finally:
        for index in range(6):
            with nodes.nodes[index].client() as client:
                client.send("SHUTDOWN", "NOSAVE")


@pytest.mark.parametrize("server", ["redis-server", pytest.param("", marks=pytest.mark.long)])
def test_up_and_down_keep_a_cluster_with_its_data(server: str, tmp_path: Path) -> None:
    program = program_of(server)[0] if server else ""
    directory, port = tmp_path / "nodes", free_port(3)
    words = ["--dir", str(directory), "--server", program]
    try:
        status, output, errors = run(["up", "--shards", "3", "--port", str(port), *words])
        assert status == 0, output + errors
        assert run(["call", f"127.0.0.1:{port}", "set", "{06S}", "kept"])[0] == 0
    finally:
        assert run(["down", *words])[0] == 0
    try:
        assert run(["up", *words])[0] == 0
        assert f"127.0.0.1:{port}: kept\n" in run(["call", f"127.0.0.1:{port}", "get", "{06S}"])[1]
    finally:
        assert run(["down", *words])[0] == 0


def test_slots_move_between_implementations_with_their_keys() -> None:
    with ClusterOfProcesses(["redis-server", "valkey-server", "gossamer"]) as mixed:
        mixed.call(0, "SET", "{06S}", "kept")
        mixed.call(0, "ZADD", "{06S}z", 1, "a")
        for source, target in ((0, 2), (2, 1)):
            ends = ["--from", mixed.node_id(source), "--to", mixed.node_id(target)]
            status, output, errors = run(["reshard", places(mixed)[1], *ends, "--slots", "2", "--yes"])
            assert status == 0, output + errors
            assert mixed.call(target, "GET", "{06S}") == b"$4\r\nkept\r\n"
            assert mixed.call(target, "ZSCORE", "{06S}z", "a") == b"$1\r\n1\r\n"
            assert run(["check", places(mixed)[source]])[0] == 0


@pytest.mark.timing
def test_fix_promotes_the_replica_of_a_dead_primary_and_covers_nothing_without_its_keys() -> None:
    barred = ["--cluster-replica-no-failover", "yes"]
    with ClusterOfProcesses(["redis-server"], shards=3, replicas=1, arguments=barred) as cluster:
        with cluster.nodes[0].client() as client:  # WAIT waits for what its own connection wrote
            client.call("SET", "{06S}", "kept")
            assert client.call("WAIT", 1, 50_000).raw == b":1\r\n"
        at = places(cluster)
        cluster.nodes[0].crash()
        with cluster.nodes[1].client() as client:
            wait_until(
                lambda: b"master,fail," in client.call("CLUSTER", "NODES").raw, 60, "the primary's death"
            )
        status, output, errors = run(["fix", at[1]], "no\n")
        assert status == 1 and "is dangerous" in output + errors
        status, output, errors = run(["fix", at[1]], "yes\n")
        assert status == 0 and f"Promoting {at[3]}" in output, output + errors
        assert cluster.call(3, "GET", "{06S}") == b"$4\r\nkept\r\n"


def test_a_dead_primary_fails_a_backup_and_is_named_by_call(tmp_path: Path) -> None:
    with ClusterOfProcesses(["redis-server"], 2, 0, ["--repl-diskless-sync-delay", "0"]) as cluster:
        living, dead = places(cluster)
        cluster.nodes[1].crash()
        status, output, errors = run(["backup", living, str(tmp_path)])
        assert status == 1 and "lacks 8192 slots" in output + errors
        assert len(list(tmp_path.glob("redis-node-*.rdb"))) == 1
        assert f"{dead} is unreachable and was skipped" in run(["call", living, "ping"])[2]


def test_join_says_that_a_name_is_not_in_dns(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    status, output, _ = run(["join", "--dns", "nodes.invalid", "--once", "--wait", "1ms"])
    assert status == 1 and "DNS has no address for nodes.invalid" in output
