"""`disable-thp`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from support.servers import PACKAGE_ROOT

pytestmark = pytest.mark.processes

PROGRAM = """
import sys
from gossamer.server.log import Log
from gossamer.server.process.huge_pages import avoid_huge_pages
avoid_huge_pages(Log(), sys.argv[1] == "yes", sys.argv[2])
print(open("/proc/self/status").read())
"""
STATUS = Path("/proc/self/status")


@pytest.mark.skipif(
    not STATUS.exists() or "THP_enabled:\t1" not in STATUS.read_text(), reason="needs transparent huge pages"
)
@pytest.mark.parametrize(
    ("kernel", "directive", "enabled", "warned"),
    [
        ("[always] madvise", "yes", 0, False),
        ("[always] madvise", "no", 1, True),
        ("always [madvise]", "yes", 1, False),
    ],
)
def test_huge_pages_are_turned_off_where_the_kernel_always_uses_them(
    tmp_path, kernel, directive, enabled, warned
):
    (tmp_path / "enabled").write_text(kernel)
    output = subprocess.check_output(
        [sys.executable, "-c", PROGRAM, directive, tmp_path / "enabled"],
        text=True,
        env={**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)},
    )
    assert f"THP_enabled:\t{enabled}" in output
    assert ("Transparent huge pages are on" in output) == warned
