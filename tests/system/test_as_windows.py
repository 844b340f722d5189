"""Everything imports and runs without the POSIX-only modules, on the paths that it takes on Windows.

support/as_windows has the simulation. `make campaign NAME=platforms` runs the calls into Windows themselves,
under Wine.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from gossamer.system.kind import IS_WINDOWS
from support.servers import PACKAGE_ROOT

pytestmark = [pytest.mark.processes, pytest.mark.skipif(IS_WINDOWS, reason="this is Windows")]

TESTS = Path(__file__).parents[1]
KIT = """
import runpy, sys, tempfile
sys.modules["lupa.luajit21"] = None  # as on macOS
runpy.run_path(sys.argv[1])

import gossamer
with tempfile.TemporaryDirectory() as place:
    with gossamer.Server(dir=place, replicas=1) as server:
        for words in ("CONFIG SET appendonly yes", "BGREWRITEAOF", "BGSAVE"):
            server.execute(*words.split())
            server.execute("INCR", "n")
            server.clock.shift(1)
        assert "Windows" not in str(server.log + server.replicas[0].log), server.log
    with gossamer.Server(dir=place, appendonly=True) as server:
        assert server.execute("GET", "n") == b"3"
for kind in (gossamer.SentinelGroup, gossamer.Group):
    with kind() as group:
        group.primary.kill()
        group.wait_for_failover()
print("done")
"""


def run_as_windows(directory, *arguments):
    path = os.pathsep.join(map(str, (TESTS / "support" / "as_windows", PACKAGE_ROOT, TESTS)))
    environment = {**os.environ, "PYTHONPATH": path, "XDG_STATE_HOME": str(directory)}
    command = [sys.executable, *map(str, arguments)]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300
    )


@pytest.mark.parametrize("part", ["tools", "servers"])
def test_every_subcommand_runs(tmp_path, part):
    done = run_as_windows(tmp_path, Path(__file__).with_name("every_subcommand.py"), part)
    assert done.stdout.endswith("done\n") and "Traceback" not in done.stderr, done.stderr


def test_the_kit_runs(tmp_path):
    done = run_as_windows(tmp_path, "-c", KIT, TESTS.parent / "tools" / "try_wheel.py")
    assert " works, " in done.stdout and done.stdout.endswith("done\n"), done.stderr


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("import fcntl", "ModuleNotFoundError"),
        ("import os; os.O_CLOEXEC", "AttributeError"),
        ("import os; file = open('a', 'w'); os.rename('a', 'b')", "PermissionError"),
    ],
)
def test_the_simulation_rejects_what_windows_does(tmp_path, source, error):
    done = run_as_windows(tmp_path, "-c", f"__name__ = 'gossamer.planted'; {source}")
    assert done.stderr.splitlines()[-1].startswith(error)
