"""Replication in the simulator: a small part of what `make campaign NAME=replication` runs; mutants are detected."""

import os
import subprocess
import sys

import pytest

from sim.replication.mutants import MUTANTS

SIMULATIONS = 15
QUICK_TO_DETECT = (
    "keeps its primary's id when promoted",
    "no SELECT at all",
    "a replica expires keys by itself",
    "a starting primary does not wait",
)


def run_campaign(*options: str) -> subprocess.CompletedProcess[str]:
    """In a process of its own, since hashes have to be the same in every run."""
    environment = {**os.environ, "PYTHONHASHSEED": "0", "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    command = [sys.executable, "-m", "sim.replication.campaign", "--parallel", "1", *options]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)


@pytest.mark.processes
def test_no_simulator_breaks_a_rule(all_cases: bool) -> None:
    seeds = SIMULATIONS if all_cases else 2
    run = run_campaign("--seeds", str(seeds), "--sound-only")
    assert run.returncode == 0, run.stdout + run.stderr
    assert f"0 of {seeds} simulations broke a rule" in run.stdout


@pytest.mark.processes
def test_a_seed_is_deterministic() -> None:
    first, second = (run_campaign("--seed", "3") for _ in range(2))
    assert first.stdout == second.stdout
    assert "all faults are over" in first.stdout


@pytest.mark.processes
def test_the_backlogs_file_may_stay_for_a_reader_that_has_just_lost_its_link() -> None:
    trace = run_campaign("--seed", "889900326").stdout
    assert "all faults are over" in trace and "BROKEN" not in trace


@pytest.mark.interpreted
@pytest.mark.sample(1)
@pytest.mark.parametrize("name", QUICK_TO_DETECT)
def test_broken_replication_is_detected(name: str) -> None:
    run = run_campaign("--mutants", "--only", name)
    assert run.returncode == 0, run.stdout + run.stderr
    assert "1 of 1 detected" in run.stdout


def test_every_mutant_names_an_existing_method() -> None:
    assert [
        name for patches in MUTANTS.values() for owner, name, _ in patches if not hasattr(owner, name)
    ] == []
