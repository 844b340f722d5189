"""A forkless snapshot equals the data at its start, whatever changes meanwhile (sim/snapshots)."""

import pytest

from gossamer.commands.table import WRITE
from sim.simulation import detect, patched
from sim.snapshots.interleaving import KEY_CASES, Run, violations
from sim.snapshots.mutants import MUTANTS
from support.cases import seeds

NEED_A_CLUSTER = {"cluster|flushslot", "trimslots"}  # in tests/cluster/test_large_copies.py
FEW_CASES = [case for case in KEY_CASES if case.startswith(("APPEND", "SINTERSTORE", "RENAME", "TS.DEL"))]


@pytest.mark.sample(3)
@pytest.mark.slow
@pytest.mark.parametrize("compresses", [False, True])
@pytest.mark.parametrize("seed", seeds(4, 50))
def test_a_snapshot_interleaved_with_every_write_equals_the_data_at_its_start(seed, compresses):
    run = Run(seed, KEY_CASES, compresses)
    assert run.violations() == []
    commands = run.machine.engine.commands.by_name.values()
    everything = [each for command in commands for each in (command, *command.subcommands.values())]
    writes = {each.full_name.decode() for each in everything if each.flags & WRITE}
    assert writes - run.accepted == NEED_A_CLUSTER | ({"swapdb"} if seed % 2 else set())


@pytest.mark.sample(2)
@pytest.mark.interpreted
@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_is_caught(name):
    with patched(MUTANTS[name]):
        detection = detect(name, range(0, 16, 2), lambda seed: violations(seed, FEW_CASES))
    assert detection.seed >= 0


@pytest.mark.slow
def test_the_runs_for_the_mutants_pass_without_one():
    assert violations(0, FEW_CASES) == []
