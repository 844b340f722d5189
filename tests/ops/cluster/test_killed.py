"""Whatever moment the tool is killed at, the same command given again ends in the wanted state."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run, run_until

SLOTS = 2
FIRST_SLOT_KEYS = ["{06S}a", "{06S}b", "{06S}c"]  # all in slot 0


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "gossamer"


SLOW = [pytest.param(kind, marks=pytest.mark.long) for kind in ("gossamer", "valkey-server-9")]


@pytest.fixture(scope="module", params=["redis-server", "valkey-server", *SLOW])
def cluster(request: pytest.FixtureRequest) -> Iterator[ClusterOfProcesses]:
    with ClusterOfProcesses([request.param]) as running:
        yield running


def at(cluster: ClusterOfProcesses, index: int) -> str:
    return f"127.0.0.1:{cluster.nodes[index].port}"


def count(cluster: ClusterOfProcesses, index: int) -> int:
    return int(cluster.call(index, "CLUSTER", "COUNTKEYSINSLOT", 0).strip()[1:])


def slots(cluster: ClusterOfProcesses, index: int) -> list[str]:
    """The slots that a node claims, open slots included."""
    lines = cluster.call(index, "CLUSTER", "NODES").decode().splitlines()
    return next(line for line in lines if "myself" in line).split(" ")[8:]


@pytest.mark.sample(1)
@pytest.mark.peers
def test_a_reshard_killed_at_any_request_or_reply_resumes(
    cluster: ClusterOfProcesses, journals: Path
) -> None:
    for key in FIRST_SLOT_KEYS:
        assert cluster.call(0, "SET", key, f"value of {key}") == b"+OK\r\n"
    first, second = cluster.node_id(0), cluster.node_id(1)
    before = [slots(cluster, index) for index in range(2)]
    ends, step, lived = [(first, second), (second, first)], 1, False
    while not lived:
        source, target = ends[(step + 1) % 2]
        words = ["reshard", at(cluster, 2), "--from", source, "--to", target, "--slots", str(SLOTS), "--yes"]
        lived = run_until(words, step)
        if not lived:
            status, output, errors = run(words)
            assert status == 0, f"killed at {step}: {output}{errors}"
        owner = 1 if target == second else 0
        assert (count(cluster, owner), count(cluster, 1 - owner)) == (len(FIRST_SLOT_KEYS), 0), step
        status, output, _ = run(["check", at(cluster, 2)])
        assert status == 0, f"killed at {step}: {output}"
        if owner == 0:
            assert [slots(cluster, index) for index in range(2)] == before, f"killed at {step}"
        step += 1
    moves_at_once = cluster.nodes[0].kind in ("gossamer", "valkey-server-9")  # needs fewer requests
    assert step > (3 if moves_at_once else 10), "the tool was killed on its way"
    assert list(journals.glob("reshard-*")) == []
