"""A real Kubernetes node in namespaces of its own, with the images of this checkout and of the last release."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from campaigns.kubernetes.kube import PROJECT, Kube, export_released
from support.servers import wait_until

SCRIPTS = Path(__file__).parent / "node"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gossamer" / "kubernetes"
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


def build_image(tag: str, wheel: str | None, is_compiled: bool) -> None:
    context = CACHE / "build" / tag
    shutil.rmtree(context, ignore_errors=True)
    context.mkdir(parents=True)
    if tag == "released":
        export_released(context)
    else:
        subprocess.run(["cp", "-a", *CONTEXT, context], cwd=PROJECT, check=True)
    if wheel or not is_compiled:
        (context / "wheel").mkdir()
    if wheel:
        shutil.copy(wheel, context / "wheel")
    print(f"building gossamer:{tag}; the log is {CACHE}/build.log", flush=True)
    with (CACHE / "build.log").open("w") as log:
        command = [SCRIPTS / "sandbox.sh", "build", "bash", "/scripts/image.sh", tag]
        subprocess.run(command, env=ENVIRONMENT, stdout=log, stderr=log, check=True)


def prepare(wheel: str | None, is_compiled: bool) -> None:
    subprocess.run([SCRIPTS / "fetch.sh"], env=ENVIRONMENT, check=True)
    if not (CACHE / "root/images/released.tar").exists():
        build_image("released", None, is_compiled and not wheel)
    build_image("current", wheel, is_compiled)


def running_node() -> Kube:
    enter = ["nsenter", "--target", (CACHE / "node.pid").read_text().strip(), "--net"]
    return Kube(CACHE / "root/k/admin.conf", enter, CACHE / "k8s/bin")


@contextmanager
def node() -> Iterator[Kube]:
    ready, pid_file = CACHE / "root/k/ready", CACHE / "node.pid"
    if pid_file.exists():
        raise SystemExit(f"a node is running already; if not, remove {pid_file}")
    ready.unlink(missing_ok=True)
    with subprocess.Popen(
        [SCRIPTS / "sandbox.sh", "node", "bash", "/scripts/up.sh"], env=ENVIRONMENT
    ) as sandbox:
        try:
            wait_until(lambda: ready.exists() or sandbox.poll() is not None, 900, "the node", pause_s=1)
            assert sandbox.poll() is None, f"the node did not start: see {CACHE}/root/k/log"
            yield running_node()
        finally:
            if pid_file.exists():
                os.kill(int(pid_file.read_text()), signal.SIGKILL)
