"""Under GOSSAMER_REQUIRE_PEERS=1 a comparison with a peer that did not happen is a failure."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.forked_python import PYTEST, forked_python

pytestmark = pytest.mark.processes

CONFTEST = Path(__file__).with_name("conftest.py")
PROJECT = CONFTEST.parent.parent
NO_OTHER_PLUGINS = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

SKIPPED_TEST = """
import pytest

@pytest.mark.peers
def test_against_a_peer():
    pytest.skip("no-such-server is not installed")

def test_of_ours():
    pytest.skip("for another reason")
"""

SKIPPED_FILE = """
import pytest

pytest.importorskip("no_such_module")
"""


@pytest.fixture(scope="module")
def outcome():
    """Runs a test file under the suite's conftest.py, and returns the output."""
    path = os.pathsep.join([str(CONFTEST.parent), os.environ.get("PYTHONPATH", "")])
    environment = {**os.environ, **NO_OTHER_PLUGINS, "PYTHONPATH": path}

    def run(directory: Path, source: str, required: str) -> str:
        shutil.copy(CONFTEST, directory / "conftest.py")
        shutil.copy(PROJECT / "pyproject.toml", directory / "pyproject.toml")
        (directory / "tests").mkdir()
        (directory / "tests" / "test_sample.py").write_text(source)
        return subprocess.run(
            [*python, "-m", "pytest", "-q", "-p", "no:cacheprovider"], cwd=directory, text=True,
            env={**environment, "GOSSAMER_REQUIRE_PEERS": required}, stdout=subprocess.PIPE, check=False,
        ).stdout  # fmt: skip

    with forked_python(PYTEST, "import hypothesis, support.servers", environment=environment) as python:
        yield run


@pytest.mark.parametrize("required", ["0", "1"])
def test_a_skipped_comparison_fails_only_where_peers_are_required(
    outcome, tmp_path: Path, required: str
) -> None:
    output = outcome(tmp_path, SKIPPED_TEST, required)
    if required == "1":
        assert "1 failed, 1 skipped" in output
        assert "no-such-server is not installed" in output
    else:
        assert "2 skipped" in output


def test_a_skipped_file_fails_where_peers_are_required(outcome, tmp_path: Path) -> None:
    output = outcome(tmp_path, SKIPPED_FILE, "1")
    assert "1 error" in output
    assert "no_such_module" in output


ABSENT_PROGRAMS = """
import subprocess, sys

def test_started_directly():
    subprocess.run(["redis-no-such-tool"])

def test_started_by_a_child():
    code = "from support.servers import program_of; program_of('no-such-server')"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr

def test_another_missing_file():
    open("no-such-file")
"""


@pytest.mark.parametrize(("required", "summary"), [("0", "1 failed, 2 skipped"), ("1", "3 failed")])
def test_an_absent_program_skips_wherever_it_is_started(outcome, tmp_path, required, summary):
    assert summary in outcome(tmp_path, ABSENT_PROGRAMS, required)


def test_a_missing_program_is_named_once_with_the_command_that_installs_it(outcome, tmp_path):
    reasons = ("redis-x", "redis-x is absent", "redis-x is not installed")
    tests = "".join(f"def test_{n}(): pytest.skip({reason!r})\n" for n, reason in enumerate(reasons))
    output = outcome(tmp_path, f"import pytest\n{tests}", "0")
    assert output.count("redis-x") == 1 and "3 not run: redis-x" in output and ".ci/run peers" in output


def test_with_namespaces_but_no_redis_the_mixed_systems_are_skipped():
    files = ["tests/sentinel/test_partitions.py", "tests/ops/cluster/test_agent.py"]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        *files,
        "-k",
        "mixed or pods_come_back",
    ]
    done = subprocess.run(
        ["tools/without-peers", "--only", "redis-.*", *command], cwd=PROJECT,
        env={**os.environ, **NO_OTHER_PLUGINS}, capture_output=True, text=True,
    )  # fmt: skip
    assert done.returncode == 0 and "2 skipped" in done.stdout and "passed" not in done.stdout, done.stdout
