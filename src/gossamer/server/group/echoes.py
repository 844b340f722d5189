"""Threads that echo the bytes of other members, to show that this process runs while its event loop is busy.

A thread needs no interpreter lock, so it answers during any slow command, fork or fsync. It falls silent when the
process is stopped or cut off.
"""

import socket
import threading
from typing import Final, final

from gossamer.base.intrinsics import echo
from gossamer.config.group import MEMBERS_MAX

THREADS_MAX: Final = 2 * MEMBERS_MAX


def serve(sock: socket.socket) -> None:
    echo(sock, sock.fileno())


@final
class Echoes:
    """Only the event loop closes a socket, and only after its thread has ended."""

    def __init__(self) -> None:
        self.running: list[tuple[threading.Thread, socket.socket]] = []

    def add(self, sock: socket.socket) -> None:
        if len(self.running) >= THREADS_MAX:  # the oldest peer has probably gone without a trace
            self.stop(0)
        sock.setblocking(True)
        thread = threading.Thread(target=serve, args=(sock,), name="gossamer-echo", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            sock.close()  # the peer tries again
            return
        self.running.append((thread, sock))

    def stop(self, index: int) -> None:
        thread, sock = self.running.pop(index)
        try:
            sock.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # it is not connected any more, so the thread ends by itself
        thread.join()
        sock.close()

    def reap(self) -> None:
        for index in reversed(range(len(self.running))):
            if not self.running[index][0].is_alive():
                self.stop(index)

    def close(self) -> None:
        while self.running:
            self.stop(0)
