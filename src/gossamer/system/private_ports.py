"""The substitute for unix sockets, which Python lacks on Windows: a loopback port, and a private file naming it.

    the file:   gossamer-port PORT CLIENT_SECRET SERVER_SECRET        (locked while the server listens)
    client  ->  CLIENT_SECRET
    server  ->  SERVER_SECRET                                         (then the connection is an ordinary one)

Every local user can reach the port, so the server admits only a client that could read the file. Every local user
can take the port of a server that has exited, so the client checks the answer before it sends any data.

Invariants: each listener has new secrets. Connections that have not been admitted are limited in number and time,
and never delay the server's event loop.
"""

import errno
import hmac
import os
import socket
import stat
import threading
import time
from collections import deque
from contextlib import ExitStack, suppress
from typing import Any, Final

from gossamer.system.files import lock_file, open_file
from gossamer.system.sockets import select_many

HOST: Final = "127.0.0.1"
MARK: Final = b"gossamer-port"
FILE_MAX_BYTES: Final = 256
SECRET_BYTES: Final = 64  # hex digits
HANDSHAKE_S: Final = 10.0
WAITING_MAX: Final = 400


def new_secret() -> bytes:
    return os.urandom(SECRET_BYTES // 2).hex().encode()


def is_port_file(path: str) -> bool:
    status = os.stat(path)
    if not stat.S_ISREG(status.st_mode) or status.st_size > FILE_MAX_BYTES:
        return False
    with open(path, "rb", opener=open_file) as file:
        return file.read().startswith(MARK + b" ")


def read_port_file(path: str) -> tuple[int, bytes, bytes]:
    """The port and the two secrets of a running server. Raises OSError."""
    with open(path, "rb", opener=open_file) as file:
        words = file.read(FILE_MAX_BYTES).split()
        if len(words) == 4 and words[0] == MARK and words[1].isdigit() and int(words[1]) < 1 << 16:
            try:  # Windows takes seconds to refuse a connection
                lock_file(file.fileno(), shared=True)
            except BlockingIOError:
                return int(words[1]), words[2], words[3]
    raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")


def connect(path: str, timeout_s: float) -> socket.socket:
    port, own_secret, expected = read_port_file(path)
    with ExitStack() as on_failure:
        sock = on_failure.enter_context(socket.socket())
        sock.settimeout(timeout_s or HANDSHAKE_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        answer = b""
        try:
            sock.connect((HOST, port))
            sock.sendall(own_secret)
            while len(answer) < SECRET_BYTES and (more := sock.recv(SECRET_BYTES - len(answer))):
                answer += more
        except TimeoutError:
            if timeout_s:
                raise
            raise BlockingIOError(errno.EAGAIN, "The server is busy") from None
        if not hmac.compare_digest(answer, expected):
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        sock.settimeout(timeout_s)
        on_failure.pop_all()
    return sock


class PrivateListener:
    """Acts as a non-blocking listening socket. A thread checks new connections, even while the server is busy."""

    def __init__(self, path: str, backlog: int) -> None:
        self.path = path
        self.client_secret, self.server_secret = new_secret(), new_secret()
        self.waiting: dict[
            int, tuple[socket.socket, float, bytearray]
        ] = {}  # with deadline and received bytes
        self.admitted: deque[socket.socket] = deque()
        with ExitStack() as resources:
            # The thread sends a byte for each admitted connection, and ends when the server's end is closed.
            self.server_end, self.thread_end = map(resources.enter_context, socket.socketpair())
            self.port = resources.enter_context(socket.socket())
            if exclusive := getattr(socket, "SO_EXCLUSIVEADDRUSE", 0):
                self.port.setsockopt(socket.SOL_SOCKET, exclusive, 1)
            self.port.bind((HOST, 0))
            self.port.listen(backlog)
            self.port.setblocking(False)
            self.server_end.setblocking(False)
            descriptor = open_file(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            resources.callback(os.close, descriptor)
            lock_file(descriptor)
            port = self.port.getsockname()[1]
            os.write(descriptor, b"%s %d %s %s\n" % (MARK, port, self.client_secret, self.server_secret))
            self.resources = resources.pop_all()
        self.thread = threading.Thread(target=self.check_connections, name="gossamer-port", daemon=True)
        self.thread.start()

    def fileno(self) -> int:
        return self.server_end.fileno()

    def getsockname(self) -> str:
        return self.path

    def accept(self) -> tuple[socket.socket, Any]:
        self.server_end.recv(1)
        return self.admitted.popleft(), (HOST, 0)

    def close(self) -> None:
        self.server_end.close()
        self.thread.join()
        self.resources.close()
        for sock in [*self.admitted, *(each[0] for each in self.waiting.values())]:
            sock.close()

    def check_connections(self) -> None:
        port, end = self.port.fileno(), self.thread_end.fileno()
        while end not in (ready := select_many([end, port, *self.waiting], [], 1.0)[0]):
            for descriptor in self.waiting.keys() & ready:
                self.receive(descriptor)
            if port in ready:
                with suppress(OSError):  # the peer is gone already
                    sock = self.port.accept()[0]
                    sock.setblocking(False)
                    self.waiting[sock.fileno()] = (sock, time.monotonic() + HANDSHAKE_S, bytearray())
            for descriptor, (_, deadline_s, _) in list(self.waiting.items()):  # the oldest first
                if len(self.waiting) > WAITING_MAX or deadline_s < time.monotonic():
                    self.waiting.pop(descriptor)[0].close()

    def receive(self, descriptor: int) -> None:
        sock, _, received = self.waiting[descriptor]
        with suppress(OSError):  # the connection is closed below
            more = sock.recv(SECRET_BYTES - len(received))
            received += more
            if more and len(received) < SECRET_BYTES:
                return
            if hmac.compare_digest(received, self.client_secret):
                sock.sendall(self.server_secret)
                self.admitted.append(sock)
                self.thread_end.sendall(b".")
                del self.waiting[descriptor]
                return
        self.waiting.pop(descriptor)[0].close()
