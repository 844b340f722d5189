"""Systems as an administrator sets them up, and their application.

Each server has a configuration file, a password, a memory limit and an old log. All timeouts have their defaults,
because they decide how long the passing states of a job last.
"""

from __future__ import annotations

import itertools
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis

from campaigns.ordinary_days.history import PORT, old_log
from support.servers import ServerProcess, free_port, program_of, server_environment, wait_until
from support.tools.incidents import repeating
from support.wire import WireClient

MAKES = {"gossamer": "gossamer", "redis": "redis-server-8.8", "valkey": "valkey-server-9"}
PASSWORD = "an-ordinary-password"
NAME = "orders"
DATA_LINES = (
    f"masterauth {PASSWORD}",
    "maxmemory 256mb",
    "appendonly yes",
    "save 3600 1",
    "repl-backlog-size 32mb",
)
REQUEST_PAUSE_S = 0.02
TOOL_TIMEOUT_S = 600


@dataclass(frozen=True)
class Size:
    keys: int = 4000
    log_bytes: int = 4 << 20
    phase_s: float = 8.0  # how long a sync or a snapshot takes, and how long the watch goes on after a job


class Server(ServerProcess):
    checks_cycles = False  # the report would be an unusual line in the log

    def __init__(self, kind: str, folder: Path, port: int, lines: Sequence[str], *arguments: str) -> None:
        super().__init__(kind, arguments, port, folder / str(port), start=False)
        self.directory.mkdir()
        self.address = f"127.0.0.1:{port}"
        self.file = self.directory / "server.conf"
        common = [f"port {port}", "bind 127.0.0.1", f"dir {self.directory}", f"logfile {self.log}"]
        self.file.write_text("\n".join([*common, f"requirepass {PASSWORD}", *lines, ""]))

    def command_line(self) -> list[str]:
        return [*program_of(self.kind), str(self.file), *self.arguments]

    def answers(self) -> bool:
        with suppress(OSError):
            return not self.call("PING").raw.startswith(b"-LOADING")
        return False

    def client(self, protocol: int = 2, timeout_s: float = 60.0) -> WireClient:
        client = super().client(protocol, timeout_s)
        client.call("AUTH", PASSWORD)
        return client

    def is_primary(self) -> bool:
        return self.info("replication")["role"] == "master"

    def restart(self) -> None:
        self.terminate()
        self.start()


