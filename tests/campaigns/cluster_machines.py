"""A cluster with each node on its own machine, and clients that write to one shard continuously.

Owns: creating the cluster, and its event log. Must not know: the faults, or how results are ranked.
"""

from __future__ import annotations

import random
import re
from collections.abc import Sequence
from typing import Final

from support.network.machines import (
    OPEN_TO_ALL,
    SERVER_PORT,
    WAIT_LIMIT_S,
    WRITES_A_SECOND,
    Group,
    Hosted,
    HostedServer,
)  # fmt: skip
from support.network.namespaces import Machine
from support.servers import ServerProcess
from support.steady_writer import SteadyWriter
from support.systems.cluster_load import SLOTS, ShardWriter
from support.systems.clusters import ClusterOfProcesses

SHARDS: Final = 3
TOLD: Final = re.compile(r"(\d\d:\d\d:\d\d\.\d+) [#*] (.*)")
INTERESTING: Final = ("FAIL", "ailover", "luster state", "fail")


class HostedCluster(ClusterOfProcesses):
    """Three primaries and their replicas, one on each of the machines."""

    def __init__(
        self, machines: Sequence[Machine], kinds: Sequence[str], compat: str, arguments: Sequence[str]
    ) -> None:
        self.machines = machines
        self.hosted: list[HostedServer] = []
        super().__init__(kinds, SHARDS, 1, arguments, compat=compat)

    def new_node(self, index: int, kind: str, options: Sequence[str]) -> ServerProcess:
        node = HostedServer(kind, self.machines[index], options)
        self.hosted.append(node)
        node.start()
        return node

    def host_of(self, index: int) -> str:
        return self.machines[index].address


class ClusterGroup(Group):
    """One of the shards is what faults and clients mean by servers; the primaries of the others judge."""

    def __init__(
        self, kinds: Sequence[str], compat: str, node_timeout_ms: int, more: Sequence[str], shard: int
    ) -> None:
        super().__init__()
        self.shard = shard
        self.cluster: HostedCluster | None = None
        try:
            machines = [self.network.machine(f"node{number}") for number in range(len(kinds))]
            options = [*OPEN_TO_ALL, "--repl-diskless-sync-delay", "0", "--appendonly", "yes"]
            options += ["--cluster-node-timeout", str(node_timeout_ms), *more]
            self.cluster = HostedCluster(machines, kinds, compat, options)
            nodes = self.cluster.hosted
            self.servers = [nodes[index] for index in self.cluster.members(shard)]
            self.voters = [node for node in nodes[:SHARDS] if node not in self.servers]
            self.bystanders = [node for node in nodes[SHARDS:] if node not in self.servers]
        except BaseException:
            self.close()
            raise

    def processes(self) -> Sequence[Hosted]:
        return self.cluster.hosted if self.cluster else []

    def companion(self, rng: random.Random) -> Hosted:
        """A replica of another shard: two primaries of three would be most of them."""
        return rng.choice(self.bystanders)

    def is_settled(self) -> bool:
        assert self.cluster is not None
        try:
            return self.cluster.agrees()
        except OSError:
            return False

    def new_writer(self, machine: Machine, waits: bool, rng: random.Random) -> SteadyWriter:
        places = [(server.machine.address, SERVER_PORT) for server in self.servers]
        rng.shuffle(places)
        slot = SLOTS * self.shard // SHARDS
        return ShardWriter(
            places, slot, WRITES_A_SECOND, waits=waits, machine=machine, wait_limit_s=WAIT_LIMIT_S
        )

    def logs(self) -> list[str]:
        return [node.log.read_text(errors="replace") for node in self.processes()]

    def switches(self) -> int:
        return sum(log.count("Failover election won") for log in self.logs())

    def story(self) -> list[str]:
        lines = []
        for number, log in enumerate(self.logs()):
            for line in log.splitlines():
                found = TOLD.search(line)
                if found and any(word in found[2] for word in INTERESTING):
                    lines.append(f"{found[1]} n{number} {found[2]}")
        return sorted(lines)
