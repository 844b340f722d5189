"""Pods without Kubernetes: servers on machines that come and go, a headless Service whose DNS records lag.

Owns: the machines, the DNS server and how old its answers are, the rounds, and what healthy means. As a
program:

    PYTHONPATH=src:tests python -m campaigns.pods --runs 5 --stale 30

A round: six pods start in any order and join; all are deleted and return with other addresses and their
disks; three more are added; one dies for good. `gossamer cluster join` is all that helps them, and it knows
no more than a name; in every third round it is killed again and again. After each change the cluster has to
be healthy within twice the node timeout and 10 s of the moment when DNS shows the last new address (for a
death: of the death, and the failover may take its time), with every key.

Invariants: there is never a second cluster; everything is cleaned up, whatever ends the program.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from gossamer.base import build
from gossamer.base.crc16 import key_slot
from gossamer.base.info import info_fields
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.discovery import DiscoveredNode, parse_nodes
from gossamer.ops.common.targets import Access, Address
from support.network import namespaces
from support.network.machines import HostedServer
from support.network.namespaces import FILES, Network
from support.servers import PACKAGE_ROOT, wait_until

NAME: Final = "redis.default.svc.cluster.local"
PORT: Final = 6379
SHARDS: Final = 3
KEYS: Final = 200
GRACE_S: Final = 25  # must outlast the restart of all pods, one after another, on a busy machine
SPARE_S: Final = 10.0
START_TIMEOUT_S: Final = 60.0  # many start at once
KILL_AFTER_S: Final = 6.0
KINDS: Final = ("redis-server", "valkey-server", "gossamer")


class NameServer:
    """A machine with dnsmasq on it."""

    def __init__(self, network: Network) -> None:
        self.machine = network.machine("dns")
        self.hosts = Path(FILES) / f"hosts-{network.number}"
        self.hosts.write_text("")
        with self.machine.inside():
            self.server = subprocess.Popen(
                ["dnsmasq", "--keep-in-foreground", "--no-resolv", "--no-hosts", f"--addn-hosts={self.hosts}"]
                + ["--conf-file=/dev/null", "--local=/local/", "--user=root", "--pid-file"],
                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            )  # fmt: skip

    def show(self, lines: Iterable[str]) -> None:
        """Answer so from now on: each line is an address and its names."""
        self.hosts.write_text("".join(f"{line}\n" for line in lines))
        self.server.send_signal(signal.SIGHUP)

    def close(self) -> None:
        self.server.kill()
        self.server.wait()


class Service(NameServer):
    """A DNS name whose addresses are updated late."""

    def __init__(self, network: Network, stale_s: float) -> None:
        super().__init__(network)
        self.stale_s = stale_s
        self.history: list[tuple[float, tuple[str, ...]]] = []
        self.shown: tuple[str, ...] = ()
        self.shown_at = 0.0
        self.is_over = threading.Event()
        self.teller = threading.Thread(target=self.publish_addresses, daemon=True)
        self.teller.start()

    def set(self, addresses: Sequence[str]) -> None:
        """These are the pods from now on; DNS shows them once its cached answer expires."""
        self.history.append((time.monotonic(), tuple(addresses)))

    def publish_addresses(self) -> None:
        while not self.is_over.wait(0.05):
            due = [addresses for at, addresses in self.history if at <= time.monotonic() - self.stale_s]
            if due and due[-1] != self.shown:
                self.show(f"{address} {NAME}" for address in due[-1])
                self.shown_at = time.monotonic()
                self.shown = due[-1]

    def wait_until_published(self) -> float:
        """When the last change was shown."""
        wait_until(lambda: self.shown == self.history[-1][1], 600, "the last change", 0.02)
        return self.shown_at

    def close(self) -> None:
        self.is_over.set()
        self.teller.join()
        super().close()


class Pod:
    """A server with a disk, on whatever machine it gets."""

    def __init__(self, network: Network, kind: str, number: int, timeout_ms: int) -> None:
        self.network = network
        self.name = f"redis-{number}"
        self.kind = kind
        self.options = [
            "--cluster-enabled",
            "yes",
            "--cluster-node-timeout",
            str(timeout_ms),
            "--appendonly",
            "yes",
        ]
        self.options += [
            "--protected-mode",
            "no",
            "--repl-diskless-sync-delay",
            "0",
            "--shutdown-timeout",
            "2",
        ]
        self.directory = Path(FILES) / f"{network.number}-{number}"
        self.directory.mkdir()
        self.server: HostedServer | None = None

    def start(self) -> None:
        self.machine = self.network.machine(self.name)
        self.server = HostedServer(self.kind, self.machine, self.options)
        self.server.start_timeout_s = START_TIMEOUT_S
        self.server.directory = self.directory
        self.server.log = self.directory / "server.log"
        self.server.start()

    def delete(self) -> None:
        assert self.server is not None
        try:
            self.server.terminate(KILL_AFTER_S)
        except (
            subprocess.TimeoutExpired
        ):  # real servers do not end while they write their first append only file
            self.server.crash()
        self.network.unplug(self.machine)
        self.server = None

    def die(self) -> None:
        assert self.server is not None
        self.server.crash()
        self.network.unplug(self.machine)
        self.server = None


class Broken(Exception):
    """What a round is about did not come true."""


class Round:
    """One seed."""

    def __init__(self, seed: int, kind: str, stale_s: float, timeout_ms: int, is_short: bool) -> None:
        self.seed, self.kind, self.timeout_ms, self.is_short = seed, kind, timeout_ms, is_short
        self.rng = random.Random(seed)
        self.stale_s = self.rng.uniform(0, stale_s)
        self.grace_s = GRACE_S + self.stale_s  # a returning pod is seen that late
        self.is_over = threading.Event()
        self.kills = seed % 3 == 0  # the agents, which takes time that is none of theirs
        self.times: list[str] = []
        self.problem = ""
        self.story = ""

    def run(self) -> None:
        self.network = Network()
        self.service = Service(self.network, self.stale_s)
        self.client = self.network.machine("client")
        self.pods: list[Pod] = []
        self.log = Path(FILES) / f"agent-{self.network.number}"
        self.agents = [self.start_agent() for _ in range(self.rng.choice((1, 1, 2)))]
        killer = threading.Thread(target=self.kill_agents, daemon=True)
        if self.kills:
            killer.start()
        try:
            self.play()
        except (Broken, AssertionError, OSError, RuntimeError, Unreachable, Refused) as error:
            self.problem = f"{type(error).__name__}: {error}"
            self.story = self.log.read_text()[-3000:] + self.views()
        finally:
            self.is_over.set()
            if killer.ident is not None:
                killer.join()
            for agent in self.agents:
                agent.kill()
                agent.wait()
            for pod in self.pods:
                if pod.server is not None:
                    pod.server.crash()
            self.service.close()
            self.network.close()

    def kill_agents(self) -> None:
        """At any moment; another one starts in its place, which knows nothing."""
        rng = random.Random(self.seed)
        while not self.is_over.wait(rng.uniform(5, 15)):
            number = rng.randrange(len(self.agents))
            self.agents[number].kill()
            self.agents[number].wait()
            self.agents[number] = self.start_agent()

    def start_agent(self) -> subprocess.Popen[bytes]:
        words = ["cluster", "join", "--dns", f"{NAME}:{PORT}", "--resolver", self.service.machine.address]
        words += ["--shards", str(SHARDS), "--replicas", "1", "--grace", str(self.grace_s), "--interval", "1"]
        with self.client.inside(), self.log.open("ab") as log:
            return subprocess.Popen(
                [sys.executable, "-u", "-m", "gossamer", *words], stdout=log, stderr=log,
                env={**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)},
            )  # fmt: skip

    # -- the scenario ---------------------------------------------------------------------------------------

    def play(self) -> None:
        self.add(2 * SHARDS)
        self.expect("joined")
        self.write()
        self.renumber()
        self.expect("renumbered")
        self.read()
        if not self.is_short:
            self.add(3)
            self.expect("grown")
            victim = self.rng.choice(self.pods)
            self.pods.remove(victim)
            self.publish_addresses()
            victim.die()
            died = time.monotonic()
            self.expect("bereaved", lambda: died + self.grace_s)
            self.read()

    def add(self, count: int) -> None:
        """Start pods in any order, some of them together."""
        new = [
            Pod(self.network, self.kind, len(self.pods) + index, self.timeout_ms) for index in range(count)
        ]
        self.rng.shuffle(new)
        for pod in new:
            time.sleep(self.rng.choice((0.0, 0.0, self.rng.uniform(0, 1))))
            pod.start()
            self.pods.append(pod)
            self.publish_addresses()

    def renumber(self) -> None:
        """Delete all pods; they come back with their disks and other addresses."""
        with ThreadPoolExecutor(len(self.pods)) as pool:
            list(pool.map(Pod.delete, self.pods))
        for pod in self.rng.sample(self.pods, len(self.pods)):
            pod.start()
            self.publish_addresses()

    def publish_addresses(self) -> None:
        self.service.set([pod.machine.address for pod in self.pods if pod.server is not None])

    def expect(self, what: str, since: Callable[[], float] | None = None) -> None:
        """The cluster is healthy in time."""
        began = since() if since is not None else self.service.wait_until_published()
        limit_s = 2 * self.timeout_ms / 1000 + SPARE_S * (3 if self.kills else 1)
        while True:
            problem = self.illness()
            took_s = time.monotonic() - began
            if not problem:
                break
            if took_s > limit_s:
                raise Broken(f"not {what} after {took_s:.1f} s: {problem}")
            time.sleep(0.05)
        self.times.append(f"{what} {max(0.0, took_s):.1f}")

    # -- the servers' views ---------------------------------------------------------------------------------

    def connect(self, pod: Pod) -> Connection:
        with self.client.inside():
            return Connection(Address(pod.machine.address, PORT), Access())

    def nodes(self, pod: Pod) -> tuple[str, list[DiscoveredNode]]:
        with self.connect(pod) as connection:
            state = info_fields(text_of(connection.call("CLUSTER", "INFO")))["cluster_state"]
            return state, parse_nodes(text_of(connection.call("CLUSTER", "NODES")), connection.address)

    def illness(self) -> str:
        """What keeps the cluster from being whole, as every node sees it."""
        addresses = {pod.machine.address for pod in self.pods}
        owners = set()
        for pod in self.pods:
            try:
                state, known = self.nodes(pod)
            except (Unreachable, Refused) as error:
                return str(error)
            if state != "ok":
                return f"{pod.name} says {state}"
            seen = {node.address.host for node in known if node.is_connected and not node.is_failing()}
            if len(known) != len(self.pods) or seen != addresses:
                return f"{pod.name} knows {len(known)} nodes at {', '.join(sorted(seen))}"
            primaries = {node.node_id for node in known if node.slots}
            followed = {node.primary for node in known if node.role == "replica"}
            if len(primaries) != SHARDS or followed != primaries:
                return f"{pod.name} sees {len(primaries)} shards, {len(followed)} with replicas"
            if not self.is_attached(pod):
                return f"{pod.name} has no link to its primary"
            owners.add(tuple(sorted((node.node_id, tuple(node.slots)) for node in known if node.slots)))
        return "" if len(owners) == 1 else "the nodes tell different owners"

    def is_attached(self, pod: Pod) -> bool:
        with self.connect(pod) as connection:
            fields = info_fields(text_of(connection.call("INFO", "replication")))
        return fields["role"] == "master" or fields["master_link_status"] == "up"

    def views(self) -> str:
        """Every node's view, for the log."""
        lines = []
        for pod in self.pods:
            try:
                with self.connect(pod) as connection:
                    text = text_of(connection.call("CLUSTER", "NODES"))
            except (Unreachable, Refused) as error:
                text = str(error)
            lines.append(f"--- {pod.name}\n{text}")
        return "\n".join(lines)

    # -- keys -----------------------------------------------------------------------------------------------

    def each_key(self, *words: str) -> list[object]:
        """The same command for each key, at the primary of its slot."""
        _, known = self.nodes(self.pods[0])
        owners = [node for node in known if node.slots]
        replies = []
        connections = {}
        for node in owners:
            with self.client.inside():
                connections[node.node_id] = Connection(node.address, Access())
        for number in range(KEYS):
            slot = key_slot(b"key:%d" % number)
            owner = next(node for node in owners if any(a <= slot <= b for a, b in node.slots))
            connection = connections[owner.node_id]
            replies.append(connection.call(words[0], f"key:{number}", *words[1:]))
        for connection in connections.values():
            connection.close()
        return replies

    def write(self) -> None:
        self.each_key("SET", "kept")

    def read(self) -> None:
        lost = sum(reply != b"kept" for reply in self.each_key("GET"))
        if lost:
            raise Broken(f"{lost} of {KEYS} keys are lost")

    def line(self) -> str:
        times = ", ".join(self.times)
        return (
            f"seed {self.seed:<4} {self.kind:14} answers {self.stale_s:4.1f} s old: {times} s {self.problem}"
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1, help="of the first run")
    parser.add_argument("--parallel", type=int, default=2, help="rounds at the same time")
    parser.add_argument("--stale", type=float, default=30.0, help="how old DNS answers may be, in seconds")
    parser.add_argument("--timeout", type=int, default=2000, help="cluster-node-timeout")
    parser.add_argument("--kind", choices=KINDS, action="append", help="only these; all by default")
    parser.add_argument("--short", action="store_true", help="without growth and death")
    wanted = parser.parse_args()
    namespaces.enter("campaigns.pods")
    kinds = wanted.kind or KINDS
    rounds = [
        Round(seed, kinds[seed % len(kinds)], wanted.stale, wanted.timeout, wanted.short)
        for seed in range(wanted.seed, wanted.seed + wanted.runs)
    ]

    def play(each: Round) -> None:
        each.run()
        print("\n".join(filter(None, [each.line(), each.story])), flush=True)

    with ThreadPoolExecutor(wanted.parallel) as pool:
        list(pool.map(play, rounds))
    broken = [each for each in rounds if each.problem]
    print(f"gossamer: {build.mode()}; {len(rounds)} rounds, {len(broken)} broken")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
