"""A campaign that lacks a prerequisite neither passes nor fails. Only bounds on measurements can be switched off."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.bounds import conclude
from campaigns import not_run
from campaigns.not_run import NOT_RUN

TESTS = Path(__file__).resolve().parents[1]


@pytest.mark.parametrize(
    ("bounds", "missed", "failed", "left_out", "status"),
    [
        ("", [], [], [], 0),
        ("", [], [], ["a peer"], NOT_RUN),
        ("", ["a time"], [], ["a peer"], 1),
        ("", [], ["a lost write"], ["a peer"], 1),
        ("0", ["a time"], [], [], 0),
        ("0", ["a time"], [], ["a peer"], NOT_RUN),
        ("0", [], ["a lost write"], [], 1),
    ],
)
def test_a_failure_precedes_a_part_that_was_left_out(
    monkeypatch, capsys, bounds, missed, failed, left_out, status
):
    monkeypatch.setenv("GOSSAMER_BENCH_BOUNDS", bounds)
    monkeypatch.setattr(not_run, "left_out", [])
    for reason in left_out:
        not_run.leave_out(reason)
    with pytest.raises(SystemExit) as ending:
        conclude(missed, failed)
    assert ending.value.code == status
    output = capsys.readouterr().out
    assert all(each in output for each in [*missed, *failed, *left_out])


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="the campaigns need Linux")
@pytest.mark.parametrize(
    "words",
    [
        "campaigns.drop_in.run",
        "campaigns.kubernetes.run",
        "campaigns.platforms.run --only windows",
        "campaigns.ordinary_days.run --makes valkey",
        "campaigns.clients.run --client Predis",
        "campaigns.queues.run",
        "bench.modules json vectorsets",
        "bench.instructions",
    ],
)
def test_a_campaign_without_its_programs_is_not_run(tmp_path, words):
    path = os.pathsep.join([str(TESTS), str(TESTS.parent), *filter(None, [os.environ.get("PYTHONPATH")])])
    environment = {"PYTHONPATH": path, **dict.fromkeys(["PATH", "GOSSAMER_PEERS", "HOME"], str(tmp_path))}
    done = subprocess.run(
        [sys.executable, "-m", *words.split()], env=environment, capture_output=True, text=True
    )
    assert done.returncode == NOT_RUN, done.stdout + done.stderr
    assert done.stdout.splitlines()[-1].startswith("not run: ")
