"""`.ci/run changed` finds the test functions that a change has touched."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.sources]

TOOL = Path(__file__).parents[1] / "tools" / "changed_tests.py"


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_new_and_edited_tests_are_found_but_not_moved_ones(tmp_path):
    def run(*command):
        return subprocess.check_output(command, cwd=tmp_path, text=True).split()

    def commit():
        run("git", "add", ".")
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", "Change")

    first, second = tmp_path / "tests/test_first.py", tmp_path / "tests/more/test_second.py"
    second.parent.mkdir(parents=True)
    assert run(sys.executable, TOOL) == []  # as in a source archive
    run("git", "init", "-q", "-b", "main")
    first.write_text("def test_same(): 1\ndef test_edited(): 2\ndef test_moved(): 3\n")
    commit()
    first.write_text("def test_same():\n    1  # a comment\ndef test_edited(): 4\n")
    second.write_text("def test_moved(): 3\ndef test_new(): 5\n")
    changed = {"tests/test_first.py::test_edited", "tests/more/test_second.py::test_new"}
    assert set(run(sys.executable, TOOL)) == changed
    commit()
    assert set(run(sys.executable, TOOL)) == changed
    assert run(sys.executable, TOOL, "HEAD") == []
