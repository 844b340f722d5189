"""Connects a client library that lacks the hooks of client_internals.py, by its public methods alone.

The library opens an ordinary connection to a port of 127.0.0.1, and threads copy the bytes between that connection
and an in-memory socket. So, as with a real server, a send may return before the server has handled the request.
"""

from __future__ import annotations

import inspect
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Any

from gossamer.client_internals import opening_method
from gossamer.testing.transport.ports import LOCAL
from gossamer.testing.transport.sockets import READ_BYTES, ClientSocket

ACCEPT_TIMEOUT_S = 60.0
CLOSE_TIMEOUT_S = 1.0  # bounded, because a finalizer may disconnect while its thread runs the server
SIMULATED_STEP_S = 0.001  # the real time between two steps of a simulated clock
IDLE_S = 0.01

NewSocket = Callable[[Any], ClientSocket]  # for a library's connection; raises OSError


class Relay:
    """A port that accepts one connection, and joins it to an in-memory socket."""

    def __init__(self, memory: ClientSocket) -> None:
        self.memory = memory
        self.is_opening = True  # the library is connecting and logging in
        self.is_awaited = False  # the client is reading, so a simulated clock has to advance
        self.arrived = threading.Event()
        memory.on_arrival = self.arrived.set
        listener = socket.create_server((LOCAL, 0))
        self.port: int = listener.getsockname()[1]
        self.thread = threading.Thread(target=self.serve, args=(listener,), daemon=True)
        self.thread.start()

    def serve(self, listener: socket.socket) -> None:
        try:
            with listener:
                listener.settimeout(ACCEPT_TIMEOUT_S)
                sock = listener.accept()[0]
        except OSError:
            self.end()
            return
        with sock:
            sock.setblocking(True)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=self.copy_replies, args=(sock,), daemon=True)
            replies.start()
            try:
                while request := receive(sock):
                    with suppress(BrokenPipeError):  # the client first reads the server's last replies
                        self.memory.sendall(request)
            finally:
                self.end()
                replies.join()

    def copy_replies(self, sock: socket.socket) -> None:
        memory, runtime = self.memory, self.memory.runtime
        with suppress(OSError):  # the client has gone, which serve() sees too
            try:
                while True:
                    self.arrived.clear()
                    with runtime.lock:
                        reply = memory.recv(READ_BYTES) if memory.has_arrivals() else None
                    if reply == b"":
                        return
                    if reply is not None:
                        sock.sendall(reply)
                        continue
                    is_stepping = self.is_awaited and runtime.clock.is_simulated
                    if not self.arrived.wait(SIMULATED_STEP_S if is_stepping else IDLE_S) and self.is_awaited:
                        runtime.poll()
            finally:
                sock.shutdown(socket.SHUT_WR)

    def end(self) -> None:
        self.memory.close()
        self.arrived.set()


def receive(sock: socket.socket) -> bytes:
    """Empty once the client has closed or reset the connection."""
    try:
        return sock.recv(READ_BYTES)
    except OSError:
        return b""


def library_of(connection_class: type) -> str | None:
    """The library that a connection class derives from; None for a mixin."""
    packages = (base.__module__.partition(".")[0] for base in connection_class.__mro__)
    return next((package for package in packages if package in ("redis", "valkey")), None)


def relay_of(connection: Any) -> Relay | None:
    relay: Relay | None = vars(connection).get("gossamer_relay")
    return relay


def end_relay(connection: Any) -> None:
    """Close a connection's relay, if it has one. The library then finds the connection closed by the server."""
    if (relay := vars(connection).pop("gossamer_relay", None)) is not None:
        relay.end()


@contextmanager
def opening(connection: Any, new_socket: NewSocket, module: Any) -> Iterator[None]:
    """While the library opens its socket, make the connection a TCP connection to a new relay."""
    try:
        relay = connection.gossamer_relay = Relay(new_socket(connection))
    except OSError as error:
        raise module.ConnectionError(f"Error {error.errno} connecting. {error.strerror}.") from error
    kind, state = type(connection), vars(connection)
    added = {}
    if isinstance(connection, module.SSLConnection | module.UnixDomainSocketConnection):
        added = {name: value for name, value in vars(module.Connection()).items() if name not in state}
        state.update(added)
        connection.__class__ = module.Connection
    address = connection.host, connection.port
    connection.host, connection.port = LOCAL, relay.port
    try:
        yield
    except BaseException:
        end_relay(connection)
        raise
    finally:
        relay.is_opening = False
        connection.host, connection.port = address
        connection.__class__ = kind
        for name in added:
            del state[name]


@contextmanager
def awaiting(connection: Any) -> Iterator[None]:
    relay = relay_of(connection)
    if relay is not None:
        relay.is_awaited = True
    try:
        yield
    finally:
        if relay is not None:
            relay.is_awaited = False


def relaying_methods(
    kind: Any, new_socket: NewSocket, is_exempt: Callable[[Any], bool] = lambda connection: False
) -> dict[str, Any]:
    """Replacements for the methods of a connection class that open its socket, wait for it, and close it."""
    opens = opening_method(kind)
    is_async = inspect.iscoroutinefunction(kind.disconnect)
    module = import_module(f"{library_of(kind)}{'.asyncio' * is_async}.connection")
    connect, disconnect = getattr(kind, opens), kind.disconnect

    def open_sync(self: Any, *args: Any, **options: Any) -> None:
        if is_exempt(self) or relay_of(self) is not None:
            connect(self, *args, **options)
            return
        disconnect(self)  # it may be open to another server
        with opening(self, new_socket, module):
            connect(self, *args, **options)

    async def open_async(self: Any, *args: Any, **options: Any) -> None:
        if is_exempt(self) or relay_of(self) is not None:
            await connect(self, *args, **options)
            return
        await disconnect(self, nowait=True)
        with opening(self, new_socket, module):
            await connect(self, *args, **options)

    def close_sync(self: Any, *args: Any, **options: Any) -> None:
        relay = None if is_exempt(self) else vars(self).pop("gossamer_relay", None)
        disconnect(self, *args, **options)
        if relay is not None and relay.thread is not threading.current_thread():
            relay.thread.join(CLOSE_TIMEOUT_S)

    async def close_async(self: Any, *args: Any, **options: Any) -> None:
        if not is_exempt(self):
            vars(self).pop("gossamer_relay", None)
        await disconnect(self, *args, **options)

    def waiting(method: Any) -> Any:
        def run(self: Any, *args: Any, **options: Any) -> Any:
            with awaiting(self):
                return method(self, *args, **options)

        async def run_async(self: Any, *args: Any, **options: Any) -> Any:
            with awaiting(self):
                return await method(self, *args, **options)

        return run_async if is_async else run

    reading = {
        name: waiting(getattr(kind, name)) for name in ("read_response", "can_read") if hasattr(kind, name)
    }
    if is_async:
        return {opens: open_async, "disconnect": close_async, **reading}
    return {opens: open_sync, "disconnect": close_sync, **reading}
