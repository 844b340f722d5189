"""Sentinels over servers, each on a machine of its own; their clients write all the time.

Owns: how the group is created, and that its clients find the primary as client libraries do: they ask the
Sentinels, one after another, whenever a connection fails or a server refuses the write. Must not know: what
goes wrong, or how results are ranked.
"""

from __future__ import annotations

import random
import re
from collections.abc import Sequence
from typing import Final

from support.network.machines import (
    OPEN_TO_ALL,
    SERVER_PORT,
    SETTLED_WITHIN_S,
    WAIT_LIMIT_S,
    WRITES_A_SECOND,
    Group,
    Hosted,
    HostedServer,
    role_of,
)  # fmt: skip
from support.network.namespaces import Machine
from support.servers import wait_until
from support.steady_writer import SteadyWriter
from support.systems.sentinels import NAME, SentinelProcess
from support.wire import WireClient

SENTINEL_PORT: Final = 26379
EVENT: Final = re.compile(r"(\d\d:\d\d:\d\d\.\d+) [#*] ([+-][a-z].*)")
DULL: Final = ("+slave ", "+sentinel ", "+monitor ")


class HostedSentinel(Hosted, SentinelProcess):
    """A Sentinel on a machine."""

    def __init__(self, kind: str, machine: Machine, lines: Sequence[str]) -> None:
        self.machine = machine
        SentinelProcess.__init__(self, kind, lines, SENTINEL_PORT, "0.0.0.0")

    def primary(self) -> str:
        """The address that it names."""
        return str(self.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME).plain()[0].decode())


class Client(SteadyWriter):
    """Writes to whom the Sentinels name."""

    def __init__(self, machine: Machine, sentinels: Sequence[str], waits: bool) -> None:
        key = f"numbers:{machine.name}" + (":waits" if waits else "")
        super().__init__(key, WRITES_A_SECOND, waits=waits, machine=machine)
        self.sentinels = list(sentinels)

    def connect(self) -> WireClient:
        """To whom the first Sentinel that answers names."""
        for host in self.sentinels:
            try:
                with WireClient(SENTINEL_PORT, host, timeout_s=WAIT_LIMIT_S) as sentinel:
                    found = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME).plain()
            except OSError:
                self.sentinels = [*self.sentinels[1:], host]
                continue
            self.place = found[0].decode(), int(found[1])
            return WireClient(self.place[1], self.place[0], timeout_s=WAIT_LIMIT_S)
        raise ConnectionError("no Sentinel answers")


class MachineGroup(Group):
    """A primary with its replicas, and the Sentinels over them."""

    def __init__(
        self, servers: Sequence[str], sentinels: Sequence[str], down_after_ms: int, more: Sequence[str] = ()
    ) -> None:
        super().__init__()
        self.sentinels: list[HostedSentinel] = []
        self.voters = self.sentinels
        try:
            machines = [self.network.machine(f"server{number}") for number in range(len(servers))]
            watching = [self.network.machine(f"sentinel{number}") for number in range(len(sentinels))]
            options = [*OPEN_TO_ALL, "--repl-diskless-sync-delay", "0", "--appendonly", "yes", *more]
            for kind, machine in zip(servers, machines, strict=True):
                following = ["--replicaof", f"{machines[0].address} {SERVER_PORT}"] if self.servers else []
                self.servers.append(HostedServer(kind, machine, [*options, *following]))
                self.servers[-1].start()
            lines = [
                "protected-mode no",
                f"sentinel monitor {NAME} {machines[0].address} {SERVER_PORT} 2",
                f"sentinel down-after-milliseconds {NAME} {down_after_ms}",
                f"sentinel failover-timeout {NAME} 10000",
            ]
            for kind, machine in zip(sentinels, watching, strict=True):
                self.sentinels.append(HostedSentinel(kind, machine, lines))
                self.sentinels[-1].start()
            wait_until(self.is_settled, SETTLED_WITHIN_S, "Sentinels that know one another")
        except BaseException:
            self.close()
            raise

    def processes(self) -> Sequence[Hosted]:
        return [*self.sentinels, *self.servers]

    def companion(self, rng: random.Random) -> Hosted:
        return rng.choice(self.sentinels)

    def new_writer(self, machine: Machine, waits: bool, rng: random.Random) -> SteadyWriter:
        hosts = [sentinel.machine.address for sentinel in self.sentinels]
        rng.shuffle(hosts)
        return Client(machine, hosts, waits)

    def is_settled(self) -> bool:
        """All Sentinels name one primary, which is one, and all others follow it."""
        try:
            named = {sentinel.primary() for sentinel in self.sentinels}
            if len(named) != 1:
                return False
            address = named.pop()
            for sentinel in self.sentinels:
                state = sentinel.state("SENTINEL", "MASTER", NAME)
                known = (state["num-slaves"], state["num-other-sentinels"], state["flags"])
                if known != (str(len(self.servers) - 1), str(len(self.sentinels) - 1), "master"):
                    return False
            for server in self.servers:
                role = role_of(server)
                if server.machine.address == address:
                    if role[0] != b"master":
                        return False
                elif role[:2] != [b"slave", address.encode()] or role[3] != b"connected":
                    return False
        except OSError, IndexError:
            return False
        return True

    def switches(self) -> int:
        """How many replicas were promoted."""
        logs = [sentinel.log.read_text(errors="replace") for sentinel in self.sentinels]
        return sum(log.count("+promoted-slave") for log in logs)

    def story(self) -> list[str]:
        """The events of all Sentinels in their order, with the number of each."""
        lines = []
        for number, sentinel in enumerate(self.sentinels):
            for line in sentinel.log.read_text(errors="replace").splitlines():
                found = EVENT.search(line)
                if found and not found[2].startswith(DULL):
                    lines.append(f"{found[1]} s{number} {found[2]}")
        return sorted(lines)
