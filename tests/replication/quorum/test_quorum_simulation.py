"""`durability quorum` in the simulator: a small part of what `make campaign NAME=quorum-simulator` runs, and
every mutant."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from gossamer.replication.quorum.messages import Membership
from sim.quorum.campaign import ALL_SCENARIOS, MUTANTS, run_batch
from sim.quorum.scenarios import Scenario, process
from support.servers import PACKAGE_ROOT
from support.variables import REALISTIC

ROOT = Path(__file__).parents[3]


def campaign(*options, sources=False):
    """With `sources` it is interpreted in both build modes: mutants need that, and it shows more leaked cycles."""
    path = os.pathsep.join([str(ROOT / "src" if sources else PACKAGE_ROOT), str(ROOT / "tests")])
    environment = {**os.environ, "PYTHONHASHSEED": "0", "PYTHONPATH": path}
    command = [sys.executable, "-m", "sim.quorum.campaign", "--parallel", "1", *options]
    run = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=900, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


@pytest.mark.long
def test_the_shipped_code_holds_and_every_mutant_is_exposed(all_cases):
    mutants = list(MUTANTS)[:: 1 if all_cases else 16]
    seeds, stacks = ("50", "3") if all_cases else ("8", "1")
    sizes = ["--seeds", seeds, "--stack-seeds", stacks, "--scenario-seeds", "0"]
    output = campaign(*sizes, "--only", *mutants, sources=True)
    assert f"{seeds} of {seeds} modelled simulations hold" in output
    assert f"{seeds} of {seeds} simulations with the elector hold" in output
    assert f"{stacks} of {stacks} simulations of whole servers hold" in output
    assert f"{stacks} of {stacks} simulations with cloned disks hold" in output
    assert f"{stacks} of {stacks} simulations with DNS and NAT hold" in output
    assert f"{len(mutants)} of {len(mutants)} detected" in output


@pytest.mark.long
def test_every_scenario_holds():
    output = campaign("--seeds", "0", "--scenario-seeds", "1", "--no-mutants", sources=REALISTIC)
    assert f"{len(ALL_SCENARIOS)} of {len(ALL_SCENARIOS)} scenarios hold" in output


def test_a_group_elects_its_primary_safely_and_in_time():
    counts, worst_ms, problems = run_batch(("group", range(50, 80)))
    assert problems == []
    assert counts["elections"] > 30
    assert "a majority is connected" in worst_ms


@pytest.mark.processes
def test_execute_does_not_take_a_successors_entries_for_its_own_write():
    """Here the former primary already follows its successor when the test kit's FAILOVER returns."""
    assert re.search("FAILOVER on .: b'OK'", campaign("--seed", "874100094", "--kind", "names"))


@pytest.mark.parametrize(
    ("page", "letter"),
    [("quorum.md", "R"), ("group.md", "E"), ("group.md", "C"), ("group.md", "N"), ("group.md", "P")],
)
def test_every_rule_of_the_design_has_a_mutant(page, letter):
    lines = (ROOT / "docs/design" / page).read_text().splitlines()
    rules = {line.split()[1] for line in lines if line.startswith(f"| {letter}") and line[3].isdigit()}
    assert rules == {name.split()[0] for name in MUTANTS if name[0] == letter and name[1].isdigit()}


@pytest.mark.processes
def test_a_seed_is_a_history():
    first, second = (campaign("--seed", "3", "--kind", "stack") for _ in range(2))
    assert first == second
    assert "serving" in first


def test_a_log_restored_from_an_earlier_term_forgets_the_commit_offset():
    """Else replicas without the directive would be sent its end, which the later term has overwritten."""
    scenario = Scenario(0)
    a, b, c = scenario.group()
    scenario.promote(b, a, c)
    machine = process(c).machine
    later = machine.membership
    assert machine.committed > 0
    machine.apply(Membership(later.group, later.term - 1, later.members, later.origin))
    assert machine.committed == 0
