"""An idle server keeps only the code that it runs."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import gossamer.server.main
from gossamer.server.process.start_code import release_start_code

def resident_kb():
    lines = open("/proc/self/status").read().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("RssFile"))

before = resident_kb()
release_start_code()
print(before, resident_kb())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="the system has no such call")
def test_startup_code_is_freed_and_the_program_keeps_running():
    result = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    before, after = map(int, result.stdout.split())
    assert after < before * 0.9
