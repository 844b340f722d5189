"""Real machines with a real network between them, as network namespaces; the full size is
`make campaign NAME=partitions`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

import gossamer
from support.network import namespaces

pytestmark = pytest.mark.timing

TESTS = Path(__file__).resolve().parents[1]


@pytest.fixture(scope="module", autouse=True)
def _allowed() -> None:
    if namespaces.unshare_command() is None:
        pytest.skip("network namespaces are not allowed here, or ip, nft or unshare is absent")


def run(module: str, *arguments: str) -> str:
    """A program of tests/support, to its end."""
    paths = f"{Path(gossamer.__file__).resolve().parents[1]}:{TESTS}"
    done = subprocess.run(
        [sys.executable, "-m", module, *arguments],
        capture_output=True, text=True, timeout=240, env={"PYTHONPATH": paths, "PATH": os.environ["PATH"]},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def networks() -> set[str]:
    """The networks in this namespace, by name."""
    return {line.split(":")[0].strip() for line in Path("/proc/net/dev").read_text().splitlines()[2:]}


def test_a_partition_is_one_way_ends_with_its_last_cause_and_leaves_nothing() -> None:
    before = networks()
    assert run("support.network.namespaces").split() == ["open", "cut", "open", "cut", "cut", "open"]
    assert networks() == before


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "make", ["gossamer", "our cluster", pytest.param("mixed cluster", marks=pytest.mark.peers)]
)
def test_an_isolated_primary_is_replaced_and_follows_when_the_network_heals(make: str) -> None:
    told = run("campaigns.partitions", "--runs", "1", "--make", make, "--fault", "isolated primary")
    assert "1 failovers" in told and "BROKEN" not in told
