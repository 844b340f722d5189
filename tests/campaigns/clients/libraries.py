"""The client libraries under test, and their installation from PyPI, npm, conda-forge and Debian 12."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from campaigns.catalog import ROOT

APPS: Final = Path(__file__).with_name("apps")
INSTALLED: Final = ROOT / "build" / "clients"
PYTHON_PACKAGES: Final = ("redis==8.2.1", "valkey==6.2.0", "valkey-glide-sync==2.6.0")
NODE_PACKAGES: Final = ("bullmq@6.9.0", "ioredis@6.2.0", "redis@6.4.0")
CONDA_PACKAGES: Final = ("go-nocgo=1.26", "libhiredis=1.3")
DEBIAN_PACKAGES: Final = (
    "haproxy",
    "ruby-redis",
    "ruby-sidekiq",
    "php-cli",
    "php-redis",
    "php-predis",
    "golang-github-gomodule-redigo-dev",
    "golang-gopkg-redis.v5-dev",
)
PYTHON: Final = (INSTALLED / "venv/bin/python", APPS / "writer.py")
NODE: Final = ("node", APPS / "writer.js")
PHP: Final = ("php", "-d", "display_errors=stderr", APPS / "writer.php")
SIDEKIQ: Final = ("sh", "-c", 'exec sidekiq -e production -c 1 -q "$KEY" -r "$0"', APPS / "writer.rb")


class Library(NamedTuple):
    name: str
    command: Sequence[str | Path]
    modes: Sequence[str] = ("balancer", "sentinel")
    has_tls: bool = True


LIBRARIES: Final = (
    Library("redis-py", PYTHON),
    Library("valkey-py", PYTHON),
    Library("GLIDE", PYTHON, ["balancer"]),
    Library("ioredis", NODE),
    Library("node-redis", NODE),
    Library("BullMQ", NODE),
    Library("redigo", [INSTALLED / "writer-go"], ["balancer"]),
    Library("go-redis", [INSTALLED / "writer-go"], ["balancer"]),  # release 5 cannot log in to a Sentinel
    Library("redis-rb", ["ruby", APPS / "writer.rb"]),
    Library("Sidekiq", SIDEKIQ),
    Library("phpredis", PHP),
    Library("Predis", PHP),
    Library("hiredis", [INSTALLED / "writer-c"], ["balancer"], has_tls=False),  # it is packaged without TLS
)


def run(*command: str | Path, **environment: str) -> None:
    subprocess.run(command, env={**os.environ, **environment}, check=True)


def install() -> None:
    """Install and compile into INSTALLED. Debian's packages change the system, so they are left to the user."""
    if missing := [each for each in ("dpkg", "npm", "micromamba", "cc") if shutil.which(each) is None]:
        raise SystemExit(f"This needs {' and '.join(missing)}.")
    if subprocess.run(["dpkg", "--status", *DEBIAN_PACKAGES], capture_output=True).returncode:
        raise SystemExit(f"First run: apt-get install --no-install-recommends {' '.join(DEBIAN_PACKAGES)}")
    conda = INSTALLED / "conda"
    stamp, wanted = INSTALLED / "packages", " ".join([*PYTHON_PACKAGES, *NODE_PACKAGES, *CONDA_PACKAGES])
    if not stamp.exists() or stamp.read_text() != wanted:
        print(f"installing {wanted} into {INSTALLED}", flush=True)
        run(sys.executable, "-m", "venv", "--clear", INSTALLED / "venv")
        run(PYTHON[0], "-m", "pip", "install", "--quiet", *PYTHON_PACKAGES)
        run("npm", "install", "--silent", "--prefix", INSTALLED, *NODE_PACKAGES)
        run("micromamba", "create", "--quiet", "--yes", "-p", conda, "-c", "conda-forge", *CONDA_PACKAGES)
        stamp.write_text(wanted)
    debian_sources = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    run(conda / "bin/go", "build", "-o", INSTALLED / "writer-go", APPS / "writer.go", **debian_sources)
    hiredis = [f"-I{conda}/include", f"-L{conda}/lib", f"-Wl,-rpath,{conda}/lib", "-lhiredis"]
    run("cc", "-Wall", "-o", INSTALLED / "writer-c", APPS / "writer.c", *hiredis)
