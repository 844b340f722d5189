"""tools/make-venv finds a Python that is new enough."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform == "win32", reason="it needs bash")]


@pytest.mark.slow
def test_a_version_manager_need_not_have_the_version_of_the_clone(tmp_path):
    shims = tmp_path / "shims"
    shims.mkdir()
    for name in ("python3", "python3.14", "python3.15"):  # as those of pyenv
        (shims / name).write_text(f'#!/bin/sh\n[ ! -e .python-version ] && exec "{sys.executable}" "$@"\n')
        (shims / name).chmod(0o755)
    environment = {"PATH": f"{shims}:/usr/bin:/bin"}
    subprocess.run([ROOT / "tools/make-venv", tmp_path / "venv"], cwd=ROOT, env=environment, check=True)
    command = [tmp_path / "venv/bin/python", "-c", "import sys; print(sys.base_prefix)"]
    assert subprocess.check_output(command, text=True).strip() == sys.base_prefix
