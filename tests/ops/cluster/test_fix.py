"""`gossamer cluster fix` repairs what a broken move leaves, and no key is lost."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run
from support.wire import WireClient

KEY = "{06S}a"  # in slot 0, which the first node owns
OTHER = "{06S}b"

pytestmark = [pytest.mark.peers, pytest.mark.sample(1)]


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "gossamer"


@pytest.fixture(scope="module", params=["redis-server", "valkey-server"])
def cluster(request: pytest.FixtureRequest) -> Iterator[ClusterOfProcesses]:
    with ClusterOfProcesses([request.param]) as running:
        yield running


@pytest.fixture(autouse=True)
def clean(cluster: ClusterOfProcesses) -> Iterator[None]:
    """Each test finds slot 0 at the first node, closed and empty, and ends with a healthy cluster."""
    yield
    assert run(["check", at(cluster)])[0] == 0
    if ":0\r\n" == cluster.call(0, "CLUSTER", "COUNTKEYSINSLOT", 0).decode():
        move = [
            "reshard",
            at(cluster),
            "--from",
            cluster.node_id(1),
            "--to",
            cluster.node_id(0),
            "--slots",
            "1",
        ]
        if b" 0 " in cluster.call(1, "CLUSTER", "NODES") or b" 0-" not in cluster.call(0, "CLUSTER", "NODES"):
            assert run([*move, "--yes"])[0] == 0
    cluster.call(0, "DEL", KEY, OTHER)
    cluster.call(0, "CONFIG", "RESETSTAT")  # as if no client had deleted a key


def at(cluster: ClusterOfProcesses) -> str:
    return f"127.0.0.1:{cluster.nodes[0].port}"


def asking(client: WireClient, *words: str) -> bytes:
    client.call("ASKING")
    return client.call(*words).raw


def value(cluster: ClusterOfProcesses, key: str) -> bytes:
    """What a client of the cluster reads."""
    replies = [cluster.call(index, "GET", key) for index in range(3)]
    (found,) = [reply for reply in replies if not reply.startswith(b"-MOVED")]
    return found


def test_an_interrupted_move_is_finished(cluster: ClusterOfProcesses) -> None:
    cluster.call(0, "SET", KEY, "here")
    cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
    cluster.call(0, "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(1))
    status, output, _ = run(["fix", at(cluster)])
    assert status == 0, output
    assert "Case 1: Moving slot 0" in output and "    because " in output
    assert value(cluster, KEY) == b"$4\r\nhere\r\n"
    assert cluster.call(1, "CLUSTER", "COUNTKEYSINSLOT", 0) == b":1\r\n"
    back = ["--from", cluster.node_id(1), "--to", cluster.node_id(0), "--slots", "1", "--yes"]
    assert run(["reshard", at(cluster), *back])[0] == 0


def test_an_interrupted_move_is_finished_in_a_cluster_that_is_down(cluster: ClusterOfProcesses) -> None:
    cluster.call(0, "SET", KEY, "here")
    cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
    cluster.call(0, "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(1))
    for index in (2, 1, 0):
        cluster.call(index, "CLUSTER", "DELSLOTS", 16000)
    status, output, _ = run(["fix", at(cluster), "--yes"])
    assert status == 0, output
    assert output.index("Covering slot 16000") < output.index("Case 1: Moving slot 0")
    assert value(cluster, KEY) == b"$4\r\nhere\r\n"
    back = ["--from", cluster.node_id(1), "--to", cluster.node_id(0), "--slots", "1", "--yes"]
    assert run(["reshard", at(cluster), *back])[0] == 0


def test_two_values_of_one_key_are_both_kept(cluster: ClusterOfProcesses, journals: Path) -> None:
    cluster.call(0, "SET", KEY, "served")
    cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
    with cluster.nodes[1].client() as client:
        assert asking(client, "SET", KEY, "stray") == b"+OK\r\n"
        assert asking(client, "SET", OTHER, "only here") == b"+OK\r\n"
    status, output, _ = run(["fix", at(cluster), "--dry-run"])
    assert (status, "Case 2" in output) == (0, True)
    assert b"[0-<-" in cluster.call(1, "CLUSTER", "NODES"), "a dry run changes nothing"
    status, output, _ = run(["fix", at(cluster)])
    assert status == 0, output
    assert (value(cluster, KEY), value(cluster, OTHER)) == (b"$6\r\nserved\r\n", b"$9\r\nonly here\r\n")
    (line,) = (journals / "kept-keys.jsonl").read_text().splitlines()
    kept = json.loads(line)
    assert kept["key"] == KEY and b"stray" in base64.b64decode(kept["dump-base64"])
    assert cluster.call(1, "CLUSTER", "COUNTKEYSINSLOT", 0) == b":0\r\n"


def test_check_warns_of_keys_that_no_client_can_reach(cluster: ClusterOfProcesses) -> None:
    cluster.call(1, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(0))
    with cluster.nodes[1].client() as client:
        assert asking(client, "SET", OTHER, "only here") == b"+OK\r\n"
    assert "does not own" not in run(["check", at(cluster)])[1], "the slot is reported as open"
    cluster.call(1, "CLUSTER", "SETSLOT", 0, "STABLE")
    status, output, _ = run(["check", at(cluster)])
    assert status == 0 and "has 1 key in slots that it does not own: 0." in output
    assert run(["fix", at(cluster), "--yes"])[0] == 0
    assert value(cluster, OTHER) == b"$9\r\nonly here\r\n"
    assert "WARNING" not in run(["check", at(cluster)])[1]


def test_uncovered_slots_go_to_the_node_that_has_their_keys(cluster: ClusterOfProcesses) -> None:
    cluster.call(0, "SET", KEY, "found")
    for index in range(3):
        cluster.call(index, "CLUSTER", "DELSLOTS", 0, 16383)
    status, output, _ = run(["fix", at(cluster)], "no\nno\n")
    assert status == 1 and "[ERR] Not all 16384 slots are covered by nodes." in output
    status, output, _ = run(["fix", at(cluster)], "yes\nyes\n")
    assert status == 0, output
    assert "The following uncovered slots have keys in just one node:\n[0]\n" in output
    assert "The following uncovered slots have no keys across the cluster:\n[16383]\n" in output
    assert f">>> Covering slot 0 with {at(cluster)}\n" in output
    assert value(cluster, KEY) == b"$5\r\nfound\r\n"


def test_many_slots_take_few_lines_and_a_declined_step_admits_the_others(cluster: ClusterOfProcesses) -> None:
    cluster.call(0, "SET", KEY, "found")
    for index in range(3):
        cluster.call(index, "CLUSTER", "DELSLOTSRANGE", 0, 300)
    status, output, errors = run(["fix", at(cluster)], "yes\nno\n")
    assert status == 1 and "any other steps remain" in errors and output.count("Covering") <= 3
    assert run(["fix", at(cluster), "--yes"])[0] == 0
    for slot in range(1000, 1015):
        cluster.call(0, "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(1))
        cluster.call(1, "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(0))
    status, output, _ = run(["fix", at(cluster)])
    assert status == 0 and "5 more open slots" in output and "slot 1014" not in output
