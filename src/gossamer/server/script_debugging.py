"""The Lua debugger's socket I/O. It blocks: other clients wait, or are served by the parent process.

SCRIPT DEBUG YES forks: the child runs the session and then exits, discarding the script's changes.

Invariants: the child keeps no socket but its client's; the parent reads nothing more from that client.
"""

import os
import signal
from typing import final

from mypy_extensions import i64

from gossamer.base.errors import ProtocolError
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import DebuggerBackend
from gossamer.resp.parser import RequestParser
from gossamer.server.log import Log
from gossamer.server.network.connection import Connection, ConnectionTransport
from gossamer.server.process.children import close_sockets, end_with
from gossamer.system.processes import exit_code, fork, kill_child

READ_BYTES = 1 << 16


@final
class SocketDebuggerBackend(DebuggerBackend):
    """The debugging sessions of one server."""

    def __init__(self, engine: Engine, log: Log) -> None:
        self.engine: Engine = engine
        self.log: Log = log
        self.children: list[int] = []
        self.connection: Connection | None = None  # the debugging client's connection
        self.parser: RequestParser = RequestParser(engine.limits)
        self.is_forked: bool = False  # the session runs in a forked child

    def refusal(self, client: Client) -> bytes | None:
        if client.transport.is_encrypted():
            return b"ERR the Lua debugger needs a connection without TLS"
        if client.is_forwarded:
            return b"ERR the Lua debugger needs a connection to the primary itself"
        if len(client.reply.out) > 0 or client.transport.unsent_bytes() > 0:
            return b"ERR SCRIPT DEBUG must be called outside a pipeline"
        return None

    def begin(self, client: Client, forks: bool) -> bool:
        backend = client.transport
        assert isinstance(backend, ConnectionTransport), "only clients with a socket may debug"
        connection = backend.connection
        if connection.gathered_bytes + connection.owed_bytes != 0:  # the debugger writes to the socket itself
            self.engine.backends.hooks.before_flush()
            connection.flush()
        if forks and not self.is_in_child(connection):
            connection.close()
            return False
        connection.socket.setblocking(True)
        self.connection = connection
        self.parser = RequestParser(self.engine.limits)
        self.is_forked = forks
        return True

    def is_in_child(self, connection: Connection) -> bool:
        """Fork; whether this is the child."""
        parent_id = os.getpid()
        process_id = fork()
        if process_id:
            self.children.append(process_id)
            self.log.notice(f"Lua debugging session started in a child process, pid {process_id}")
            return False
        end_with(parent_id)
        close_sockets(connection.descriptor)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        self.engine.effects.feeds.clear()  # the child's writes must not reach the AOF or replicas
        return True

    def read(self) -> list[bytes] | None:
        connection = self.connection
        assert connection is not None
        try:
            while True:
                argv = self.parser.next()
                if argv is not None:
                    return argv
                data = connection.socket.recv(READ_BYTES)
                if not data:
                    return None
                self.parser.feed(data)
        except OSError, ProtocolError:
            return None

    def write(self, reply: bytes) -> None:
        connection = self.connection
        assert connection is not None
        try:
            connection.socket.sendall(reply)
        except OSError:
            return  # read() will report the disconnection

    def end(self, reply: bytes) -> None:
        self.write(reply)
        if self.is_forked:
            os._exit(0)
        connection = self.connection
        assert connection is not None
        connection.socket.setblocking(False)
        connection.client.close_soon()
        self.connection = None

    def on_cron(self, now_ms: i64) -> None:
        if self.children:
            self.reap()

    def reap(self) -> None:
        """Collect the child processes that have ended."""
        for process_id in list(self.children):
            try:
                ended = exit_code(process_id) is not None
            except ChildProcessError:
                ended = True
            if ended:
                self.children.remove(process_id)

    def close(self) -> None:
        """Kill all sessions at shutdown."""
        for process_id in self.children:
            kill_child(process_id)
        self.children = []
