"""Runs the plain wheel in a Windows Python under Wine: the tour, and a part of the suite."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Final

from campaigns.platforms.steps import (
    QUIET_PIP,
    ROOT,
    call,
    conda_prefix,
    isolated,
    plain_wheel,
    report,
    require,
)

VERSION: Final = "3.14"
TEST_PACKAGES: Final = ("pip", "pytest", "colorama", "hypothesis")
SUITE: Final = Path(__file__).with_name(
    "windows-tests.txt"
)  # its deselected tests use cat, FIFOs or POSIX messages
# Wine 8 lacks system functions that cryptography needs, and one that NumPy needs for the indexes in the last store.
NOT_UNDER_WINE: Final = [
    f"--deselect=tests/ops/backup/test_released_stores.py::{name}"
    for name in (
        "test_a_released_store_lists_verifies_and_restores[encrypted",
        "test_a_released_store_lists_verifies_and_restores[archive",
        "test_a_pin_of_release_0_4_0",
    )
]
# Wine 8 lacks three things that every supported Windows has. This keeps Python, not Gossamer, from using them.
WINE_GAPS: Final = """
import _socket, _winapi, sys

del _winapi.CopyFile2
del _socket.TCP_KEEPIDLE, _socket.TCP_KEEPINTVL, _socket.TCP_KEEPCNT
sys.modules["_wmi"] = None
"""


def wine(work: Path, *command: object, cwd: Path = ROOT) -> str:
    """The output of a Windows program. All of Wine's state is in `work`."""
    # Wine saves its registry only if its server exits by itself.
    script = 'wine "$@" && wineserver --wait' if command[0] == "winecfg" else 'wine "$@"'
    return isolated(
        "sh", "-c", script, "wine", *command, cwd=cwd,
        HOME=str(work), WINEPREFIX=str(work / "wine"), WINEDEBUG="-all", WINEPATH=str(work / "python/Library/bin"),
        WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe=", DISPLAY="", PYTHONDONTWRITEBYTECODE="",
        PYTHONPYCACHEPREFIX=f"Z:{work}/bytecode".replace("/", "\\"), GOSSAMER_TEST_MODE="interpreted",
    )  # fmt: skip


def install(work: Path) -> Path:
    """A new virtual environment with Gossamer, installed by pip as a user would. Returns its python.exe."""
    base = conda_prefix(work / "python", "--platform", "win-64", f"python={VERSION}")
    (base / "Lib" / "sitecustomize.py").write_text(WINE_GAPS)
    wheel, downloads, environment = plain_wheel(work), work / "downloads", work / "venv"
    wanted = [f"{wheel}[ops,testing]", *TEST_PACKAGES]
    target = ["--only-binary=:all:", "--platform", "win_amd64", "--python-version", VERSION]
    call(sys.executable, *QUIET_PIP, "download", *target, "--dest", downloads, *wanted)
    wine(work, "winecfg", "-v", "win10")
    shutil.rmtree(environment, ignore_errors=True)
    wine(work, base / "python.exe", "-m", "venv", "--without-pip", environment)
    python, pip = environment / "Scripts" / "python.exe", max(downloads.glob("pip-*.whl")) / "pip"
    offline = ["--isolated", "--no-index", "--no-compile", "--find-links", downloads.name]
    wine(
        work,
        python,
        pip,
        "install",
        *offline,
        f"plain/{wheel.name}[ops,testing]",
        *TEST_PACKAGES[1:],
        cwd=work,
    )
    return python


def run(work: Path) -> bool:
    require(wine="apt-get install wine wine64", wineserver="apt-get install wine wine64")
    python = install(work)
    report("gossamer.exe", wine(work, python.with_name("gossamer.exe"), "--version"))
    pytest = ["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]
    report("suite", wine(work, python, *pytest, f"@Z:{SUITE}", *NOT_UNDER_WINE))
    report("tour", wine(work, python, Path(__file__).with_name("tour.py"), cwd=work))
    return True
