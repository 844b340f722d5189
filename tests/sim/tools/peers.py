"""A world of server processes with their default settings, on real time. The tools still run under the scheduler.

It has no faults between iterations, and cannot cut the links between servers.
"""

import errno
import select
import signal
import socket
import time

from sim.tools.world import CONFIG_FILE, HOST, NOT_SENT, Server, World
from support.servers import ServerProcess, free_port, program_of, server_environment, spawn


class RealSocket:
    def __init__(self, world, port):
        self.world, self.socket = world, socket.create_connection((HOST, port), 10)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.send, self.recv, self.close = self.socket.sendall, self.socket.recv, self.socket.close
        self.poller = select.poll()
        self.poller.register(self.socket, select.POLLIN)

    def has_arrivals(self):
        if self.socket.fileno() < 0 or self.poller.poll(0):
            return True
        self.world.awaited.add(self.socket)
        return False


class PeerServer(Server):
    process = None

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def start(self):
        if not self.is_running:
            words = [
                *program_of(self.kind),
                f"./{CONFIG_FILE}",
                *(["--sentinel"] if self.is_sentinel else []),
            ]
            with (self.directory / "log").open("ab") as log:
                self.process = spawn(
                    ServerProcess.fork_server, words, server_environment(), self.directory, log
                )
            self.is_frozen = False
            self.world.until(lambda: not self.is_running or self.call("PING") != NOT_SENT, 60, 0.02)
            assert (self.process.poll() or 0) <= 0, f"{self!r} does not start: {self.log()[-1000:]}"
        return self

    def kill(self):
        if self.is_running:
            self.process.kill()
            self.process.wait()

    def freeze(self, is_frozen=True):
        self.is_frozen = is_frozen
        self.process.send_signal(signal.SIGSTOP if is_frozen else signal.SIGCONT)

    def connect(self):
        if not self.is_running:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return RealSocket(self.world, self.port)

    def log(self):
        return (self.directory / "log").read_text()


class PeerWorld(World):
    """`kind` is a name that `program_of` knows, such as redis-server-8.8, valkey-server-9 or gossamer."""

    is_simulated = False
    failure_s = 15  # the default of cluster-node-timeout
    unix_time = staticmethod(time.time)

    def __init__(self, kind, seed=0):
        self.kind, self.settings = kind, {}
        self.started_s = time.monotonic()
        self.awaited = set()
        super().__init__(seed)

    def now(self):
        return time.monotonic() - self.started_s

    def idle_until(self, time_s):
        poller = select.poll()
        for sock in self.awaited:
            if sock.fileno() >= 0:
                poller.register(sock, select.POLLIN)
        self.awaited.clear()
        poller.poll(max(0, time_s - self.now()) * 1000)

    def new_port(self):
        return free_port()

    def new_server(self, name, port):
        return PeerServer(self, name, self.kind, port)
