"""`--workers` runs every test once, and loses no failure."""

import os
import subprocess
import sys
from collections import Counter, deque
from pathlib import Path

import pytest

from support import servers

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="it forks")]

FILE = """
import os, warnings

with open("events", "a") as events:
    print("collected", __name__, file=events)

def test_passes(shared, tmp_path):
    print("ran", __name__, file=shared, flush=True)
    warnings.warn("a warning")

def test_fails():
    print("output of", __name__)
    assert 1 + 1 == 3
"""
CONFTEST = """
import pytest

@pytest.fixture(scope="session")
def shared():
    with open("events", "a") as events:
        print("set up", file=events, flush=True)
        yield events
        print("torn down", file=events)
"""


def run(directory, **files):
    for name, text in files.items():
        (directory / f"{name}.py").write_text(text)
    environment = {
        **os.environ,
        "PYTHONPATH": str(Path(__file__).parent),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    command = [sys.executable, "-m", "pytest", "-q", "-p", "support.workers", "--workers", "2"]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=120
    )


def test_each_file_is_collected_once_and_every_result_is_reported(tmp_path):
    files = {f"test_{number}": FILE for number in range(5)}
    done = run(tmp_path, conftest=CONFTEST, **files)
    assert done.returncode == 1 and "5 failed, 5 passed, 5 warnings" in done.stdout, done.stdout
    assert [done.stdout.count(f"\noutput of {name}\n") for name in files] == [1] * 5
    events = (tmp_path / "events").read_text().splitlines()
    assert sorted(event for event in events if "test_" in event) == sorted(
        f"{event} {name}" for event in ("collected", "ran") for name in files
    )
    assert events.count("set up") == events.count("torn down") == 5


def test_no_file_inherits_what_another_has_left(tmp_path):
    text = """if True:
        import atexit, os, sys
        def test_leaves_something():
            assert not hasattr(sys, "left")
            sys.left = atexit.register(os.mkdir, f"ended-{__name__}")
    """
    done = run(tmp_path, **{f"test_{number}": text for number in range(5)})
    assert done.returncode == 0 and "5 passed" in done.stdout, done.stdout
    assert len(list(tmp_path.glob("ended-*"))) == 5


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "end",
    [
        "os._exit(0)",
        "os.kill(os.getpid(), 9)",
        "pytest.exit('enough', 0)",
        "os.kill(os.getppid(), 9); os._exit(0)",
    ],
)
def test_a_worker_that_ends_early_fails_the_run(tmp_path, end):
    done = run(
        tmp_path, test_a=f"import os, pytest\ndef test_ends(): {end}", test_b="def test_passes(): pass"
    )
    assert done.returncode == 1 and "FAILED test_a.py::test_ends" in done.stdout, done.stdout


def test_no_two_workers_get_the_same_port(monkeypatch):
    """Otherwise a replica can sync from another test's server, which has taken the port of its crashed primary."""
    monkeypatch.setenv("GOSSAMER_TEST_PORTS", "13000-13024")
    monkeypatch.setenv("GOSSAMER_TEST_WORKERS", "12")
    monkeypatch.setattr(servers, "can_bind", lambda _: True)
    given = []
    for worker in range(12):
        monkeypatch.setenv("GOSSAMER_TEST_WORKER", str(worker))
        monkeypatch.setattr(servers, "GIVEN", deque())
        given += [servers.free_port(), servers.free_port()]
    assert sorted(given) == list(range(13000, 13024))


def test_the_slow_cases_beyond_a_sample_run_once_each_in_several_processes(tmp_path):
    text = """
import os, pytest

@pytest.mark.slow
@pytest.mark.sample(2)
@pytest.mark.parametrize("case", range(6))
def test_case(case):
    with open("cases", "a") as cases:
        print(case, os.getpid(), file=cases)
"""
    assert run(tmp_path, test_cases=text).returncode == 0
    lines = sorted(line.split() for line in (tmp_path / "cases").read_text().splitlines())
    assert [int(case) for case, _ in lines] == [*range(6)]
    assert list(Counter(pid for _, pid in lines).values()) == [2, 3, 1]
