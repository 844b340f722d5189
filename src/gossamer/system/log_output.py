"""Writes to a log file or standard output without waiting for the reader of a stream: a pipe, socket or terminal.

Invariant: the flags of an inherited descriptor never change, because other processes share them. A pipe or terminal is
opened a second time instead. Where that is refused, a write follows a check for room, so it can wait only if that
room is too small or another process takes it. Windows has neither way, and its writes wait.
"""

import contextlib
import errno
import os
import select
import socket
import stat
import sys
from typing import Final

from gossamer.system.files import open_file

APPENDING: Final = os.O_WRONLY | os.O_APPEND | os.O_CREAT


def is_stream(file: int | bytes) -> bool:
    """Whether a write to this descriptor or path may have to be repeated later."""
    try:
        return sys.platform != "win32" and not stat.S_ISREG(os.stat(file).st_mode)
    except OSError:
        return False


def open_output(file: int | bytes) -> int:
    """A new descriptor for a path or an inherited descriptor. Raises BlockingIOError for a FIFO without a reader."""
    if sys.platform == "win32":
        return os.dup(file) if isinstance(file, int) else open_file(file, APPENDING, 0o644)
    flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY
    if isinstance(file, int):
        with contextlib.suppress(OSError):  # it belongs to another user, for example
            if sys.platform == "linux" and stat.S_ISFIFO(os.fstat(file).st_mode):
                return os.open(f"/proc/self/fd/{file}", flags)
            if os.isatty(file) and not os.ttyname(file).endswith("ptmx"):  # which would create a terminal
                return os.open(os.ttyname(file), flags)
        return os.dup(file)
    try:
        return open_file(file, flags | APPENDING, 0o644)
    except OSError as error:
        if error.errno == errno.ENXIO and stat.S_ISFIFO(os.stat(file).st_mode):
            raise BlockingIOError(errno.EAGAIN, "the FIFO has no reader") from None
        raise


def has_room(descriptor: int) -> bool:
    """Whether a short write would succeed or fail at once."""
    if sys.platform == "win32":
        return True
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    return bool(poller.poll(0))


def write_output(file: int | bytes, data: bytes) -> int:
    """Write as much as fits now, and return that count. Raises BlockingIOError if nothing fits, or another OSError."""
    try:
        descriptor = open_output(file)
    except OSError as error:
        if error.errno not in (errno.EMFILE, errno.ENFILE):
            raise
        return write_open(
            file if isinstance(file, int) else 2, data
        )  # the line may be the one that reports this
    try:
        return write_open(descriptor, data)
    finally:
        os.close(descriptor)


def write_open(descriptor: int, data: bytes) -> int:
    if sys.platform != "win32" and os.get_blocking(descriptor) and is_stream(descriptor):
        if not has_room(descriptor):
            raise BlockingIOError(errno.EAGAIN, "the reader is behind")
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return os.write(descriptor, data[: select.PIPE_BUF])
        sock = socket.socket(fileno=descriptor)
        try:
            return sock.send(data, socket.MSG_DONTWAIT)
        finally:
            sock.detach()
    return os.write(descriptor, data)
