"""The checker of `make campaign NAME=quorum` on synthetic histories, and a small run of the campaign."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import gossamer
from campaigns.quorum.clients import Workload
from campaigns.quorum.history import Append, Read, check
from support.network import namespaces

FIRST = Append("k", 1, 0, 1, "ok", 1)


@pytest.mark.parametrize(
    ("history", "final", "kinds"),
    [
        ([FIRST, Append("k", 2, 2, 3, "ok", 2), Read("k", (1, 2), 4, 5)], [1, 2], set()),
        ([FIRST, Read("k", (), 0.3, 2), Read("k", (1,), 0.2, 0.4)], [1], set()),
        ([FIRST, Append("k", 2, 2, 3, "unknown"), Append("k", 3, 2, 3, "refused")], [1], set()),
        ([Append("k", 2, 0, 1, "unknown"), Append("k", 1, 2, 3, "ok", 1)], [1, 2], set()),
        ([FIRST], [], {"lost"}),
        ([FIRST, Append("k", 2, 0, 1, "ok", 1)], [2, 1], {"lost"}),
        ([FIRST], [1, 1], {"doubled"}),
        ([FIRST], [1, 7], {"doubled"}),
        ([FIRST, Append("k", 2, 2, 3, "refused")], [1, 2], {"doubled"}),
        ([FIRST, Read("k", (), 2, 3)], [1], {"stale"}),
        ([Append("k", 1, 0, 9, "ok", 1), Read("k", (1,), 1, 2), Read("k", (), 3, 4)], [1], {"stale"}),
        ([Append("k", 1, 0, 1, "ok", 2), Append("k", 2, 2, 3, "ok", 1)], [2, 1], {"stale"}),
        ([Read("k", (1,), 0, 1), Append("k", 1, 2, 3, "unknown")], [1], {"stale"}),
        ([FIRST, Append("k", 2, 2, 3, "unknown"), Read("k", (1, 2), 2, 4)], [1], {"undone"}),
    ],
)
def test_the_checker(history, final, kinds):
    assert {violation.kind for violation in check(history, {"k": final})} == kinds


def campaign(*arguments):
    if namespaces.unshare_command() is None:
        pytest.skip("network namespaces are not allowed here, or ip, nft or unshare is absent")
    paths = f"{Path(gossamer.__file__).resolve().parents[1]}:{Path(__file__).resolve().parents[2]}"
    done = subprocess.run(
        [sys.executable, "-m", "campaigns.quorum.run", *arguments],
        capture_output=True, text=True, timeout=280, env={"PYTHONPATH": paths, "PATH": os.environ["PATH"]},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timing
def test_nothing_is_lost_under_cluster_and_under_sentinel():
    topologies = ["--topology", "one-shard", "--topology", "sentinel"]
    faults = ["--fault", "isolate-primary", "--fault", "promote-stale-replica"]
    output = campaign("--faults", "2", *topologies, *faults)
    assert output.count("durability quorum: 2 faults; 0 lost, 0 doubled, 0 stale, 0 undone") == 2


@pytest.mark.processes
def test_a_group_serves_through_every_member_after_a_planned_stop_and_a_new_address():
    output = campaign(
        "--faults", "2", "--topology", "group", "--fault", "planned-stop", "--fault", "new-address"
    )
    assert "durability quorum: 2 faults; 0 lost, 0 doubled, 0 stale, 0 undone" in output
    assert output.count("1 times; writes paused for") == 2


def test_a_pause_ends_only_with_an_acknowledged_append_to_the_same_tag():
    workload = Workload(["a", "b"])
    ends = [
        ("a", 1, "ok"),
        ("a", 11, "ok"),
        ("b", 12, "ok"),
        ("a", 13, "unknown"),
        ("b", 14, "ok"),
        ("a", 16, "ok"),
    ]
    workload.history += [Append(workload.key(tag), 1, 0, ended, outcome) for tag, ended, outcome in ends]
    assert workload.longest_pause_s(since=10) == 5
