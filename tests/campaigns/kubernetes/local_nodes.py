"""Three real Kubernetes nodes in namespaces of their own, with the images of this checkout and of earlier releases."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from campaigns.kubernetes.kube import PROJECT, RELEASED, Kube, export_released
from campaigns.kubernetes.overlay import write_overlay
from support.servers import wait_until

NODES = ("n1", "n2", "n3")
SCRIPTS = Path(__file__).parent / "node"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gossamer" / "kubernetes"
IMAGES = CACHE / "root/images"
PID_FILE = CACHE / "control.pid"
HELM_3 = CACHE / "helm3/bin/helm"
ENVIRONMENT = os.environ | {"W": str(CACHE), "PROJECT": str(PROJECT), "PYTHON": sys.executable}
CONTEXT = (
    "LICENSE",
    "MANIFEST.in",
    "README.md",
    "pyproject.toml",
    "setup.py",
    "buildtools",
    ".dockerignore",
    "src",
    "deploy",
)
S3 = {
    "AWS_ENDPOINT_URL": "http://10.200.0.1:8333",
    "AWS_ACCESS_KEY_ID": "test",
    "AWS_SECRET_ACCESS_KEY": "test-secret",
    "AWS_REGION": "us-east-1",
}


def why_impossible() -> str:
    if sys.platform != "linux" or os.geteuid() != 0:
        return "it needs root on Linux"
    if sys.base_prefix == "/usr":
        return "it copies Python's whole prefix, so it needs a Python outside /usr, as from conda-forge"
    for program in (
        "micromamba",
        "apt-get",
        "dpkg-scanpackages",
        "unshare",
        "nsenter",
        "setpriv",
        "ip",
        "pgrep",
    ):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    if not os.access("/sys/fs/cgroup/memory/cgroup.procs", os.W_OK):
        return "it needs writable cgroups of version 1"
    namespaces = ["--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]
    return subprocess.run(
        ["unshare", *namespaces, "--fork", "true"], capture_output=True, text=True
    ).stderr.strip()


def wheel_at(path: str) -> Path:
    """That file, or the wheel in that directory, such as build/wheel."""
    wheels = list(Path(path).glob("*.whl")) if Path(path).is_dir() else [Path(path)]
    if len(wheels) != 1:
        raise SystemExit(f"{path} has {len(wheels)} wheels instead of one")
    return wheels[0]


def build_image(tag: str, wheel: str | None, is_compiled: bool) -> None:
    context = CACHE / "build" / tag
    shutil.rmtree(context, ignore_errors=True)
    context.mkdir(parents=True)
    if tag in RELEASED.values():
        export_released(tag, context)
        # Images are built without a network, and an earlier release needs other versions of some libraries.
        subprocess.run([SCRIPTS / "fetch.sh"], env=ENVIRONMENT | {"PROJECT": str(context)}, check=True)
        # The stand-in for its base image has a newer Python, for which the extra `phonetic` has no wheel.
        recipe = context / "deploy/Containerfile"
        recipe.write_text(recipe.read_text().replace(" gcc libc6-dev", " gcc g++ libc6-dev"))
    else:
        subprocess.run(["cp", "-a", *CONTEXT, context], cwd=PROJECT, check=True)
    if wheel or not is_compiled:
        (context / "wheel").mkdir()
    if wheel:
        shutil.copy(wheel_at(wheel), context / "wheel")
    print(f"building gossamer:{tag}; the log is {CACHE}/build.log", flush=True)
    with (CACHE / "build.log").open("w") as log:
        command = [SCRIPTS / "sandbox.sh", "build", "bash", "/scripts/image.sh", tag]
        subprocess.run(command, env=ENVIRONMENT, stdout=log, stderr=log, check=True)


def prepare(wheel: str | None, is_compiled: bool) -> None:
    subprocess.run([SCRIPTS / "fetch.sh"], env=ENVIRONMENT, check=True)
    build_image("current", wheel, is_compiled)


def enter(*namespaces: str) -> list[str]:
    return ["nsenter", "--target", PID_FILE.read_text().strip(), *namespaces]


def control(*words: str) -> None:
    """An action of node/control.sh."""
    inside = enter("--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup")
    command = [*inside, "env", "-i", "PATH=/usr/sbin:/usr/bin", "bash", "/scripts/control.sh", *words]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def load_released(commit: str, is_compiled: bool) -> None:
    if not (IMAGES / f"{commit}.tar").exists():
        build_image(commit, None, is_compiled)
    control("load", commit)


def reload() -> None:
    """Containers that start from now on have the working tree's uncompiled packages."""
    write_overlay(IMAGES / "current.tar", "docker.io/library/gossamer:current", IMAGES / "overlay.tar")
    control("load", "overlay")


def running() -> Kube:
    if not PID_FILE.exists():
        raise SystemExit("no nodes are running: start them with --node-only")
    return Kube(CACHE / "root/k/admin.conf", enter("--net"), CACHE / "k8s/bin")


@contextmanager
def started() -> Iterator[Kube]:
    ready = CACHE / "root/k/ready"
    if PID_FILE.exists():
        raise SystemExit(f"the nodes are running already; if not, remove {PID_FILE}")
    ready.unlink(missing_ok=True)
    with subprocess.Popen(
        [SCRIPTS / "sandbox.sh", PID_FILE.stem, "bash", "/scripts/up.sh"], env=ENVIRONMENT
    ) as sandbox:
        try:
            wait_until(lambda: ready.exists() or sandbox.poll() is not None, 900, "the nodes", pause_s=1)
            assert sandbox.poll() is None, f"the nodes did not start: see {CACHE}/root/k/log"
            yield running()
        finally:
            if PID_FILE.exists():
                with suppress(subprocess.CalledProcessError):
                    control("heal")  # a frozen process cannot be killed
                os.kill(int(PID_FILE.read_text()), signal.SIGKILL)
