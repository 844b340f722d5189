"""Connections that this process opens: to a primary, to other nodes, to the servers that a Sentinel watches.

Owns the socket, the TLS handshake and unsent output. Must not know the protocol: an OutgoingHandler is notified when
the connection opens, receives bytes or is lost.

Invariants: after `connect()`, `on_connected` is called at most once and before any data, and `on_lost` at most once
and last; after `close()` no callback is called.
"""

import os
import socket
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.outgoing import OutgoingHandler
from gossamer.engine.deferring.budgets import LONG, Budget
from gossamer.server.host import NotAnAddress
from gossamer.server.loop import Loop
from gossamer.server.network.connection import Connection, TlsError, Transport
from gossamer.server.network.dialer import Dialer
from gossamer.server.network.endpoint import Endpoint
from gossamer.server.network.listener import printable_address
from gossamer.server.network.poller import READ, WRITE
from gossamer.server.network.send_queue import SendQueue
from gossamer.system.sockets import error_text

OUTGOING_READ_BYTES: Final = 64 * 1024


@final
class OutgoingConnection(Endpoint):
    """One connection attempt, to all addresses of a host; create a new object to retry."""

    def __init__(self, loop: Loop, handler: OutgoingHandler) -> None:
        self.loop: Loop = loop
        self.handler: OutgoingHandler | None = handler
        self.socket: socket.socket | None = None
        self.descriptor: int = -1
        self.connected: bool = False
        self.tls: Transport | None = None
        self.established: bool = False
        self.unsent: SendQueue = SendQueue()
        self.watches_write: bool = False
        self.held: bool = False
        self.read_budget: Budget = Budget(loop.budgets, LONG)
        self.dialer: Dialer | None = None  # for a host name, until the peer has answered

    def connect(self, host: bytes, port: int, tls_context: object | None = None, source: bytes = b"") -> None:
        """Start connecting. On immediate failure, it is closed and raises OSError.

        `source` is the local address to bind; if that fails, the system chooses one, as in Redis.
        """
        if tls_context is not None:
            from gossamer.server.network import tls

            self.tls = tls.new_outgoing_transport(tls_context)
        try:
            self.begin(self.start_connect(host, port, source), None)
        except NotAnAddress:
            self.dialer = Dialer(self.loop, host, port, source, self.on_dialed, self.lose)
        except OSError:
            self.close()
            raise

    def start_connect(self, host: bytes, port: int, source: bytes) -> socket.socket:
        return self.loop.descriptors.check_link(self.loop.host.start_connect(host, port, source))

    def on_dialed(self, sock: socket.socket) -> None:
        self.begin(sock, None)

    def explain(self, reason: str) -> str:
        """Why a caller gives up: `reason`, or for a name that has not answered, what happened at each address."""
        dialer = self.dialer
        return reason if dialer is None else dialer.explain(reason)

    def begin(self, sock: socket.socket, transport: Transport | None) -> None:
        """Use a socket that is connecting, or was accepted."""
        self.socket = sock
        self.descriptor = sock.fileno()
        self.loop.descriptors.links += 1
        self.loop.add(self.descriptor, self)
        self.watch_write(True)
        if transport is not None:
            self.tls = transport

    def take_over(self, connection: Connection) -> None:
        """Continue on the socket of a client, which is freed."""
        self.tls = connection.tls
        self.connected = self.established = True
        self.begin(connection.detach(), None)

    def local_host(self) -> bytes:
        """The local address, as the peer sees it, or empty."""
        try:
            return os.fsencode(self.socket.getsockname()[0]) if self.socket is not None else b""
        except OSError:
            return b""

    def peer(self) -> bytes:
        """The peer's host:port in CLIENT LIST format, or empty."""
        return name_of(self.socket, True)

    def local(self) -> bytes:
        """host:port of this side."""
        return name_of(self.socket, False)

    def is_closed(self) -> bool:
        """Whether it was lost or closed. The event loop may still call once more in the same iteration."""
        return self.socket is None and self.dialer is None

    # -- event loop callbacks -----------------------------------------------------------------------------

    def on_writable(self) -> None:
        sock = self.socket
        if sock is None or (not self.connected and not self.complete_connect()):
            return
        try:
            self.unsent.write(sock.send)
        except BlockingIOError, InterruptedError:
            return
        except OSError as error:
            self.lose(error.strerror or str(error))
            return
        if self.unsent.size == 0:
            self.watch_write(False)
            if self.handler is not None:
                self.handler.on_drained()

    def complete_connect(self) -> bool:
        """Finish the non-blocking connect; returns whether the connection is open."""
        sock = self.socket
        assert sock is not None
        error_number = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error_number:
            self.lose(error_text(error_number))
            return False
        self.connected = True
        if self.tls is None:
            self.establish()
        else:
            self.await_turn(self.tls, b"")
        return self.socket is not None

    def await_turn(self, transport: Transport, data: bytes) -> None:
        """Hold the input until the handshake's next step."""
        transport.held_input += data
        if not transport.is_queued:
            transport.is_queued = True
            self.loop.queue_handshake(self, b"", True, transport.has_begun)

    def continue_handshake(self) -> None:
        transport = self.tls
        if transport is not None and self.socket is not None:
            self.hold(False)
            held = transport.begin_step()
            if not held:
                self.put(transport.start())
                return
            data = self.decrypt(transport, held)
            self.deliver(data)

    def deliver(self, data: bytes) -> None:
        if data and self.handler is not None:
            self.dialer = None
            self.handler.on_data(data)

    def decrypt(self, transport: Transport, data: bytes) -> bytes:
        """Returns the plaintext, and sends any output of the protocol."""
        try:
            data = transport.receive(data)
        except TlsError as refusal:
            self.lose(f"TLS error: {refusal}")
            return b""
        self.put(transport.output())
        if not self.established and transport.is_established():
            self.establish()
        if transport.ended and not data:
            self.lose("the connection was closed by the other side")
        return data

    def establish(self) -> None:
        self.established = True
        if self.handler is not None:
            self.handler.on_connected()

    def on_readable(self) -> None:
        """Read for one share of the iteration; less, if the messages that links bring must be sent first."""
        budget = self.read_budget
        backlog = self.loop.engine.loop_state.backlog
        budget.start()
        budget.free_steps = 0  # the first read is not asked for
        while self.read() and not (self.held or backlog.is_overrun()) and budget.allows():
            pass
        budget.stop()

    def read(self) -> bool:
        """Read once; returns whether more may be waiting."""
        sock = self.socket
        if sock is None or (not self.connected and not self.complete_connect()):
            return False
        try:
            data = sock.recv(OUTGOING_READ_BYTES)
        except BlockingIOError, InterruptedError:
            return False
        except OSError as error:
            self.lose(error.strerror or str(error))
            return False
        transport = self.tls
        if not data:
            if transport is not None and transport.held_input:
                self.hold(True)  # the input may have the peer's reason
            else:
                self.lose("the connection was closed by the other side")
            return False
        is_full: bool = len(data) == OUTGOING_READ_BYTES
        if transport is not None:
            if not self.established:
                self.await_turn(transport, data)
                if len(transport.held_input) > OUTGOING_READ_BYTES:
                    self.hold(True)
                return False
            data = self.decrypt(transport, data)
        self.deliver(data)
        return is_full

    # -- sending ------------------------------------------------------------------------------------------

    def send(self, data: bytes) -> None:
        """Send bytes now, or as soon as the socket is writable."""
        self.put(self.tls.send(data) if self.tls is not None else data)

    def put(self, data: bytes) -> None:
        if not data or self.is_closed():
            return
        if self.socket is None:
            self.unsent.put(data, 0)
            return
        sent: i64 = 0
        if self.connected and self.unsent.size == 0:
            try:
                sent = self.socket.send(data)
            except BlockingIOError, InterruptedError:
                sent = 0
            except OSError:
                sent = len(data)  # drop the data; the next read reports the error
            if sent == len(data):
                return
        self.unsent.put(data, sent)
        self.watch_write(True)

    def watch_write(self, on: bool) -> None:
        if on != self.watches_write:
            self.watches_write = on
            if not self.held:
                self.loop.poller.set(self.descriptor, READ | WRITE if on else READ, True)

    def hold(self, on: bool) -> None:
        """Suspend or resume reading and writing."""
        if on == self.held or self.socket is None:
            return
        self.held = on
        if on:
            self.loop.remove(self.descriptor)
        else:
            self.loop.add(self.descriptor, self)
            if self.watches_write:
                self.loop.poller.set(self.descriptor, READ | WRITE, True)

    # -- closing ------------------------------------------------------------------------------------------

    def lose(self, reason: str) -> None:
        handler = self.handler
        if self.socket is not None:
            reason = self.explain(reason)
        self.close_dialer(True)
        self.close()
        if handler is not None:
            handler.on_lost(reason)

    def on_bug(self) -> None:
        self.lose("a bug of this server")

    def close_dialer(self, is_lost: bool) -> None:
        dialer = self.dialer
        self.dialer = None
        if dialer is not None:
            dialer.close(is_lost)

    def close(self) -> None:
        """Close the connection without notifying the handler."""
        self.handler = None
        self.close_dialer(False)
        sock = self.socket
        if sock is not None:
            self.socket = None
            self.loop.descriptors.links -= 1
            if not self.held:
                self.loop.remove(self.descriptor)
            sock.close()
        self.unsent.clear()


def name_of(sock: socket.socket | None, of_peer: bool) -> bytes:
    """The address of one end of a socket, in CLIENT LIST format."""
    if sock is None:
        return b""
    try:
        address = sock.getpeername() if of_peer else sock.getsockname()
    except OSError:
        return b""
    return printable_address(sock.family, address, None)
