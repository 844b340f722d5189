"""Servers as processes for tests: redis-server, valkey-server and Gossamer, on free ports in directories of
their own.

Owns: how each is found, started, awaited and stopped. Must not know: what is tested. Invariants: no fixed
port; no wait without a deadline; a server that dies reports why (the tail of its log); everything started is
stopped by `stop()` (also at interpreter exit).
"""

from __future__ import annotations

import atexit
import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, ClassVar
from weakref import WeakValueDictionary

import gossamer
from gossamer.system.sockets import allow_rebinding
from support.cycles import REPORT_END, REPORT_LINE, without_imports
from support.fork_server import ForkedProcess, ForkServer
from support.timeouts import check_timeouts
from support.wire import Argument, Reply, WireClient, parse_info

START_TIMEOUT_S = 60.0
STARTS_SERVER = "support.servers.start"  # an audit event, because a forked server causes none in this process
# Processes run the very package that the tests import: sources or the compiled installation.
PACKAGE_ROOT = Path(gossamer.__file__).resolve().parents[1]
CYCLE_REPORTS = Path(__file__).with_name("cycle_reports")
# The campaigns check each Gossamer process for leaked reference cycles before they stop it.
PROGRAM = getattr(sys.modules["__main__"].__spec__, "name", "")
IS_CAMPAIGN = PROGRAM.startswith("campaigns.") or PROGRAM.endswith("_campaign")

# The build of each peer that Gossamer emulates, by the value of --compat.
PEERS = {"redis:7.0": "redis-server", "valkey:8.0": "valkey-server"}
CURRENT_PEERS = {
    "redis:7.2": "redis-server-7.2",
    "redis:7.4": "redis-server-7.4",
    "redis:8.8": "redis-server-8.8",
    "valkey:9.1": "valkey-server-9",
}

EVERY_BATCH_SHARED = ("--io-threads", "3", "--io-threads-always-active", "yes")


class ServerAbsent(Exception):
    """The server's program is not installed; conftest.py turns this into a skip with its name."""


# Ports that may look free only because their server has not started yet, or was killed for a moment.
GIVEN: deque[int] = deque(maxlen=500)
FIRST_OUTGOING_PORT = 32768  # Linux's default; other systems begin higher
PORT_SHARES = 8  # at least; the processes of one suite take their ports from different ones
simulated_ports: Iterator[int] | None = None  # the same in each run, since addresses decide some orders


