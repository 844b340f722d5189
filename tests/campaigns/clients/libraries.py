"""The client libraries under test, and their installation from PyPI, npm, conda-forge and Debian 12."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from campaigns.catalog import ROOT
from campaigns.installs import install_node_packages, install_once, install_python_packages
from campaigns.not_run import leave_out

APPS: Final = Path(__file__).with_name("apps")
INSTALLED: Final = ROOT / "build" / "clients"
PYTHON_PACKAGES: Final = ("redis==8.2.1", "valkey==6.2.0", "valkey-glide-sync==2.6.0")
NODE_PACKAGES: Final = ("bullmq@6.9.0", "ioredis@6.2.0", "redis@6.4.0")
CONDA_PACKAGES: Final = ("go-nocgo=1.26", "libhiredis=1.3")
PYTHON: Final = (INSTALLED / "venv/bin/python", APPS / "writer.py")
NODE: Final = ("node", APPS / "writer.js")
PHP: Final = ("php", "-d", "display_errors=stderr", APPS / "writer.php")
SIDEKIQ: Final = ("sh", "-c", 'exec sidekiq -e production -c 1 -q "$KEY" -r "$0"', APPS / "writer.rb")


def install_python() -> None:
    install_python_packages(INSTALLED, PYTHON_PACKAGES)


def install_node() -> None:
    install_node_packages(INSTALLED, NODE_PACKAGES)


def conda_prefix() -> Path:
    prefix = INSTALLED / "conda"
    create = ["micromamba", "create", "--quiet", "--yes", "-p", prefix, "-c", "conda-forge", *CONDA_PACKAGES]
    install_once(INSTALLED / "conda-packages", CONDA_PACKAGES, create)
    return prefix


def build_go() -> None:
    debian_sources = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    command = [conda_prefix() / "bin/go", "build", "-o", INSTALLED / "writer-go", APPS / "writer.go"]
    subprocess.run(command, env=os.environ | debian_sources, check=True)


def build_c() -> None:
    conda = conda_prefix()
    hiredis = [f"-I{conda}/include", f"-L{conda}/lib", f"-Wl,-rpath,{conda}/lib", "-lhiredis"]
    subprocess.run(["cc", "-Wall", "-o", INSTALLED / "writer-c", APPS / "writer.c", *hiredis], check=True)


class Language(NamedTuple):
    install: Callable[[], None] | None = None
    programs: Sequence[str] = ()
    debian_packages: Sequence[str] = ()  # they change the system, so they are left to the user

    def lacks(self) -> str:
        """Why its libraries cannot be installed here, or ""."""
        if absent := [each for each in self.programs if shutil.which(each) is None]:
            return f"not on PATH: {', '.join(absent)}"
        query = ["dpkg", "--status", *self.debian_packages]
        if self.debian_packages and (
            not shutil.which("dpkg") or subprocess.run(query, capture_output=True).returncode
        ):
            return f"first run: apt-get install --no-install-recommends {' '.join(self.debian_packages)}"
        return ""


IN_PYTHON: Final = Language(install_python)
IN_NODE: Final = Language(install_node, ("node", "npm"))
IN_GO: Final = Language(
    build_go, ("micromamba",), ("golang-github-gomodule-redigo-dev", "golang-gopkg-redis.v5-dev")
)
IN_RUBY: Final = Language(debian_packages=("ruby-redis", "ruby-sidekiq"))
IN_PHP: Final = Language(debian_packages=("php-cli", "php-redis", "php-predis"))
IN_C: Final = Language(build_c, ("micromamba", "cc"))


class Library(NamedTuple):
    name: str
    language: Language
    command: Sequence[str | Path]
    modes: Sequence[str] = ("balancer", "sentinel")
    has_tls: bool = True


LIBRARIES: Final = (
    Library("redis-py", IN_PYTHON, PYTHON),
    Library("valkey-py", IN_PYTHON, PYTHON),
    Library("GLIDE", IN_PYTHON, PYTHON, ["balancer"]),
    Library("ioredis", IN_NODE, NODE),
    Library("node-redis", IN_NODE, NODE),
    Library("BullMQ", IN_NODE, NODE),
    Library("redigo", IN_GO, [INSTALLED / "writer-go"], ["balancer"]),
    Library(
        "go-redis", IN_GO, [INSTALLED / "writer-go"], ["balancer"]
    ),  # release 5 cannot log in to a Sentinel
    Library("redis-rb", IN_RUBY, ["ruby", APPS / "writer.rb"]),
    Library("Sidekiq", IN_RUBY, SIDEKIQ),
    Library("phpredis", IN_PHP, PHP),
    Library("Predis", IN_PHP, PHP),
    Library(
        "hiredis", IN_C, [INSTALLED / "writer-c"], ["balancer"], has_tls=False
    ),  # it is packaged without TLS
)


def install(names: Sequence[str]) -> list[Library]:
    """Install and compile these libraries into INSTALLED. Returns those that this machine can run."""
    wanted = [library for library in LIBRARIES if library.name in names]
    usable = []
    for language in dict.fromkeys(library.language for library in wanted):
        libraries = [library for library in wanted if library.language == language]
        if reason := language.lacks():
            leave_out(f"{', '.join(library.name for library in libraries)}: {reason}")
            continue
        if language.install is not None:
            language.install()
        usable += libraries
    return usable
