"""The output of `gossamer cluster`, beside redis-cli --cluster and valkey-cli --cluster in the same state.

Lines that only Gossamer has (what a plan costs, which nodes disagree) are left out; all others are equal to
the byte, as are the exit status and what goes to standard error.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.servers import free_port, start_peer
from support.systems.clusters import ClusterOfProcesses
from support.timeouts import PATIENT_MS
from support.tools.manager import run, run_real

PEERS = {"redis-cli": "redis-server", "valkey-cli": "valkey-server"}
OURS = ("  Cost: ", "    the clock of ", "*** Nothing to do: ")
OUR_ENDINGS = (
    "Dry run: nothing was changed.",
    "gossamer cluster reshard: not confirmed",
    "*** After a reshard on another machine",
)

pytestmark = pytest.mark.peers


@pytest.fixture(scope="module", params=list(PEERS))
def peer(request: pytest.FixtureRequest) -> Iterator[tuple[str, ClusterOfProcesses]]:
    program: str = request.param
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")
    with ClusterOfProcesses([PEERS[program]], 3, 1, ["--repl-diskless-sync-delay", "0"]) as cluster:
        for number in range(40):
            for index in range(3):
                cluster.call(index, "SET", f"key:{number}", number)
        yield program, cluster


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("TERM", "dumb")


def same(program: str, words: list[str], answers: str = "") -> str:
    """Give both the same arguments and compare all their output. Returns the output."""
    theirs = run_real(program, words, answers)
    ours = run([*(["--valkey"] if program == "valkey-cli" else []), *words], answers)
    shown = "".join(line for line in ours[1].splitlines(keepends=True) if not line.startswith(OURS))
    errors = "".join(line for line in ours[2].splitlines(keepends=True) if not line.startswith(OUR_ENDINGS))
    assert (ours[0], shown, errors) == theirs, words
    return shown


def test_read_only_verbs_print_the_same(peer: tuple[str, ClusterOfProcesses], all_cases: bool) -> None:
    program, cluster = peer
    for node in (cluster.nodes[0], cluster.nodes[4]):
        at = f"127.0.0.1:{node.port}"
        assert "[OK] All 16384 slots covered." in same(program, ["check", at])
        # The real tools need 32,768 round trips for this search.
        is_searched = all_cases or (node is cluster.nodes[4] and program == "redis-cli")
        search = ["--cluster-search-multiple-owners"] if is_searched else []
        same(program, ["check", "127.0.0.1", str(node.port), *search])
        same(program, ["info", at])
        same(program, ["call", at, "get", "key:1"])
        same(program, ["call", at, "config", "get", "port", "--cluster-only-masters"])
        same(program, ["call", at, "dbsize", "--cluster-only-replicas"])


def test_plans_are_the_same(peer: tuple[str, ClusterOfProcesses]) -> None:
    program, cluster = peer
    at, ids = f"127.0.0.1:{cluster.nodes[0].port}", [cluster.node_id(index) for index in range(6)]
    reshard = ["reshard", at, "--cluster-to", ids[0], "--cluster-slots"]
    assert "Moving slot" in same(program, [*reshard, "7", "--cluster-from", "all"], "no\n")
    same(program, [*reshard, "100", "--cluster-from", f"{ids[1]},{ids[2]}"], "no\n")
    same(program, ["rebalance", at])
    same(program, ["rebalance", at, "--cluster-simulate", "--cluster-weight", f"{ids[0]}=3"])
    same(program, ["rebalance", at, "--cluster-simulate", "--cluster-weight", f"{ids[1]}=0", f"{ids[2]}=1.5"])


def test_refusals_are_the_same(peer: tuple[str, ClusterOfProcesses]) -> None:
    program, cluster = peer
    places = [f"127.0.0.1:{node.port}" for node in cluster.nodes]
    ids = [cluster.node_id(index) for index in range(6)]
    with start_peer("redis:7.0") as plain:
        for words in (
            ["check", f"127.0.0.1:{plain.port}"],
            ["check", f"127.0.0.1:{free_port()}"],
            ["check"],
            ["create", *places[:2]],
            ["create", *places[:3], f"127.0.0.1:{plain.port}"],
            ["create", *places, "--cluster-replicas", "1"],
            ["add-node", f"127.0.0.1:{plain.port}", places[0]],
            ["add-node", f"127.0.0.1:{free_port()}", places[0]],
            ["add-node", places[1], places[0]],
            [
                "add-node",
                f"127.0.0.1:{plain.port}",
                places[0],
                "--cluster-slave",
                "--cluster-master-id",
                "none",
            ],
            ["del-node", places[0], ids[0]],
            ["del-node", places[0], "none"],
            ["reshard", places[0], "--cluster-from", ids[1], "--cluster-to", ids[3], "--cluster-slots", "1"],
            ["reshard", places[0], "--cluster-from", ids[3], "--cluster-to", ids[1], "--cluster-slots", "1"],
            ["reshard", places[0], "--cluster-from", ids[1], "--cluster-to", ids[1], "--cluster-slots", "1"],
            ["reshard", places[0], "--foo"],
            ["rebalance", places[0], "--cluster-weight", "none=2"],
            ["set-timeout", places[0], "50"],
            ["set-timeout", places[0], str(PATIENT_MS + 1)],
            ["import", places[0]],
        ):
            same(program, words)


def test_an_open_slot_is_reported_and_blocks_moving_others(peer: tuple[str, ClusterOfProcesses]) -> None:
    program, cluster = peer
    at, ids = f"127.0.0.1:{cluster.nodes[0].port}", [cluster.node_id(index) for index in range(3)]
    cluster.call(0, "CLUSTER", "SETSLOT", 5, "MIGRATING", ids[1])
    cluster.call(1, "CLUSTER", "SETSLOT", 5, "IMPORTING", ids[0])
    try:
        assert "The following slots are open: 5." in same(program, ["check", at])
        same(program, ["rebalance", at])
        same(
            program, ["reshard", at, "--cluster-from", ids[0], "--cluster-to", ids[1], "--cluster-slots", "1"]
        )
    finally:
        for index in range(2):
            cluster.call(index, "CLUSTER", "SETSLOT", 5, "STABLE")


def test_a_reshard_without_options_prompts_for_them(peer: tuple[str, ClusterOfProcesses]) -> None:
    """Redis-cli asks the same, but reads a pipe in one gulp: there is no comparing."""
    _, cluster = peer
    ids = [cluster.node_id(index) for index in range(3)]
    answers = f"none\n3\n{ids[2]}\n{ids[0]}\ndone\nno\n"
    status, output, _ = run(["reshard", f"127.0.0.1:{cluster.nodes[1].port}"], answers)
    assert status == 1
    assert output.count("How many slots do you want to move (from 1 to 16384)? ") == 2
    assert output.count(f"    Moving slot 0 from {ids[0]}\n") == 1
    assert run(["reshard", f"127.0.0.1:{cluster.nodes[1].port}"])[0] == 1, (
        "an end of input is no endless loop"
    )
