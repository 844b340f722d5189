"""Starts Gossamer servers for tests by forking a process that has already imported the server.

Imports are nine tenths of a server's start, and the suite starts thousands. A forked server runs `gossamer.__main__`
with its own arguments, environment, directory and log. Tests of the process itself (its title, memory, start and
restart) need a new interpreter; conftest.py decides which tests fork.
A test that runs hundreds of tools can fork those too.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import pkgutil
import runpy
import select
import signal
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

COMMAND = [sys.executable, "-m", "gossamer"]
READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "LANG", "LC_", "TZ")  # by the interpreter or the C library
# Each has its own hash seed. They take turns, so that a primary and its replicas iterate over sets in different orders.
TEMPLATES = 3
# A server imports these at its first save, script or start as a cluster node, which doubles the cost of a short one.
FIRST_USE_IMPORTS = (
    "anycrc", "fcntl", "hashlib", "importlib.readers", "importlib.resources", "resource", "zlib",
    "encodings.ascii", "gossamer.cli.roles", "gossamer.server.cluster.node", "gossamer.server.group.node",
    "gossamer.server.sentinel.main",
)  # fmt: skip


class ForkedProcess:
    """The part of `subprocess.Popen` that tests use. The process's parent reports its pid, then its exit status."""

    def __init__(self, args: Sequence[str], reports: socket.socket) -> None:
        self.args = args
        self.reports = reports
        self.returncode: int | None = None
        self.pid = self.next_report()

    def next_report(self) -> int:
        report = self.reports.recv(4, socket.MSG_WAITALL)
        assert len(report) == 4, f"the parent of {self.args} has ended"
        return int.from_bytes(report, "big", signed=True)

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            poller = select.poll()
            poller.register(self.reports, select.POLLIN)
            if not poller.poll(None if timeout is None else timeout * 1000):
                raise subprocess.TimeoutExpired(self.args, timeout or 0)
            self.returncode = self.next_report()
            self.reports.close()
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """The template processes for one environment. They end with this process."""

    # Set by conftest.py, from support/variables.py.
    skips_teardown = False  # freeing the modules at the exit is a quarter of a short server's CPU time
    seed: int | None = None  # fixes the templates' hash seeds, which still differ from each other
    imports_early: Sequence[str] = ()

    def __init__(self, environment: Mapping[str, str], for_tools: bool = False) -> None:
        self.environment = environment
        self.for_tools = for_tools
        self.template_count = 1 if for_tools else TEMPLATES
        self.templates: deque[tuple[socket.socket, subprocess.Popen[bytes]]] = deque()

    def can_start(self, args: Sequence[str], environment: Mapping[str, str]) -> bool:
        names = [name for name in {*environment, *self.environment} if name.startswith(READ_AT_START)]
        is_same = all(environment.get(name) == self.environment.get(name) for name in names)
        is_loaded = list(args[:3]) == COMMAND and (self.for_tools or args[3] in ("serve", "sentinel"))
        return hasattr(os, "fork") and is_same and is_loaded

    def start_templates(self) -> None:
        """Start all of them now, so that the processes which this one forks can share them."""
        while len(self.templates) < self.template_count:
            self.start_template()

    def start_template(self) -> None:
        environment = dict(self.environment)
        if self.seed is not None:
            environment.setdefault("PYTHONHASHSEED", str((self.seed + len(self.templates) + 1) % 2**32))
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-P", __file__, "tools" if self.for_tools else "server"]
            command += self.imports_early
            self.templates.appendleft(
                (ours, subprocess.Popen(command, stdin=theirs, env=environment, cwd="/"))
            )

    def start(
        self, args: Sequence[str], environment: Mapping[str, str], directory: Path, log: int, *stdin: int
    ) -> ForkedProcess:
        if len(self.templates) < self.template_count:
            self.start_template()
        requests = self.templates[0][0]
        self.templates.rotate(-1)
        ours, theirs = socket.socketpair()
        with theirs:
            socket.send_fds(requests, [b"."], [theirs.fileno(), log, *stdin])
        request = [list(map(str, args)), dict(environment), str(directory), self.skips_teardown]
        ours.sendall(json.dumps(request).encode() + b"\n")
        return ForkedProcess(args, ours)


def reap_children(*_: object) -> None:
    """Children that are ignored instead would not count in the CPU time of their test."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def fork_for_each_request() -> tuple[list[str], dict[str, str], str, bool, int]:
    """Returns only in a new process: the request of `ForkServer.start`, and the log."""
    requests = socket.socket(fileno=0)
    signal.signal(signal.SIGCHLD, reap_children)
    while descriptors := socket.recv_fds(requests, 1, 3)[1]:
        reports, (log, *stdin) = socket.socket(fileno=descriptors[0]), descriptors[1:]
        with reports:
            if os.fork() == 0:
                requests.close()
                os.set_inheritable(os.open(os.devnull, os.O_RDONLY), True)  # becomes standard input
                for descriptor in stdin:
                    os.dup2(descriptor, 0)
                    os.close(descriptor)
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                with reports.makefile("rb") as request:
                    args, environment, directory, skips_teardown = json.loads(request.readline())
                if (pid := os.fork()) == 0:
                    return args, environment, directory, skips_teardown, log
                signal.signal(signal.SIGINT, signal.SIG_IGN)
                with suppress(OSError):  # the tests have ended
                    reports.sendall(pid.to_bytes(4, "big"))
                    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
                    reports.sendall(status.to_bytes(4, "big", signed=True))
                os._exit(0)
        for descriptor in (log, *stdin):
            os.close(descriptor)
    sys.exit(0)


def load_tools() -> None:
    from gossamer import ops
    from gossamer.cli.tools import all_subcommands

    gc.disable()
    all_subcommands()
    for module in pkgutil.walk_packages(ops.__path__, "gossamer.ops."):
        with suppress(ImportError):  # an absent library; the tool that needs it fails in the same way
            importlib.import_module(module.name)
    gc.freeze()
    gc.enable()


def ignore_code_pages() -> None:
    """A fork maps its code anew, page by page. The server would take that for fragmentation, and sweep its heap."""

    def anonymous_bytes() -> int:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            _, resident, of_files, *_ = file.read(256).split()
        return (int(resident) - int(of_files)) * os.sysconf("SC_PAGE_SIZE")

    if sys.platform == "linux" and (server := sys.modules.get("gossamer.server.main")):
        server.release_start_code = lambda: None
        sys.modules["gossamer.server.process.allocator"].resident_bytes = anonymous_bytes


def exit_at_once(statuses: list[int]) -> None:
    for status in statuses:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


def main() -> None:
    statuses: list[int] = []
    atexit.register(exit_at_once, statuses)  # before the imports, so that it runs after their handlers
    from gossamer.cli.main import load_server

    for name in sys.argv[2:]:
        importlib.import_module(name)
    if sys.argv[1] == "server":
        load_server()
    elif sys.argv[2:]:  # the modules of a single tool
        gc.freeze()
    else:
        load_tools()
    args, environment, directory, skips_teardown, log = fork_for_each_request()
    if skips_teardown:
        ignore_code_pages()
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.close(log)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    sys.orig_argv, sys.argv = args, args[2:]
    try:
        runpy.run_module("gossamer", run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if skips_teardown and isinstance(end.code, int):
            statuses.append(end.code)
        raise


if __name__ == "__main__":
    main()
