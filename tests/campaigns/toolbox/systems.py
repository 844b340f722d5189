"""The servers of a round, and the events that happen to them. Everything is done by plain commands."""

from __future__ import annotations

import binascii
import random
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support.servers import ServerProcess, free_port, wait_until
from support.systems.clusters import SLOTS, ClusterOfProcesses, tls_options
from support.systems.sentinels import SentinelProcess
from support.wire import Argument, Reply, parse_info

WAIT_S = 60.0
USER, PASSWORD = "tool", "secret"
HOT_TAGS = ("{06S}", "{Qi}", "{5L5}")  # slots 0, 1 and 2: the first that a reshard takes


def slot_of(key: bytes) -> int:
    tag, brace, _ = key.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if brace and tag else key, 0) % SLOTS


def ask(node: ServerProcess, *words: Argument, database: int = 0) -> Reply:
    with node.client(timeout_s=WAIT_S) as client:
        return client.pipeline([["SELECT", database], words])[1]


def call(node: ServerProcess, *words: Argument, database: int = 0) -> Any:
    reply = ask(node, *words, database=database)
    assert not reply.is_error, (words, reply)
    return reply.plain()


def info(node: ServerProcess, section: str) -> dict[str, str]:
    return parse_info(call(node, "INFO", section))


def eventually(condition: Any, what: str) -> None:
    wait_until(condition, WAIT_S, what, 0.1)


class Cluster(ClusterOfProcesses):
    """Polls less often: a cluster takes two seconds to come up, and many rounds wait side by side."""

    def agrees(self) -> bool:
        time.sleep(0.2)
        return super().agrees()

    def known(self, index: int) -> int:
        time.sleep(0.04)
        return super().known(index)