def free_port(count: int = 1) -> int:
    """The first of `count` consecutive free ports, whose cluster bus ports (10,000 higher) are free too.

    Both lie below the range from which the system takes the ports of outgoing connections: one of them
    would else now and then take the port before the server does. GOSSAMER_TEST_PORTS keeps two runs apart.
    """
    if simulated_ports is not None:
        return min(next(simulated_ports) for _ in range(count))
    first, _, end = os.environ.get("GOSSAMER_TEST_PORTS", "13000-22700").partition("-")
    ports = range(int(first), int(end))
    assert ports.stop + 10_000 <= FIRST_OUTGOING_PORT, "GOSSAMER_TEST_PORTS must end 10,000 below 32768"
    if worker := os.environ.get("GOSSAMER_TEST_WORKER") or os.environ.get("PYTEST_XDIST_WORKER"):
        workers = os.environ.get("GOSSAMER_TEST_WORKERS") or os.environ.get("PYTEST_XDIST_WORKER_COUNT", 0)
        shares = max(PORT_SHARES, int(workers))
        share = int(worker.removeprefix("gw")) % shares
        ports = ports[len(ports) * share // shares : len(ports) * (share + 1) // shares]
    recent = list(GIVEN)[-len(ports) // (2 * count) :]
    while True:
        start = random.SystemRandom().randrange(len(ports) - count + 1)
        chosen = ports[start : start + count]
        if all(port not in recent and can_bind(port) and can_bind(port + 10_000) for port in chosen):
            GIVEN.extend(chosen)
            return chosen[0]


def can_bind(port: int) -> bool:
    with socket.socket() as probe:
        allow_rebinding(probe)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def wait_until[T](
    condition: Callable[[], T],
    timeout_s: float = 60.0,
    what: str = "the condition",
    pause_s: float = 0.01,
) -> T:
    """Poll until the result is true, and return it; AssertionError with `what` after the deadline."""
    began = time.monotonic()
    share = 0.15 if "PYTEST_CURRENT_TEST" in os.environ else 0  # a test backs off; a benchmark times the wait
    while not (result := condition()):
        waited_s = time.monotonic() - began
        if waited_s > timeout_s:
            raise AssertionError(f"timed out after {timeout_s} s waiting for {what}")
        time.sleep(max(pause_s, min(share * waited_s, 0.1)))
    return result


REPEATED_READS = ("INFO", "ROLE", "DBSIZE", "GET", "MGET", "STRLEN", "EXISTS")
# The releases that tools/install-peers installs, each in a prefix of this name.
RELEASES = (
    "redis-server-6.2", "redis-server-7.2", "redis-server-7.4", "redis-server-8.6", "redis-server-8.8",
    "valkey-server-9.0", "valkey-server-9",
)  # fmt: skip


def peers_directory() -> Path:
    """Where tools/install-peers puts its prefixes."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return Path(os.environ.get("GOSSAMER_PEERS") or cache / "gossamer" / "peers")


def packaged_program(kind: str, tool: str = "server") -> str | None:
    """The path of a program of one of RELEASES; `tool` is "server", "cli", "benchmark", "sentinel" and so on."""
    program = peers_directory() / kind / "bin" / f"{kind.partition('-')[0]}-{tool}"
    return str(program) if program.exists() else None


def program_of(kind: str) -> list[str]:
    """The command line that starts a server of this kind: "gossamer", a program on PATH, or one of RELEASES."""
    if kind == "gossamer":
        return [sys.executable, "-m", "gossamer", "serve"]
    path = packaged_program(kind) if kind in RELEASES else shutil.which(kind)
    if path is None:
        raise ServerAbsent(kind)
    return [path]


def server_environment() -> dict[str, str]:
    path = dict.fromkeys(
        [str(PACKAGE_ROOT), *filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))]
    )
    return {**os.environ, "PYTHONPATH": os.pathsep.join(path)}


def has_stopped(thread_stat: Path) -> bool:
    try:
        return thread_stat.read_text().rpartition(")")[2].split()[0] in "TZX"
    except OSError:  # the thread has ended
        return True


def spawn(
    fork_server: ForkServer | None, words: list[str], environment: dict[str, str], directory: Path, log
):
    """Start a server's process; by a fork, if that is possible."""
    if fork_server is not None and fork_server.can_start(words, environment):
        return fork_server.start(words, environment, directory, log.fileno())
    return subprocess.Popen(
        words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=directory, env=environment
    )


class ServerProcess:
    """One running server. `port`, `directory` and `log` are where to find it."""

    start_timeout_s = START_TIMEOUT_S
    start_poll_s = 0.01
    fork_server: ForkServer | None = None  # set by conftest.py
    started: ClassVar[WeakValueDictionary[int, ServerProcess]] = (
        WeakValueDictionary()
    )  # the last on each port
    checks_cycles = IS_CAMPAIGN and sys.platform == "linux"

    def __init__(
        self,
        kind: str,
        arguments: Sequence[str] = (),
        port: int | None = None,
        directory: Path | None = None,
        start: bool = True,
    ) -> None:
        self.kind = kind
        self.arguments = list(arguments)
        self.port = port or free_port()
        self._owns_directory = directory is None
        self.directory = directory or Path(tempfile.mkdtemp(prefix=f"{kind}-"))
        self.log = self.directory / "server.log"
        self.process: subprocess.Popen[bytes] | ForkedProcess | None = None
        if start:
            self.start()

    def __enter__(self) -> ServerProcess:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def command_line(self) -> list[str]:
        fixed = ["--port", str(self.port), "--dir", str(self.directory)]
        if "--save" not in self.arguments:
            fixed += ["--save", ""]
        if self.kind == "gossamer" and os.environ.get("GOSSAMER_TEST_IO_THREADS") == "1":
            fixed += EVERY_BATCH_SHARED
        return [*program_of(self.kind), *fixed, *self.arguments]

    def start(self) -> None:
        """Start and wait until it answers."""
        words, environment = self.command_line(), server_environment()
        check_timeouts(words)
        if self.checks_cycles:
            environment["PYTHONPATH"] += f"{os.pathsep}{CYCLE_REPORTS}"
        sys.audit(STARTS_SERVER, self.kind)
        with self.log.open("ab") as log:
            self.process = spawn(self.fork_server, words, environment, self.directory, log)
        atexit.register(self._kill)
        self.started[self.port] = self
        deadline = time.monotonic() + self.start_timeout_s
        while not self.answers():
            if self.process.poll() is not None:
                raise RuntimeError(f"{self.kind} ended with {self.process.returncode}:\n{self.log_tail()}")
            if time.monotonic() > deadline:
                self._kill()
                raise RuntimeError(f"{self.kind} does not answer:\n{self.log_tail()}")
            time.sleep(self.start_poll_s)

    def answers(self) -> bool:
        """True when PING gets any answer but -LOADING."""
        try:
            with WireClient(self.port, timeout_s=60.0) as client:
                reply = client.call("PING").raw
        except OSError:
            return False
        if reply.startswith(b"-NOAUTH") and self.kind == "gossamer":  # it is the answer during a load, too
            log = self.log_tail()
            return log.rfind("Server initialized") <= log.rfind("Ready to accept connections")
        return not reply.startswith(b"-LOADING")

    def client(self, protocol: int = 2, timeout_s: float = 60.0) -> WireClient:
        return WireClient(self.port, protocol=protocol, timeout_s=timeout_s)

    def call(self, *argv: Argument) -> Reply:
        """One command on a new connection.

        A Sentinel that changes a server's role disconnects its clients, so the usual reads are then sent again.
        """
        is_read = argv[0] in REPEATED_READS or argv[:2] == ("CONFIG", "GET")
        for _ in range(4 if is_read else 0):
            with self.client() as client, contextlib.suppress(ConnectionError):
                return client.call(*argv)
        with self.client() as client:
            return client.call(*argv)

    def value(self, *argv: Argument) -> Any:
        """The plain value of the command's reply; an error as its raw bytes."""
        reply = self.call(*argv)
        return reply.raw if reply.is_error else reply.plain()

    def info(self, *sections: str) -> dict[str, str]:
        return parse_info(self.value("INFO", *sections))

    def wait_for_info(self, **wanted: object) -> None:
        """Wait until INFO has these fields. A failure shows their sections and the log."""
        fields = {name: str(value) for name, value in wanted.items()}
        try:
            wait_until(lambda: fields.items() <= self.info().items(), what=str(fields))
        except AssertionError as error:
            sections = self.value("INFO").decode(errors="replace").split("\r\n\r\n")
            shown = [section for section in sections if any(f"\n{name}:" in section for name in wanted)]
            raise AssertionError("\n".join([str(error), *shown, self.log_tail()])) from None

    def wait_for_log(self, text: str) -> None:
        wait_until(lambda: text in self.log_tail(), what=f"the log line {text}")

    def log_tail(self, length: int = 4000) -> str:
        return self.log.read_text(errors="replace")[-length:] if self.log.exists() else ""

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def resident_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/status").read_text().partition("VmRSS:")[2].split()[0]) * 1024

    def _kill(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        atexit.unregister(self._kill)

    def terminate(self, timeout_s: float = 60.0) -> int:
        """SIGTERM and the exit status; the directory stays, so that `start()` can follow."""
        assert self.process is not None
        self.process.terminate()
        status = self.process.wait(timeout_s)
        atexit.unregister(self._kill)
        return status

    def suspend(self) -> None:
        """SIGSTOP, until resume()."""
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    @contextlib.contextmanager
    def standing_still(self) -> Iterator[None]:
        """For a copy of its directory: a running server may replace or remove a file at any moment. Linux only."""
        if sys.platform != "linux" or self.process is None or self.process.poll() is not None:
            yield
            return
        self.suspend()
        try:
            states = list(Path(f"/proc/{self.pid}/task").glob("*/stat"))
            wait_until(lambda: all(map(has_stopped, states)), what="the server to stop", pause_s=0.001)
            yield
        finally:
            self.resume()

    def crash(self) -> None:
        """SIGKILL; the directory stays."""
        self._kill()

    def leaked_cycles(self) -> list[str] | None:
        """The cycles leaked since the last call; None unless it is a running Gossamer with `checks_cycles`."""
        if not self.checks_cycles or self.process is None or self.process.poll() is not None:
            return None
        status = dict(
            line.split(":\t", 1) for line in Path(f"/proc/{self.pid}/status").read_text().splitlines()
        )
        if status["State"].startswith("T") or not int(status["SigCgt"], 16) >> (signal.SIGWINCH - 1) & 1:
            return None
        with self.log.open(errors="replace") as log:
            log.seek(0, os.SEEK_END)
            os.kill(self.pid, signal.SIGWINCH)
            text = ""
            deadline = time.monotonic() + START_TIMEOUT_S
            while REPORT_END not in text and self.process.poll() is None:
                assert time.monotonic() < deadline, f"no report of cycles:\n{self.log_tail()}"
                time.sleep(0.01)
                text += log.read()
        return [line.removeprefix(REPORT_LINE) for line in text.splitlines() if line.startswith(REPORT_LINE)]

    def stop(self) -> None:
        """End it by any means and remove its directory if it is ours."""
        with checking_cycles([self]):
            self._end()

    def _end(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(5.0)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        atexit.unregister(self._kill)
        if self._owns_directory:
            shutil.rmtree(self.directory, ignore_errors=True)


@contextlib.contextmanager
def checking_cycles(servers: Sequence[ServerProcess]) -> Iterator[None]:
    """For a block that stops the servers: it always runs, and then fails if one of them had leaked a cycle."""
    leaks = []
    try:
        for server in servers:
            leaks += [f"{server.port}: {name}" for name in without_imports(server.leaked_cycles() or [])]
    finally:
        yield
    assert not leaks, "\n".join(["Leaked reference cycles, by port:", *leaks])


def start_peer(compat: str, *arguments: str) -> ServerProcess:
    """The real server that `compat` names ("redis:7.0", "valkey:8.0"), DEBUG allowed."""
    return ServerProcess((PEERS | CURRENT_PEERS)[compat], ["--enable-debug-command", "yes", *arguments])


COMPRESSED_AT_ONCE = ("--value-compression", "yes", "--debug-compress-at-once", "yes")
COMPRESSES = (
    os.environ.get("GOSSAMER_TEST_COMPRESSION") == "1"
)  # in every server that start_gossamer() starts


def start_gossamer(compat: str = "redis:7.0", *arguments: str) -> ServerProcess:
    """Gossamer emulating `compat`, DEBUG allowed."""
    always = ("--compat", compat, "--enable-debug-command", "yes")
    return ServerProcess("gossamer", [*always, *(COMPRESSED_AT_ONCE if COMPRESSES else ()), *arguments])


NO_MODULES = ("--builtin-modules", "no")  # for comparisons with servers that have none


class ServerPool:
    """Servers shared by a whole test session, started on first use. They have no modules."""

    def __init__(self) -> None:
        self._servers: dict[tuple[str, str, int], ServerProcess] = {}
        self._failed: set[tuple[str, str, int]] = set()

    def get(self, kind: str, compat: str, number: int = 0) -> ServerProcess:
        """A running server: `kind` is "peer" or "gossamer"; `number` tells several equal ones apart."""
        sys.audit(STARTS_SERVER, kind)  # also if an earlier test has started it
        key = (kind, compat, number)
        if key in self._failed:
            raise RuntimeError(f"{kind} as {compat} did not start (told before)")
        server = self._servers.get(key)
        if server is None or server.process is None or server.process.poll() is not None:
            try:
                server = start_peer(compat) if kind == "peer" else start_gossamer(compat, *NO_MODULES)
            except RuntimeError:
                self._failed.add(key)
                raise
            self._servers[key] = server
        return server

    def stop(self) -> None:
        for server in self._servers.values():
            server.stop()
        self._servers.clear()


@contextlib.contextmanager
def server_pool() -> Iterator[ServerPool]:
    pool = ServerPool()
    try:
        yield pool
    finally:
        pool.stop()
