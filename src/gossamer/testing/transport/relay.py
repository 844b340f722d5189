"""A loopback connection that carries the replies of an in-memory socket to a library that opens its socket itself.

Owns the real socket at our end, and the thread that runs the servers' timers while the library waits on its own end.
Must not know the library (relayed_connections.py). Requests do not pass through here: they go straight to `memory`.

Invariant: a reply is written to the real socket by the thread that produced it, unless that socket is full. So, as
with the hooks, a request has been handled and its replies can be read when its send returns.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue

from gossamer.testing.transport.network import MemorySocket
from gossamer.testing.transport.ports import LOCAL, PlainSocket
from gossamer.testing.transport.sockets import READ_BYTES, ClientSocket

ACCEPT_TIMEOUT_S = 60.0
STEP_S = 0.0005  # the real time between two steps of a simulated clock, or two writes to a full socket
TIMERS_S = 0.01  # how often the timers run under a real clock
PARSING_S = 0.25  # a read that takes longer, although replies have arrived, waits for a further one


class Relay:
    """A port that accepts one connection, and writes to it what arrives at an in-memory socket."""

    def __init__(self, memory: ClientSocket) -> None:
        self.memory, self.runtime = memory, memory.runtime
        self.pid = os.getpid()
        self.unsent = memoryview(b"")
        self.is_answered = False  # something has arrived that the library may not have read
        self.is_reading = False
        self.until_us: int | None = None  # when the read times out, by the servers' clock
        self.changes: SimpleQueue[None] = (
            SimpleQueue()
        )  # wakes the thread; safe in a finalizer, unlike an Event
        self.sock = PlainSocket()  # it listens until accept()
        self.sock.bind((LOCAL, 0))
        self.sock.listen(1)
        self.port: int = self.sock.getsockname()[1]

    def accept(self) -> None:
        """Call this once the library has connected to `port`."""
        listener = self.sock
        listener.settimeout(ACCEPT_TIMEOUT_S)
        self.sock = listener.accept()[0]
        listener.close()
        self.sock.setblocking(False)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self.runtime.lock:
            self.memory.on_arrival = self.on_arrival
            self.deliver()
        threading.Thread(target=self.serve_reads, name="gossamer-relay", daemon=True).start()

    def is_inherited(self) -> bool:
        """Whether this is a forked child, in which the real socket still belongs to the parent's client."""
        return self.pid != os.getpid()

    def send(self, request: bytes) -> None:
        with self.runtime.lock, suppress(BrokenPipeError):  # reading the reply reports it
            self.is_answered = False
            self.memory.sendall(request)

    def on_arrival(self) -> None:
        self.is_answered = True
        self.deliver()
        self.runtime.record_arrival()
        if self.is_reading or self.memory.ended:
            self.changes.put(None)

    def deliver(self) -> None:
        """Write as much as the real socket takes. The caller holds the Runtime's lock."""
        if self.is_inherited():
            return
        with suppress(OSError):  # it is full, or the library has closed its end
            while self.unsent or self.memory.inbox:
                self.unsent = self.unsent or memoryview(MemorySocket.recv(self.memory, READ_BYTES))
                self.unsent = self.unsent[self.sock.send(self.unsent) :]
            if self.memory.ended:
                self.sock.shutdown(socket.SHUT_WR)

    def has_arrivals(self) -> bool:
        return self.is_answered or self.memory.ended

    def wait(self, is_readable: Callable[[], bool], timeout_s: float | None) -> bool:
        """Run the servers in this thread until the library has something to read, or the time is over."""
        with self.runtime.lock:
            self.deliver()
            if is_readable():
                return True
            self.is_answered = False
            if timeout_s == 0:
                self.runtime.poll()
            else:
                with suppress(TimeoutError):
                    self.runtime.wait(self, timeout_s)
            return self.has_arrivals()

    @contextmanager
    def reading(self, timeout_s: float | None) -> Iterator[None]:
        """While the library reads from its socket, let the servers' time pass, but no more of it than the timeout."""
        now_us = int(self.runtime.clock.now_us())
        self.until_us = None if timeout_s is None else now_us + int(min(timeout_s, 1e9) * 1_000_000)
        self.is_reading = True
        self.changes.put(None)
        try:
            yield
        finally:
            self.is_reading = False
            self.changes.put(None)

    @contextmanager
    def unlocked(self) -> Iterator[None]:
        """Let the thread run the servers even if this one holds their lock, as in the condition of a wait_for()."""
        lock, depth = self.runtime.lock, 0
        try:
            with suppress(RuntimeError):  # this thread does not hold it
                while True:
                    lock.release()
                    depth += 1
            yield
        finally:
            for _ in range(depth):
                lock.acquire()

    def pause_s(self) -> float | None:
        """How long the thread waits for a change before it acts."""
        if not self.is_reading:
            return None
        if self.unsent:
            return STEP_S
        if not self.runtime.clock.is_simulated:
            return TIMERS_S
        return PARSING_S if self.is_answered or self.has_timed_out() else STEP_S

    def has_timed_out(self) -> bool:
        clock = self.runtime.clock
        return clock.is_simulated and self.until_us is not None and clock.now_us() >= self.until_us

    def is_finished(self) -> bool:
        if not self.memory.ended:
            return False
        with self.runtime.lock:
            return self.memory.is_closed or not (self.unsent or self.memory.inbox)

    def serve_reads(self) -> None:
        while not self.is_finished():
            try:
                self.changes.get(timeout=self.pause_s())
            except Empty:
                with self.runtime.lock:
                    if self.unsent:
                        self.deliver()
                    elif self.changes.empty() and not self.has_timed_out():
                        self.is_answered = False
                        self.runtime.poll()

    def end(self) -> None:
        """Close both sockets. The library then finds its connection closed by the server."""
        with self.runtime.lock:
            self.memory.close()
            if not self.is_inherited():
                with suppress(OSError):  # close() is not enough if a forked child has a copy
                    self.sock.shutdown(socket.SHUT_RDWR)
            self.sock.close()
        self.changes.put(None)