class System:
    def __init__(self, stack: ExitStack, folder: Path, make: str, size: Size, tools: str) -> None:
        self.stack, self.folder, self.kind, self.size = stack, folder, MAKES[make], size
        self.environment = {
            **server_environment(),
            "PYTHONPATH": tools,
            "REDISCLI_AUTH": PASSWORD,
            "XDG_STATE_HOME": str(folder),
        }
        self.servers: list[Server] = []
        self.sentinels: list[Server] = []
        self.topology = ""

    def start(self, topology: str, lines: Sequence[str]) -> None:
        """`topology` is "single", "plain", "sentinel", "group" or "cluster"."""
        self.topology = topology
        if topology == "cluster":
            addresses = [self.add_server("cluster-enabled yes", *lines).address for _ in range(6)]
            self.run("cluster", "create", *addresses, "--replicas", "1", "--yes")
        elif topology == "group":
            ports = [free_port() for _ in range(3)]
            members = ",".join(f"127.0.0.1:{port}" for port in ports)
            for port in ports:
                self.add_server(f"group-members {members}", *lines, port=port)
        else:
            primary = self.add_server(*lines)
            for _ in range({"single": 0, "plain": 1, "sentinel": 2}[topology]):
                self.add_server(f"replicaof 127.0.0.1 {primary.port}", *lines)
        self.settle()
        if topology == "sentinel":
            self.start_sentinels()
        with self.connect() as client:
            for first in range(0, self.size.keys, 1000):
                pipeline = client.pipeline(transaction=False)
                for number in range(first, min(first + 1000, self.size.keys)):
                    pipeline.set(f"user:{number}", f"{number:01000}")
                pipeline.execute()

    def add_server(self, *lines: str, port: int = 0) -> Server:
        server = Server(self.kind, self.folder, port or free_port(), [*DATA_LINES, *lines])
        server.log.write_text(old_log(self.kind, self.size.log_bytes).replace(PORT, f"port={server.port}"))
        self.stack.callback(server.crash)
        server.start()
        self.servers.append(server)
        return server

    def start_sentinels(self) -> None:
        lines = [f"sentinel monitor {NAME} 127.0.0.1 {self.primary().port} 2"]
        lines += [f"sentinel auth-pass {NAME} {PASSWORD}"]
        for _ in range(3):
            self.sentinels.append(Server(self.kind, self.folder, free_port(), lines, "--sentinel"))
            self.stack.callback(self.sentinels[-1].crash)
            self.sentinels[-1].start()
        self.settle()

    def settle(self) -> None:
        """Wait until all replicas are online, and all Sentinels know them and each other."""

        def is_whole() -> bool:
            with suppress(ConnectionError):  # a change of roles disconnects the clients
                states = [server.info("replication") for server in self.servers]
                primaries = [state for state in states if state["role"] == "master"]
                entries = [state[name] for state in primaries for name in state if name.startswith("slave")]
                online = sum("state=online" in entry for entry in entries)
                if self.topology == "group" and "serving" not in (s.get("quorum_state") for s in primaries):
                    return False
                return online == len(states) - len(primaries) and (
                    self.topology == "cluster" or len(primaries) == 1
                )
            return False

        wait_until(is_whole, 120, "the replicas", 0.2)
        for sentinel in self.sentinels:
            whole = f"status=ok,address={self.primary().address},slaves=2,sentinels={len(self.sentinels)}"
            wait_until(lambda s=sentinel, w=whole: w in s.info("sentinel")["master0"], 120, whole, 0.2)

    def primary(self) -> Server:
        return next(filter(Server.is_primary, self.servers))

    def replicas(self) -> list[Server]:
        return list(itertools.filterfalse(Server.is_primary, self.servers))

    def target(self) -> str:
        if self.sentinels:
            return f"sentinel://{','.join(each.address for each in self.sentinels)}/{NAME}"
        return self.servers[0].address

    def spawn(self, *words: str, **options: Any) -> subprocess.Popen[str]:
        """Start a tool. It is killed at the end of the day."""
        command = [sys.executable, "-m", "gossamer", *words]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, **options}
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, env=self.environment, text=True, **options
        )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def run(self, *words: str) -> None:
        succeed(self.spawn(*words))

    def connect(self) -> Any:
        """A client of redis-py, as an application would configure it."""
        if self.topology == "cluster":
            return redis.RedisCluster("127.0.0.1", self.servers[0].port, password=PASSWORD)
        if self.sentinels:
            addresses = [("127.0.0.1", each.port) for each in self.sentinels]
            login = {"password": PASSWORD}
            return redis.Sentinel(addresses, sentinel_kwargs=login, **login).master_for(NAME)
        server = self.servers[0] if self.topology == "group" else self.primary()
        return redis.Redis("127.0.0.1", server.port, password=PASSWORD)

    def keep_doing(self, request: Callable[[Any, int], object], pause_s: float = REQUEST_PAUSE_S) -> None:
        """Repeat a request, which gets a client and its number. After an error, the application connects anew."""
        clients, numbers = [], itertools.count()

        def close() -> None:
            while clients:
                clients.pop().close()

        def work() -> None:
            try:
                if not clients:
                    clients.append(self.connect())
                request(clients[0], next(numbers))
            except redis.RedisError, redis.exceptions.RedisClusterException, OSError, StopIteration:
                close()
                time.sleep(0.2)

        self.stack.callback(close)
        self.stack.enter_context(repeating(work, pause_s))


def succeed(tool: subprocess.Popen[str]) -> None:
    output = tool.communicate(timeout=TOOL_TIMEOUT_S)[0]
    assert tool.returncode == 0, f"{' '.join(tool.args[2:])} ended with {tool.returncode}:\n{output[-2000:]}"
