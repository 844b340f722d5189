"""Runs a test that is written with `ServerProcess`, `wait_until` and `Writer` in a `KitWorld`."""

from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from sim.tools.kit import KitWorld
from sim.tools.processes import BlockingSocket
from support import servers, wire
from support.systems.quorum import Writer
from support.timeouts import FailureDetection

WRITE_PAUSE_S = 0.1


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
    assert process.kind == "gossamer"
    server = world.server_at(process.port) or world.add(str(process.port), process.port)
    words = process.command_line()[len(servers.program_of(process.kind)) :]
    server.directory, server.is_sentinel = process.directory, "--sentinel" in words
    words = [word for word in words if word != "--sentinel"]
    server.file = "-" if words[0].startswith("--") else Path(words.pop(0)).name
    lines = "".join(f"\n{word[2:]}" if word.startswith("--") else f' "{word}"' for word in words) + "\n"
    if server.file == "-":
        server.directives = lines.encode()
    else:
        with (server.directory / server.file).open("a") as file:
            file.write(lines)
    process.process = SimulatedProcess(server.start())
    servers.wait_until(process.answers)


@contextmanager
def simulated_processes():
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
        patch.setattr(wire.WireClient, "__init__", connect)
        patch.setattr(servers.ServerProcess, "checks_cycles", False)
        patch.setattr(servers.ServerProcess, "start", lambda process: start(world, process))
        patch.setattr(
            servers.ServerProcess, "stop", servers.ServerProcess.crash
        )  # the world removes the files
        patch.setattr(Writer, "start", start_writer)
        patch.setattr(FailureDetection, "is_tested", True)
        yield world
