"""A site: one server, Sentinels with their servers, a group or a cluster, all in one network namespace.

Applications are the default user. The tools log in as OPERATOR. Every node has a configuration file that it may
rewrite, and a log outside its directory.
"""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, NamedTuple

from support.network.machines import Hosted
from support.network.namespaces import Machine
from support.servers import checking_cycles, program_of, wait_until
from support.systems.sentinels import NAME, QUICK_TIMINGS
from support.wire import Argument, parse_info

OPERATOR, PASSWORD = "operator", "secret"
SLOTS: Final = 16384
FIRST_PORT: Final = 7000
FIRST_SENTINEL_PORT: Final = 26379
DOWN_AFTER_MS: Final = 2500
# Only to detect a hang. A switchover of distant clusters waits for about six checkpoints, and takes over a minute on
# a busy machine.
WITHIN_S: Final = 180.0
POLL_S: Final = 0.2
SETTINGS: Final = (
    'save ""',
    "repl-backlog-size 64mb",
    "repl-diskless-sync-delay 0",
    "enable-debug-command local",
    f"user {OPERATOR} on >{PASSWORD} ~* &* +@all",
)
DURABLE: Final = ("appendonly yes",)
FULL_SYNC: Final = re.compile(r"Synchronization with replica (\S+) succeeded")
REPLICA_WAS_AHEAD: Final = "Requested offset for second ID"


class Node(Hosted):
    start_poll_s = 0.05

    def __init__(self, site: Site, kind: str, port: int, lines: Sequence[str], *flags: str) -> None:
        super().__init__(kind, flags, port, start=False)
        self.machine = site.machine
        self.name = f"{site.name}:{port}"
        self.address = f"{site.machine.address}:{port}"
        self.log = site.logs / f"{site.name}-{port}.log"
        self.file = self.directory / "node.conf"
        own = [f"port {port}", f"dir {self.directory}", "bind 0.0.0.0", "protected-mode no"]
        self.file.write_text("\n".join([*own, *lines, ""]))

    def command_line(self) -> list[str]:
        return [*program_of(self.kind), str(self.file), *self.arguments]

    def ask(self, *words: Argument, timeout_s: float = 5.0) -> Any:
        """The value of the reply. Raises OSError, also for an error reply."""
        with self.client(timeout_s=timeout_s) as client:
            reply = client.call(*words)
        if reply.is_error:
            raise OSError(f"{self.name}: {words[:3]}: {reply!r}")
        return reply.plain()

    def replication(self) -> dict[str, str]:
        return parse_info(self.ask("INFO", "replication"))

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def wipe(self) -> None:
        """Delete the data, and keep the configuration."""
        for path in self.directory.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.suffix != ".conf":
                path.unlink()


class Route(NamedTuple):
    first_slot: int
    last_slot: int
    primary: Node


class Site:
    """One server without persistence; the subclasses are the other topologies."""

    loses_writes_in_a_crash = True

    def __init__(self, machine: Machine, logs: Path, kind: str = "gossamer") -> None:
        self.machine = machine
        self.name = machine.name
        self.logs = logs
        self.kind = kind
        self.servers: list[Node] = []
        self.sentinels: list[Node] = []
        self.log_offsets: dict[Node, int] = {}

    def add_server(self, *lines: str) -> Node:
        self.servers.append(Node(self, self.kind, FIRST_PORT + len(self.servers), [*SETTINGS, *lines]))
        return self.servers[-1]

    def create(self) -> None:
        self.add_server()
        self.start()

    def target(self) -> str:
        """The site's name on a command line."""
        return ",".join(node.address for node in self.servers)

    def routes(self) -> list[Route]:
        """As a client finds them. Raises OSError."""
        return [Route(0, SLOTS - 1, self.servers[0])]

    def primaries(self) -> list[Node]:
        return list(dict.fromkeys(route.primary for route in self.routes()))

    def server_at(self, port: int) -> Node:
        return self.servers[port - FIRST_PORT]

    def nodes(self) -> list[Node]:
        return [*self.servers, *self.sentinels]

    def ask_any(self, nodes: Sequence[Node], *words: Argument) -> Any:
        for node in nodes:
            with contextlib.suppress(OSError):
                if answer := node.ask(*words, timeout_s=1.0):
                    return answer
        raise OSError(f"no node of {self.name} answers {words}")

    def start(self) -> None:
        """Start the nodes that do not run."""
        with ThreadPoolExecutor(len(self.nodes())) as pool:
            list(pool.map(Node.start, [node for node in self.nodes() if not node.is_running()]))

    def crash(self) -> None:
        for node in self.nodes():
            if node.is_running():
                node.process.kill()
        for node in self.nodes():
            node.crash()

    def is_settled(self) -> bool:
        """Whether the primaries are those that clients find, and all other servers follow. Raises OSError."""
        primaries = self.primaries()
        return all(
            node.replication().get(field) == value
            for node in self.servers
            for field, value in [("role", "master") if node in primaries else ("master_link_status", "up")]
        )

    def settle(self) -> None:
        def is_settled() -> bool:
            for node in self.nodes():
                assert node.is_running(), f"{node.name} has ended:\n{node.log_tail(1500)}"
            with contextlib.suppress(OSError):
                return self.is_settled()
            return False

        wait_until(is_settled, WITHIN_S, f"the nodes of site {self.name} to agree", POLL_S)

    def new_full_syncs(self) -> list[str]:
        """The snapshots that the servers have sent since the last call, except to each other.

        One does not count if its receiver was ahead of a promoted replica, because it cannot resume then.
        """
        found = []
        own = {node.address for node in self.servers}
        for node in self.servers:
            with node.log.open(errors="replace") as log:
                log.seek(self.log_offsets.get(node, 0))
                text = log.read()
                self.log_offsets[node] = log.tell()
            was_ahead = False
            for line in text.splitlines():
                was_ahead |= REPLICA_WAS_AHEAD in line
                if sync := FULL_SYNC.search(line):
                    if sync[1] not in own and not was_ahead:
                        found.append(f"{node.name}: {line}")
                    was_ahead = False
        return found

    def close(self) -> None:
        with checking_cycles(self.nodes()):
            self.crash()
            for node in self.nodes():
                node.stop()


