"""What the parts of `make campaign NAME=platforms` share: commands, downloaded programs, and the plain wheel.

Downloads and builds use the machine's network. Whatever starts a server runs through `isolated`.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Final

from support.network.namespaces import unshare_command

ROOT: Final = Path(__file__).resolve().parents[3]
VERSION: Final = "{}.{}".format(*sys.version_info)
QUIET_PIP: Final = ("-m", "pip", "--disable-pip-version-check", "--quiet")


class Missing(Exception):
    """A part cannot run on this machine; the text says what it lacks."""


class Failed(Exception):
    """A step has failed; the text is its command and output."""


def require(**packages: str) -> None:
    """Raise Missing unless each program is on PATH. The values say where a program comes from."""
    for name, source in packages.items():
        program = name.replace("_", "-")
        if shutil.which(program) is None:
            raise Missing(f"{program} is not installed ({source})")


def environment(**variables: str) -> dict[str, str]:
    """Without the path to the checkout, so that a program finds only what was installed for it."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables


def call(*command: object, cwd: Path = ROOT, **variables: str) -> str:
    """The output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(
        words, cwd=cwd, env=environment(**variables), text=True, errors="replace",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    if done.returncode != 0:
        raise Failed(f"{shlex.join(words)}\n{done.stdout[-20000:]}")
    return done.stdout


def isolated(*command: object, cwd: Path = ROOT, **variables: str) -> str:
    """As `call`, in a network with only a loopback interface. What the command leaves running ends with it."""
    unshare = unshare_command()
    if unshare is None:
        raise Missing("network namespaces need root or user namespaces, and unshare, ip and nft")
    # The shell stays as the first process, which has to reap the servers that detach.
    script = 'ip link set lo up && "$@"; exit $?'
    return call(*unshare, "sh", "-c", script, "isolated", *command, cwd=cwd, **variables)


def report(step: str, output: str) -> None:
    print(f"  {step}: {output.strip().splitlines()[-1]}", flush=True)


def conda_prefix(prefix: Path, *arguments: str) -> Path:
    """An environment from conda-forge, created once."""
    if not any(prefix.glob("conda-meta/*.json")):
        require(micromamba="https://mamba.readthedocs.io")
        create = ["micromamba", "create", "--yes", "--no-pyc", "--channel", "conda-forge"]
        shutil.rmtree(prefix, ignore_errors=True)  # what a failed attempt has left
        call(*create, "--prefix", prefix, *arguments, CONDA_OVERRIDE_OSX="11.0")
    return prefix


@cache
def plain_wheel(work: Path) -> Path:
    directory = work / "plain"
    shutil.rmtree(directory, ignore_errors=True)
    call(sys.executable, ROOT / "tools" / "build_wheel.py", directory, GOSSAMER_COMPILE="0")
    return next(directory.glob("*.whl"))


def tour(python: Path, work: Path) -> str:
    """The README and the tutorial, with the Gossamer that is installed for this Python."""
    return isolated(python, Path(__file__).with_name("tour.py"), cwd=work)


def suite(python: Path, mode: str, *arguments: str, **variables: str) -> str:
    """Tests of the checkout, on the Gossamer that is installed for this Python."""
    pytest = ["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--size=full"]
    variables["GOSSAMER_TEST_REALISTIC"] = "1"  # the simulator's libraries are not installed
    path = f"{python.parent}{os.pathsep}{os.environ['PATH']}"
    return isolated(python, *pytest, *arguments, GOSSAMER_TEST_MODE=mode, PATH=path, **variables)


def agreement(python: Path) -> str:
    """Compare servers under that Python with servers under this one."""
    module = "campaigns.platforms.agreement"
    return isolated(sys.executable, "-m", module, python, PYTHONPATH=str(ROOT / "tests"))
