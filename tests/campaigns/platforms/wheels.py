"""Builds a release, installs each of its files with pip and with `uv tool`, and takes the tour with each install."""

from __future__ import annotations

import re
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from buildtools import dist
from campaigns.platforms import steps
from campaigns.platforms.steps import ROOT, call, report

EXTRAS: Final = "[ops,testing]"


def by_pip(file: Path, place: Path, work: Path) -> Path:
    python = place / "bin" / "python"
    call(sys.executable, "-m", "venv", "--without-pip", place)
    # An install takes only seconds if no dependency has to be built.
    install = ["--python", python, "install", "--only-binary", ":all:", f"{file}{EXTRAS}", "pytest"]
    call(sys.executable, *steps.QUIET_PIP, *install, cwd=place, GOSSAMER_COMPILE="0")
    return python


def by_uv_tool(file: Path, place: Path, work: Path) -> Path:
    install = [
        "tool",
        "install",
        "--python",
        sys.executable,
        "--with",
        "pytest",
        f"gossamer{EXTRAS} @ {file.as_uri()}",
    ]
    places = {"UV_TOOL_DIR": place, "UV_TOOL_BIN_DIR": place / "bin", "UV_CACHE_DIR": place / "cache"}
    variables = {name: str(path) for name, path in places.items()}
    call(work / "uv" / "bin" / "uv", *install, cwd=place, GOSSAMER_COMPILE="0", **variables)
    return place / "gossamer" / "bin" / "python"


def try_librt_releases(python: Path) -> None:
    """The oldest and the newest release that the build allows."""
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["build-system"]["requires"]
    for version in re.findall(r"=([\d.]+)", next(each for each in needed if each.startswith("librt"))):
        call(sys.executable, *steps.QUIET_PIP, "--python", python, "install", f"librt=={version}")
        report(f"with librt {version}", steps.isolated(python, ROOT / "tools" / "try_wheel.py"))


def try_install(file: Path, install: Callable[[Path, Path, Path], Path], work: Path) -> None:
    compiled = "manylinux" in file.name
    with tempfile.TemporaryDirectory() as directory:
        place, began_s = Path(directory), time.monotonic()
        python = install(file, place, work)
        took_s = time.monotonic() - began_s
        version = call(place / "bin" / "gossamer", "--version", cwd=place)
        if ("compiled: yes" in version) != compiled:
            raise steps.Failed(f"{file.name} is installed in the wrong mode:\n{version}")
        report(f"{file.name} {install.__name__.replace('_', ' ')}, {took_s:.1f} s", steps.tour(python, place))
        if compiled and install is by_pip:
            try_librt_releases(python)


def run(work: Path) -> bool:
    if reason := dist.reason_for_no_manylinux():
        raise steps.Missing(f"no manylinux wheel: {reason}")
    call(sys.executable, "-m", "buildtools.dist")
    if not (work / "uv").exists():
        call(sys.executable, *steps.QUIET_PIP, "install", "--target", work / "uv", "uv")
    files = sorted(dist.DIST.glob("gossamer-*"))
    for file in files:
        for install in (by_pip, by_uv_tool):
            try_install(file, install, work)
    return len(files) == 3
