"""The manifests of deploy/kubernetes at work without Kubernetes: their own commands, on machines of their own.

Owns: how a pod of a manifest becomes a process (its environment, volumes and name), the Services' names, and the
stories. As a program:

    PYTHONPATH=src:tests python -m campaigns.manifests cluster [--scale]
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
WAIT_LIMIT_S: Final = 60.0


def documents(folder: Path) -> list[dict[str, Any]]:
    """Everything that a kustomization applies, but for what it generates."""
    listed = yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]
    return [document for name in listed for document in yaml.safe_load_all((folder / name).read_text())]


class Pod:
    """One of a StatefulSet or Deployment."""

    def __init__(self, place: Place, owner: dict[str, Any], number: int) -> None:
        self.place = place
        self.name = f"{owner['metadata']['name']}-{number}"
        self.number = number
        self.owner = owner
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

    def worker(self) -> str:
        """One of three Kubernetes nodes. Neighbouring addresses share one, as with an address range for each."""
        return f"worker-{self.number // 2 % 3}"

    def environment(self) -> dict[str, str]:
        assert self.machine is not None
        fields = {
            "status.podIP": self.machine.address,
            "spec.nodeName": self.worker(),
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
                timeout=WAIT_LIMIT_S,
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
        self.process.wait(WAIT_LIMIT_S)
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

    def wait(self, condition: Callable[[], bool], what: str, timeout_s: float = WAIT_LIMIT_S) -> None:
        began = time.monotonic()
        try:
            wait_until(condition, timeout_s, what, pause_s=0.5)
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
    assert is_spread(nodes)
    for number in range(5):
        assert nodes[0].say("-c", "set", f"k{number}", "kept") == "OK"
    primary = next(pod for pod in nodes if "role:master" in pod.say("info", "replication"))
    primary.delete()
    primary.start()
    place.wait(is_whole, "whole again with another address")
    if "--scale" in sys.argv:
        scale_up_and_down(place, nodes, agent)
        place.wait(is_whole, "whole after the highest pods were killed together")
        place.wait(lambda: is_spread(nodes), "spread over the workers again")
    for number in range(5):
        assert nodes[0].say("-c", "get", f"k{number}") == "kept"


def shards_of(pods: list[Pod]) -> list[list[Pod]]:
    """Each primary with slots, followed by its replicas. Each pod speaks for itself, because gossip lags."""
    rows = {
        pod: next(line.split() for line in pod.say("cluster", "nodes").splitlines() if "myself" in line)
        for pod in pods
    }
    return [
        [pod, *[other for other in pods if rows[other][3] == row[0]]] for pod, row in rows.items() if row[8:]
    ]


def is_spread(pods: list[Pod]) -> bool:
    """Whether the loss of any worker leaves a copy of every shard, and most primaries."""
    shards = shards_of(pods)
    return len({shard[0].worker() for shard in shards}) == 3 and all(
        len({pod.worker() for pod in shard}) == 2 for shard in shards
    )


def scale_up_and_down(place: Place, nodes: list[Pod], agent: Pod) -> None:
    """Grow to four shards, put two primaries on the highest pods, and shrink as docs/kubernetes.md says."""
    command = agent.container["command"]
    log = Path(FILES) / f"{agent.name}.log"

    def run_agent(done: str, *options: str) -> None:
        log.write_text("")
        agent.container["command"] = [*command, *options]
        agent.start()
        place.wait(lambda: done in log.read_text(), done, 3 * WAIT_LIMIT_S)

    library = "#!lua name=app\nredis.register_function('one', function() return 1 end)"
    for shard in shards_of(nodes):
        assert shard[0].say("function", "load", library) == "app"
    agent.delete()
    added = [Pod(place, nodes[0].owner, number) for number in (6, 7)]
    place.pods += added
    for pod in added:
        pod.start()
    run_agent("[OK] 8 nodes in 4 shards", "--shards", "4")
    agent.delete()
    shards = shards_of(nodes + added)
    assert [shard[0].say("fcall", "one", "0") for shard in shards] == ["1"] * 4
    replica = next(pod for shard in shards for pod in shard[1:] if pod in added)
    old = next(shard[0] for shard in shards if shard[0] in nodes)
    assert replica.say("cluster", "replicate", old.say("cluster", "myid")) == "OK"
    place.wait(
        lambda: "master_link_status:up" in replica.say("info", "replication"), "a replica on a high pod"
    )
    assert replica.say("cluster", "failover") == "OK"
    place.wait(lambda: "role:master" in replica.say("info", "replication"), "primaries on both high pods")
    run_agent("Safe to remove: redis-6, redis-7.", "--scale-in", "--grace", "10")
    assert {pod for shard in shards_of(nodes + added) for pod in shard} == set(nodes)
    for pod in added:
        assert pod.process is not None
        pod.process.kill()
        pod.machine = None
    place.tell()
    place.wait(lambda: "[OK] 6 nodes in 3 shards" in log.read_text(), "the removed pods are forgotten")


def sentinel(place: Place) -> None:
    """The servers find their primary, and a drained one hands over first and comes back as a replica."""
    servers, sentinels = place.of("redis"), place.of("redis-sentinel")
    for pod in [*servers, *sentinels]:
        pod.start()
    place.wait(lambda: all(pod.is_ready() for pod in [*servers, *sentinels]), "ready")

    def ask(*words: str, of: Pod = sentinels[0]) -> str:
        return of.say("-p", "26379", "sentinel", *words)

    def primary(of: Pod = sentinels[0]) -> str:
        return ask("get-master-addr-by-name", "mymaster", of=of).partition("\n")[0]

    def is_whole() -> bool:
        fields = ask("master", "mymaster").split("\n")
        known = dict(zip(fields[::2], fields[1::2], strict=False))
        counts = known.get("num-slaves"), known.get("num-other-sentinels"), known.get("flags")
        return counts == ("2", "2", "master") and "OK 3 usable" in ask("ckquorum", "mymaster")

    place.wait(is_whole, "a group")
    first = next(pod for pod in servers if primary() == f"{pod.name}.redis-nodes.default.svc")
    assert first.say("set", "k", "kept") == "OK"
    first.delete()
    assert any(primary(pod) != f"{first.name}.redis-nodes.default.svc" for pod in sentinels)
    place.wait(lambda: len(set(map(primary, sentinels))) == 1, "all Sentinels know the new primary")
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
