"""A world of the test kit's servers, on simulated time. A seed gives the same run, with the same PYTHONHASHSEED.

Each server is a simulated process, so a fault can come after any iteration of its loop, or while it waits in MIGRATE.
"""

import errno
import math
import re
from dataclasses import dataclass
from unittest import mock

from gossamer.config.config import compat_named
from gossamer.engine.interfaces import MigrationTargets
from gossamer.ops.sampling import local_host
from gossamer.server.network.migration import SocketTarget
from gossamer.testing.clock import TestClock
from gossamer.testing.runtime.host import Directory
from gossamer.testing.runtime.runtime import DataInstance, Runtime
from gossamer.testing.sentinels import SentinelInstance
from gossamer.testing.topology import START_US
from sim.tools.processes import BlockingSocket
from sim.tools.scheduler import Process
from sim.tools.world import CONFIG_FILE, HOST, Server, World

RESTORED_KEY = re.compile(rb"\nRESTORE(?:-ASKING)?\r\n\$\d+\r\n(.*?)\r\n")


@dataclass
class Transit:
    sent_s: float
    confirmed_s: float


class MigrationSocket(BlockingSocket):
    """Records how long the target takes to confirm each batch of keys."""

    def __init__(self, world, raw):
        super().__init__(world.scheduler, raw, None)
        self.world, self.transit = world, None

    def sendall(self, data):
        self.transit = Transit(self.world.now(), self.world.now())
        for key in RESTORED_KEY.findall(data):
            self.world.transits[key.decode()].append(self.transit)
        super().sendall(data)

    def recv(self, size):
        data = super().recv(size)
        self.transit.confirmed_s = self.world.now()
        return data

    def settimeout(self, timeout_s):
        self.timeout_s = round(timeout_s, 1)  # the server has subtracted some real time


class SimulatedMigrationTargets(MigrationTargets):
    def __init__(self, world, poller):
        self.world, self.poller, self.kept = world, poller, {}

    def connect(self, host, port, timeout_ms):
        self.forget(host, port)
        try:
            raw = self.world.runtime.network.connect(self.poller, (HOST, int(port)))
        except OSError:
            return None
        raw.owner = self.poller
        sock = self.kept[port] = MigrationSocket(self.world, raw)
        is_connected = self.world.scheduler.wait(lambda: not raw.is_connecting, timeout_ms / 1000)
        return SocketTarget(sock) if is_connected else None

    def forget(self, host, port):
        if sock := self.kept.pop(port, None):
            sock.close()


class KitServer(Server):
    file, directives = CONFIG_FILE, b""  # with the file "-", it has only the directives

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.instance = self.process = None
        self.is_isolated = False
        self.lines = []

    @property
    def is_running(self):
        return self.instance is not None and not self.instance.is_stopped

    def start(self):
        if self.is_running:
            return self
        runtime, directory = self.world.runtime, Directory(str(self.directory))
        if self.is_sentinel:
            instance = SentinelInstance(runtime, directory, self.file)
        else:
            instance = DataInstance(runtime, self.directives, self.world.compat, directory, self.file)
            targets = SimulatedMigrationTargets(self.world, instance.poller)
            instance.server.engine.backends.migration_targets = targets
        self.instance, self.process, self.is_frozen = runtime.add_instance(instance), Process(), False
        if self.is_isolated:
            self.isolate()
        self.world.spawn(lambda: self.serve(instance), self.process)
        return self

    def serve(self, instance):
        world, poller, log = self.world, instance.poller, instance.log.lines

        def has_input():
            return (poller.ready or poller.writers) and poller.has_events()

        while not instance.is_stopped:
            instance.iterate_loop()
            if lines := list(log) if log else ():
                log.clear()
                self.lines += lines
            for hook in world.after_iteration:
                hook(self, lines)
            if not instance.is_stopped:
                wait_s = 0 if instance.has_work() else instance.server.loop.timeout_s()
                world.scheduler.suspend(has_input, world.now_s + wait_s)

    def kill(self):
        if self.is_running:
            sockets = list(self.instance.poller.sockets.values())
            self.process.kill()
            self.instance.kill()
            if left_open := [sock for sock in sockets if not sock.is_closed]:
                self.world.violate("open connection", f"{self.name} has ended, and left {left_open}")

    def freeze(self, is_frozen=True):
        self.is_frozen = self.process.is_frozen = is_frozen

    def isolate(self, is_isolated=True):
        """Cut its links to the other servers. They are back once no server is isolated."""
        self.is_isolated, network = is_isolated, self.world.runtime.network
        if is_isolated:
            network.cut({self.instance.poller}, False)
        elif not any(server.is_isolated for server in self.world.servers.values()):
            network.heal()

    def connect(self):
        if not self.is_running:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return self.world.runtime.network.connect(None, (HOST, self.port))

    def log(self):
        return "\n".join(self.lines)


class KitWorld(World):
    """Apart from two shorter times, the servers have their default settings: snapshots, and no AOF."""

    is_simulated = True
    failure_s = 2  # until a silent server counts as failed

    def __init__(self, seed=0, compat="redis:7.2"):
        self.runtime = Runtime(TestClock(START_US), seed)
        self.runtime.external_ports = set()
        self.compat = compat_named(compat.encode())
        self.settings = {"cluster_node_timeout": self.failure_s * 1000, "repl_diskless_sync_delay": 1}
        self.now_s = 0.0
        super().__init__(seed)

    def __enter__(self):
        """The doctor must not take a real process or file of this host for that of a simulated server."""
        super().__enter__()
        self.enter_context(
            mock.patch.multiple(local_host, PROC=self.directory / "proc", CONFIG_DIRECTORIES=())
        )
        return self

    def now(self):
        return self.now_s

    def unix_time(self):
        return self.runtime.clock.time()

    def idle_until(self, time_s):
        self.now_s = time_s
        clock = self.runtime.clock
        clock.stopped_at_us = START_US + math.ceil(time_s * 1e6)
        # The compiled servers read the clock often, and call a built-in method several times as fast.
        clock.now_us = clock.wake_us = clock.unix_us = clock.stopped_at_us.__int__

    def new_port(self):
        return 7000 + len(self.servers)

    def new_server(self, name, port):
        return KitServer(self, name, "gossamer", port)
