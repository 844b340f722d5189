"""The manifests of deploy/kubernetes at work without Kubernetes: their own commands, on machines of their own.

Owns: how a pod of a manifest becomes a process (its environment, volumes and name), the Services' names, and the
stories. As a program:

    PYTHONPATH=src:tests python -m campaigns.manifests cluster
    PYTHONPATH=src:tests python -m campaigns.manifests sentinel

What Kubernetes would do is done with what stands in the manifests: the command is run, the readiness probe asked, the
preStop hook called before SIGTERM; a pod that returns has its volume and another address.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from campaigns.pods import NameServer
from support import namespaces
from support.namespaces import FILES, Machine, Network, run_tool
from support.servers import PACKAGE_ROOT, wait_until

MANIFESTS: Final = Path(__file__).resolve().parents[2] / "deploy" / "kubernetes"
DOMAIN: Final = "default.svc.cluster.local"
PASSWORD: Final = "4f5b"
PATIENCE_S: Final = 60.0


def documents(folder: Path) -> list[dict[str, Any]]:
    """Everything that a kustomization applies, but for what it generates."""
    listed = yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]
    return [document for name in listed for document in yaml.safe_load_all((folder / name).read_text())]


class Pod:
    """One of a StatefulSet or Deployment."""

    def __init__(self, place: Place, owner: dict[str, Any], number: int) -> None:
        self.place = place
        self.name = f"{owner['metadata']['name']}-{number}"
        self.service = owner["spec"].get("serviceName", "")
        self.container = owner["spec"]["template"]["spec"]["containers"][0]
        self.volumes = {
            mount["mountPath"]: self.volume(mount["name"]) for mount in self.container.get("volumeMounts", [])
        }
        self.machine: Machine | None = None
        self.process: subprocess.Popen[bytes] | None = None

    def volume(self, name: str) -> Path:
        path = Path(FILES) / f"{self.name}-{name}"
        path.mkdir()
        if name == "config":
            generated = yaml.safe_load((self.place.folder / "kustomization.yaml").read_text())[
                "configMapGenerator"
            ]
            for file in generated[0]["files"]:
                text = (self.place.folder / file).read_text()
                (path / file).write_text(
                    text.replace("/etc/gossamer", str(path)).replace("/data", f"{FILES}/{self.name}-data")
                )
        return path

    def command(self, words: Sequence[str]) -> list[str]:
        """The words with the volumes where they are here."""
        found = list(words)
        for mount, path in self.volumes.items():
            found = [word.replace(mount, str(path)) for word in found]
        return found

    def environment(self) -> dict[str, str]:
        assert self.machine is not None
        fields = {
            "status.podIP": self.machine.address,
            "metadata.name": self.name,
            "metadata.namespace": "default",
        }
        given = {
            each["name"]: each["value"]
            if "value" in each
            else fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in self.container.get("env", [])
        }
        secret = {"REDISCLI_AUTH": PASSWORD} if self.container.get("envFrom") else {}
        return {
            "PATH": f"{FILES}/bin:{os.environ['PATH']}",
            "PYTHONPATH": str(PACKAGE_ROOT),
            **given,
            **secret,
        }

    def start(self) -> None:
        self.machine = self.place.network.machine(self.name)
        self.place.tell()
        with self.machine.inside(), (Path(FILES) / f"{self.name}.log").open("ab") as log:
            self.process = subprocess.Popen(
                self.command(self.container["command"]),
                env=self.environment(),
                stdout=log,
                stderr=log,
                cwd=FILES,
            )

    def run(self, words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        """A command within the pod."""
        assert self.machine is not None
        with self.machine.inside():
            return subprocess.run(
                self.command(words),
                env=self.environment(),
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
            )

    def say(self, *words: str) -> str:
        """What the shell of the image prints."""
        done = self.run(["gossamer", "cli", *words])
        return done.stdout.strip() or done.stderr

    def is_ready(self) -> bool:
        return self.run(self.container["readinessProbe"]["exec"]["command"]).returncode == 0

    def delete(self) -> None:
        """As Kubernetes does it: the hook, SIGTERM, and the address is gone."""
        assert self.process is not None and self.machine is not None
        if "lifecycle" in self.container:
            done = self.run(self.container["lifecycle"]["preStop"]["exec"]["command"])
            assert done.returncode == 0, done.stdout + done.stderr
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(PATIENCE_S)
        self.place.network.unplug(self.machine)
        self.machine = None


class Place:
    """A namespace of a cluster in which a kustomization was applied."""

    def __init__(self, name: str) -> None:
        self.folder = MANIFESTS / name
        self.network = Network()
        self.names = NameServer(self.network)
        resolver = Path(FILES) / "resolv.conf"
        resolver.write_text(
            f"nameserver {self.names.machine.address}\n"
            f"search {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n"
        )
        run_tool("mount", "--bind", str(resolver), "/etc/resolv.conf")
        shim = Path(FILES) / "bin" / "gossamer"
        shim.parent.mkdir()
        shim.write_text(f'#!/bin/sh\nexec {sys.executable} -m gossamer "$@"\n')
        shim.chmod(0o755)
        owners = [each for each in documents(self.folder) if "template" in each.get("spec", {})]
        self.pods: list[Pod] = []
        for owner in owners:
            self.pods += [Pod(self, owner, number) for number in range(owner["spec"]["replicas"])]

    def of(self, app: str) -> list[Pod]:
        return [pod for pod in self.pods if pod.name.rpartition("-")[0] == app]

    def tell(self) -> None:
        """What a headless Service says: each pod by its name, and all by the Service's."""
        self.names.show(
            f"{pod.machine.address} {pod.name}.{pod.service}.{DOMAIN} {pod.service}.{DOMAIN}"
            for pod in self.pods
            if pod.machine is not None and pod.service
        )

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        began = time.monotonic()
        try:
            wait_until(condition, PATIENCE_S, what, pause_s=0.5)
        except AssertionError:
            for pod in self.pods:
                print(f"--- {pod.name}\n{(Path(FILES) / f'{pod.name}.log').read_text()[-1500:]}")
            raise
        print(f"{what}: {time.monotonic() - began:.1f} s", flush=True)


