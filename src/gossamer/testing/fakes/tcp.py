"""`TcpFakeServer`: a FakeServer at an address, with the methods of socketserver."""

from __future__ import annotations

import socketserver
import threading

from gossamer.system.sockets import REUSES_ADDRESS
from gossamer.testing.fakes.server import DEFAULT_VERSION, FakeServer, Version


class TcpFakeServer(socketserver.ThreadingTCPServer):
    """Serves requests as soon as it is activated; serve_forever() only waits for shutdown()."""

    allow_reuse_address = REUSES_ADDRESS
    server_address: tuple[str, int]

    def __init__(
        self,
        server_address: tuple[str, int],
        bind_and_activate: bool = True,
        server_type: str = "redis",
        server_version: Version = DEFAULT_VERSION,
    ) -> None:
        self.ended = threading.Event()
        self.fake_server = FakeServer(server_version, server_type, {"protected-mode": False})
        super().__init__(server_address, socketserver.BaseRequestHandler, bind_and_activate)

    def server_activate(self) -> None:
        super().server_activate()
        server = self.fake_server.server
        server.execute("CONFIG", "SET", "bind", self.server_address[0])
        server.wanted_port = server.runtime.ports.keep(self.socket)
        server.listen()

    def serve_forever(self, poll_interval: float = 0.5) -> None:
        self.ended.wait()

    def handle_request(self) -> None:
        """Nothing to do: a thread of the server handles all requests."""

    def shutdown(self) -> None:
        self.ended.set()

    def server_close(self) -> None:
        self.fake_server.server.stop()
        super().server_close()
