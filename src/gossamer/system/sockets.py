"""Waiting for sockets, binding them, and their error codes."""

import errno
import os
import select
import socket
import sys
import time
from collections.abc import Callable
from typing import Any, Final

if sys.platform == "win32":
    from gossamer.system import win32

# What connect_ex() returns for a non-blocking socket whose connection is not complete yet.
CONNECTING: Final[tuple[int, ...]] = (
    (errno.EINPROGRESS, errno.EWOULDBLOCK) if sys.platform == "win32" else (errno.EINPROGRESS,)
)
# Whether a server sets SO_REUSEADDR. On Windows that would share the port with a running server, and a port can be
# bound again at once without it.
REUSES_ADDRESS: Final[bool] = sys.platform != "win32"
SELECT_MAX: Final = 512  # sockets in one call of select() on Windows
SELECT_TURN_S: Final = 0.005


def allow_rebinding(sock: Any) -> None:
    """Let a server bind its port while connections of its last run linger."""
    if REUSES_ADDRESS:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def error_text(number: int) -> str:
    """The text for a socket's error code."""
    if sys.platform == "win32" and number >= 10000:
        return win32.error_text(number)
    return os.strerror(number)


def is_ready(sock: socket.socket, timeout_s: float, reads: bool = True, writes: bool = False) -> bool:
    """Whether the socket became readable or writable, as asked, or failed within the time."""
    if sys.platform == "win32":
        own = [sock.fileno()]
        return any(select_many(own if reads else [], own if writes else [], max(0, timeout_s)))
    poller = select.poll()  # select() cannot handle descriptors above 1,023
    poller.register(sock, (select.POLLIN if reads else 0) | (select.POLLOUT if writes else 0))
    return bool(poller.poll(max(0, timeout_s * 1000)))


def poll_of(sock: Any) -> Callable[[int], object] | None:
    """A poll() that waits for input on the socket; None if the system has none, or the socket has no descriptor."""
    if sys.platform == "win32" or not hasattr(select, "poll") or sock.fileno() < 0:
        return None
    poller = select.poll()
    poller.register(sock.fileno(), select.POLLIN)
    return poller.poll


def select_many(readers: list[int], writers: list[int], timeout_s: float) -> tuple[list[int], list[int]]:
    """select() for any number of sockets on Windows: the readable ones and the writable ones.

    A socket whose connection attempt failed counts as writable, as on POSIX. More sockets than one call takes are
    checked in turns, so their events may be noticed a turn late.
    """
    starts = range(0, max(len(readers), len(writers)), SELECT_MAX)
    if not starts:  # select() would fail
        time.sleep(timeout_s)
        return [], []
    deadline_s = time.perf_counter() + timeout_s
    wait_s = timeout_s if len(starts) == 1 else 0.0
    while True:
        readable: list[int] = []
        writable: list[int] = []
        for start in starts:
            part = slice(start, start + SELECT_MAX)
            ready = select.select(readers[part], writers[part], writers[part], 0 if start else wait_s)
            readable += ready[0]
            writable += ready[1] + ready[2]
        wait_s = min(deadline_s - time.perf_counter(), SELECT_TURN_S)
        if readable or writable or wait_s <= 0 or len(starts) == 1:
            return readable, writable
