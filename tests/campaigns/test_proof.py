"""`make campaign NAME=...` and `make proof` leave no campaign out."""

import os
import shutil
import subprocess
import sys

import pytest

from campaigns.catalog import ROOT, campaigns
from campaigns.proof import CAMPAIGNS

pytestmark = pytest.mark.sources


@pytest.fixture
def clone(tmp_path):
    """The Makefile, with a new campaign, and a file that is no program."""
    for name in ("Makefile", "tests/campaigns/catalog.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    program = (
        '"""Cuts the power."""\nimport sys\nif __name__ == "__main__":\n    sys.exit(f"ran {sys.argv[1:]}")\n'
    )
    (tmp_path / "tests/campaigns/power_cuts.py").write_text(program)
    (tmp_path / "tests/campaigns/helper.py").write_text("")
    return tmp_path


def test_the_proof_runs_every_campaign_that_checks_something():
    assert set(campaigns()) - set(CAMPAIGNS) == {"proof", "coverage", "screenshots"}
    assert {"test-all", "asan", "fuzz-c", "campaign", "chaos", "bench-health-check"} <= set(CAMPAIGNS)


def test_a_new_program_is_a_campaign_unless_its_name_is_taken(clone):
    assert campaigns(clone)["power-cuts"] == ("program-campaigns.power_cuts", "Cuts the power.")
    assert "helper" not in campaigns(clone)
    (clone / "tests/campaigns/power_cuts.py").rename(clone / "tests/campaigns/fuzz.py")
    with pytest.raises(SystemExit, match="the name fuzz is taken"):
        campaigns(clone)


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("make"), reason="needs make")
def test_make_runs_a_campaign_by_its_name(clone):
    (clone / "bin").mkdir()
    python = clone / "bin/python"
    python.write_text(f'#!/bin/sh\n[ "$2" = pytest ] && echo "$@" || exec {sys.executable} "$@"\n')
    python.chmod(0o755)
    # Nothing is installed: make, which also calls itself, takes these as done.
    make = clone / "bin/make"
    done = "-o setup -o .venv/.stamps/venv -o .venv/.stamps/test-tools"
    make.write_text(f'#!/bin/sh\nexec {shutil.which("make")} {done} BIN=bin "$@"\n')
    make.chmod(0o755)

    def run(*words):
        environment = {"PATH": f"{clone / 'bin'}:{os.environ['PATH']}", "NAME": "my-computer"}
        result = subprocess.run(
            [make, "campaign", *words], cwd=clone, env=environment, capture_output=True, text=True
        )
        return result.returncode, result.stdout + result.stderr

    status, output = run("NAME=power-cuts", "ARGS=--seed 1")
    assert status != 0 and "ran ['--seed', '1']" in output
    for words in ((), ("NAME=campaign",)):
        status, output = run(*words, "ARGS=-k zsets")
        assert status == 0 and "tests/conformance" in output and "-k zsets" in output
    status, output = run("NAME=list")
    assert status == 0 and "Cuts the power." in output and "\nchaos " in output
    status, output = run("NAME=clean")
    assert status != 0 and "there is no campaign 'clean'" in output and "power-cuts" in output
