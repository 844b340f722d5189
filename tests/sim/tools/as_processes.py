"""Runs a test that is written with `ServerProcess`, `wait_until` and `Writer` in a `KitWorld`.

The test's own threads and waits must come from `ops/common/runtime.py`. In place of a real peer, the kit emulates it.
"""

import itertools
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from sim.tools.kit import KitWorld
from sim.tools.processes import BlockingSocket
from support import servers, wire
from support.systems.quorum import Writer
from support.timeouts import FailureDetection

WRITE_PAUSE_S = 0.1
FIRST_PORT = 7100
EMULATED = {kind: compat for compat, kind in (servers.PEERS | servers.CURRENT_PEERS).items()}


class SimulatedProcess:
    """What `ServerProcess` uses of `subprocess.Popen`."""

    def __init__(self, server):
        self.server, self.kill = server, server.kill

    def poll(self):
        return None if self.server.is_running else 0

    def terminate(self):
        self.server.call("SHUTDOWN", timeout_s=30)

    def wait(self, timeout_s=0):
        assert self.server.world.until(lambda: not self.server.is_running, timeout_s)
        return 0


def start(world, process):
    server = world.server_at(process.port) or world.add(str(process.port), process.port)
    words = process.command_line()[len(servers.program_of(process.kind)) :]
    server.directory, server.is_sentinel = process.directory, "--sentinel" in words
    words = [word for word in words if word != "--sentinel"]
    server.file = "-" if words[0].startswith("--") else Path(words.pop(0)).name
    if process.kind != "gossamer":
        words += ["--compat", EMULATED[process.kind], *(() if server.is_sentinel else servers.NO_MODULES)]
    lines = "".join(f"\n{word[2:]}" if word.startswith("--") else f' "{word}"' for word in words) + "\n"
    if server.file == "-":
        server.directives = lines.encode()
    else:
        with (server.directory / server.file).open("a") as file:
            file.write(lines)
    process.process = SimulatedProcess(server.start())
    servers.wait_until(process.answers)


def log_tail(process, length=4000):
    return process.process.server.log()[-length:] if process.process else ""


@contextmanager
def simulated_processes(has_short_timeouts=True):
    def connect(client, port, protocol=2, timeout_s=60.0):
        assert protocol == 2
        client.start(BlockingSocket(world.scheduler, world.server_at(port).connect(), timeout_s), timeout_s)

    def start_writer(writer):
        event = writer.stopping
        event.wait = lambda _: world.scheduler.wait(event.is_set, WRITE_PAUSE_S)
        writer.join = world.spawn(writer.run).join

    with KitWorld() as world, pytest.MonkeyPatch.context() as patch:
        world.scheduler.main.process.handlers = {}  # the tools run in the test's own thread
        for module in (servers, wire):
            patch.setattr(module, "time", SimpleNamespace(monotonic=world.now, sleep=world.sleep))
        patch.setattr(
            wire, "is_readable", lambda sock, limit_s: world.scheduler.wait(sock.is_readable, limit_s)
        )
        patch.setattr(servers, "simulated_ports", itertools.count(FIRST_PORT))
        patch.setattr(servers.ServerProcess, "suspend", lambda process: process.process.server.freeze())
        patch.setattr(servers.ServerProcess, "resume", lambda process: process.process.server.freeze(False))
        patch.setattr(servers.ServerProcess, "standing_still", nullcontext)
        patch.setattr(servers.ServerProcess, "log_tail", log_tail)
        patch.setattr("socket.socket.connect", lambda _, to: pytest.fail(f"a real connection to {to}"))
        patch.setattr(wire.WireClient, "__init__", connect)
        patch.setattr(servers.ServerProcess, "checks_cycles", False)
        patch.setattr(servers.ServerProcess, "start", lambda process: start(world, process))
        patch.setattr(
            servers.ServerProcess, "stop", servers.ServerProcess.crash
        )  # the world removes the files
        patch.setattr(Writer, "start", start_writer)
        patch.setattr(FailureDetection, "is_tested", has_short_timeouts)
        yield world
