"""Unless the run is realistic, a tool in the test's process forks its temporary server, like those of the tests."""

import subprocess
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.servers import ServerProcess, server_environment
from support.variables import REALISTIC

STARTING = threading.Lock()  # a tool replays several shards at once


def start(words, **options):
    forks, environment = ServerProcess.fork_server, server_environment()
    if forks is None or not forks.can_start(words, environment):
        return subprocess.Popen(words, **options)
    with STARTING:
        return forks.start(words, environment, Path.cwd(), options["stdout"].fileno())


@pytest.fixture(autouse=True)
def forked_scratch_servers(monkeypatch):
    """A conftest.py imports this fixture. A file that tests the process itself overrides it."""
    if not REALISTIC:
        forking = SimpleNamespace(Popen=start, PIPE=subprocess.PIPE, DEVNULL=subprocess.DEVNULL)
        monkeypatch.setattr("gossamer.ops.backup.scratch.subprocess", forking)
