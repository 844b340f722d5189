"""Servers that run an earlier release, from this repository's history."""

import io
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from support.servers import ServerProcess

# The newest is first: `sample(1)` runs that one.
RELEASED_COMMITS = {"0.8.0": "3435fa48", "0.7.0": "c0e897e2", "0.6.0": "e1b223db", "0.5.0": "d1be3f9a"}


def released_sources(directory, version):
    commit = RELEASED_COMMITS[version]
    give_up = pytest.fail if os.environ.get("GOSSAMER_REQUIRE_PEERS") == "1" else pytest.skip
    if not shutil.which("git"):
        give_up("needs git")
    words = ["git", "archive", commit, "src"]
    archive = subprocess.run(words, cwd=Path(__file__).parents[2], capture_output=True, check=False)
    if archive.returncode:
        give_up(
            f"needs a clone with the history, for commit {commit}: {archive.stderr.decode(errors='replace')}"
        )
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extractall(directory)
    return directory / "src"


def run_from(sources, server):
    server.command_line = lambda: ["env", f"PYTHONPATH={sources}", *ServerProcess.command_line(server)]
