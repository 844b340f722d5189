"""The manifests are right by Kubernetes' own schemas, and their commands do what they are there for."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import gossamer
from support import namespaces
from support.servers import free_port, wait_until

kubernetes_validate = pytest.importorskip(
    "kubernetes_validate", reason="kubernetes-validate is not installed"
)
yaml = pytest.importorskip("yaml", reason="PyYAML is not installed")

TESTS = Path(__file__).resolve().parents[1]
DEPLOY = TESTS.parent / "deploy"
PACKAGE = str(Path(gossamer.__file__).resolve().parents[1])
KUSTOMIZATIONS = ("cluster", "sentinel")


def releases() -> list[str]:
    """The last three."""
    major, minor = map(int, kubernetes_validate.latest_version().split(".")[:2])
    return [f"{major}.{minor - back}" for back in range(3)]


def documents(folder: Path) -> Iterator[dict[str, Any]]:
    for name in yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]:
        yield from yaml.safe_load_all((folder / name).read_text())


@pytest.mark.parametrize("release", releases())
@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_the_manifests_are_valid(name: str, release: str) -> None:
    for document in documents(DEPLOY / "kubernetes" / name):
        kubernetes_validate.validate(document, release, strict=True)


@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_kustomize_builds_what_is_applied(name: str, tmp_path: Path) -> None:
    if shutil.which("kubectl") is None:
        pytest.skip("kubectl is not installed")
    folder = shutil.copytree(DEPLOY / "kubernetes" / name, tmp_path / name)
    (folder / "secret.env").write_text("REDISCLI_AUTH=secret\n")
    done = subprocess.run(["kubectl", "kustomize", str(folder)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    built = list(yaml.safe_load_all(done.stdout))
    config = next(each["metadata"]["name"] for each in built if each["kind"] == "ConfigMap")
    for document in built:
        kubernetes_validate.validate(document, releases()[0], strict=True)
        for volume in document.get("spec", {}).get("template", {}).get("spec", {}).get("volumes", []):
            assert volume["configMap"]["name"] == config


@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_the_commands_of_the_manifests_make_and_keep_a_healthy_group(name: str) -> None:
    if namespaces.unshare_command() is None or shutil.which("dnsmasq") is None:
        pytest.skip("network namespaces are not allowed here, or dnsmasq is absent")
    done = subprocess.run(
        [sys.executable, "-m", "campaigns.manifests", name], capture_output=True, text=True, timeout=300,
        env={"PYTHONPATH": f"{PACKAGE}:{TESTS}", "PATH": "/usr/sbin:/sbin:/usr/bin:/bin"},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_unit_of_systemd_starts_a_server_that_says_when_it_is_ready(tmp_path: Path) -> None:
    text = (DEPLOY / "systemd" / "gossamer.service").read_text()
    command = next(line.partition("=")[2] for line in text.splitlines() if line.startswith("ExecStart="))
    port = free_port()
    (tmp_path / "redis.conf").write_text(f"port {port}\n")
    words = (
        command.replace("/etc/gossamer", str(tmp_path)).replace("/var/lib/gossamer", str(tmp_path)).split()
    )
    assert words[0] == "/usr/local/bin/gossamer"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        server = subprocess.Popen(
            [sys.executable, "-m", "gossamer", *words[1:]], stdout=subprocess.DEVNULL,
            env={"NOTIFY_SOCKET": str(tmp_path / "notify"), "PYTHONPATH": PACKAGE},
        )  # fmt: skip
        try:
            wait_until(lambda: b"READY=1" in systemd.recv(1000), 60, "systemd's word")
            server.terminate()
            assert server.wait(60) == 0
        finally:
            server.kill()
            server.wait()


def test_systemd_understands_the_unit(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd-analyze is not installed")
    text = (DEPLOY / "systemd" / "gossamer.service").read_text()
    unit = tmp_path / "gossamer.service"
    unit.write_text(text.replace("/usr/local/bin/gossamer", "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", str(unit)], capture_output=True, text=True)
    assert "gossamer.service" not in done.stderr, done.stderr
