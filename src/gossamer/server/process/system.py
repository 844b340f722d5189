"""All platform differences: Linux, other POSIX systems, and Windows for the test kit.

A value that a system does not report is 0.
"""

import errno
import io
import os
import socket
import sys
from typing import Final

# Flags for every opened file: not inherited by children, and no newline translation on Windows.
OPEN_FLAGS: Final[int] = getattr(os, "O_CLOEXEC", 0) | getattr(os, "O_BINARY", 0)

IS_POSIX: Final[bool] = hasattr(os, "fork")  # Windows has no fork, and cannot rename or remove an open file
PAGE_BYTES: Final[int] = os.sysconf("SC_PAGE_SIZE") if hasattr(os, "sysconf") else 0
UNIX_FAMILY: Final[int] = getattr(socket, "AF_UNIX", -1)  # -1: no unix sockets


def system_name() -> str:
    """Name, release and machine, for INFO's `os` field."""
    if hasattr(os, "uname"):
        system = os.uname()
        return f"{system.sysname} {system.release} {system.machine}"
    return sys.platform


def resident_bytes() -> int:
    """Resident memory of this process; on systems without /proc the highest so far."""
    try:
        with io.FileIO("/proc/self/statm") as file:  # not open(), which the test kit's user may have mocked
            return int(file.read(256).split()[1]) * PAGE_BYTES
    except OSError:
        pass
    try:
        import resource
    except ImportError:
        return 0
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


def system_memory_bytes() -> int:
    """All memory of this machine."""
    if not hasattr(os, "sysconf"):
        return 0
    return os.sysconf("SC_PHYS_PAGES") * PAGE_BYTES


def processor_times() -> tuple[float, float, float, float]:
    """CPU seconds: this process's system and user time, then its children's."""
    try:
        import resource
    except ImportError:
        times = os.times()
        return times.system, times.user, times.children_system, times.children_user
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return own.ru_stime, own.ru_utime, children.ru_stime, children.ru_utime


def nonblocking_pipe() -> tuple[int, int]:
    """The reading and the writing end of a pipe. macOS has no pipe2()."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.set_blocking(writer, False)
    return reader, writer


def sync_file(descriptor: int) -> None:
    """Return when the file's bytes and size are on the disk."""
    if sys.platform == "darwin":
        import fcntl

        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # fsync() leaves the data in the drive's cache there
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):
                raise
            os.fsync(descriptor)
    else:
        getattr(os, "fdatasync", os.fsync)(descriptor)


def lock_file(descriptor: int) -> None:
    """Lock this file against other processes until it is closed; raises BlockingIOError if it is already locked."""
    try:
        import fcntl
    except ImportError:
        return
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
