"""Clients that all begin a TLS handshake at once, as after a failover."""

from __future__ import annotations

import contextlib
import math
import select
import socket
import ssl
import time
from functools import partial
from pathlib import Path

from bench.bursts.pinger import WAITS, pinging
from bench.bursts.sockets import PATIENCE_S, connect
from bench.bursts.trial import BACKLOG, Burst, Trial, at_most
from bench.machine import BenchmarkServer
from support.network.certificates import make_certificates
from support.servers import free_port

DURATION = "until the last is served, s"
UNSERVED = "not served"
CPU = "CPU for each handshake, ms"
FIGURES = {**WAITS, DURATION: None, UNSERVED: at_most(0), CPU: None}
GROUP = "prime256v1"  # the system's configuration may prefer one that costs several times as much


class Handshake:
    """A client that sends PING as soon as it can. Its ClientHello is computed before the burst."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing)
        self.has_asked = False
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()

    def begin(self, connection: socket.socket) -> None:
        self.socket = connection
        connection.sendall(self.outgoing.read())

    def advance(self) -> bool:
        """Handle what has arrived; true once that is the PONG."""
        data = self.socket.recv(1 << 16)
        assert data, "the server closed a connection"
        self.incoming.write(data)
        with contextlib.suppress(ssl.SSLWantReadError):
            if not self.has_asked:
                self.tls.do_handshake()
                self.tls.write(b"PING\r\n")
                self.has_asked = True
            reply = self.tls.read()
            assert reply == b"+PONG\r\n", reply
            return True
        if self.outgoing.pending:
            self.socket.sendall(self.outgoing.read())
        return False


def tls_server(trial: Trial, arguments: list[str]) -> tuple[BenchmarkServer, int]:
    """A started server, and its TLS port."""
    port = free_port()
    server = trial.server([*arguments, "--tls-port", str(port)])
    make_certificates(server.directory)
    server.arguments += ["--tls-auth-clients", "no"]
    for name, file in (("cert", "server.crt"), ("key", "server.key"), ("ca-cert", "ca.crt")):
        server.arguments += [f"--tls-{name}-file", str(server.directory / file)]
    server.start()
    return server, port


def client_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the clients share one core
    context.set_ecdh_curve(GROUP)
    return context


def storm(clients: int, trial: Trial) -> None:
    count, context = trial.scaled(clients), client_context()
    server, port = tls_server(trial, ["--maxclients", str(count + 100)])
    waiting = [Handshake(context) for _ in range(count)]
    at_once = min(BACKLOG, int(Path("/proc/sys/net/core/somaxconn").read_text()))
    begun: dict[int, Handshake] = {}
    with pinging(trial, server), select.epoll() as poller:
        began_s, cpu_ns, served_s = time.monotonic(), server.cpu_ns(), math.inf
        while waiting or begun:
            while waiting and len(begun) < at_once:
                connection = trial.cleanup.enter_context(connect(port))
                handshake = begun[connection.fileno()] = waiting.pop()
                handshake.begin(connection)
                poller.register(connection, select.EPOLLIN)
            events = poller.poll(PATIENCE_S)
            if not events:
                break
            for descriptor, _ in events:
                if begun[descriptor].advance():
                    poller.unregister(descriptor)
                    del begun[descriptor]
                    served_s = time.monotonic()
        trial.figures[DURATION] = served_s - began_s
        trial.figures[UNSERVED] = len(waiting) + len(begun)
        trial.figures[CPU] = (server.cpu_ns() - cpu_ns) / count / 1e6


BURSTS = tuple(
    Burst(f"{clients:,} TLS handshakes", partial(storm, clients), FIGURES) for clients in (500, 10_000)
)
