"""A Debian machine with podman and systemd, in the Kubernetes campaign's namespaces, and the images on it."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from campaigns.kubernetes import local_nodes
from campaigns.kubernetes.kube import PROJECT
from gossamer.base.compat import COMPATS
from support.servers import peers_directory, wait_until

HERE = Path(__file__).parent
CACHE = local_nodes.CACHE.with_name("drop-in")
ROOT = CACHE / "root"
SANDBOX = local_nodes.SCRIPTS / "sandbox.sh"
PID_FILE = CACHE / "machine.pid"
ENVIRONMENT = local_nodes.ENVIRONMENT | {"W": str(CACHE)}
# The stand-ins for official images, and the peer in each.
ORIGINALS = {
    "redis:6.2": "redis-server-6.2",
    "redis:7.2": "redis-server-7.2",
    "redis:7.4": "redis-server-7.4",
    "redis:8.6": "redis-server-8.6",
    "redis:8.8": "redis-server-8.8",
    "valkey:9.1": "valkey-server-9",
}


def attempt(*words: str, text: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command on the machine, with `text` as its input."""
    namespaces = ["--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]
    inside = ["nsenter", "--target", PID_FILE.read_text().strip(), *namespaces]
    return subprocess.run(
        [*inside, "env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root", *words],
        input=text,
        capture_output=True,
        text=True,
        timeout=600,
    )


def run(*words: str, text: str = "") -> str:
    done = attempt(*words, text=text)
    assert done.returncode == 0, (
        f"{' '.join(words)} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    )
    return done.stdout.strip()


def on_host(path: str) -> Path:
    return ROOT / path.lstrip("/")


def prepare(wheel: str | None, is_compiled: bool) -> None:
    """Download the machine if it is absent, and build the images."""
    subprocess.run([HERE / "machine/fetch.sh"], env=ENVIRONMENT, check=True)
    inputs = CACHE / "build"
    shutil.rmtree(inputs, ignore_errors=True)
    for name in ("checkout", "peers", "wheel"):
        (inputs / name).mkdir(parents=True)
    subprocess.run(["cp", "-a", *local_nodes.CONTEXT, inputs / "checkout"], cwd=PROJECT, check=True)
    shutil.copytree(HERE / "machine", inputs / "machine")
    for image, peer in ORIGINALS.items():
        subprocess.run(["cp", "-a", peers_directory() / peer, inputs / "peers" / image], check=True)
    if wheel:
        use_wheel(local_nodes.wheel_at(wheel), inputs)
    manual = (PROJECT / "docs/reference/deployment.md").read_text()
    (command,) = re.findall(r"(?m)^docker build .*drop-in.*$", manual)
    arguments = [str(int(is_compiled and not wheel)), command, *[each.name for each in COMPATS]]
    print(f"building the images; the log is {CACHE}/build.log", flush=True)
    with (CACHE / "build.log").open("w") as log:
        words = [SANDBOX, "build", "bash", "/in/build/machine/images.sh", *arguments]
        subprocess.run(words, env=ENVIRONMENT, stdout=log, stderr=log, check=True)


def use_wheel(wheel: Path, inputs: Path) -> None:
    """Make the Containerfile take this wheel. With the digest in its path, another wheel is not cached."""
    digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
    (inputs / "wheel" / digest).mkdir()
    shutil.copy(wheel, inputs / "wheel" / digest)
    containerfile = inputs / "checkout/deploy/Containerfile"
    before, after = containerfile.read_text().split('".[')
    containerfile.write_text(f'{before}"/in/wheel/{digest}/{wheel.name}[{after}')


@contextmanager
def started(script: str) -> Iterator[None]:
    """Run the machine with this script as its first process. The script creates /run/ready."""
    if PID_FILE.exists():
        raise SystemExit(f"the machine is running already; if not, remove {PID_FILE}")
    words = [SANDBOX, PID_FILE.stem, "bash", f"/in/build/machine/{script}"]
    with subprocess.Popen(words, env=ENVIRONMENT, stdin=subprocess.DEVNULL) as machine:
        try:
            wait_until(lambda: machine.poll() is not None or is_ready(), what="the machine", pause_s=0.2)
            assert machine.poll() is None, "the machine did not start"
            yield
        finally:
            if machine.poll() is None:
                os.kill(int(PID_FILE.read_text()), signal.SIGKILL)


def is_ready() -> bool:
    """Looks from outside, because a command that entered too early would run on the host's files."""
    pid = PID_FILE.read_text().strip() if PID_FILE.exists() else ""
    return bool(pid) and Path(f"/proc/{pid}/root/run/ready").exists()
