"""Installs pinned libraries from PyPI and npm for a campaign, once. Campaigns that run side by side take turns."""

import fcntl
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path


def install_once(stamp: Path, packages: Sequence[str], *commands: Sequence[str | Path]) -> None:
    """Run the commands, unless the stamp says that they have installed these packages."""
    wanted = " ".join(packages)
    stamp.parent.mkdir(parents=True, exist_ok=True)
    with stamp.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        if stamp.read_text() != wanted:
            file.truncate(0)
            print(f"installing {wanted} into {stamp.parent}", flush=True)
            for command in commands:
                subprocess.run(command, check=True)
            file.write(wanted)


def install_python_packages(directory: Path, packages: Sequence[str]) -> None:
    """Into `directory`/venv."""
    venv = directory / "venv"
    pip = [sys.executable, "-m", "pip", "--python", venv / "bin" / "python"]
    install_once(
        directory / "python-packages",
        packages,
        [sys.executable, "-m", "venv", "--clear", "--without-pip", venv],
        [*pip, "install", "--quiet", "--no-compile", *packages],
    )


def install_node_packages(directory: Path, packages: Sequence[str]) -> None:
    """Into `directory`/node_modules."""
    command = ["npm", "install", "--silent", "--no-audit", "--prefix", directory, *packages]
    install_once(directory / "node-packages", packages, command)