def cluster(place: Place) -> None:
    """The nodes are ready without a cluster, become one, and keep their keys while all are replaced in turn."""
    nodes, agent = place.of("redis"), place.of("redis-agent")[0]
    for pod in nodes:
        pod.start()
    place.wait(lambda: all(pod.is_ready() for pod in nodes), "ready before there is a cluster")
    agent.start()

    def is_whole() -> bool:
        done = nodes[0].run(["gossamer", "cluster", "check", "redis-nodes:6379"])
        if done.returncode or done.stdout.count("1 additional replica(s)") != 3:
            return False
        return all("cluster_state:ok" in pod.say("cluster", "info") for pod in nodes)

    place.wait(is_whole, "a cluster")
    for number in range(5):
        assert nodes[0].say("-c", "set", f"k{number}", "kept") == "OK"
    primary = next(pod for pod in nodes if "role:master" in pod.say("info", "replication"))
    primary.delete()
    primary.start()
    place.wait(is_whole, "whole again with another address")
    for number in range(5):
        assert nodes[0].say("-c", "get", f"k{number}") == "kept"


def sentinel(place: Place) -> None:
    """The servers find their primary, and a drained one hands over first and comes back as a replica."""
    servers, sentinels = place.of("redis"), place.of("redis-sentinel")
    for pod in [*servers, *sentinels]:
        pod.start()
    place.wait(lambda: all(pod.is_ready() for pod in [*servers, *sentinels]), "ready")

    def ask(*words: str) -> str:
        return sentinels[0].say("-p", "26379", "sentinel", *words)

    def primary() -> str:
        return ask("get-master-addr-by-name", "mymaster").partition("\n")[0]

    def is_whole() -> bool:
        fields = ask("master", "mymaster").split("\n")
        known = dict(zip(fields[::2], fields[1::2], strict=False))
        counts = known.get("num-slaves"), known.get("num-other-sentinels"), known.get("flags")
        return counts == ("2", "2", "master") and "OK 3 usable" in ask("ckquorum", "mymaster")

    place.wait(is_whole, "a group")
    first = next(pod for pod in servers if primary() == f"{pod.name}.redis-nodes.default.svc")
    assert first.say("set", "k", "kept") == "OK"
    first.delete()
    assert primary() != f"{first.name}.redis-nodes.default.svc"
    promoted, identity = primary(), ask("myid")

    # While no Sentinel answers, the first pod must not take itself for the primary again.
    for pod in sentinels:
        pod.delete()
    place.tell()
    log = Path(FILES) / f"{first.name}.log"
    log.write_text("")
    first.start()
    place.wait(lambda: log.read_text().count("waiting for a majority") >= 2, "it waits for the Sentinels")
    assert not first.is_ready()

    for pod in sentinels:
        with (pod.volumes["/etc/gossamer"] / "sentinel.conf").open("a") as settings:
            settings.write("sentinel parallel-syncs mymaster 2\n")
        pod.start()
    place.wait(lambda: "parallel-syncs\n2" in ask("master", "mymaster"), "a changed ConfigMap applies")
    assert (primary(), ask("myid")) == (promoted, identity)

    def follows() -> bool:
        text = first.say("info", "replication")
        return f"master_host:{primary()}" in text and "master_link_status:up" in text

    place.wait(follows, "the old primary follows the new one")
    assert first.say("get", "k") == "kept"

    resolver = Path(FILES) / "resolv.conf"
    resolver.write_text(resolver.read_text().replace(DOMAIN, "other.svc.cluster.local"))
    assert first.say("-h", primary(), "get", "k") == "kept", "a client in another namespace finds the primary"


def main() -> int:
    namespaces.enter("campaigns.manifests")
    {"cluster": cluster, "sentinel": sentinel}[sys.argv[1]](Place(sys.argv[1]))
    return 0


if __name__ == "__main__":
    sys.exit(main())
