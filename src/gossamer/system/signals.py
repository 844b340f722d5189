"""Signals. Windows has two from outside, Ctrl-C (SIGINT) and Ctrl-Break (SIGBREAK), and they interrupt no call."""

import os
import signal
import socket
import sys
from typing import Final

if sys.platform == "win32":
    STOP_SIGNALS: Final[tuple[int, ...]] = (signal.SIGTERM, signal.SIGINT, signal.SIGBREAK)
else:
    STOP_SIGNALS: Final[tuple[int, ...]] = (signal.SIGTERM, signal.SIGINT)
INTERRUPT_CHECK_S: Final = 0.2  # on Windows, the longest that a call should block


def signals_named(*names: str) -> list[int]:
    """Those of these signals that exist here. On Windows, Ctrl-Break takes the place of SIGUSR1."""
    if sys.platform == "win32":
        names = tuple("SIGBREAK" if name == "SIGUSR1" else name for name in names)
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


def reset_inherited() -> None:
    """Undo what a parent may have left: blocked signals, and an ignored SIGCHLD, which hides children's statuses."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def run_signal_handlers() -> None:
    """Run pending signal handlers from compiled code. Python runs them on entry to any interpreted function."""
    signal.getsignal(signal.SIGINT)


def nonblocking_pipe() -> tuple[int, int]:
    """The reading and the writing end of a pipe. On Windows they are sockets: it can wait for nothing else."""
    if sys.platform == "win32":
        ends = socket.socketpair()
        for end in ends:
            end.setblocking(False)
        return ends[0].detach(), ends[1].detach()
    reader, writer = os.pipe()  # macOS has no pipe2()
    os.set_blocking(reader, False)
    os.set_blocking(writer, False)
    return reader, writer


class WakeupPipe:
    """A descriptor that becomes readable when a signal with a Python handler arrives."""

    def __init__(self) -> None:
        self.descriptor, self.writer = nonblocking_pipe()
        signal.set_wakeup_fd(self.writer, warn_on_full_buffer=False)

    def take(self) -> bytes:
        """The numbers of the signals that have arrived."""
        try:
            if sys.platform == "win32":
                reader = socket.socket(fileno=self.descriptor)
                try:
                    reader.setblocking(False)
                    return reader.recv(4096)
                finally:
                    reader.detach()
            return os.read(self.descriptor, 4096)
        except BlockingIOError:
            return b""

    def close(self) -> None:
        close = socket.close if sys.platform == "win32" else os.close
        close(self.descriptor)
        close(self.writer)