class System:
    """A topology: "single", "replicated", "sentinel", "cluster" or "cluster+replicas"."""

    def __init__(
        self, stack: ExitStack, kind: str, topology: str, shards: int, certificates: Path | None
    ) -> None:
        self.stack, self.kind, self.certificates = stack, kind, certificates
        self.is_cluster = topology.startswith("cluster")
        self.databases = (0, 3) if not self.is_cluster or kind == "valkey-server-9" else (0,)
        self.options = ["--repl-diskless-sync-delay", "0", "--bind", "127.0.0.1"]
        self.options += ["--rdbcompression", "no"] if kind == "gossamer" else []  # slow when interpreted
        self.settings: list[Sequence[Argument]] = []  # also for nodes that come later
        self.nodes: list[ServerProcess] = []
        self.tool_ports: dict[ServerProcess, int] = {}
        self.sentinel: SentinelProcess | None = None
        self.host = "localhost" if certificates else "127.0.0.1"
        if self.is_cluster:
            self.start_cluster(shards, int(topology != "cluster"))
        else:
            primary = self.start_node()
            if topology != "single":
                self.start_node("--replicaof", f"{self.host} {self.tool_ports[primary]}")
                self.settle()
            if topology == "sentinel":
                self.sentinel = SentinelProcess(kind, [f"sentinel monitor main 127.0.0.1 {primary.port} 1"])
                stack.enter_context(self.sentinel).start()
        stack.callback(lambda: [node.crash() for node in self.nodes])
        self.configure("ACL", "SETUSER", USER, "on", f">{PASSWORD}", "~*", "&*", "+@all")

    def start_cluster(self, shards: int, replicas: int) -> None:
        self.options += ["--cluster-node-timeout", "15000", "--cluster-allow-replica-migration", "no"]
        self.options += ["--cluster-databases", "4"] if len(self.databases) > 1 else []
        self.options += ["--cluster-announce-hostname", self.host] if self.certificates else []
        cluster = Cluster([self.kind], shards, replicas, self.options, certificates=self.certificates)
        self.nodes = list(self.stack.enter_context(cluster).nodes)
        self.tool_ports = dict(
            zip(self.nodes, cluster.tls_ports or [n.port for n in self.nodes], strict=True)
        )

    def start_node(self, *options: str) -> ServerProcess:
        tls_port = free_port() if self.certificates else 0
        tls = tls_options(self.certificates, tls_port) if self.certificates else []
        node = self.stack.enter_context(ServerProcess(self.kind, [*self.options, *options, *tls]))
        self.tool_ports[node] = tls_port or node.port
        for words in self.settings:
            call(node, *words)
        self.nodes.append(node)
        return node

    def configure(self, *words: Argument) -> None:
        self.settings.append(words)
        for node in self.nodes:
            call(node, *words)

    def address(self) -> str:
        return f"{self.host}:{self.tool_ports[self.nodes[0]]}"

    def url(self) -> str:
        if self.sentinel is not None:
            return f"sentinel://{USER}:{PASSWORD}@127.0.0.1:{self.sentinel.port}/main"
        return f"redis{'s' if self.certificates else ''}://{USER}:{PASSWORD}@{self.address()}"

    def primaries(self) -> list[ServerProcess]:
        return [node for node in self.nodes if info(node, "replication")["role"] == "master"]

    def settle(self) -> None:
        """Wait until every replica has what its primary has now."""
        states = [info(node, "replication") for node in self.primaries()]
        goals = {state["master_replid"]: int(state["master_repl_offset"]) for state in states}

        def has_all(node: ServerProcess) -> bool:
            state = info(node, "replication")
            is_level = int(state["master_repl_offset"]) >= goals.get(state["master_replid"], 0)
            return state.get("master_link_status", "up") == "up" and is_level

        eventually(lambda: all(map(has_all, self.nodes)), "the replicas")

    def write(self, commands: Sequence[Sequence[Argument]], database: int = 0) -> None:
        """Offer the commands to one primary after the other, until each has been taken."""
        for node in self.primaries():
            with node.client(timeout_s=WAIT_S) as client:
                replies = client.pipeline([["SELECT", database], *commands])[1:]
            refused = [
                (words, reply) for words, reply in zip(commands, replies, strict=True) if reply.is_error
            ]
            commands = [words for words, _ in refused]
        assert not commands, refused[0]

    def owner(self, slot: int, asked: ServerProcess | None = None) -> ServerProcess | None:
        rows = call(asked or self.nodes[0], "CLUSTER", "SLOTS")
        ids = [row[2][2] for row in rows if row[0] <= slot <= row[1]]
        return next((node for node in self.nodes if call(node, "CLUSTER", "MYID") in ids), None)

    # -- events -------------------------------------------------------------------------------------------

    def failover(self, chance: random.Random) -> None:
        primaries = self.primaries()
        replica = chance.choice([node for node in self.nodes if node not in primaries])
        self.settle()
        if self.is_cluster:
            call(replica, "CLUSTER", "FAILOVER")
        elif (sentinel := self.sentinel) is not None:
            eventually(lambda: not sentinel.call("SENTINEL", "FAILOVER", "main").is_error, "a good replica")
            eventually(lambda: sentinel.has_logged("+switch-master"), "the Sentinel's failover")
            self.nodes.pop(0).crash()
        elif chance.random() < 0.5:
            call(primaries[0], "FAILOVER", "TO", "127.0.0.1", self.tool_ports[replica])
        else:
            self.nodes.pop(0).crash()
            call(replica, "REPLICAOF", "NO", "ONE")
        eventually(
            lambda: replica in (now := self.primaries()) and len(now) == len(primaries), "the failover"
        )
        self.settle()

    def add_shard(self) -> ServerProcess:
        libraries = call(self.primaries()[0], "FUNCTION", "DUMP")
        others, bus_port = list(self.nodes), free_port()
        new = self.start_node("--cluster-enabled", "yes", "--cluster-port", str(bus_port))
        call(new, "FUNCTION", "RESTORE", libraries)
        for node in others:
            call(node, "CLUSTER", "MEET", "127.0.0.1", self.tool_ports[new], bus_port)
        ids = [call(node, "CLUSTER", "MYID") for node in self.nodes]
        for node in self.nodes:
            eventually(lambda n=node: all(map(call(n, "CLUSTER", "NODES").__contains__, ids)), "the meeting")
        eventually(lambda: b"state:ok" in call(new, "CLUSTER", "INFO"), "the new shard")
        return new

    def other_than(self, node: ServerProcess | None) -> ServerProcess:
        return [each for each in self.primaries() if each is not node][-1]

    def move_slot(self, slot: int, is_completed: bool = True) -> None:
        """A classic migration to the last other primary; left half done unless `is_completed`."""
        source = self.owner(slot)
        target = self.other_than(source)
        target_id = call(target, "CLUSTER", "MYID")
        call(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", call(source, "CLUSTER", "MYID"))
        call(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
        for database in self.databases:
            while keys := call(source, "CLUSTER", "GETKEYSINSLOT", slot, 3, database=database):
                where = ("127.0.0.1", self.tool_ports[target], "", database, 30_000)
                call(source, "MIGRATE", *where, "KEYS", *keys, database=database)
                time.sleep(0.005)
                if not is_completed:
                    break
        if is_completed:
            for node in dict.fromkeys([target, source, *self.primaries()]):
                call(node, "CLUSTER", "SETSLOT", slot, "NODE", target_id)
            self.await_owner(slot, target)

    def move_atomically(self, first: int, last: int) -> None:
        source = self.owner(first)
        target = self.other_than(source)
        if self.kind.startswith("redis"):
            call(target, "CLUSTER", "MIGRATION", "IMPORT", first, last)
        else:
            target_id = call(target, "CLUSTER", "MYID")
            call(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target_id)
        self.await_owner(first, target)
        eventually(  # a Gossamer source keeps its copy until the handover is confirmed
            lambda: all(b"slots_fenced" not in call(node, "CLUSTER", "INFO") for node in self.nodes),
            "the end of the handover",
        )

    def await_owner(self, slot: int, owner: ServerProcess) -> None:
        eventually(
            lambda: all(self.owner(slot, node) is owner for node in self.nodes), "the slot's new owner"
        )