class SentinelSite(Site):
    def create(self) -> None:
        first = f"{self.machine.address} {FIRST_PORT}"
        self.add_server(*DURABLE)
        self.add_server(*DURABLE, f"replicaof {first}")
        lines = [
            f"sentinel monitor {NAME} {first} 2",
            f"sentinel down-after-milliseconds {NAME} {DOWN_AFTER_MS}",
            f"sentinel failover-timeout {NAME} 5000",
        ]
        ports = range(FIRST_SENTINEL_PORT, FIRST_SENTINEL_PORT + 3)
        self.sentinels = [Node(self, self.kind, port, lines, "--sentinel") for port in ports]
        self.start()

    def start(self) -> None:
        super().start()
        for sentinel in self.sentinels:
            sentinel.ask("SENTINEL", "DEBUG", *QUICK_TIMINGS)

    def target(self) -> str:
        return f"sentinel://{','.join(node.address for node in self.sentinels)}/{NAME}"

    def routes(self) -> list[Route]:
        _, port = self.ask_any(self.sentinels or self.servers, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)
        return [Route(0, SLOTS - 1, self.server_at(int(port)))]

    def is_settled(self) -> bool:
        wanted = {
            b"flags": b"master",
            b"num-other-sentinels": b"2",
            b"port": b"%d" % self.primaries()[0].port,
        }
        for sentinel in self.sentinels:
            words = sentinel.ask("SENTINEL", "MASTER", NAME)
            if not wanted.items() <= set(zip(words[::2], words[1::2], strict=True)):
                return False
            # They also list the tool, as a replica that is down.
            if not any({b"slave", b"ok"} <= set(each) for each in sentinel.ask("SENTINEL", "REPLICAS", NAME)):
                return False
        return super().is_settled()


class GroupSite(SentinelSite):
    """Its members answer as Sentinels."""

    loses_writes_in_a_crash = False
    target = Site.target

    def create(self) -> None:
        members = ",".join(f"{self.machine.address}:{FIRST_PORT + number}" for number in range(3))
        for _ in range(3):
            self.add_server(f"group-members {members}", f"group-election-timeout {DOWN_AFTER_MS}")
        self.start()

    def is_settled(self) -> bool:
        fields = self.primaries()[0].replication()
        is_whole = (fields.get("quorum_state"), fields.get("quorum_members_online")) == ("serving", "3")
        return is_whole and super().is_settled()


class ClusterSite(Site):
    """Each shard has one replica."""

    def __init__(self, machine: Machine, logs: Path, kind: str = "gossamer", shards: str = "3") -> None:
        super().__init__(machine, logs, kind)
        self.shards = int(shards)

    def create(self) -> None:
        for _ in range(2 * self.shards):
            self.add_server(
                *DURABLE,
                "cluster-enabled yes",
                f"cluster-node-timeout {DOWN_AFTER_MS}",
                "cluster-replica-validity-factor 0",
                "cluster-allow-replica-migration no",
            )
        self.start()
        for number, node in enumerate(self.servers):
            node.ask("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            if number < self.shards:
                first, end = (SLOTS * each // self.shards for each in (number, number + 1))
                node.ask("CLUSTER", "ADDSLOTS", *range(first, end))
        for number, node in enumerate(self.servers):
            for other in self.servers[:number]:
                node.ask("CLUSTER", "MEET", self.machine.address, other.port)
        for primary, replica in zip(self.servers[: self.shards], self.servers[self.shards :], strict=True):
            self.attach(replica, primary.ask("CLUSTER", "MYID"))

    def attach(self, replica: Node, primary_id: bytes) -> None:
        wait_until(lambda: primary_id in replica.ask("CLUSTER", "NODES"), WITHIN_S, "a handshake", POLL_S)
        replica.ask("CLUSTER", "REPLICATE", primary_id)

    def routes(self) -> list[Route]:
        ranges = self.ask_any(self.servers, "CLUSTER", "SLOTS")
        return [Route(first, last, self.server_at(primary[1])) for first, last, primary, *_ in ranges]

    def is_settled(self) -> bool:
        views = set()
        for node in self.servers:
            if b"cluster_state:ok" not in node.ask("CLUSTER", "INFO"):
                return False
            lines = [line.split() for line in node.ask("CLUSTER", "NODES").splitlines()]
            if any(b"fail" in words[2] for words in lines):
                return False
            views.add(frozenset((words[0], words[3], *words[8:]) for words in lines))
        return len(views) == 1 and super().is_settled()


TOPOLOGIES: Final = {"server": Site, "sentinel": SentinelSite, "group": GroupSite, "cluster": ClusterSite}


def site_of(description: str, machine: Machine, logs: Path) -> Site:
    """`description` is TOPOLOGY[:PROGRAM[:SHARDS]], such as cluster:valkey-server-9:4."""
    topology, *details = description.split(":")
    return TOPOLOGIES[topology](machine, logs, *details)
